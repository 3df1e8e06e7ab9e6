#!/usr/bin/env bash
# Stores a small cluster for `servers earlier_data::`: `tests/data/write.sh BINARY NAME` writes NAME.tar.xz and NAME.txt.
#
# Run it as root with the binary of each release. The cluster ends by SIGKILL, so that part of its state is
# only in Raft logs.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd) binary=$(realpath "$1") name=$2
work=$(mktemp -d) pid=
trap 'cd /; kill -9 $pid 2>/dev/null || true; umount -l "$work/mnt" 2>/dev/null || true; rm -rf --one-file-system "$work"' EXIT
cd "$work"
mkdir mnt
ozone() { "$binary" --conf data/conf/ozone-site.xml "$@" >/dev/null; }

# The test must not depend on the date: the throwaway certificates stay valid, and the keys of block tokens have expired.
settings=(hdds.x509.default.duration=30000d hdds.x509.max.duration=36500d
  hdds.secret.key.rotate.duration=2m hdds.block.token.expiry.time=2m hdds.secret.key.expiry.duration=5m)

start() {
  : >summary
  "$binary" up --dir data --mount mnt --datanodes 5 --auto-ports --no-recon "${settings[@]/#/--set=}" >summary &
  pid=$!
  until grep -q Ctrl-C summary; do kill -0 $pid && sleep 0.2 || exit 1; done
}

# text WORD LINES: compressible, and different at each offset.
text() { seq -f "$1 %0200g" "$2"; }

# Writes one of each kind of file below the directory $1 of both buckets.
fill() {
  local dir=mnt/vol/tree/$1 n
  mkdir -p "$dir/team" "mnt/vol/flat/$1"
  text "$1 blocks" 8000 >"$dir/blocks"
  text "$1 object" 3000 >"mnt/vol/flat/$1/object"
  text "$1 sparse" 200 | dd of="$dir/sparse" bs=1M seek=9 iflag=fullblock status=none
  for n in $(seq 20); do
    text "$1 $n" 100 | dd of="$dir/fragmented" bs=32K seek="$n" iflag=fullblock conv=notrunc,fsync status=none
  done
  text "$1 packed" 10 >"$dir/packed"
  sync "$dir/packed"
  until "$binary" --conf data/conf/ozone-site.xml sh key info "vol/tree/$1/packed" | grep containerID >/dev/null; do sleep 1; done
  ln "$dir/blocks" "$dir/team/hard-link"
  ln -s ../packed "$dir/team/symlink"
  setfattr -n user.colour -v "$1" "$dir/packed"
  chown 5:60 "$dir/team"
  chmod 2770 "$dir/team"
  ozone sh key addacl -a 'user:daemon:rl,group:daemon:rl[DEFAULT]' "vol/tree/$1/team"
  ozone sh key addacl -a user:daemon:r "vol/flat/$1/object"
  ozone sh key put "vol/tree/$1/team/upload" "$dir/blocks"
  touch "$dir/empty"
  echo "$1" | tee "$dir/inline" >"mnt/vol/flat/$1/inline"
  for n in tree flat; do ozone sh snapshot create "vol/$n" "$1"; done
  text "$1 changed" 300 | dd of="$dir/blocks" bs=64K seek=3 iflag=fullblock conv=notrunc,fsync status=none
  text "$1 replaced" 500 >"mnt/vol/flat/$1/object"
  rm "$dir/sparse"
}

# Writes stripes, versions and encrypted files named after $1, and clones the snapshot $1.
fill_features() {
  local n
  text "$1 stripes" 20000 >source
  ozone sh key put "vol/striped/$1" source
  text "$1 staged" 300 | dd of="mnt/vol/striped/$1-staged" conv=fsync status=none
  for n in 1 200; do text "$1 version" $n | dd of="mnt/vol/versioned/$1" conv=fsync status=none; done
  echo "$1 deleted" >"mnt/vol/versioned/$1-deleted"
  rm "mnt/vol/versioned/$1-deleted"
  # Ciphertext does not compress, so these are small: one is inline, and one has a block.
  for n in 1 90; do text "$1 secret" $n | dd of="mnt/vol/encrypted/$1-$n" conv=fsync status=none; done
  ozone sh bucket clone vol/tree "$1" "vol/clone-$1"
  text "$1 cloned" 100 | dd of="mnt/vol/clone-$1/$1/blocks" bs=64K seek=1 iflag=fullblock conv=notrunc,fsync status=none
}

# Leaves kept files and a journal, which have expired when a later build opens them, and rows of groups and webhooks.
fill_history() {
  mkdir -p "mnt/vol/kept/$1"
  for n in 1 200; do text "$1 kept" $n | dd of="mnt/vol/kept/$1/file" conv=fsync status=none; done
  cp "mnt/vol/kept/$1/file" "mnt/vol/kept/$1-live"
  rm -r "mnt/vol/kept/$1"
  sync mnt/vol/kept
  ozone group add "team-$1" daemon
  ozone webhook add "hook-$1" http://127.0.0.1:9/events
}

start
ozone sh volume create vol
ozone sh bucket create vol/kept --undelete 1d
ozone sh bucket create vol/tree --space-quota 1GB
ozone sh bucket create vol/flat --layout OBJECT_STORE
ozone sh bucket create vol/striped --type EC --replication rs-3-2-1024k
ozone sh bucket create vol/versioned --layout OBJECT_STORE --versioning
ozone sh bucket create vol/encrypted --bucketkey ozone-default
ozone sh bucket link vol/tree vol/link
ozone sh bucket addacl -a user:games:rl vol/flat
fill flushed
fill_features flushed
fill_history flushed
ozone admin container close 1
kill $pid
wait $pid
start
fill logged
fill_features logged
fill_history logged
"$here/describe.sh" "$binary" "$work/data" mnt >"$here/$name.txt"
kill -9 $pid
wait $pid 2>/dev/null || true
tar -C data --sparse --exclude ozone.log --exclude 'LOG*' --exclude conf -cJf "$here/$name.tar.xz" .
