#!/usr/bin/env bash
# Fails if a binary needs a library, or a version of a symbol, that Enterprise Linux 9 lacks: `symbols.sh BINARY`.
set -euo pipefail

# Those of glibc 2.34 and GCC 11.
readonly NEWEST_VERSIONS=(GLIBC_2.34 GLIBCXX_3.4.29 CXXABI_1.3.13 GCC_11.0)
readonly LIBRARIES='^(ld-linux-.*|lib(c|m|dl|pthread|rt|util|gcc_s|stdc\+\+|gssapi_krb5)\.so\.[0-9]+)$'

binary=${1:?usage: $0 BINARY}
needs=$(LC_ALL=C readelf --wide --dynamic --dyn-syms "$binary")
missing=$(
  sed -n 's/.*(NEEDED).*\[\(.*\)\]/\1/p' <<<"$needs" | grep -Ev "$LIBRARIES" || true
  for newest in "${NEWEST_VERSIONS[@]}"; do
    for version in $(grep -o "@${newest%_*}_[0-9.]*" <<<"$needs" | sort -u); do
      printf '%s\n' "$version" "@$newest" | sort --version-sort --check=quiet || grep -ow "[^ ]*$version" <<<"$needs"
    done
  done
)
[[ -n $missing ]] || exit 0
cat >&2 <<END
$binary would not start on Enterprise Linux 9, which lacks:
$missing
Build it on Debian 12. For hosts that are as new as this one, run 'make dist PORTABLE=no'.
END
exit 1
