#!/usr/bin/env bash
# Runs csi-sanity against both plugins of `ozone csi`: `scripts/csi-test.sh BINARY [OPTION...]`. Needs root.
#
# The options go to csi-sanity, such as --ginkgo.focus=Snapshot. A failed run keeps its data and logs.
set -euo pipefail

# The mounts end with their namespace, and so none outlasts a failure.
if [[ -z ${IN_OWN_NAMESPACE:-} ]]; then
  IN_OWN_NAMESPACE=1 exec unshare --mount "$0" "$@"
fi

binary=$(realpath "${1:?usage: $0 BINARY [OPTION...]}")
shift
PATH=${CARGO_HOME:-$HOME/.cargo}/bin:$PATH
work=$(mktemp -d)
ozone=("$binary" --conf "$work/data/conf/ozone-site.xml")
# The newest first.
processes=()

start() {
  local name=$1
  shift
  "$@" >"$work/$name.log" 2>&1 &
  processes=($! "${processes[@]}")
}

# Waits until a command succeeds, while the newest process runs.
await() {
  local deadline=$((SECONDS + 90))
  until "$@"; do
    kill -0 "${processes[0]}" && ((SECONDS < deadline)) || exit 1
    sleep 0.1
  done
}

finish() {
  local status=$? process
  for process in "${processes[@]}"; do
    kill "$process" 2>/dev/null || status=1
    wait "$process" || (($? == 143)) || status=1
  done
  if grep -A 4 ' panicked at ' "$work"/*.log >&2 || ((status != 0)); then
    echo "make csi-test: failed: data and logs are in $work" >&2
    exit 1
  fi
  rm -rf --one-file-system "$work"
  echo 'make csi-test: csi-sanity passed'
}
trap finish EXIT

mkdir "$work/mnt"
start cluster "$binary" up --auto-ports --datanodes 3 --replication THREE --no-recon --dir "$work/data" --mount "$work/mnt"
await grep -qs '^Ctrl-C stops it' "$work/cluster.log"
"${ozone[@]}" sh volume create sanity
start store "$binary" descriptor-store "$work/store.sock"
await test -S "$work/store.sock"
start controller "${ozone[@]}" csi controller "$work/controller.sock" --volume sanity
await test -S "$work/controller.sock"
start node "${ozone[@]}" csi node "$work/node.sock" --name node --state-dir "$work/state" --descriptor-store "$work/store.sock"
await test -S "$work/node.sock"

csi-sanity --csi.endpoint "unix://$work/node.sock" --csi.controllerendpoint "unix://$work/controller.sock" \
  --csi.mountdir "$work/targets" --csi.stagingdir "$work/staging" --ginkgo.no-color "$@"
left=$(ls -A "$work/mnt/sanity")
if [[ -n $left ]]; then
  echo "make csi-test: these buckets were not deleted: $left" >&2
  exit 1
fi
"${ozone[@]}" admin fsck --deep --settle 60s
