#!/usr/bin/env bash
# mold 1.10.1, the version of Debian 12, removes the whole symbol table when it is given `--strip-debug`. Cargo passes that
# option for every profile without debug information, so backtraces and profiles of such a build name no function.
#
# Expected: only the debug sections are removed, as by GNU ld.
# Needs Debian 12 with current package lists, gcc and binutils.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
apt-get download -qq 'mold=1.10.1+dfsg-1' 2>/dev/null
dpkg-deb --extract ./*.deb root
export PATH=$dir/root/usr/bin:$PATH
echo 'int answer(void) { return 0; } int main(void) { return answer(); }' >probe.c

# Prints whether a program that is linked with these options names its function.
names_function() {
    gcc -g probe.c -o probe "$@" || return 1
    if [[ $(nm probe 2>&1) == *' answer'* ]]; then echo yes; else echo no; fi
}
gnu=$(names_function -fuse-ld=bfd -Wl,--strip-debug)
plain=$(names_function -fuse-ld=mold)
stripped=$(names_function -fuse-ld=mold -Wl,--strip-debug)
mold --version
echo "expected: the symbol table names the function in all three cases"
echo "seen: GNU ld with --strip-debug: $gnu; mold without it: $plain; mold with it: $stripped"
[[ $gnu/$plain/$stripped == yes/yes/no ]]
