//! Cargo ignores build dependencies unless the crate has a build script.

fn main() {
    println!("cargo:rerun-if-changed=build.rs");
}
