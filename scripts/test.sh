#!/usr/bin/env bash
# Runs tests, and reports all failures at the end. A test is long if it is in the folder `long` of its test program.
#
#   test.sh                         the tests that are not long
#   test.sh --long                  the long tests
#   test.sh --long SECONDS NUMBER   slices of them for about that time but at least one, beginning with the slice that NUMBER chooses
set -uo pipefail
cd "$(dirname "$0")/.." || exit 1
export PROPTEST_RNG_SEED=${SEED:-1}

readonly LONG='test(/^long::/)' SLICES=36
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# Otherwise nextest starts itself again before each test, which takes as long as most tests of the crates.
export NEXTEST_DOUBLE_SPAWN=0

pool=scripts/with-pool.sh
if ((EUID == 0)); then
  profile=default
elif [[ -w /dev/fuse ]] && unshare --mount --map-root-user true 2>/dev/null; then
  profile=unprivileged missing='root'
else
  profile=no-clusters missing='root, or user namespaces and access to /dev/fuse' pool=''
fi

# This builds the test programs, so that the time below is that of the tests.
env ${BUILD_ENV:-} cargo nextest list --workspace --list-type binaries-only --message-format json >"$work/binaries" || exit 1
options=(--profile "$profile" --binaries-metadata "$work/binaries")
run() { $pool cargo nextest run "${options[@]}" "$@"; }

# Starts a further slice only if one of average length fits, so that no test is cut off.
run_slices() {
  local limit=$1 first=$2 ran=0 status=0
  SECONDS=0
  while ((ran == 0 || (ran < SLICES && SECONDS + SECONDS / ran < limit))); do
    run --filterset "$LONG" --no-tests warn --partition "slice:$(((first + ran) % SLICES + 1))/$SLICES" 2>&1 |
      tee -a "$work/slices" || status=1
    ran=$((ran + 1))
  done
  # Later slices push a failure far from the end of the output.
  ((status == 0)) || grep -a -A 2 ' panicked at ' "$work/slices" | cut -c1-500 | awk '!seen[$0]++'
  echo "long tests: ran $ran of $SLICES slices in $SECONDS s"
  return $status
}

if [[ ${1:-} == --long ]]; then
  if (($# > 1)); then run_slices "$2" "${3:-0}"; else run --filterset "$LONG"; fi
  exit
fi

SECONDS=0
failed=()
scripts/doctests.sh >"$work/doctests" 2>&1 &
doctests=$!
run --filterset "not $LONG" || failed+=("tests")
if ! wait $doctests; then
  cat "$work/doctests" >&2
  failed+=("doctests")
fi

if [[ $profile != default ]]; then
  echo "make test: skipped these tests, which need $missing:"
  cargo nextest list "${options[@]}" --ignore-default-filter --filterset "not default() - $LONG"
fi
if ((${#failed[@]})); then
  printf 'make test: failed: %s\n' "${failed[@]}" >&2
  exit 1
fi
echo "make test: all${missing:+ others} passed, $SECONDS s after the build"
