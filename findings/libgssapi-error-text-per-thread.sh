#!/usr/bin/env bash
# An error of the libgssapi crate is `Copy` and `Send`, but its text depends on where and when it is printed. It holds only
# two status codes; MIT Kerberos keeps the details for each thread, and only the newest for each code. An error that
# leaves `spawn_blocking` thus loses the name of the keytab, and an older error takes the text of a newer one.
#
# Expected: one error value always prints the same text.
# Needs cargo, libclang and the headers of MIT Kerberos (Debian: libclang-dev, libkrb5-dev).
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
mkdir src
cat > Cargo.toml <<'TOML'
[package]
name = "probe"
edition = "2021"

[dependencies]
libgssapi = { version = "=0.11.0", default-features = false }
TOML
cat > src/main.rs <<'RUST'
use libgssapi::credential::{Cred, CredUsage};
use libgssapi::error::Error;
use libgssapi::oid::{OidSet, GSS_MECH_KRB5};

fn absent(keytab: &str) -> Error {
    std::env::set_var("KRB5_KTNAME", keytab);
    let mechanisms = OidSet::singleton(GSS_MECH_KRB5).unwrap();
    Cred::acquire(None, None, CredUsage::Accept, Some(&mechanisms)).unwrap_err()
}

fn main() {
    let error = absent("first.keytab");
    println!("at once: {error}");
    std::thread::spawn(move || println!("on another thread: {error}")).join().unwrap();
    absent("second.keytab");
    println!("after another failure: {error}");
}
RUST

CARGO_TARGET_DIR=target cargo run --quiet > seen
echo "libgssapi 0.11.0 with $(krb5-config --version): one error, printed three times"
echo "expected: first.keytab in each line"
echo "seen:"
cat seen
mapfile -t lines < seen
[[ ${lines[0]} == *first.keytab* && ${lines[1]} != *first.keytab* && ${lines[2]} == *second.keytab* ]]
