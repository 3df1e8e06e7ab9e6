#!/usr/bin/env bash
# Follows docs/operations/kubernetes.md on a node in a sandbox: `scripts/kubernetes/test.sh BINARY [STEP...]`.
# Needs root, and the tools of `scripts/setup.sh kubernetes`.
#
# The steps are: charts up image upgrade install s3 volumes outage lost_volume all_lost down. After a failure, the node stays until
# the next `up` or `down`: repeat single steps, or look with `scripts/kubernetes/node.sh run kubectl get pods -A`.
set -euo pipefail

binary=$(realpath "${1:?usage: $0 BINARY [STEP...]}")
shift
cd "$(dirname "$0")/../.."
source scripts/steps.sh
export KUBE_DIR=${KUBE_DIR:-${XDG_CACHE_HOME:-$HOME/.cache}/ozone-tools/kubernetes-node}
# shellcheck disable=SC2034 # The commands of the guide use IMAGE.
readonly NODE=scripts/kubernetes/node.sh GUIDE=docs/operations/kubernetes.md IMAGE=localhost/ozone:test
readonly PODS=(ozone-manager-{0,1,2} ozone-datanode-0) S3=https://ozone-s3.ozone.svc:9878

kube() {
  kubectl -n ozone "$@"
}

on() {
  kube exec "$1" -- "${@:2}"
}

is_ready() {
  [[ $(kube get pod "$1" -o 'jsonpath={.status.containerStatuses[0].ready}') == "$2" ]]
}

all_ready() {
  local pod
  for pod in "${PODS[@]}"; do eventually is_ready "$pod" true; done
}

restarts() {
  kube get pods "${PODS[@]}" -o 'jsonpath={.items[*].status.containerStatuses[0].restartCount}'
}

# Sets the key, and the options with which curl reaches the Service of S3 from the node.
connect() {
  AWS_ACCESS_KEY_ID=$(kube get secret ozone -o 'jsonpath={.data.accessKey}' | base64 -d)
  AWS_SECRET_ACCESS_KEY=$(kube get secret ozone -o 'jsonpath={.data.secretKey}' | base64 -d)
  to_s3=(--cacert /run/ca.crt --resolve "ozone-s3.ozone.svc:9878:$(kube get service ozone-s3 -o 'jsonpath={.spec.clusterIP}')")
}

# Creates the volume $1 for the claim $2. The node has no storage class.
add_volume() {
  command install -d -o 10001 -g 10001 "/var/lib/volumes/$1"
  kubectl apply -f - <<END
apiVersion: v1
kind: PersistentVolume
metadata: {name: $1}
spec:
  capacity: {storage: 100Gi}
  accessModes: [ReadWriteOnce]
  hostPath: {path: /var/lib/volumes/$1}
  claimRef: {namespace: ozone, name: $2}
END
}

setting() {
  on ozone-manager-0 ozone getconf confKey "$1"
}

# Waits for the only manager, and reads the object that release 0.5.0 has stored.
keeps_data() {
  kube rollout status statefulset/ozone-manager --timeout 15m
  eventually has_content "${to_s3[@]}" $S3/work/file
}

# A release of the chart of 0.5.0 gets a zone and two disks. It has the current image: `make upgrade-test` runs the old binary.
upgrade() {
  local guide=$PWD/$GUIDE first=/var/lib/ozone/host/hdds site=/var/lib/volumes/old/conf/ozone-site.xml host
  local disks='[SSD]/var/lib/ozone-disks/a/data,[DISK]/var/lib/ozone-disks/b/data' VALUES=/run/disks.yaml
  local upgrade=(helm upgrade ozone deploy/helm/ozone -n ozone --reuse-values)
  git archive 2538fa42 deploy/helm/ozone | tar -xC /run
  add_volume old data-ozone-manager-0
  # Kubernetes stores this size as 1536Mi.
  helm install ozone /run/deploy/helm/ozone -n ozone --create-namespace --wait --timeout 15m \
    --set image=$IMAGE,managers.replicas=1,managers.storage.size=1.5Gi,managers.resources.requests.cpu=200m,managers.resources.requests.memory=256Mi
  (cd /run && follow "$guide" 'First steps' >/dev/null)
  connect
  content >/run/content
  eventually signed "${to_s3[@]}" -T /run/content $S3/work/file

  kubectl label node node topology.kubernetes.io/zone=east
  "${upgrade[@]}"
  keeps_data
  equal "$(setting ozone.rack) $(setting ozone.machine)" '/east/default node'
  if grep ozone.machine $site; then fail "release 0.5.0 could not read $site after a rollback"; fi
  helm rollback ozone 1 -n ozone
  keeps_data

  echo 'managers: {disks: [{name: a, size: 10Gi, type: SSD}, {name: b, size: 20Gi}]}' >$VALUES
  refuses --cascade=orphan "${upgrade[@]}" --values $VALUES
  add_volume old-a disk-a-ozone-manager-0
  add_volume old-b disk-b-ozone-manager-0
  kubectl label node node topology.kubernetes.io/zone=west --overwrite
  follow $GUIDE 'Change the claims'
  keeps_data
  equal "$(setting ozone.rack) $(setting hdds.datanode.dir)" "/west/default $first,$disks"
  host=$(setting ozone.host.address)
  eventually on ozone-manager-0 ozone admin datanode drain-disk "$host" $first --wait
  kube rollout restart statefulset/ozone-manager
  keeps_data
  equal "$(setting hdds.datanode.dir)" "$disks"

  # Without the StatefulSet, only the claims show that a disk is missing.
  kube delete statefulset ozone-manager
  upgrade+=(--set-json 'managers.disks=[{"name": "a", "size": "10Gi"}]' --dry-run=server)
  refuses 'may hold data' "${upgrade[@]}"
  kube annotate pvc disk-b-ozone-manager-0 ozone/drained=true
  "${upgrade[@]}" >/dev/null

  helm uninstall ozone -n ozone
  kubectl delete namespace/ozone persistentvolume/old{,-a,-b}
  kubectl label node node topology.kubernetes.io/zone-
  rm -r /var/lib/volumes/old{,-a,-b}
}

install() {
  local pod port
  for pod in "${PODS[@]}"; do add_volume "$pod" "data-$pod"; done
  helm() {
    command helm "$@" --timeout 15m --set shareNodes=true,datanodes.replicas=1 \
      --set managers.resources.requests.cpu=200m,managers.resources.requests.memory=256Mi \
      --set datanodes.resources.requests.cpu=100m,datanodes.resources.requests.memory=128Mi
  }
  follow $GUIDE Install
  unset -f helm
  all_ready
  kube wait --for condition=Complete job/ozone-create --timeout 5m
  refuses NotFound kube get configmap ozone-create
  repeat_job --no-hooks
  refuses 'cannot shrink' helm upgrade ozone deploy/helm/ozone -n ozone --reuse-values --set managers.replicas=1 --dry-run=server
  equal "$(on ozone-manager-0 id -u)" 10001
  equal "$(kube logs ozone-datanode-0 -c zone)" 'the zone of the node node: none'
  for port in $(kube get pod ozone-manager-0 -o json | jq '.spec.containers[0].ports[] | select(.name | endswith("-metrics")).containerPort'); do
    curl -fsS -o /dev/null "http://$(kube get pod ozone-manager-0 -o 'jsonpath={.status.podIP}'):$port/prom"
  done
  [[ $(kube logs ozone-manager-0) == *$'\nom: '* ]] || fail "the log of the pod lacks that of the OM"
}

s3() {
  local guide=$PWD/$GUIDE address
  (cd /run && follow "$guide" 'First steps' >/run/console-key)
  connect
  content >/run/content
  eventually signed "${to_s3[@]}" -T /run/content $S3/work/file
  has_content "${to_s3[@]}" $S3/work/file || fail "S3 returns other data"
  refuses 403 curl -fsS "${to_s3[@]}" $S3/work/file
  address=$(kube get service ozone-console -o 'jsonpath={.spec.clusterIP}')
  local console=(curl -fsS --cacert /run/ca.crt --resolve "ozone-console.ozone.svc:9888:$address"
    https://ozone-console.ozone.svc:9888/api/v1/hosts)
  refuses 401 "${console[@]}"
  eventually "${console[@]}" -u "$(sed -n 's/^awsAccessKey=//p' /run/console-key):$(sed -n 's/^awsSecret=//p' /run/console-key)"
  # All pods are on one node, which is the only problem.
  eventually refuses 'One problem needs attention. 4 datanodes share the host' on ozone-manager-2 ozone doctor
}

# The last manager has no quorum. It must be unready, and still pass the probe that would restart it.
outage() {
  local before pod path
  before=$(restarts)
  for pod in ozone-manager-{1,2}; do on $pod ozone host stop om; done
  eventually is_ready ozone-manager-0 false
  path=$(kube get pod ozone-manager-0 -o 'jsonpath={.status.podIP}:9899{.spec.containers[0].livenessProbe.httpGet.path}')
  curl -fsS "http://$path"
  for pod in ozone-manager-{1,2}; do on $pod ozone host start om; done
  all_ready
  equal "$(restarts)" "$before"
}

# The running pod keeps the renamed directory.
empty_volume() {
  local volume=/var/lib/volumes/$1
  mv "$volume" "$(mktemp -d "$volume-lost.XXXX")"
  command install -d -o 10001 -g 10001 "$volume"
}

lost_volume() {
  local id=/var/lib/ozone/host/credentials/cluster-id before
  before=$(on ozone-manager-0 cat $id)
  empty_volume ozone-manager-0
  kube delete pod ozone-manager-0
  all_ready
  equal "$(on ozone-manager-0 cat $id)" "$before"
  equal "$(on ozone-manager-0 ozone admin om roles | wc -l)" 3
  connect
  eventually has_content "${to_s3[@]}" $S3/work/file
}

creates_no_cluster() {
  [[ $(kube logs ozone-manager-0) == *'it may have lost one'* ]]
}

# Deletes the Job, and lets a rollback with these options restore it.
repeat_job() {
  kube delete job ozone-create --cascade=foreground
  helm rollback ozone 1 -n ozone "$@"
  kube wait --for condition=Complete job/ozone-create --timeout 5m
  [[ $(kube logs job/ozone-create -c create) == *'creates no cluster'* ]] || fail "the rollback has created a second cluster"
}

# Not even a return to the revision that has created the cluster may create another.
all_lost() {
  local pod job
  job=$(kube get job ozone-create -o 'jsonpath={.metadata.uid}')
  for pod in "${PODS[@]}"; do empty_volume "$pod"; done
  kube delete pod "${PODS[@]}" --grace-period 1
  eventually creates_no_cluster
  helm upgrade ozone deploy/helm/ozone -n ozone --reuse-values
  helm rollback ozone 1 -n ozone --no-hooks
  equal "$(kube get job ozone-create -o 'jsonpath={.metadata.uid} {.status.succeeded}')" "$job 1"
  repeat_job --no-hooks
  # A Job that has not completed leaves the consent.
  kube create configmap ozone-create --from-literal consent=true
  repeat_job
  eventually creates_no_cluster
  [[ ! -e /var/lib/volumes/ozone-manager-0/host/credentials/cluster-id ]] || fail "the first manager has a second cluster"
}

show_logs() {
  local pod
  kube get pods -o wide
  kube get events --field-selector type=Warning | tail
  for pod in "${PODS[@]}"; do
    echo "--- $pod"
    kube logs --tail 30 "$pod" || true
  done
}

if [[ ${1:-} == --inside ]]; then
  trap '(($? == 0)) || show_logs >&2' EXIT
  "$2"
  exit
fi
(($#)) || set -- charts up image upgrade install s3 volumes outage lost_volume all_lost down
for step in "$@"; do
  echo "kubernetes-test: $step ($SECONDS s)"
  case $step in
    charts) scripts/kubernetes/charts.sh ;;
    up)
      $NODE down
      $NODE up
      ;;
    down) $NODE down ;;
    image)
      archive=$(scripts/image.sh "$binary")
      $NODE load "$archive"
      ;;
    volumes) scripts/kubernetes/volumes.sh ;;
    upgrade | install | s3 | outage | lost_volume | all_lost) $NODE run scripts/kubernetes/test.sh "$binary" --inside "$step" ;;
    *) fail "unknown step $step" ;;
  esac
done
echo "kubernetes-test: passed in $SECONDS s"
