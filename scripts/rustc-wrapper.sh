#!/usr/bin/env bash
# Cargo compiles the crates of the workspace through this script: `scripts/rustc-wrapper.sh RUSTC ARGUMENT...`.
#
# Optimising a test program or an example takes longer than running it, and a profile cannot tell it from the libraries that it links.
case ${CARGO_PKG_NAME:-}:${CARGO_CRATE_NAME:-} in
  # These spend their time in their own code.
  ozone-lease-model:* | ozone-tests:history) ;;
  *) [[ (" $* " == *' --test '* || " $* " == *' client/examples/'*) && " $* " == *' debug-assertions=on '* ]] && set -- "$@" -C opt-level=0 ;;
esac
exec "$@"
