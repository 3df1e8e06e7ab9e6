#!/usr/bin/env bash
# Runs pjdfstest and fsx on a mount with three datanodes: `scripts/conformance.sh BINARY`. Needs root.
#
# $OPERATIONS is the length of the fsx run, and $SEED repeats one. A failed run keeps its data and logs.
set -euo pipefail

binary=$(realpath "${1:?usage: $0 BINARY}")
settings=$(realpath "$(dirname "$0")/../tests/conformance")
PATH=${CARGO_HOME:-$HOME/.cargo}/bin:$PATH
work=$(mktemp -d)
# pjdfstest also acts as other users.
chmod 755 "$work"
mkdir "$work/mnt"

"$binary" up --auto-ports --datanodes 3 --replication THREE --no-local-calls --no-recon \
  --dir "$work/data" --mount "$work/mnt" >"$work/output" 2>&1 &
cluster=$!

finish() {
  local status=$?
  kill "$cluster" 2>/dev/null || true
  wait "$cluster" || status=1
  if grep -A 4 ' panicked at ' "$work/output" >&2 || ((status != 0)); then
    echo "make conformance: failed: data and logs are in $work" >&2
    exit 1
  fi
  rm -rf "$work"
  echo 'make conformance: pjdfstest and fsx passed'
}
trap finish EXIT

until grep -qs '^Ctrl-C stops it' "$work/output"; do
  if ! kill -0 "$cluster" 2>/dev/null || ((SECONDS > 90)); then
    cat "$work/output" >&2
    exit 1
  fi
  sleep 0.1
done
bucket=$work/mnt/conformance/bucket
install -d -m 755 "${bucket%/*}" "$bucket" "$work/other-filesystem"

status=0
pjdfstest -c "$settings/pjdfstest.toml" --path "$bucket" --secondary-fs "$work/other-filesystem" || status=1
seed=${SEED:-1}
echo "fsx: SEED=$seed reproduces this run"
fsx -f "$settings/fsx.toml" -N "${OPERATIONS:-10000}" -S "$seed" -P "$work" "$bucket/fsx" || status=1
"$binary" --conf "$work/data/conf/ozone-site.xml" admin fsck --deep --settle 60s || status=1
exit "$status"
