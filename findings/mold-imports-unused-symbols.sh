#!/usr/bin/env bash
# mold 1.10.1, the version of Debian 12, keeps the imports of code that `--gc-sections` has removed. Rust's core library has
# such code for 16-bit floats. So even an empty Rust program needs the version GCC_12.0.0 of libgcc_s, and does not start with
# that of GCC 11. A check of the GLIBC and GLIBCXX versions does not show this.
#
# Expected: the program imports only what it can call, as with Rust's default linker.
# Needs Debian 12 on x86-64 with current package lists, gcc, binutils, micromamba and Rust 1.95.0 from rustup.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
apt-get download -qq 'mold=1.10.1+dfsg-1' 2>/dev/null
dpkg-deb --extract ./*.deb root
export PATH=$dir/root/usr/bin:$PATH
micromamba create --quiet --yes --prefix "$dir/gcc11" -c conda-forge libgcc-ng=11.4.0=h77fa898_13
echo 'fn main() {}' >probe.rs
rustc +1.95.0 probe.rs -o default
rustc +1.95.0 probe.rs -o by-mold -C link-arg=-fuse-ld=mold

start() { LD_LIBRARY_PATH=gcc11/lib "./$1" 2>&1 && echo starts || true; }
default=$(start default) by_mold=$(start by-mold)
mold --version
echo "expected: both programs start with libgcc_s 11.4.0"
echo "seen: default linker: $default; mold: $by_mold"
readelf --wide --dyn-syms by-mold | grep -o '[^ ]*@GCC_12[0-9.]*'
[[ $default == starts && $by_mold == *"GCC_12.0.0' not found"* ]]
