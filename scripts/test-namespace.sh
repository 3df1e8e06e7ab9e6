# shellcheck shell=bash disable=SC2034
# The mount namespace and the temporary directory of clusters, for cluster-test.sh and with-pool.sh.

# The options of `unshare`. As a slave, the namespace receives the mounts of shared clusters, and keeps its own to itself.
NAMESPACES=(--mount --propagation slave)
((EUID == 0)) || NAMESPACES+=(--map-root-user)

# The options of `mount` for a directory in memory. The size only gives the servers the free space of a disk.
readonly TMPFS=(-t tmpfs -o size=64g tmpfs)

# A kill leaves the same data in a tmpfs as on a disk, and the tests of power cuts make their own ext4.
fits_in_memory() {
  local available_kib
  available_kib=$(awk '/^MemAvailable:/ { print $2 }' /proc/meminfo)
  ((available_kib >= 8 << 20)) && [[ -z ${KEEP_DATA:-}${ON_DISK:-} ]]
}

# in_namespace DIR MOUNT_OPTION... -- COMMAND...
# Runs a command in a new mount namespace, with a mount on DIR as its temporary directory.
in_namespace() {
  local dir=$1 options=()
  shift
  while [[ $1 != -- ]]; do options+=("$1") && shift; done
  unshare "${NAMESPACES[@]}" sh -c "mount ${options[*]@Q} \"\$0\" && TMPDIR=\$0 exec \"\$@\"" "$dir" "${@:2}"
}
