#!/usr/bin/env bash
# Runs each test in its own process: `scripts/run-isolated.sh JOBS CARGO_SELECTION...`. $FILTER selects tests by name.
#
# Tests of a mount must not share a process. Each child that one test spawns inherits the open files of all others until
# it calls exec: it flushes them, prolongs their locks, and blocks if another test has paused its mount.
#
# Prints one line for each test. The output of failed tests goes to standard error, at the end.
set -uo pipefail

# Kills a hung test, so that the others are still reported.
readonly HANG_SECONDS=900
logs=$(mktemp -d)
trap 'rm -rf "$logs"' EXIT
export HANG_SECONDS logs

run_test() {
  local log start=$SECONDS result=ok
  log=$(mktemp "$logs/output.XXXXXX")
  # Additional mounts and gateways write to the test's output: their failed assertions fail the test too.
  if ! timeout --foreground "$HANG_SECONDS" "$1" --exact "$2" --nocapture >"$log" 2>&1 ||
    grep -qP ' panicked at (?!tests/)\w+/src/' "$log"; then
    result=FAILED
    { echo "---- $2 stdout ----" && cat "$log"; } >"$log.failed"
  fi
  echo "test $2 ... $result" | tee -a "$logs/results"
  ((SECONDS - start < 30)) || echo "     $2 took $((SECONDS - start)) s"
}
export -f run_test

jobs=$1
shift
cargo test "$@" --no-run --message-format json-render-diagnostics >"$logs/artifacts" || exit 1
sed -n 's/.*"profile":{[^}]*"test":true}.*"executable":"\([^"]*\)".*/\1/p' "$logs/artifacts" | sort |
  while read -r binary; do
    names=$("$binary" --list --format terse "${FILTER:-}") || exit 1
    for name in ${names//: test/}; do printf '%s\n%s\n' "$binary" "$name"; done
  done >"$logs/tests" || exit 1

total=$(($(wc -l <"$logs/tests") / 2))
echo "running $total tests"
((total > 0)) || exit 1
xargs -d '\n' -n 2 -P "$jobs" bash -c 'run_test "$@"' _ <"$logs/tests"

passed=$(grep -c ' ok$' "$logs/results")
if ((passed != total)); then
  cat "$logs"/*.failed >&2
  # Repeat the assertions after the server logs, so that the end of the output names every cause.
  grep -h -A 4 -e ' panicked at ' "$logs"/*.failed | cut -c1-500 >&2
  echo "test result: FAILED. $passed passed; $((total - passed)) failed"
  exit 1
fi
echo "test result: ok. $passed passed; 0 failed"
