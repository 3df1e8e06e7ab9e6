#!/usr/bin/env bash
# Builds the binary of the packages with profile-guided optimisation: `scripts/pgo/build.sh OUTPUT`.
#
# A first build counts how often each branch runs under `train.sh`. The second puts the frequent code side by side, and
# inlines it. A request passes through thousands of functions once, so it mostly waits for their instructions.
set -euo pipefail
output=$(realpath -m "${1:?usage: $0 OUTPUT}")
cd "$(dirname "$0")/../.."
if [[ -n ${RUSTFLAGS+set}${CARGO_ENCODED_RUSTFLAGS+set} ]]; then
  echo "pgo: cargo would use RUSTFLAGS in the place of the flags for the profile: unset it, or run 'make dist PGO=no'" >&2
  exit 1
fi
host=$(rustc --print host-tuple)
target=${CARGO_TARGET_DIR:-$PWD/target}/pgo
profile=$target/ozone.profdata

# With --target, the flags do not reach macros and build scripts. They add to those of .cargo/config.toml.
build() {
  local flags
  flags=$(printf '"%s",' -Cllvm-args=-disable-vp "$@")
  # rustc keeps unused code while it counts, and that of RocksDB calls features which scripts/native.sh leaves out.
  cargo rustc --release --package ozone --bin ozone --target "$host" --target-dir "$target" \
    --config "target.$host.rustflags=[$flags]" -- -Clink-arg=-Wl,--gc-sections
}

echo 'pgo: 1 of 3, the binary that counts'
# The counters are in a mapped file, because a server ends without exit handlers. Such a file cannot hold profiles of values.
build -Cdebuginfo=0 -Cprofile-generate -Cllvm-args=-runtime-counter-relocation

echo 'pgo: 2 of 3, its training'
rm -rf "$target/counts"
LLVM_PROFILE_FILE=$target/counts/%p%c.profraw scripts/pgo/train.sh "$target/$host/release/ozone"
"$(rustc --print target-libdir)/../bin/llvm-profdata" merge --output "$profile" "$target/counts"
rm -rf "$target/counts"

echo 'pgo: 3 of 3, the optimised binary'
# Code that the training has missed, such as a repair, is still optimised for speed.
build "-Cprofile-use=$profile" -Cllvm-args=-pgso=false
install -D "$target/$host/release/ozone" "$output"
