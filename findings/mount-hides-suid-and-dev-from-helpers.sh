#!/usr/bin/env bash
# mount(8) of util-linux 2.38.1 does not pass `suid` and `dev` to a helper such as /sbin/mount.TYPE, because they are its own
# defaults. A FUSE helper whose defaults are `nosuid,nodev` therefore cannot tell `-o suid,dev` from no option. Beside `user`,
# both are passed.
#
# Expected: the helper gets the options that the administrator has given.
# Needs Debian 12 with current package lists, and root or user namespaces.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
apt-get download -qq {mount,libmount1}=2.38.1-5+deb12u3 2>/dev/null
for package in ./*.deb; do dpkg-deb --extract "$package" root; done
export PATH=$dir/root/bin:$PATH LD_LIBRARY_PATH=$dir/root/usr/lib/$HOSTTYPE-linux-gnu
mkdir sbin point
printf '#!/bin/sh\necho "$4"\n' >sbin/mount.probe
chmod +x sbin/mount.probe

passed() { unshare --mount --map-root-user sh -ec "mount --bind sbin /sbin; mount -t probe -o $1 source point"; }
alone=$(passed suid,dev) beside_user=$(passed user,suid,dev)
mount --version
echo "expected: -o suid,dev reaches the helper as rw,suid,dev"
echo "seen: -o suid,dev: $alone; -o user,suid,dev: $beside_user"
[[ $alone == rw && $beside_user == *,suid,dev ]]
