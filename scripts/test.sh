#!/usr/bin/env bash
# Runs every check and test for `make test`, and reports all failures: `scripts/test.sh THREADS`.
#
# Cluster tests mostly wait, so lints and the other tests compile concurrently, at the lowest priority.
set -uo pipefail
cd "$(dirname "$0")/.." || exit 1

logs=$(mktemp -d)
trap 'rm -rf "$logs"' EXIT
failed=()

lint_and_compile() {
  # Cargo locks the target directory until the first test starts.
  until grep -qs '^running' "$logs/clusters" || [[ -e $logs/ended || ! -d $logs ]]; do sleep 0.2; done
  nice -n 19 make --no-print-directory lint deny &&
    nice -n 19 cargo test --workspace --exclude ozone-tests --no-run
}

cargo test -p ozone-tests --no-run || exit 1
start=$SECONDS
lint_and_compile >"$logs/lints" 2>&1 &
scripts/run-isolated.sh "$1" -p ozone-tests 2>"$logs/failures" | tee "$logs/clusters" || failed+=("cluster tests")
touch "$logs/ended"
wait $! || failed+=("lints or compilation")
cat "$logs/lints"
cargo test --workspace --exclude ozone-tests --no-fail-fast -- "--test-threads=$1" || failed+=("crate tests")

if ((${#failed[@]})); then
  cat "$logs/failures" >&2
  printf 'make test: failed: %s\n' "${failed[@]}" >&2
  exit 1
fi
took=$((SECONDS - start))
echo "make test: all passed, $took s after the build"
((took <= 1200)) || echo 'make test: that is over the budget of 20 minutes on two cores' >&2
