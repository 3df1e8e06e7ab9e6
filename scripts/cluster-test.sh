#!/usr/bin/env bash
# nextest runs each cluster test through this wrapper: `scripts/cluster-test.sh [--in-memory] COMMAND...`.
#
# The test gets its own mount namespace, so that its mounts end with it and no other test holds a copy of them.
# With `--in-memory` and enough memory, its temporary directory is a tmpfs.
# With `TEST_TIMES=FILE`, it appends the elapsed, user and system seconds of the test and its own servers to that file.
set -uo pipefail
# shellcheck source=test-namespace.sh
source "${0%/*}/test-namespace.sh"

TIMEFORMAT="%1R %1U %1S ${NEXTEST_BINARY_ID:-} ${NEXTEST_TEST_NAME:-}"
log=$(mktemp) || exit 1
scratch=$(mktemp -d -t oz.XXXX) || exit 1
trap 'cat "$log"; rm -fd "$log" "$scratch"' EXIT

run=(unshare "${NAMESPACES[@]}")
if [[ $1 == --in-memory ]]; then
  shift
  if fits_in_memory; then run=(in_namespace "$scratch" "${TMPFS[@]}" --); fi
fi

{ time "${run[@]}" "$@" >"$log" 2>&1; } 2>>"${TEST_TIMES:-/dev/null}"
status=$?
# Additional mounts and gateways write to the test's output. Libraries have absolute paths.
if grep -qaP ' panicked at (?!tests/)\w[\w/-]*/src/' "$log"; then
  echo 'a server has panicked' >&2
  status=1
fi
# The report ends with the causes, after the server logs.
((status == 0)) || grep -a -A 4 ' panicked at ' "$log" | cut -c1-500 >&2
exit "$status"
