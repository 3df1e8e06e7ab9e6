#!/usr/bin/env bash
# Builds `ozone` for aarch64 on x86-64, after `scripts/setup.sh aarch64`. The arguments go to `cargo build`.
set -euo pipefail
cd "$(dirname "$0")/../.."

readonly ROOT=${XDG_CACHE_HOME:-$HOME/.cache}/ozone-tools/aarch64
readonly LIBRARIES=$ROOT/usr/lib/aarch64-linux-gnu

scripts/native.sh aarch64
export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc
export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_RUSTFLAGS="-L $LIBRARIES -C link-arg=-Wl,-rpath-link=$LIBRARIES:$ROOT/lib/aarch64-linux-gnu"
export LIBGSSAPI_IMPL=mit LIBGSSAPI_PREFIX=$ROOT/usr
exec cargo build --config .cargo/native-aarch64.toml --target aarch64-unknown-linux-gnu -p ozone "$@"
