#!/usr/bin/env bash
# An exact pin of a prerelease of openraft no longer builds without its old lock file. The crate asks for `openraft-rt` with
# a caret, so cargo now pairs it with a stable release, in which `peek` of a channel has become asynchronous.
#
# Expected: `openraft = "=0.10.0-alpha.37"` builds, as it did when it was published.
# Needs cargo. To build such a project, keep its Cargo.lock, or pin `openraft-rt`, `openraft-rt-tokio` and `openraft-macros` too.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
mkdir src
touch src/lib.rs
cat > Cargo.toml <<'TOML'
[package]
name = "probe"
edition = "2021"

[dependencies]
openraft = { version = "=0.10.0-alpha.37", default-features = false }
# Within the range that openraft asks for, and pinned only so that the result is repeatable.
openraft-rt = "=0.10.2"
TOML

echo "openraft 0.10.0-alpha.37, resolved by $(cargo --version)"
echo "expected: it builds"
echo "seen:"
cargo tree --quiet --package openraft --depth 1 --prefix none | grep '^openraft' | tee resolved
CARGO_TARGET_DIR=target cargo check --quiet --message-format short 2> errors && { echo 'it builds'; exit 1; }
grep -o 'src/core/.*\|could not compile.*' errors
grep -q '^openraft-rt v0.10.2' resolved && grep -q 'raft_core.rs.*expected future' errors
