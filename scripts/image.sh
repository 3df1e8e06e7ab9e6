#!/usr/bin/env bash
# Builds the Dockerfile around a binary, without a registry: `scripts/image.sh BINARY` prints the path of an archive
# with the image localhost/ozone:test. Needs root, and the tools of `scripts/setup.sh containers`.
#
# The base is this machine's release of Debian, from debootstrap. It is built once, and the image again after each change.
set -euo pipefail

# buildah can leave its storage mounted. The mounts end with their namespace.
if [[ -z ${IMAGE_HAS_NAMESPACE:-} ]]; then
  IMAGE_HAS_NAMESPACE=1 exec unshare --mount "$0" "$@"
fi

binary=$(realpath "${1:?usage: $0 BINARY}")
cd "$(dirname "$0")/.."
PATH=$PATH:/usr/sbin
cache=${XDG_CACHE_HOME:-$HOME/.cache}/ozone-tools/images
release=$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)
base=localhost/ozone-base:$release image=localhost/ozone:test archive=$cache/ozone.tar

buildah() {
  command buildah --root "$cache/storage" --runroot "$cache/run" --storage-driver overlay "$@"
}

build_base() {
  local container
  echo "image: building $base, once"
  debootstrap --variant=minbase "$release" "$work/base" >"$cache/debootstrap.log" ||
    { echo "image: debootstrap has failed: see $cache/debootstrap.log"; return 1; }
  rm -rf "$work"/base/var/cache/apt/archives/*.deb "$work"/base/usr/share/{doc,locale}/*
  container=$(buildah from scratch)
  cp -a "$work/base/." "$(buildah mount "$container")"
  buildah config --env PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin "$container"
  buildah commit --quiet --rm "$container" "$base"
}

build() {
  local context=$work/context files
  echo "image: building $image"
  DPKG_DEB_COMPRESSOR_TYPE=none scripts/dist.sh "$binary" "$context/dist" debian
  cp -r --parents Dockerfile deploy/docker "$context"
  # The default limits of buildah can exceed those of this process.
  files=$(ulimit -Hn)
  buildah bud --quiet --isolation chroot --pull-never --ulimit "nofile=$files:$files" --ulimit nproc=4096:4096 \
    --build-arg PACKAGE=prebuilt --build-arg "BASE=$base" --tag $image "$context"
  rm -f "$archive"
  buildah push --quiet $image "docker-archive:$archive:$image"
  buildah rmi $image
}

inputs=$(cksum "$binary" Dockerfile deploy/docker/* deploy/package/debian/* scripts/dist.sh)
if [[ ! -f $archive || $inputs != "$(cat "$cache/inputs" 2>/dev/null)" ]]; then
  mkdir -p "$cache"
  rm -f "$cache/inputs"
  work=$(mktemp -d -p "$cache")
  trap 'rm -rf --one-file-system "$work"' EXIT
  if ! buildah inspect --type image "$base" >/dev/null 2>&1; then build_base >&2; fi
  build >&2
  echo "$inputs" >"$cache/inputs"
fi
echo "$archive"
