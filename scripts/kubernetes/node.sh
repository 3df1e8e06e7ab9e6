#!/usr/bin/env bash
# A Kubernetes cluster of one node, in a sandbox. Needs root, and the tools of `scripts/setup.sh kubernetes`.
#
#   node.sh up                  returns when the node is ready. It has the image localhost/busybox:test
#   node.sh run COMMAND...      runs kubectl, helm or any other command on the node
#   node.sh image NAME ROOTFS   makes a directory the image localhost/NAME:test
#   node.sh load ARCHIVE        imports an image
#   node.sh down                removes all but the logs
#
# $KUBE_DIR holds the state, and the logs in `log`. The node is 10.79.0.1, and has no storage class.
set -euo pipefail

self=$(realpath "$0")
sandbox=${self%/*/*}/sandbox.sh
tools=${XDG_CACHE_HOME:-$HOME/.cache}/ozone-tools
KUBE_DIR=$(realpath -m "${KUBE_DIR:-$tools/kubernetes-node}")
state=$KUBE_DIR/state
readonly NODE=10.79.0.1 PODS=10.79.0.0/24 SERVICES=10.80.0.0/24 API=https://10.79.0.1:6443
export KUBE_DIR PATH=$tools/kubernetes/bin:$PATH:/usr/sbin KUBECONFIG=$state/kubeconfig KUBECACHEDIR=$state/cache \
  CONTAINERD_NAMESPACE=k8s.io

fail() {
  echo "node: $*" >&2
  exit 1
}

eventually() {
  local deadline=$((SECONDS + 300))
  until "$@" >/dev/null 2>&1; do
    ((SECONDS < deadline)) || fail "'$*' keeps failing: see $KUBE_DIR/log"
    sleep 1
  done
}

run() {
  "$sandbox" run "$KUBE_DIR" "$@"
}

# One key and one token serve all components.
configure() {
  local token
  token=$(openssl rand -hex 16)
  openssl req -x509 -newkey rsa:2048 -nodes -days 30 -subj /CN=kubernetes -keyout "$state/key" -out "$state/crt" \
    -addext "subjectAltName=IP:$NODE,IP:10.80.0.1,DNS:kubernetes.default.svc" 2>/dev/null
  echo "$token,admin,admin,system:masters" >"$state/tokens"
  echo "Authorization: Bearer $token" >"$state/authorization"
  kubectl config set-cluster node --server $API --certificate-authority "$state/crt"
  kubectl config set-credentials admin --token "$token"
  kubectl config set-context node --cluster node --user admin
  kubectl config use-context node
  # Lowering the score of the OOM killer needs CAP_SYS_RESOURCE, which root in a container may lack.
  cat >"$state/containerd.toml" <<END
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.grpc.v1.cri"]
restrict_oom_score_adj = true
sandbox_image = "localhost/busybox:test"
[plugins."io.containerd.grpc.v1.cri".cni]
bin_dir = "/usr/lib/cni"
conf_dir = "$state/cni"
END
  jq -n --arg subnet $PODS '{cniVersion: "0.4.0", name: "pods", plugins: [
    {type: "bridge", bridge: "pods", isDefaultGateway: true, hairpinMode: true, ipam: {type: "host-local", subnet: $subnet}}]}' \
    >"$state/cni/pods.conflist"
  jq -n --arg ca "$state/crt" --arg dns $NODE '{
    apiVersion: "kubelet.config.k8s.io/v1beta1", kind: "KubeletConfiguration",
    authentication: {x509: {clientCAFile: $ca}}, authorization: {mode: "AlwaysAllow"},
    clusterDNS: [$dns], clusterDomain: "cluster.local", resolvConf: "",
    failCgroupV1: false, failSwapOn: false, oomScoreAdj: 0, protectKernelDefaults: true,
    evictionHard: {"memory.available": "50Mi"}, imageGCHighThresholdPercent: 100,
    volumePluginDir: "/var/lib/kubelet/flex"}' >"$state/kubelet.json"
}

# Prints the names of the Services, and of the pods behind headless ones, as in /etc/hosts.
list_names() {
  curl -fs --cacert "$state/crt" -H "@$state/authorization" $API/api/v1/services $API/apis/discovery.k8s.io/v1/endpointslices |
    jq -r '.items[] | "\(.metadata.namespace).svc.cluster.local" as $domain | (.metadata.labels // {}) as $labels |
      if .spec then
        select(.spec.clusterIP and .spec.clusterIP != "None") | "\(.spec.clusterIP) \(.metadata.name).\($domain)"
      else
        select($labels | has("service.kubernetes.io/headless")) | "\($labels["kubernetes.io/service-name"]).\($domain)" as $name |
        .endpoints[]? | select(.conditions.ready) | "\(.addresses[0]) \(.hostname // .targetRef.name).\($name) \($name)"
      end'
}

# CoreDNS exists only as an image, so dnsmasq with the process id $1 serves the names.
publish_names() {
  while sleep 1; do
    if list_names >"$state/names.new" && ! cmp -s "$state/names.new" "$state/names"; then
      mv "$state/names.new" "$state/names"
      kill -HUP "$1"
    fi
  done
}

daemon() {
  "$@" >"/var/log/$1.log" 2>&1 &
}

# The first process of the sandbox.
serve() {
  (($$ == 1)) || fail "only up runs this"
  local setting
  # These belong to the whole machine. The kubelet finds its values in plain files, and so writes none.
  for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
    kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
    echo "${setting#*=}" >"/run/${setting//[\/=]/-}"
    mount --bind "/run/${setting//[\/=]/-}" "/proc/sys/${setting%=*}"
  done
  # Without an address of its own, the bridge would change it with the pods.
  ip link add pods address 02:00:00:00:79:01 type bridge
  ip address add $NODE/24 dev pods
  ip link set pods up
  ip route add $SERVICES dev pods

  daemon containerd --config "$state/containerd.toml"
  daemon etcd --data-dir /var/lib/etcd --unsafe-no-fsync
  daemon kube-apiserver --advertise-address $NODE --service-cluster-ip-range $SERVICES --etcd-servers http://127.0.0.1:2379 \
    --allow-privileged --authorization-mode RBAC --token-auth-file "$state/tokens" \
    --tls-cert-file "$state/crt" --tls-private-key-file "$state/key" \
    --kubelet-client-certificate "$state/crt" --kubelet-client-key "$state/key" --kubelet-preferred-address-types InternalIP \
    --service-account-issuer $API --service-account-key-file "$state/key" --service-account-signing-key-file "$state/key"
  eventually kubectl get --raw /readyz
  local alone=(--kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0)
  daemon kube-scheduler "${alone[@]}"
  daemon kube-controller-manager "${alone[@]}" --flex-volume-plugin-dir /var/lib/kubelet/flex \
    --root-ca-file "$state/crt" --service-account-private-key-file "$state/key"
  daemon kubelet --kubeconfig "$KUBECONFIG" --config "$state/kubelet.json" --node-ip $NODE
  daemon kube-proxy --kubeconfig "$KUBECONFIG" --cluster-cidr $PODS --conntrack-max-per-core 0 --oom-score-adj 0
  daemon dnsmasq --no-daemon --conf-file=/dev/null --no-resolv --no-hosts --local=/#/ --addn-hosts "$state/names"
  daemon publish_names $!
  wait
}

load() {
  run ctr images import - <"$1" >/dev/null
}

image() {
  local work digest
  work=$(mktemp -d -p "$state")
  tar -C "$2" -cf "$work/layer.tar" .
  read -r digest _ < <(sha256sum "$work/layer.tar")
  jq -n --arg layer "sha256:$digest" --arg architecture "$(dpkg --print-architecture)" '{
    os: "linux", architecture: $architecture, rootfs: {type: "layers", diff_ids: [$layer]},
    config: {Cmd: ["sleep", "inf"], Env: ["PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"]}}' >"$work/config.json"
  jq -n --arg tag "localhost/$1:test" '[{RepoTags: [$tag], Config: "config.json", Layers: ["layer.tar"]}]' >"$work/manifest.json"
  tar -C "$work" -c manifest.json config.json layer.tar | run ctr images import - >/dev/null
  rm -r "$work"
}

up() {
  command -v kubelet >/dev/null || fail "kubelet is missing: run scripts/setup.sh kubernetes"
  [[ ! -e $state ]] || fail "$KUBE_DIR has a node: run '$0 down' first"
  mkdir -p "$state"/{cni,busybox/{bin,tmp}}
  chmod 700 "$state"
  chmod 1777 "$state/busybox/tmp"
  configure >/dev/null
  "$sandbox" start "$KUBE_DIR" "$self" serve
  cp /bin/busybox "$state/busybox/bin"
  chroot "$state/busybox" /bin/busybox --install -s /bin
  eventually run ctr version
  image busybox "$state/busybox"
  eventually run kubectl wait --for condition=Ready node/node
  eventually run kubectl get serviceaccount default
  echo "node: ready, with its logs in $KUBE_DIR/log"
}

down() {
  "$sandbox" stop "$KUBE_DIR"
}

case ${1:-} in
  up | down | run | image | load | serve) "$@" ;;
  *) fail "usage: $0 up | down | run COMMAND... | image NAME ROOTFS | load ARCHIVE" ;;
esac
