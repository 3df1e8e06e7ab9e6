#!/usr/bin/env bash
# Runs tests, and reports all failures at the end.
#
#   test.sh                         the lints, and all tests but those of .config/long-tests.txt
#   test.sh --long                  the tests of that list
#   test.sh --long SECONDS NUMBER   slices of them for about that time, beginning with the slice that NUMBER chooses
set -uo pipefail
cd "$(dirname "$0")/.." || exit 1

readonly BUDGET_MINUTES=12 SLICES=12
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
failed=()

if ((EUID == 0)); then
  profile=default
elif [[ -w /dev/fuse ]] && unshare --mount --map-root-user true 2>/dev/null; then
  profile=unprivileged missing='root'
else
  profile=no-clusters missing='root, or user namespaces and access to /dev/fuse'
fi

# With the list of binaries, nextest does not need cargo's lock, which the lints hold.
cargo nextest list --workspace --list-type binaries-only --message-format json >"$work/binaries" || exit 1
nextest() { cargo nextest "$@" --profile "$profile" --binaries-metadata "$work/binaries"; }

# Prints the filter for the lines of the list that start with the argument, followed by a test program.
listed() {
  sed -n "s/^$1\([a-z]\)/\1/p" .config/long-tests.txt |
    awk '{ printf "%s(binary(=%s) & test(/^%s/))", n++ ? " | " : "", $1, $2 }'
}
long="($(listed '')) - ($(listed '!'))"

# A long test that is renamed would otherwise move to `make test` unnoticed.
check_list() {
  local program name status=0
  nextest list --ignore-default-filter --run-ignored all --message-format oneline >"$work/names" || return 1
  while read -r program name; do
    grep -q "::${program#!} $name" "$work/names" || { echo "no test matches: $program $name" >&2; status=1; }
  done < <(grep '^[!a-z]' .config/long-tests.txt)
  return $status
}

# Starts a further slice only if one of average length fits, so that no test is cut off.
run_slices() {
  local limit=$1 first=$2 ran=0 status=0
  SECONDS=0
  while ((ran < SLICES && SECONDS + (ran ? SECONDS / ran : 0) < limit)); do
    nextest run --filterset "$long" --no-tests warn --partition "slice:$(((first + ran) % SLICES + 1))/$SLICES" 2>&1 |
      tee -a "$work/slices" || status=1
    ran=$((ran + 1))
  done
  # Later slices push a failure far from the end of the output.
  ((status == 0)) || grep -a -A 2 ' panicked at ' "$work/slices" | cut -c1-500 | awk '!seen[$0]++'
  echo "long tests: ran $ran of $SLICES slices in $SECONDS s"
  return $status
}

if [[ ${1:-} == --long ]]; then
  if (($# > 1)); then run_slices "$2" "${3:-0}"; else nextest run --filterset "$long"; fi
  exit
fi

start=$SECONDS
nice -n 19 make --no-print-directory --keep-going lint doctests >"$work/lints" 2>&1 &
lints=$!
nextest run --filterset "not ($long)" || failed+=("tests")
check_list || failed+=(".config/long-tests.txt")
if ! wait $lints; then
  cat "$work/lints" >&2
  failed+=("lints or doctests")
fi

if [[ $profile != default ]]; then
  echo "make test: skipped these tests, which need $missing:"
  nextest list --ignore-default-filter --filterset 'not default()'
fi
if ((${#failed[@]})); then
  printf 'make test: failed: %s\n' "${failed[@]}" >&2
  exit 1
fi
took=$((SECONDS - start))
echo "make test: all${missing:+ others} passed, $took s after the build"
((took <= 60 * BUDGET_MINUTES)) || echo "make test: that is over the budget of $BUDGET_MINUTES minutes on two cores" >&2
