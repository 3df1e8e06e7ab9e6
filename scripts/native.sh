#!/usr/bin/env bash
# Compiles RocksDB and jemalloc once for all clones, profiles and target directories, and has cargo link them.
#
# The sources come from the crates librocksdb-sys and tikv-jemalloc-sys. RocksDB uses a unity build, because the crate's
# own build spends two thirds of its time parsing headers for each of 343 files. Clang needs a fifth less time than
# GCC, and can keep instantiated templates in a precompiled header.
#
# The libraries are cached by version, compiler and flags. `.cargo/native.toml`, which `.cargo/config.toml` includes,
# points to them. If this script cannot build them, it removes that file, and cargo falls back to the crates' own builds.
set -euo pipefail
cd "$(dirname "$0")/.."

readonly LINK=.cargo/native.toml
readonly CACHE=${OZONE_BUILD_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/ozone-build}
readonly UNITS=16
# Features that only unused functions of the C interface refer to. The linker drops those functions. It reports an
# undefined symbol if the project starts to call one.
readonly UNUSED='^(tools/|table/adaptive/|utilities/(agg_merge|backup|blob_db|cache_dump|cassandra|debug|env_mirror|'\
'fault_injection|leveldb_options|option_change|persistent_cache|secondary_index|simulator_cache|sorted_run|'\
'transactions/(lock|optimistic|pessimistic|transaction|write)))'
readonly MACHINE_FLAGS=(-O2 -march=x86-64-v3 -fPIC -w)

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
  printf '%s\n' "${MACHINE_FLAGS[@]}" -std=c++20 -mpclmul -ffunction-sections -fdata-sections -include cstdint \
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
    --disable-stats --with-private-namespace=_rjem_ "--with-malloc-conf=$conf" "CFLAGS=${MACHINE_FLAGS[*]}"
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
  echo '#include "db/db_impl/db_impl.h"' >"$1/common.hpp"
  (cd "$1" && clang++ @flags -fpch-instantiate-templates common.hpp -o common.pch &&
    printf '%s\n' ./*.cc | xargs -P "$(nproc)" -I{} clang++ @flags -include-pch common.pch -c {} -o {}.o &&
    ar crs librocksdb.a ./*.o)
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
[[ $(uname -sm) == 'Linux x86_64' ]] || leave_to_cargo "no flags are known for $(uname -sm)"
command -v clang++ >/dev/null || leave_to_cargo "clang++ is not installed"
metadata=$(cargo metadata --format-version 1 --filter-platform x86_64-unknown-linux-gnu)
rocksdb=$(source_of librocksdb-sys) && lz4=$(source_of lz4-sys) && zstd=$(source_of zstd-sys) &&
  jemalloc=$(source_of tikv-jemalloc-sys) || leave_to_cargo "their sources were not found"
key=$({ clang++ --version; echo "$UNUSED"; rocksdb_flags; jemalloc_options; } | sha256sum | cut -c1-16)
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
