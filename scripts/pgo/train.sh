#!/usr/bin/env bash
# Runs ordinary work on a private, secure cluster for about a minute: `scripts/pgo/train.sh OZONE`. Needs FUSE, but not root.
set -euo pipefail
program=$(realpath "${1:?usage: $0 OZONE}")
dir=$(mktemp -d)
unset "${!OZONE_@}" MALLOC_CONF
export OZONE_CONF_DIR=$dir/data/conf no_proxy='*'

finish() {
  local status=$?
  ((status == 0)) || tail -n 20 "$dir"/*.log >&2
  for mount in "$dir"/{a,b}; do fusermount3 -uz "$mount" 2>/dev/null || true; done
  { jobs -p | xargs -r kill -9; wait; } 2>/dev/null || true
  rm -rf --one-file-system "$dir"
  exit $status
}
trap finish EXIT

ozone() { "$program" "$@" >>"$dir/commands.log" 2>&1; }

await_mount() {
  until mountpoint -q "$1"; do
    kill -0 $! || { echo "train: cannot mount $1: allow FUSE here, or run 'make dist PGO=no'" >&2; exit 1; }
    sleep 0.1
  done
}

# Sends one request for each number in a URL such as `key[1-9]`: `s3 CLIENTS OPTION... PATH`.
s3() {
  curl --silent --show-error --fail --fail-early --no-progress-meter --parallel --parallel-max "$1" \
    --aws-sigv4 aws:amz:us-east-1:s3 --config "$dir/curl.conf" --header 'x-amz-content-sha256: UNSIGNED-PAYLOAD' \
    "${@:2:$#-2}" "http://127.0.0.1:$port/${*: -1}" >/dev/null
}

mkdir "$dir"/{a,b}
env -u OZONE_CONF_DIR "$program" up --dir "$dir/data" --mount "$dir/a" --oms 3 --datanodes 5 --auto-ports --no-recon \
  --no-local-calls --set ozone.security.enabled=true >"$dir/up.log" 2>&1 &
await_mount "$dir/a"
"$program" mount omservice "$dir/b" >"$dir/mount.log" 2>&1 &
await_mount "$dir/b"
port=$(sed -n 's/^ozone.s3g.http-address=//p' "$dir/data/ports.properties")
# Other users of this host can read command lines.
"$program" s3 getsecret | sed -n 's/^awsAccessKey=//p; s/^awsSecret=//p' | paste -sd: | sed 's/.*/user = "&"/' >"$dir/curl.conf"
ozone admin encryption create training
mkdir -p "$dir/a/s3v/work"
ozone sh bucket create --layout obs s3v/objects
mkdir "$dir/a/s3v/home"
ozone sh bucket update --undelete 1d s3v/home
ozone sh bucket create --bucketkey training s3v/encrypted
ozone sh bucket create --type EC --replication rs-3-2-1024k s3v/striped
head -c 64M /dev/urandom >"$dir/large"
a=$dir/a/s3v b=$dir/b/s3v

echo 'train: trees and snapshots'
for bucket in work objects home; do
  cp -a /usr/include/{linux,asm-generic} "$a/$bucket"
  sync "$a/$bucket"
  ozone sh snapshot create "s3v/$bucket" before
  diff -r /usr/include/linux "$b/$bucket/linux"
  mv "$a/$bucket"/asm-generic "$a/$bucket/moved"
  ls -lR "$b/$bucket" "$b/$bucket/.snapshot/before" >/dev/null
  rm -r "$a/$bucket/linux"
done

echo 'train: streams, logs and random access'
for bucket in work encrypted striped; do
  dd if="$dir/large" of="$a/$bucket/stream" bs=1M conv=fsync status=none
  cmp "$dir/large" "$b/$bucket/stream"
done
for size in 4k 64k; do dd if="$dir/large" of="$a/work/log-$size" bs=$size count=800 oflag=dsync status=none; done
cp "$dir/large" "$a/work/table"
python3 - "$a/work/table" "$b/work/table" "$a/work/database" <<'PYTHON'
import os, random, sqlite3, sys
here, there = os.open(sys.argv[1], os.O_RDWR), os.open(sys.argv[2], os.O_RDONLY)
pages = lambda count: [page << 12 for page in random.sample(range(1 << 14), count)]
for offset in pages(4000):
    os.pread(there, 4096, offset)
for offset in pages(300):
    os.pwrite(here, os.urandom(4096), offset)
    os.fdatasync(here)
database = sqlite3.connect(sys.argv[3], isolation_level=None)
database.execute("create table t(a)")
for row in range(200):
    database.execute("insert into t values(?)", (row,))
PYTHON

echo 'train: objects'
for run in 4000:2000 100000:600 8000000:8; do
  head -c "${run%:*}" "$dir/large" >"$dir/object"
  keys="objects/${run%:*}/key[1-${run#*:}]"
  s3 8 --upload-file "$dir/object" "$keys"
  for clients in 1 8; do s3 $clients "$keys"; done
  s3 8 --head "$keys"
  s3 8 --range 1000-1999 "$keys"
  s3 2 "objects?list-type=2&max-keys=[900-920]"
  s3 8 --request DELETE "$keys"
done
ozone freon ockg --number-of-tests 500 --prefix keys
ozone freon ockv --number-of-tests 500 --prefix keys
ozone admin fsck
