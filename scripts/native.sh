#!/usr/bin/env bash
# Compiles RocksDB and jemalloc once for all clones, profiles and target directories, and has cargo link them.
#
# The sources come from the crates librocksdb-sys and tikv-jemalloc-sys. RocksDB uses a unity build, because the crate's
# own build spends two thirds of its time parsing headers for each of 343 files. Clang needs a fifth less time than
# GCC, and can keep instantiated templates in a precompiled header.
#
# The libraries are cached by version, compiler and flags. `.cargo/native.toml`, which `.cargo/config.toml` includes,
# points to them. If this script cannot build them, it removes that file, and cargo falls back to the crates' own builds.
#
# `scripts/native.sh ARCH` compiles them for another processor, and writes `.cargo/native-ARCH.toml` instead.
set -euo pipefail
cd "$(dirname "$0")/.."

readonly ARCH=${1:-$(uname -m)}
readonly LINK=.cargo/native${1:+-$1}.toml
readonly CACHE=${OZONE_BUILD_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/ozone-build}
readonly UNITS=16
# Features that only unused functions of the C interface refer to. The linker drops those functions. It reports an
# undefined symbol if the project starts to call one.
readonly UNUSED='^(tools/|table/adaptive/|utilities/(agg_merge|backup|blob_db|cache_dump|cassandra|debug|env_mirror|'\
'fault_injection|leveldb_options|option_change|persistent_cache|secondary_index|simulator_cache|sorted_run|'\
'transactions/(lock|optimistic|pessimistic|transaction|write)))'
# GCC 12 gave `condition_variable::wait` a new version, which Enterprise Linux 9 lacks. The two differ only for threads
# that are cancelled, and RocksDB cancels none.
readonly WAIT=_ZNSt18condition_variable4waitERSt11unique_lockISt5mutexE
readonly COMMON_HEADER="#include \"db/db_impl/db_impl.h\"
__asm__(\".symver $WAIT, $WAIT@GLIBCXX_3.4.11\");"

# Prints a crate's source directory, from `cargo metadata`.
source_of() {
  [[ $metadata =~ \"manifest_path\":\"([^\"]*/$1-[0-9][^\"/]*)/Cargo.toml\" ]] && echo "${BASH_REMATCH[1]}"
}

# Falls back to cargo for both libraries, and exits.
leave_to_cargo() {
  echo "native libraries: $*: falling back to the slower cargo build" >&2
  rm -f "$LINK"
  exit 0
}

# Prints RocksDB's compiler flags, one per line. They match the crate's build.rs for Linux.
rocksdb_flags() {
  printf '%s\n' "${machine_flags[@]}" ${cross:+"--target=$cross"} -std=c++20 -ffunction-sections -fdata-sections -include cstdint \
    -DLZ4=1 -DZSTD=1 -DNDEBUG=1 -DHAVE_ALIGNED_NEW -DHAVE_UINT128_EXTENSION -DOS_LINUX -DROCKSDB_PLATFORM_POSIX \
    -DROCKSDB_LIB_IO_POSIX -DROCKSDB_SCHED_GETCPU_PRESENT -DROCKSDB_AUXV_GETAUXVAL_PRESENT \
    -DROCKSDB_FALLOCATE_PRESENT -DROCKSDB_RANGESYNC_PRESENT \
    -I"$rocksdb/rocksdb/include" -I"$rocksdb/rocksdb" -I"$rocksdb/rocksdb/third-party/gtest-1.8.1/fused-src" \
    -I"$rocksdb" -I"$lz4/liblz4/lib" -I"$zstd/zstd/lib"
}

# Prints jemalloc's configure arguments. They match the crate's build.rs for the workspace's features.
jemalloc_options() {
  local conf
  conf=$(sed -n 's/^JEMALLOC_SYS_WITH_MALLOC_CONF = "\(.*\)"$/\1/p' .cargo/config.toml)
  printf '%s\n' "--with-version=${jemalloc##*+}" --disable-cxx --enable-doc=no --enable-shared=no \
    --disable-stats --with-private-namespace=_rjem_ "--with-malloc-conf=$conf" "CFLAGS=${machine_flags[*]}" \
    "--with-lg-page=$page_bits" ${cross:+"--host=$cross"}
}

# Writes translation units of similar size that include the source files in order. Files with the same name go into
# different units, because their static symbols may clash.
write_units() {
  grep -Ev -e 'build_version.cc' -e '^ *$' -e "$UNUSED" "$rocksdb/rocksdb_lib_sources.txt" | while read -r file; do
    printf '%s %s\n' "$(stat -c %s "$rocksdb/rocksdb/$file")" "$file"
  done | awk -v units="$UNITS" -v root="$rocksdb/rocksdb" -v out="$1" '
    { size[NR] = $1; path[NR] = $2; total += $1 }
    END {
      limit = total / units * 1.2
      for (i = 1; i <= NR; i++) {
        name = path[i]; sub(/.*\//, "", name)
        if (filled > 0 && (filled + size[i] > limit || name in here)) { unit++; filled = 0; delete here }
        here[name]; filled += size[i]
        printf "#include \"%s/%s\"\n", root, path[i] > sprintf("%s/unit-%02d.cc", out, unit)
      }
    }'
  printf '#include "%s/build_version.cc"\n' "$rocksdb" >"$1/version.cc"
}

build_rocksdb() {
  write_units "$1"
  rocksdb_flags >"$1/flags"
  echo "$COMMON_HEADER" >"$1/common.hpp"
  (cd "$1" && clang++ @flags -fpch-instantiate-templates common.hpp -o common.pch &&
    printf '%s\n' ./*.cc | xargs -P "$(nproc)" -I{} clang++ @flags -include-pch common.pch -c {} -o {}.o &&
    "${cross:+$cross-}ar" crs librocksdb.a ./*.o)
}

build_jemalloc() {
  local options
  mapfile -t options < <(jemalloc_options)
  cp -r "$jemalloc/jemalloc" "$1/jemalloc" && cp "$jemalloc/configure/configure" "$1/jemalloc" &&
    (cd "$1/jemalloc" && sh configure "${options[@]}" && make -j "$(nproc)" lib/libjemalloc_pic.a EXTRA_CFLAGS=-g0) \
      >"$1/jemalloc.log" 2>&1 && mv "$1/jemalloc/lib/libjemalloc_pic.a" "$1/libjemalloc.a"
}

# Builds in a temporary directory and renames the result atomically.
build() {
  rm -rf "$CACHE"/building.*
  local work
  work=$(mktemp -d "$CACHE/building.XXXXXX")
  build_jemalloc "$work" || return 1
  build_rocksdb "$work" || return 1
  mkdir "$work/done" && mv "$work"/lib*.a "$work/done" && mv -T "$work/done" "$libraries" && rm -rf "$work"
}

# Huge pages for the compilers.
export GLIBC_TUNABLES=glibc.malloc.hugetlb=1
case $(uname -s)-$ARCH in
  Linux-x86_64) instructions=x86-64-v2 page_bits=12 ;;
  # RocksDB uses the two extensions only after it has found them at run time. jemalloc also runs with smaller pages
  # than it was built for, but not with larger ones.
  Linux-aarch64) instructions=armv8-a+crc+crypto page_bits=16 ;;
  *) leave_to_cargo "no flags are known for $(uname -s) on $ARCH" ;;
esac
machine_flags=(-O2 "-march=$instructions" -fPIC -w)
[[ $ARCH == "$(uname -m)" ]] && cross='' || cross=$ARCH-linux-gnu
command -v clang++ >/dev/null || leave_to_cargo "clang++ is not installed"
metadata=$(cargo metadata --format-version 1 --filter-platform "$ARCH-unknown-linux-gnu")
rocksdb=$(source_of librocksdb-sys) && lz4=$(source_of lz4-sys) && zstd=$(source_of zstd-sys) &&
  jemalloc=$(source_of tikv-jemalloc-sys) || leave_to_cargo "their sources were not found"
key=$({ clang++ --version; echo "$UNUSED$COMMON_HEADER"; rocksdb_flags; jemalloc_options; } | sha256sum | cut -c1-16)
libraries=$CACHE/$key

mkdir -p "$CACHE" && touch "$CACHE/lock" || leave_to_cargo "$CACHE is not writable (set OZONE_BUILD_CACHE)"
exec 9>"$CACHE/lock"
flock 9 # Another clone may be building them.
if [[ ! -d $libraries ]]; then
  echo "compiling RocksDB and jemalloc, once for all clones, into $libraries"
  build || leave_to_cargo "compilation failed"
fi
text=$(printf '[env]\n%s = "%s"\n%s = "1"\n%s = "%s"' ROCKSDB_LIB_DIR "$libraries" ROCKSDB_STATIC \
  JEMALLOC_OVERRIDE "$libraries/libjemalloc.a")
# Write the file only if it differs, because a change makes cargo rebuild the crates.
[[ -f $LINK && $(<"$LINK") == "$text" ]] || echo "$text" >"$LINK"
