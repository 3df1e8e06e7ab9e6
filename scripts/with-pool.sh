#!/usr/bin/env bash
# Runs a command, usually `cargo nextest run`, with a pool of the clusters that tests share (tests/harness/cluster/pool.rs).
#
# The pool gets its own mount namespace, so that its mounts end with it. Each test copies that namespace when it starts,
# and receives the mounts of later clusters because they are marked as shared.
set -uo pipefail
scripts=$(dirname "$0")
pool=${CARGO_TARGET_DIR:-$scripts/../target}/debug/ozone-test-pool
# shellcheck source=test-namespace.sh
source "$scripts/test-namespace.sh"

scratch=$(mktemp -d -t oz.XXXX) || exit 1
# Some tests use the mount as other users.
chmod 755 "$scratch"
trap 'rm -rf "$scratch"' EXIT
[[ -z ${KEEP_DATA:-} ]] || trap - EXIT

if fits_in_memory; then source=("${TMPFS[@]}"); else source=(--bind "$scratch"); fi
# Only the pool uses the directory. The tests make their own.
in_namespace "$scratch" "${source[@]}" --make-shared -- "$pool" env TMPDIR="${TMPDIR:-/tmp}" "$@"
