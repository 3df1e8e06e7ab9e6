#!/usr/bin/env bash
# A Kubernetes cluster of one node, in a sandbox. Needs root, and the tools of `scripts/setup.sh kubernetes`.
#
#   node.sh up                  returns when the node is ready. It has the image localhost/busybox:test
#   node.sh run COMMAND...      runs kubectl, helm or any other command on the node
#   node.sh load ARCHIVE        imports an image
#   node.sh down                removes all but the logs
#
# $KUBE_DIR holds the state, and the logs in `log`.
# The node is 10.79.0.1, has no storage class, and resolves only the names of pods.
set -euo pipefail

self=$(realpath "$0")
sandbox=${self%/*/*}/sandbox.sh
# shellcheck source=scripts/steps.sh
source "${self%/*/*}/steps.sh"
tools=${XDG_CACHE_HOME:-$HOME/.cache}/ozone-tools
KUBE_DIR=$(realpath -m "${KUBE_DIR:-$tools/kubernetes-node}")
state=$KUBE_DIR/state
readonly NODE=10.79.0.1 PODS=10.79.0.0/24 SERVICES=10.80.0.0/24 API=https://10.79.0.1:6443
export KUBE_DIR PATH=$tools/kubernetes/bin:$PATH:/usr/sbin KUBECONFIG=$state/kubeconfig KUBECACHEDIR=$state/cache \
  CONTAINERD_NAMESPACE=k8s.io

run() {
  "$sandbox" run "$KUBE_DIR" "$@"
}

# One self-signed certificate is the CA, and the identity of all servers and clients.
configure() {
  openssl genrsa -out "$state/key" 2048
  openssl req -new -x509 -key "$state/key" -out "$state/crt" -subj /O=system:masters/CN=admin \
    -addext "subjectAltName=IP:$NODE,IP:${SERVICES%0/*}1"
  kubectl config set-cluster node --server $API --certificate-authority "$state/crt"
  kubectl config set-credentials admin --client-certificate "$state/crt" --client-key "$state/key"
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

# Prints the pods that their Service publishes under a host name, as in /etc/hosts.
list_names() {
  curl -fs --cacert "$state/crt" --cert "$state/crt" --key "$state/key" $API/api/v1/endpoints |
    jq -r '.items[] | .metadata as $service | .subsets[]?.addresses[]? | select(.hostname) |
      "\(.ip) \(.hostname).\($service.name).\($service.namespace).svc.cluster.local"'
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

# Covers the sysctl $1 by a plain file with the value $2.
pretend() {
  echo "$2" >"/run/$1"
  mount --bind "/run/$1" "/proc/sys/${1//.//}"
}

# The first process of the sandbox.
serve() {
  (($$ == 1)) || fail "only up runs this"
  # The kubelet insists on these values, and no namespace confines them.
  pretend kernel.keys.root_maxbytes 25000000
  pretend kernel.keys.root_maxkeys 1000000
  pretend kernel.panic 10
  pretend kernel.panic_on_oops 1
  pretend vm.overcommit_memory 1
  pretend vm.panic_on_oom 0
  # Without an address of its own, the bridge would change it with the pods.
  ip link add pods address 02:00:00:00:79:01 type bridge
  ip address add $NODE/24 dev pods
  ip link set pods up
  ip route add $SERVICES dev pods

  daemon containerd --config "$state/containerd.toml"
  daemon etcd --data-dir /var/lib/etcd --unsafe-no-fsync
  daemon kube-apiserver --advertise-address $NODE --service-cluster-ip-range $SERVICES --etcd-servers http://127.0.0.1:2379 \
    --allow-privileged --authorization-mode RBAC --client-ca-file "$state/crt" \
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

# Builds the image that also holds the namespaces of each pod.
load_busybox() {
  local root=$state/busybox container applet
  install -D /bin/busybox "$root/bin/busybox"
  install -d -m 1777 "$root/tmp"
  for applet in $(/bin/busybox --list); do
    [[ -e $root/bin/$applet ]] || ln -s busybox "$root/bin/$applet"
  done
  export STORAGE_DRIVER=vfs
  container=$(run buildah from scratch)
  run buildah copy "$container" "$root" /
  run buildah config --env PATH=/bin --cmd 'sleep inf' "$container"
  run buildah commit --quiet --rm "$container" "docker-archive:$root.tar:localhost/busybox:test"
  load "$root.tar"
}

up() {
  command -v kubelet >/dev/null || fail "kubelet is missing: run scripts/setup.sh kubernetes"
  [[ ! -e $state ]] || fail "$KUBE_DIR has a node: run '$0 down' first"
  mkdir -p "$state/cni"
  chmod 700 "$state"
  trap '(($? == 0)) || echo "node: see $KUBE_DIR/log" >&2' EXIT
  configure >/dev/null
  "$sandbox" start "$KUBE_DIR" "$self" serve
  eventually run ctr version
  load_busybox >/dev/null
  eventually run kubectl wait --for condition=Ready node/node
  eventually run kubectl get serviceaccount default
  echo "node: ready, with its logs in $KUBE_DIR/log"
}

down() {
  "$sandbox" stop "$KUBE_DIR"
}

case ${1:-} in
  up | down | run | load | serve) "$@" ;;
  *) fail "usage: $0 up | down | run COMMAND... | load ARCHIVE" ;;
esac
