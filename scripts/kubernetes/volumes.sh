#!/usr/bin/env bash
# Follows docs/operations/kubernetes.md on the node of node.sh, which has the release `ozone`. test.sh runs this.
#
# The node has no images of the CSI sidecars, and no snapshot API. So this script makes their calls to the controller plugin,
# and creates the PersistentVolumes. The kubelet's calls are real.
set -euo pipefail
cd "$(dirname "$0")/../.."

[[ ${1:-} == --inside ]] || exec scripts/kubernetes/node.sh run scripts/kubernetes/volumes.sh --inside
source scripts/steps.sh
readonly GUIDE=docs/operations/kubernetes.md

kubectl() {
  command kubectl --namespace ozone "$@"
}

helm() {
  command helm "$@" --timeout 30m
}

show_logs() {
  kubectl get pods
  kubectl get events --field-selector type=Warning | tail
  kubectl logs deployment/ozone-csi-controller --all-containers --tail 20
  kubectl logs daemonset/ozone-csi-node --all-containers --tail 40
}

# Calls a method of the controller plugin. The request and the reply are in protobuf's text format.
call() {
  local method=$1 work pod sockets length
  work=$(mktemp -d)
  pod=$(kubectl get pods -l app.kubernetes.io/name=ozone-csi,app.kubernetes.io/component=controller -o 'jsonpath={.items[0].metadata.uid}')
  sockets=/var/lib/kubelet/pods/$pod/volumes/kubernetes.io~empty-dir/socket
  eventually test -S "$sockets/csi.sock"
  protoc -I services/csi/protos csi.proto --encode "csi.v1.${method}Request" <<<"$2" >"$work/request"
  length=$(stat -c %s "$work/request")
  # gRPC puts five bytes before a message. The whole path of the socket is too long for an address.
  { printf '%b' "$(printf '\\x%02x' 0 0 0 $((length >> 8)) $((length & 255)))" && cat "$work/request"; } |
    env -C "$sockets" \
      curl -sS --noproxy '*' --unix-socket csi.sock --http2-prior-knowledge -H 'content-type: application/grpc' -H 'te: trailers' \
      --data-binary @- --dump-header "$work/headers" --output "$work/reply" "http://localhost/csi.v1.Controller/$method"
  [[ -s $work/reply ]] || fail "$method: $(cat "$work/headers")"
  tail -c +6 "$work/reply" | protoc -I services/csi/protos csi.proto --decode "csi.v1.$3"
  rm -r "$work"
}

# Claims a volume, and acts as the provisioner. Arguments: the name of the claim, and further fields of CreateVolume.
claim() {
  local reply
  kubectl apply -f - <<END
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: $1},
 spec: {storageClassName: ozone, accessModes: [ReadWriteMany], resources: {requests: {storage: 1Gi}}}}
END
  reply=$(call CreateVolume "name: 'pvc-$1' capacity_range {required_bytes: $((1 << 30))} ${2:-}
    parameters {key: 'replication' value: '$(kubectl get storageclass ozone -o 'jsonpath={.parameters.replication}')'}
    volume_capabilities {mount {} access_mode {mode: MULTI_NODE_MULTI_WRITER}}" CreateVolumeResponse)
  [[ $reply == *"volume_id: \"s3v/pvc-$1\""*applyFsGroup* ]] || fail "CreateVolume has returned $reply"
  kubectl apply -f - <<END
---
{apiVersion: v1, kind: PersistentVolume, metadata: {name: pvc-$1},
 spec: {storageClassName: ozone, accessModes: [ReadWriteMany], capacity: {storage: 1Gi}, claimRef: {namespace: ozone, name: $1},
        csi: {driver: ozone.csi, volumeHandle: s3v/pvc-$1, volumeAttributes: {applyFsGroup: "true"}}}}
END
}

# Starts a pod with a claim at /data. Arguments: its name, the claim, its uid, its fsGroup, and its script.
start_pod() {
  jq -n --arg name "$1" --arg claim "$2" --argjson user "$3" --argjson group "$4" --arg script "${5:-exec sleep inf}" '{
    apiVersion: "v1", kind: "Pod", metadata: {name: $name, labels: {test: "volumes"}},
    spec: {
      restartPolicy: "Never", terminationGracePeriodSeconds: 1, securityContext: {runAsUser: $user, runAsGroup: $user, fsGroup: $group},
      containers: [{name: "main", image: "localhost/busybox:test", command: ["sh", "-ec", $script], volumeMounts: [{name: "data", mountPath: "/data"}]}],
      volumes: [{name: "data", persistentVolumeClaim: {claimName: $claim}}]}}' | kubectl apply -f -
  kubectl wait --for condition=Ready "pod/$1" --timeout 5m || fail "$(kubectl describe "pod/$1")"
}

secret() {
  kubectl get secret "$1" -o "jsonpath={.data.$2}" | base64 -d
}

get_by_s3() {
  local address
  address=$(kubectl get service ozone-s3 -o 'jsonpath={.spec.clusterIP}')
  secret ozone-tls 'ca\.crt' >/run/ca.crt
  AWS_ACCESS_KEY_ID=$(secret ozone accessKey) AWS_SECRET_ACCESS_KEY=$(secret ozone secretKey) \
    signed --cacert /run/ca.crt --resolve "ozone-s3.ozone.svc:9878:$address" "https://ozone-s3.ozone.svc:9878/$1"
}

# Keeps one file open throughout, and checks all of it after each line. Any error ends the pod.
# shellcheck disable=SC2016
readonly WRITER='cd /data; exec 3>>log; n=0
until [ -e /tmp/stop ]; do
  n=$((n + 1))
  echo $n >&3
  echo $n >next; mv next count
  [ $((n % 4)) != 0 ] || dd if=/dev/null of=log conv=notrunc,fsync 2>/dev/null
  seq $n | cmp - log
  [ "$(cat count)" = $n ]
  echo $n
  sleep 0.5
done'

writer_has() {
  [[ $(kubectl get pod writer -o 'jsonpath={.status.phase}') == "$1" ]]
}

# Waits for five further rounds of the writer. The argument names the preceding event.
check_writer() {
  local before deadline=$((SECONDS + 600))
  before=$(kubectl logs writer | wc -l)
  until (($(kubectl logs writer | wc -l) >= before + 5)); do
    writer_has Running && ((SECONDS < deadline)) || fail "the writer has stopped after $1: $(kubectl logs writer --tail 3)"
    sleep 1
  done
  echo "volumes: the writer continues after $1"
}

# Deletes the pods of a workload that a name or a selector picks, and waits for their successors.
replace() {
  local workload=$1
  shift
  kubectl delete pod "$@"
  eventually all_are_ready "$workload"
  check_writer "the deletion of a pod of $workload"
}

all_are_ready() {
  kubectl get "$1" -o json | jq -e '(.status.readyReplicas // .status.numberReady) == (.spec.replicas // .status.desiredNumberScheduled)' &&
    kubectl wait --for condition=Ready pods --selector 'app.kubernetes.io/name in (ozone, ozone-csi)' --timeout 10s
}

plugin_image() {
  kubectl get daemonset ozone-csi-node -o 'jsonpath={.spec.template.spec.containers[0].image}'
}

has_no_mounts() {
  [[ -z $(findmnt -rn -t fuse.ozone) ]]
}

trap '(($? == 0)) || show_logs >&2' EXIT

# shellcheck disable=SC2034
IMAGE=localhost/ozone:test SIDECARS='none,sidecars.provisioner.enabled=false,sidecars.resizer.enabled=false'
follow $GUIDE 'Install the CSI driver'
eventually kubectl wait csinode/node --for 'jsonpath={.spec.drivers[0].name}=ozone.csi' --timeout 1s

claim shared
start_pod first shared 1001 2000
start_pod second shared 1002 2000
kubectl exec first -- sh -ec 'umask 002; echo first >/data/file'
kubectl exec second -- sh -ec 'echo second >>/data/file'
equal "$(kubectl exec first -- cat /data/file)" $'first\nsecond'
equal "$(get_by_s3 pvc-shared/file)" $'first\nsecond'
equal "$(kubectl exec first -- df -Pk /data | awk 'NR == 2 { print $2 }')" $((1 << 20))

call CreateSnapshot "source_volume_id: 's3v/pvc-shared' name: 'monday'" CreateSnapshotResponse
kubectl exec first -- sh -ec 'echo later >/data/file'
claim restored "volume_content_source {snapshot {snapshot_id: 's3v/pvc-shared/monday'}}"
start_pod third restored 1003 3000
kubectl exec third -- sh -ec 'echo third >>/data/file'
equal "$(kubectl exec third -- cat /data/file)" $'first\nsecond\nthird'
equal "$(kubectl exec second -- cat /data/file)" later
start_pod root shared 0 2000
refuses 'Read-only' kubectl exec root -- mkdir /data/.snapshot/tuesday
kubectl delete pod second third root

start_pod writer shared 1004 2000 "$WRITER"
check_writer 'its start'
ctr images tag --force $IMAGE localhost/ozone:next
IMAGE=localhost/ozone:next
helm upgrade ozone deploy/helm/ozone --namespace ozone --reset-then-reuse-values --set image=$IMAGE --wait
check_writer 'the upgrade of the cluster'
# The old plugin must stay for as long as its node lacks the new image.
refuses 'pre-upgrade hooks failed' command helm upgrade ozone-csi deploy/helm/ozone-csi --namespace ozone --reuse-values \
  --set image=localhost/ozone:absent --timeout 10s
equal "$(plugin_image)" localhost/ozone:test
check_writer 'a pull that does not end'
follow $GUIDE 'Upgrade the CSI driver'
equal "$(plugin_image)" $IMAGE
equal "$(kubectl get pods --selector app.kubernetes.io/component=pull -o name)" ''
check_writer 'the upgrade of the driver'
# Revision 2 has the absent image.
if command helm rollback ozone-csi 2 --namespace ozone --timeout 10s; then fail "the rollback has not waited for its image"; fi
equal "$(plugin_image)" $IMAGE
helm rollback ozone-csi 1 --namespace ozone
kubectl rollout status daemonset/ozone-csi-node --timeout 30m
equal "$(plugin_image)" localhost/ozone:test
check_writer 'the rollback of the driver'
replace statefulset/ozone-manager ozone-manager-0
replace statefulset/ozone-datanode ozone-datanode-0
replace daemonset/ozone-csi-node --selector app.kubernetes.io/name=ozone-csi,app.kubernetes.io/component=node
kubectl exec writer -- touch /tmp/stop
eventually writer_has Succeeded
equal "$(get_by_s3 pvc-shared/log)" "$(kubectl logs writer)"

kubectl delete pods --selector test=volumes
eventually has_no_mounts
equal "$(get_by_s3 pvc-shared/file)" later
kubectl delete persistentvolumeclaim/{shared,restored} persistentvolume/pvc-{shared,restored}
call DeleteSnapshot "snapshot_id: 's3v/pvc-shared/monday'" Empty
for name in shared restored; do
  call DeleteVolume "volume_id: 's3v/pvc-$name'" Empty
done
buckets=$(kubectl exec ozone-manager-0 -- ozone sh bucket list s3v)
[[ $buckets != *pvc-* ]] || fail "buckets are left: $buckets"
echo 'volumes: passed'
