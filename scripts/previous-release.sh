#!/usr/bin/env bash
# Builds the previous release from this repository's history, without optimisation, and prints the path of its binary.
set -euo pipefail
cd "$(dirname "$0")/.."

# 0.5.0
readonly COMMIT=2538fa42
readonly DIR=${CARGO_TARGET_DIR:-$PWD/target}/release-$COMMIT

if [[ ! -x $DIR/ozone ]]; then
  mkdir -p "$DIR/source"
  git archive "$COMMIT" | tar -xC "$DIR/source"
  # That release links with mold, which the setup no longer installs.
  sed -i 's/, "-C", "link-arg=-fuse-ld=mold"//' "$DIR/source/.cargo/config.toml"
  (cd "$DIR/source" && scripts/native.sh &&
    cargo build --target-dir ../target --config .cargo/unoptimized.toml -p ozone) >&2
  mv "$DIR/target/debug/ozone" "$DIR/ozone"
  rm -rf "$DIR/source" "$DIR/target"
fi
echo "$DIR/ozone"
