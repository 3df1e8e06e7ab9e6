#!/usr/bin/env bash
# nextest runs each cluster test through this wrapper: `scripts/cluster-test.sh COMMAND...`.
#
# The test gets its own mount namespace, so that its mounts end with it and no other test holds a copy of them.
set -uo pipefail

namespaces=(--mount)
((EUID == 0)) || namespaces+=(--map-root-user)

log=$(mktemp) || exit 1
trap 'cat "$log"; rm -f "$log"' EXIT

unshare "${namespaces[@]}" "$@" >"$log" 2>&1
status=$?
# Additional mounts and gateways write to the test's output. Libraries have absolute paths.
if grep -qaP ' panicked at (?!tests/)\w[\w/-]*/src/' "$log"; then
  echo 'a server has panicked' >&2
  status=1
fi
# The report ends with the causes, after the server logs.
((status == 0)) || grep -a -A 4 ' panicked at ' "$log" | cut -c1-500 >&2
exit "$status"
