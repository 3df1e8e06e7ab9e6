#!/usr/bin/env bash
# A program that links the fastant crate starts at least 20 ms later, even if it never reads the clock. A constructor
# calibrates the time stamp counter before `main`, in two or more busy loops of 10 ms. foyer 0.22 depends on fastant for
# its I/O throttle, and no feature turns that off.
#
# Expected: a library that is not called costs no time.
# Needs cargo, and Linux on x86-64 with a stable time stamp counter.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
mkdir -p src/bin
cat > Cargo.toml <<'TOML'
[package]
name = "probe"
edition = "2021"

[dependencies]
fastant = "=0.1.11"
TOML
echo 'fn main() {}' > src/bin/plain.rs
echo 'use fastant as _; fn main() {}' > src/bin/linked.rs
CARGO_TARGET_DIR=target cargo build --quiet --release

fastest_micros() {
    for _ in {1..30}; do
        start=${EPOCHREALTIME/[.,]/}
        "target/release/$1"
        echo $((${EPOCHREALTIME/[.,]/} - start))
    done | sort -n | sed -n 1p
}
plain=$(fastest_micros plain)
linked=$(fastest_micros linked)
echo "fastant 0.1.11: the fastest of 30 runs of an empty main"
echo "expected: about the same time with and without the library"
echo "seen: $plain µs without, $linked µs with"
((linked >= 20000 && linked - plain >= 15000))
