#!/usr/bin/env bash
# Installs missing dependencies on Debian. Without an argument, it covers the build and `ozone up`. An argument adds:
#
#   dist         packaging tools
#   pgo          the tools of profile-guided optimisation, and of its training
#   manual       mdBook, without the tools of the build
#   test         the tools of `make test` with a browser, from Debian, crates.io, PyPI and Maven Central
#   long-test    also MinIO, backup programs and Kubernetes' API server
#   lint         ShellCheck, Ruff and mypy
#   deny         cargo-deny
#   conformance  the outside suites
#   csi          csi-sanity, built by Go
#   s3-clients   backup tools and other S3 clients
#   site-test    those, and the programs and servers of `make site-test`
#   containers   buildah, podman and Compose, without the tools of the build
#   kubernetes   buildah, a node and Helm, without the tools of the build
#   aarch64      a cross compiler, and Debian's libraries and kernel for that processor
#   portability  QEMU, and the C and C++ libraries of Enterprise Linux 9
#   soak         PostgreSQL and systemd
#   bench, peers the tools of the benchmarks with CephFS, and all systems that they compare with
#
# The tests also need Python 3.15, Java 25, Maven 3.10, GCC 16, Node.js 26 and Go 1.27. Debian 12 lacks them: put them on PATH.
set -euo pipefail
cd "$(dirname "$0")/.."

readonly BOTO3=(boto3==1.45.15 botocore==1.45.15) PYARROW=pyarrow==27.0.0

fail() {
  echo "setup: $*" >&2
  exit 1
}

# Installs the given packages if they are missing.
install() {
  local package missing=() sudo=""
  if ! command -v apt-get >/dev/null; then
    echo "setup: apt-get not found: make sure that the equivalents of these Debian packages are installed: $*" >&2
    return 0
  fi
  for package in "$@"; do
    dpkg-query -W -f='${Status}' "$package" 2>/dev/null | grep -q 'install ok installed' || missing+=("$package")
  done
  ((${#missing[@]})) || return 0
  if ((EUID != 0)); then
    sudo="sudo"
    command -v sudo >/dev/null ||
      fail "packages are missing: run 'apt-get install ${missing[*]}' as root, then try again"
  fi
  echo "installing: ${missing[*]}"
  $sudo apt-get update -qq
  $sudo env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${missing[@]}" >/dev/null
}

# `require NAME VERSION COMMAND...` fails unless the command prints this version or a later one.
require() {
  local found
  found=$("${@:3}" 2>/dev/null | grep -oE '[0-9]+(\.[0-9]+)*' | sed -n 1p) || true
  printf '%s\n' "$2" "$found" | sort --check=quiet --version-sort ||
    fail "$1 $2 or later is needed${found:+, not $found}: install it, and put it on PATH"
}

require_python() { require Python 3.15 python3 --version; }
require_node() { require Node.js 26 node --version; }

# Installs packages from PyPI in a directory of the tools, anew if they or Python have changed. Arguments: its name, the packages.
install_from_pypi() {
  local prefix=${XDG_CACHE_HOME:-$HOME/.cache}/ozone-tools/$1 wanted
  shift
  wanted="$(python3 -c 'import sys; print(sys.implementation.cache_tag)') $*"
  [[ $(cat "$prefix/packages" 2>/dev/null) != "$wanted" ]] || return 0
  echo "installing: $* in $prefix"
  rm -rf "$prefix"
  python3 -m pip install --quiet --disable-pip-version-check --no-warn-conflicts --root-user-action=ignore --prefer-binary \
    --target "$prefix" "$@"
  echo "$wanted" >"$prefix/packages"
}

# Compiles tools in a separate target directory. A debug build is enough for them.
install_crates() {
  echo "installing: $*"
  CARGO_TARGET_DIR="${TMPDIR:-/tmp}/ozone-tools-build-$EUID" cargo install --quiet --debug --locked "$@"
}

# Copies a program from conda-forge beside those of `cargo install`, which saves minutes of compilation.
# Arguments: the package, its version, and the program if its name differs.
install_from_conda() (
  command -v micromamba >/dev/null || exit 1
  echo "installing: $1 $2"
  work=$(mktemp -d) || exit 1
  trap 'rm -rf "$work"' EXIT
  micromamba create --quiet --yes --prefix "$work/env" -c conda-forge "$1=$2" &&
    command install -D "$work/env/bin/${3:-$1}" "${CARGO_HOME:-$HOME/.cargo}/bin/${3:-$1}"
)

# Installs a program that Debian lacks, unless it is on PATH. Arguments: the package in conda-forge, and the program.
require_from_conda() {
  command -v "$2" >/dev/null || install_from_conda "$1" '*' "$2" ||
    fail "cannot install $2 from conda-forge: install micromamba, or put the program on PATH"
}

# Installs the jars of the given directories of tests/java.
install_java() {
  local set
  require Java 25 javac --version
  require Maven 3.10 mvn --batch-mode --version
  for set in "$@"; do
    scripts/java.sh install "$set"
  done
}

# Installs packages from conda-forge in their own directory of the tools. Arguments: its name, a file in it, the packages.
install_environment() {
  local prefix=${XDG_CACHE_HOME:-$HOME/.cache}/ozone-tools/$1 file=$2
  shift 2
  [[ ! -e $prefix/$file ]] || return 0
  command -v micromamba >/dev/null || fail "${file##*/} comes from conda-forge: install micromamba"
  echo "installing: $*"
  micromamba create --quiet --yes --prefix "$prefix" -c conda-forge "$@"
}

# Unpacks Debian's packages for arm64 into a directory of the tools. apt gets a state of its own, because a second architecture
# in the host's would tie the host's libraries to the versions of these.
unpack_arm_packages() (
  root=${XDG_CACHE_HOME:-$HOME/.cache}/ozone-tools/aarch64
  [[ ! -d $root ]] || exit 0
  echo "installing: libraries and a kernel for aarch64 in $root"
  mkdir -p "${root%/*}"
  work=$(mktemp -d "$root.XXXXXX")
  trap 'rm -rf "$work"' EXIT
  cd "$work"
  mkdir -p lists/partial archives/partial
  options=(-qq -o APT::Architecture=arm64 -o APT::Architectures=arm64 -o "APT::Sandbox::User=$(id -un)"
    -o "Dir::State=$work" -o Dir::State::status=/dev/null -o "Dir::Cache=$work")
  apt-get "${options[@]}" update
  apt-get "${options[@]}" install --download-only --no-install-recommends libgssapi-krb5-2 libstdc++6 busybox-static
  kernel=$(apt-cache "${options[@]}" pkgnames linux-image- | grep '[0-9]-arm64-16k$' | sort -V | tail -1)
  apt-get "${options[@]}" download libkrb5-dev krb5-multidev "$kernel"
  for package in ./*.deb archives/*.deb; do dpkg-deb --extract "$package" root; done
  mv root "$root"
)

# Unpacks packages and their missing libraries into a directory of the tools, which only the hosts of `make site-test` see.
# An installation would start their daemons on this machine, now or at its next boot.
unpack_servers() (
  root=${XDG_CACHE_HOME:-$HOME/.cache}/ozone-tools/servers
  [[ $(cat "$root/packages" 2>/dev/null) != "$*" ]] || exit 0
  echo "installing: $* in $root"
  rm -rf "$root"
  mkdir -p "$root"/{archives/partial,usr/{bin,sbin,lib}}
  ln -s usr/{bin,sbin,lib} "$root"
  apt-get update -qq
  apt-get install -qq --download-only --no-install-recommends -o APT::Sandbox::User=root -o "Dir::Cache::archives=$root/archives" "$@"
  shopt -s nullglob
  for package in "$root"/archives/*.deb; do
    dpkg-deb --fsys-tarfile "$package" | tar -x --keep-directory-symlink -C "$root"
  done
  rm -r "$root/archives"
  echo "$*" >"$root/packages"
)

if [[ ${1:-} == containers || ${1:-} == kubernetes ]]; then
  install buildah curl debootstrap dpkg-dev iproute2 iptables openssl procps runc
fi
if [[ ${1:-} == containers ]]; then
  install aardvark-dns netavark podman
  install_environment compose bin/docker-compose docker-compose
  exit 0
fi
if [[ ${1:-} == kubernetes ]]; then
  install busybox-static conntrack containerd containernetworking-plugins dnsmasq-base jq protobuf-compiler
  install_environment kubernetes bin/kubelet kubernetes-{client,node,server}=1.34 etcd kubernetes-helm
  exit 0
fi
if [[ ${1:-} == manual ]]; then
  command -v mdbook >/dev/null || install_from_conda mdbook 0.5.2 || install_crates mdbook@0.5.2
  exit 0
fi
command -v cargo >/dev/null || fail "a Rust toolchain is needed: install rustup, then run this again"
[[ -e /dev/fuse ]] ||
  echo "setup: mounts need /dev/fuse: load the module (modprobe fuse), or run the container with --device /dev/fuse" >&2
[[ $(uname -m) != x86_64 ]] || grep -qw sse4_2 /proc/cpuinfo ||
  fail "this processor lacks SSE 4.2: in a virtual machine, choose the CPU type 'host' or 'x86-64-v2'"
install ca-certificates clang g++ libclang-dev libkrb5-dev pkgconf fuse3
# fusermount3 cannot unmount without this link, which a system that has never booted lacks.
[[ -e /etc/mtab ]] || ln -s ../proc/self/mounts /etc/mtab ||
  echo "setup: only root can unmount without /etc/mtab: run 'ln -s ../proc/self/mounts /etc/mtab' as root" >&2
[[ -n ${1:-} ]] || exit 0
if [[ $1 == conformance ]]; then
  install_java client contract kms spark webhdfs
  require_python
  scripts/python.sh --install
  # The last Spark that Iceberg supports. It must fit tests/java/spark/pom.xml.
  install_from_pypi spark-for-iceberg pyspark==4.1.4
  install_crates pjdfstest@0.2.2 fsx@0.3.2
  exit 0
fi
if [[ $1 == csi ]]; then
  bin=${CARGO_HOME:-$HOME/.cargo}/bin
  [[ ! -x $bin/csi-sanity ]] || exit 0
  require Go 1.27 go version
  echo "installing: csi-sanity"
  GOBIN=$bin CGO_ENABLED=0 go install github.com/kubernetes-csi/csi-test/v5/cmd/csi-sanity@v5.7.0
  exit 0
fi
if [[ $1 == s3-clients ]]; then
  install openssl pgbackrest postgresql
  scripts/s3-clients.sh --install
  exit 0
fi
if [[ $1 == site-test ]]; then
  install acl borgbackup ccache curl dpkg-dev e2fsprogs git iproute2 jq mariadb-client-core mariadb-server-core openmpi-bin \
    openssl procps python3-mpi4py rclone restic rsync sqlite3
  unpack_servers awscli dovecot-core haproxy pgbackrest postgresql prometheus s3cmd
  scripts/s3-clients.sh --install
  exit 0
fi
if [[ $1 == aarch64 ]]; then
  install g++-aarch64-linux-gnu
  rustup --quiet target add aarch64-unknown-linux-gnu
  unpack_arm_packages
  exit 0
fi
if [[ $1 == portability ]]; then
  install cpio curl iproute2 qemu-system-arm qemu-user xz-utils
  install_environment el9 lib/libstdc++.so.6 sysroot_linux-64=2.34 libstdcxx-ng=11 libgcc-ng=11 krb5=1.19
  exit 0
fi
if [[ $1 == soak ]]; then
  install postgresql systemd
  exit 0
fi
if [[ $1 == bench || $1 == peers ]]; then
  install ceph-mon ceph-osd ceph-mds ceph-fuse
fi
if [[ $1 == bench ]]; then
  install iproute2 rsync sqlite3 valgrind
  install_java client
  exit 0
fi
if [[ $1 == peers ]]; then
  install moosefs-master moosefs-chunkserver moosefs-client
  require_from_conda seaweedfs weed
  require_from_conda minio-server minio
  exit 0
fi
if [[ $1 == pgo ]]; then
  install curl python3
  [[ -x $(rustc --print target-libdir)/../bin/llvm-profdata ]] || rustup --quiet component add llvm-tools ||
    fail "the toolchain lacks llvm-profdata: install it, or run 'make dist PGO=no'"
  exit 0
fi
if [[ $1 == lint ]]; then
  require_python
  require_node
  install shellcheck
  install_from_pypi lint ruff==0.17.9 mypy==2.5.0
  exit 0
fi
if [[ $1 == deny ]]; then
  cargo deny --version >/dev/null 2>&1 || install_from_conda cargo-deny 0.19.0 || install_crates cargo-deny@0.19.0
  exit 0
fi
install dpkg-dev
[[ $1 == *test ]] || exit 0

require_python
require_node
require GCC 16 gcc -dumpversion
install acl attr curl e2fsprogs git iproute2 openssl procps protobuf-compiler python3 rsync shellcheck sqlite3 tzdata xz-utils \
  krb5-kdc krb5-admin-server krb5-user liblmdb0
# The console's tests. Chromium draws no text without a font.
install chromium fonts-dejavu-core
install_java client
# tests/harness/s3/tools.rs uses this copy.
install_from_pypi boto3 "${BOTO3[@]}"
# Any version of these is sufficient.
for client in aws:awscli s3cmd:s3cmd rclone:rclone; do
  command -v "${client%:*}" >/dev/null || install "${client#*:}"
done
# This also fails if the installed version is older than the one in .config/nextest.toml.
if ! cargo nextest show-config version >/dev/null 2>&1; then
  nextest=$(sed -n 's/^nextest-version = "\(.*\)"/\1/p' .config/nextest.toml)
  install_from_conda cargo-nextest "$nextest" || install_crates --force "cargo-nextest@$nextest"
fi
[[ $1 == long-test ]] || exit 0

# Backups of snapshots, and the store of mirrors.
install restic
# The budgets of instructions.
install valgrind
require_from_conda minio-server minio
require_from_conda minio-client mc
# The applications that tests/s3/moving_in.py moves from MinIO.
install_from_pypi moving-in deltalake==1.8.0 "$PYARROW" dvc==3.68.0 dvc-s3==3.3.0
# The model with which Amazon's consumers parse events. tests/s3/webhooks.py uses it.
install_from_pypi events aws-lambda-powertools==3.42.3 pydantic==2.14.4
# An issuer of tokens, and the programs that exchange them. tests/cluster/s3/sign_in.rs runs them.
install_environment sign-in bin/kube-apiserver kubernetes-server=1.34 etcd rclone=1.73
install_from_pypi sign-in/python "${BOTO3[@]}" "$PYARROW" obstore==0.12.1
