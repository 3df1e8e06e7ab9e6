#!/usr/bin/env bash
# Prints the content, attributes and rights of everything that write.sh stores: `describe.sh BINARY DATA MOUNT`.
set -euo pipefail
export LC_ALL=C
ozone=("$1" --conf "$2/conf/ozone-site.xml")
cd "$3/vol"
trees=(tree tree/.snapshot/*) stores=(flat flat/.snapshot/*)

readlink link
find "${trees[@]}" -mindepth 1 -type d -printf '%p %M %U:%G %T@\n' | sort
find "${trees[@]}" "${stores[@]}" ! -type d -printf '%p %M %U:%G %n %s %T@ [%l]\n' | sort
find "${trees[@]}" "${stores[@]}" -type f | sort | xargs sha256sum
find "${trees[@]}" -mindepth 1 ! -type l | sort | xargs getfattr -d -e hex -m '^(user|system\.posix)'
{
  printf 'bucket getacl --no-json vol/%s\n' tree flat
  printf 'key getacl --no-json vol/%s\n' tree/*/team{,/upload} flat/*/object
} | "${ozone[@]}" sh --interactive
printf 'bucket info vol/%s\n' tree flat | "${ozone[@]}" sh --interactive | grep -E '"(used|quotaIn|bucketLayout)'

# A cluster that was created before 0.4.0 lacks the other buckets.
[[ -d striped ]] || exit 0
others=(striped versioned encrypted clone-*)
find "${others[@]}" ! -type d -printf '%p %M %U:%G %n %s %T@ [%l]\n' | sort
find "${others[@]}" -type f | sort | xargs sha256sum
"${ozone[@]}" sh key versions vol/versioned | grep -E '"(name|versionId|latest|deleteMarker|dataSize)"'
for key in flushed logged; do
  for id in $("${ozone[@]}" sh key versions "vol/versioned/$key" | grep '"versionId"' | cut -d'"' -f4); do
    "${ozone[@]}" sh key cat --version-id "$id" "vol/versioned/$key" | sha256sum
  done
done
printf 'key info vol/%s\n' striped/{flushed,logged} encrypted/{flushed,logged}-90 | "${ozone[@]}" sh --interactive |
  grep -E '"(replicationType|codec|data|parity|keyName)"'

# Release 0.6.0 has added the rest.
[[ -d kept ]] || exit 0
sha256sum kept/*
for name in flushed logged; do "${ozone[@]}" group show "team-$name"; done
"${ozone[@]}" webhook list | grep -o 'hook-[a-z]*'
