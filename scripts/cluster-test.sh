#!/usr/bin/env bash
# nextest runs each cluster test through this wrapper: `scripts/cluster-test.sh [--in-memory] COMMAND...`.
#
# The test gets its own mount namespace, so that its mounts end with it and no other test holds a copy of them.
# With `--in-memory` and enough memory, its temporary directory is a tmpfs. A kill leaves the same data there as on a disk,
# and the tests of power cuts make their own ext4.
# With `TEST_TIMES=FILE`, it appends the elapsed, user and system seconds of the test and its servers to that file.
set -uo pipefail

readonly MIN_AVAILABLE_KIB=$((8 << 20))

namespaces=(--mount)
((EUID == 0)) || namespaces+=(--map-root-user)

TIMEFORMAT="%1R %1U %1S ${NEXTEST_BINARY_ID:-} ${NEXTEST_TEST_NAME:-}"
log=$(mktemp) || exit 1
scratch=$(mktemp -d -t oz.XXXX) || exit 1
trap 'cat "$log"; rm -fd "$log" "$scratch"' EXIT

if [[ $1 == --in-memory ]]; then
  shift
  available=$(awk '/^MemAvailable:/ { print $2 }' /proc/meminfo)
  if ((available >= MIN_AVAILABLE_KIB)) && [[ -z ${KEEP_DATA:-}${ON_DISK:-} ]]; then
    # The size only gives the servers the free space of a disk.
    set -- sh -c 'mount -t tmpfs -o size=64g tmpfs "$0" && TMPDIR=$0 exec "$@"' "$scratch" "$@"
  fi
fi

{ time unshare "${namespaces[@]}" "$@" >"$log" 2>&1; } 2>>"${TEST_TIMES:-/dev/null}"
status=$?
# Additional mounts and gateways write to the test's output. Libraries have absolute paths.
if grep -qaP ' panicked at (?!tests/)\w[\w/-]*/src/' "$log"; then
  echo 'a server has panicked' >&2
  status=1
fi
# The report ends with the causes, after the server logs.
((status == 0)) || grep -a -A 4 ' panicked at ' "$log" | cut -c1-500 >&2
exit "$status"
