#!/usr/bin/env bash
# Takes a stored cluster through the steps of "Older data" in docs/operations/upgrades.md:
# `tests/data/upgrade.sh BINARY DATANODES FROM TO` reads FROM.tar.xz and writes TO.tar.xz. Run it as root.
#
# The folder `unfinalized-backups` of the result has backups with the layouts of FROM.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd) binary=$(realpath "$1") datanodes=$2 from=$3 to=$4
work=$(mktemp -d) pid=
trap 'cd /; kill -9 $pid 2>/dev/null || true; umount -l "$work/mnt" 2>/dev/null || true; rm -rf --one-file-system "$work"' EXIT
cd "$work"
mkdir -p mnt data/unfinalized-backups
tar -C data -xf "$here/$from.tar.xz"
ozone() { "$binary" --conf data/conf/ozone-site.xml "$@"; }

# As in write.sh, the result must not depend on the date.
settings=(hdds.x509.default.duration=30000d hdds.x509.max.duration=36500d
  hdds.secret.key.rotate.duration=2m hdds.block.token.expiry.time=2m hdds.secret.key.expiry.duration=5m)

start() {
  : >summary
  "$binary" up --dir data --mount mnt --datanodes "$datanodes" --auto-ports --no-recon "${settings[@]/#/--set=}" "${@/#/--set=}" >summary &
  pid=$!
  until grep -q Ctrl-C summary; do kill -0 $pid && sleep 0.2 || exit 1; done
}
stop() { kill $pid && wait $pid; }

start "ozone.backup.dir=$work/data/unfinalized-backups"
ozone admin backup create
ozone admin upgrade finalize
stop
start ozone.om.ratis.log.max.size=1B ozone.om.ratis.segment.size=1KB
ozone sh volume create purge
ozone sh volume delete purge
sleep 10
stop
tar -C data --sparse --exclude ozone.log --exclude 'LOG*' --exclude conf -cJf "$here/$to.tar.xz" .
