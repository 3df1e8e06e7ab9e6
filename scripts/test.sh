#!/usr/bin/env bash
# Runs every check and test for `make test`, and reports all failures at the end. With `--long`, it runs only the
# tests that it otherwise leaves out.
set -uo pipefail
cd "$(dirname "$0")/.." || exit 1

readonly BUDGET_MINUTES=20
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

long="test(/$(grep '^\w' .config/long-tests.txt | paste -sd '|')/)"
if [[ ${1:-} == --long ]]; then
  nextest run --filterset "$long"
  exit
fi

start=$SECONDS
nice -n 19 make --no-print-directory --keep-going lint deny doctests >"$work/lints" 2>&1 &
nextest run --filterset "not $long" || failed+=("tests")
if ! wait $!; then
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
