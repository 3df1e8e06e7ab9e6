#!/usr/bin/env bash
# Runs `ozone` on emulated platforms: `test.sh BINARY ARM_BINARY [STEP...]`. Needs root. A failed run keeps its data and logs.
#
#   el9          a cluster and its gateway on a Nehalem, with the C and C++ libraries of Enterprise Linux 9
#   arm          the same on a Cortex-A72, whose process has pages of 64 KiB on this host's kernel
#   arm_kernel   a mount, its upgrade and its crash in a virtual machine, whose Arm kernel has pages of 16 KiB
#
# A mount needs a virtual machine: for a single process, QEMU lacks the ioctl that clones /dev/fuse.
set -euo pipefail

# The processes end with their namespace, and so none outlasts a failure.
if [[ -z ${IN_OWN_NAMESPACE:-} ]]; then
  IN_OWN_NAMESPACE=1 exec unshare --net --pid --kill-child --mount-proc "$0" "$@"
fi

(($# >= 2)) || { echo "usage: $0 BINARY ARM_BINARY [STEP...]" >&2; exit 1; }
binary=$(realpath "$1") arm_binary=$(realpath -m "$2")
shift 2
cd "$(dirname "$0")/../.."
. scripts/steps.sh

readonly TOOLS=${XDG_CACHE_HOME:-$HOME/.cache}/ozone-tools
readonly BUCKETS=(copies objects stripes encrypted) S3=http://127.0.0.1:9878
export AWS_ACCESS_KEY_ID=root AWS_SECRET_ACCESS_KEY=secret-of-the-test

ozone() { "$binary" --conf "$work/data/conf/ozone-site.xml" "$@"; }
has_started() { grep -q '^Ctrl-C stops it' "$work/cluster.log" || ! kill -0 "$cluster"; }

# Starts the cluster with the command in the arguments. QEMU cannot tell the users of connections, and no other user
# reaches this network namespace.
start() {
  : >"$work/cluster.log"
  "$@" up --datanodes 5 --no-recon --allow-other-users --dir "$work/data" >>"$work/cluster.log" 2>&1 &
  cluster=$!
  eventually has_started
  kill -0 "$cluster" || fail "the cluster did not start: $(tail "$work/cluster.log")"
}

stop() {
  kill "$cluster"
  wait "$cluster" || (($? == 143))
}

create_buckets() {
  ozone s3 setsecret -s "$AWS_SECRET_ACCESS_KEY"
  ozone admin encryption create key
  ozone sh volume create s3v
  ozone sh bucket create s3v/copies
  ozone sh bucket create --layout OBJECT_STORE s3v/objects
  ozone sh bucket create --type EC --replication rs-3-2-1024k s3v/stripes
  ozone sh bucket create --bucketkey key s3v/encrypted
} >/dev/null

# Writes the file $1 in each bucket.
write_files() {
  local bucket
  for bucket in "${BUCKETS[@]}"; do signed -T "$work/content" "$S3/$bucket/$1"; done
}

check_files() {
  local bucket
  for bucket in "${BUCKETS[@]}"; do signed "$S3/$bucket/$1" | cmp "$work/content"; done
}

# This host and the emulator in the arguments read each other's disks. They compute checksums, ciphers and parity with
# different instructions, so a fault in one of them cannot cancel itself out.
exchange_disks() {
  start "$binary"
  create_buckets
  write_files native
  stop
  start "$@"
  check_files native
  write_files emulated
  stop
  start "$binary"
  check_files emulated
}

el9() {
  local root=$TOOLS/el9/x86_64-conda-linux-gnu/sysroot
  scripts/portability/symbols.sh "$binary"
  exchange_disks qemu-x86_64 -cpu Nehalem -L "$root" -E "LD_LIBRARY_PATH=$root/lib64:$TOOLS/el9/lib" "$binary"
}

arm() {
  scripts/portability/symbols.sh "$arm_binary"
  exchange_disks qemu-aarch64 -cpu cortex-a72 -p 65536 -L "$TOOLS/aarch64" "$arm_binary"
}

# Prints the root filesystem of the virtual machine.
initramfs() {
  local root=$work/root module
  mkdir -p "$root"/{dev,etc,mnt,proc,sys,tmp}
  (cd "$TOOLS/aarch64" && cp -a --parents bin lib/ld-* {,usr/}lib/aarch64-linux-gnu "$root")
  for module in failover net_failover virtio_net; do
    xz -dcf "$(find "$TOOLS/aarch64/lib/modules" -name "$module.ko*")" >"$root/$module.ko"
  done
  aarch64-linux-gnu-strip -o "$root/bin/ozone" "$arm_binary"
  cp scripts/portability/guest.sh "$root/init"
  cp "$work/content" "$root"
  ss -Hltn | awk '{ sub(/.*:/, "", $4); print $4 }' | sort -u >"$root/ports"
  (cd "$root" && find . | cpio --quiet -o -H newc)
}

arm_kernel() {
  start "$binary"
  create_buckets
  write_files native
  initramfs >"$work/initramfs"
  timeout --foreground 1200 qemu-system-aarch64 -machine virt -cpu neoverse-n1 -smp 2 -m 2G -nographic -no-reboot \
    -netdev user,id=host -device virtio-net-pci,netdev=host,romfile= -kernel "$TOOLS"/aarch64/boot/vmlinuz-* \
    -initrd "$work/initramfs" -append "quiet panic=-1 -- ${BUCKETS[*]}" </dev/null >"$work/guest.log"
  grep -q '^the guest has passed' "$work/guest.log" || fail "$(tail -60 "$work/guest.log")"
  check_files emulated
  equal "$(signed $S3/copies/log | xargs)" 'HUP KILL end'
}

ip link set lo up
(($#)) || set -- el9 arm arm_kernel
for step in "$@"; do
  work=$(mktemp -d)
  echo "$step: runs in $work"
  # Over one stripe, and no multiple of a page.
  head -c 3500001 /dev/urandom >"$work/content"
  "$step"
  ozone admin fsck --deep --settle 60s
  stop
  rm -rf --one-file-system "$work"
  echo "$step: passed"
done
