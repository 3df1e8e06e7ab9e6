//! Passes the build profile to the benchmarks, which print it in their header.

fn main() {
    for name in ["PROFILE", "OPT_LEVEL"] {
        let value = std::env::var(name).unwrap_or_default();
        println!("cargo:rustc-env=BENCH_{name}={value}");
    }
    println!("cargo:rerun-if-changed=build.rs");
}
