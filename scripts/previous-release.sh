#!/usr/bin/env bash
# Builds the previous release from this repository's history, without optimisation, and prints the path of its binary.
set -euo pipefail
cd "$(dirname "$0")/.."

# 0.6.0
readonly COMMIT=eb13a24e
readonly DIR=${CARGO_TARGET_DIR:-$PWD/target}/release-$COMMIT

if [[ ! -x $DIR/ozone ]]; then
  mkdir -p "$DIR/source"
  git archive "$COMMIT" | tar -xC "$DIR/source"
  (cd "$DIR/source" && scripts/native.sh &&
    cargo build --target-dir ../target --config .cargo/unoptimized.toml -p ozone) >&2
  mv "$DIR/target/debug/ozone" "$DIR/ozone"
  rm -rf "$DIR/source" "$DIR/target"
fi
echo "$DIR/ozone"
