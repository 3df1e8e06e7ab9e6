#!/usr/bin/env bash
# Packages a built binary: `scripts/dist.sh BINARY OUTDIR` writes ozone-VERSION-linux-ARCH.tar.gz and
# ozone_VERSION_ARCH.deb, replacing earlier packages. Does not need root. The output is reproducible for a given binary
# and commit. A third argument, `tarball` or `debian`, selects one of them.
# The packages have the manual as Markdown, and also as HTML if HTML_MANUAL names the output of `make manual`.
set -euo pipefail
umask 022

[[ $# == 2 || $# == 3 && $3 =~ ^(tarball|debian)$ ]] || { echo "usage: $0 BINARY OUTDIR [tarball|debian]" >&2; exit 1; }
binary=$(realpath "$1")
mkdir -p "$2"
out=$(realpath "$2")
html=${HTML_MANUAL:+$(realpath -e "$HTML_MANUAL")}
cd "$(dirname "$0")/.."

version=$("$binary" --version | cut -d' ' -f2)
# All files get the commit's timestamp. dpkg-deb also reads this variable.
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct 2>/dev/null || date +%s)}
export SOURCE_DATE_EPOCH

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# Installs the files common to both packages under a prefix such as /usr.
fill() {
  local prefix=$1 page
  install -D "$work/ozone" "$prefix/bin/ozone"
  install -D deploy/package/umount.fuse.ozone "$prefix/sbin/umount.fuse.ozone"
  ln -s ../bin/ozone "$prefix/sbin/mount.ozone"
  ln -s ../bin/ozone "$prefix/sbin/mount.fuse.ozone"
  install -d "$prefix/lib/systemd/system"
  cp -r deploy/package/systemd/. "$prefix/lib/systemd/system"
  for page in "$work"/docs/*.[18]; do
    install -D -m 644 "$page" "$prefix/share/man/man${page##*.}/${page##*/}"
  done
  gzip -n "$prefix"/share/man/man?/*
  install -D -m 644 "$work/docs/ozone.bash" "$prefix/share/bash-completion/completions/ozone"
  install -D -m 644 "$work/docs/ozone.fish" "$prefix/share/fish/vendor_completions.d/ozone.fish"
  install -D -m 644 -t "$prefix/share/ozone" deploy/prometheus-alerts.yml deploy/grafana-dashboard.json
  cp -r --no-preserve=mode deploy/helm "$prefix/share/ozone"
  # Messages name pages by their paths in the source tree.
  install -d "$prefix/share/doc/ozone"
  cp -r --no-preserve=mode docs "$prefix/share/doc/ozone"
  [[ -z $html ]] || cp -r --no-preserve=mode "$html" "$prefix/share/doc/ozone/html"
}

tarball() {
  local name top
  name=ozone-$version-linux-$(uname -m)
  top=$work/tar/$name
  fill "$top"
  install -D -m 644 "$work/docs/_ozone" "$top/share/zsh/site-functions/_ozone"
  install -D -m 644 -t "$top/etc/ozone" deploy/package/ozone-site.xml deploy/package/ozone-site.cluster.xml
  install -m 644 README.md CHANGELOG.md LICENSE "$top"
  ln -s share/doc/ozone/docs "$top/docs" # For the links of README.md and CHANGELOG.md.
  tar --sort=name --mtime="@$SOURCE_DATE_EPOCH" --owner=0 --group=0 --numeric-owner --format=gnu \
    -C "$work/tar" -c "$name" | gzip -n >"$out/$name.tar.gz"
  echo "$out/$name.tar.gz"
}

# Prints the binary's shared library dependencies, as versioned Debian packages.
libraries() {
  install -d "$work/debian"
  printf 'Source: ozone\n\nPackage: ozone\nArchitecture: any\n' >"$work/debian/control"
  # Debian's libraries come first: a newer compiler brings its own libstdc++, which is in no package.
  (cd "$work" && dpkg-shlibdeps "-l/usr/lib/$(dpkg-architecture -qDEB_HOST_MULTIARCH)" -O "$1" | sed -n 's/^shlibs:Depends=//p')
}

# The time of the commit is part of the version, so that apt installs a newer build as an upgrade.
control() {
  cat <<END
Package: ozone
Version: $version+$(date -u -d "@$SOURCE_DATE_EPOCH" +%Y%m%d.%H%M%S)
Architecture: $1
Maintainer: The maintainers of Ozone in Rust <ozone@localhost>
Installed-Size: $2
Depends: $3, passwd
Recommends: fuse3
Section: admin
Priority: optional
Description: POSIX filesystem and object store over the same bytes
 All servers of a cluster, the mount and the command line in one program,
 with systemd units, which are not enabled, and mount.ozone for /etc/fstab.
END
}

debian() {
  local root=$work/debian/ozone arch size depends
  arch=$(dpkg --print-architecture)
  fill "$root/usr"
  install -D -m 644 "$work/docs/_ozone" "$root/usr/share/zsh/vendor-completions/_ozone"
  install -m 644 README.md CHANGELOG.md "$root/usr/share/doc/ozone"
  install -m 644 LICENSE "$root/usr/share/doc/ozone/copyright"
  install -D -m 644 -t "$root/etc/ozone" deploy/package/ozone-site.xml deploy/package/ozone-site.cluster.xml
  size=$(du -k -s --apparent-size "$root" | cut -f1)
  install -D -t "$root/DEBIAN" deploy/package/debian/*
  depends=$(libraries "$root/usr/bin/ozone")
  printf '/etc/ozone/%s\n' ozone-site.xml ozone-site.cluster.xml >"$root/DEBIAN/conffiles"
  (cd "$root" && find usr -type f -print0 | LC_ALL=C sort -z | xargs -0 md5sum) >"$root/DEBIAN/md5sums"
  control "$arch" "$size" "$depends" >"$root/DEBIAN/control"
  dpkg-deb -z3 --root-owner-group --build "$root" "$out/ozone_${version}_$arch.deb" >/dev/null
  echo "$out/ozone_${version}_$arch.deb"
}

strip --strip-all -o "$work/ozone" "$binary"
"$work/ozone" generate-docs "$work/docs"
rm -f "$out"/ozone-*.tar.gz "$out"/ozone_*.deb
for package in ${3:-tarball debian}; do "$package"; done
