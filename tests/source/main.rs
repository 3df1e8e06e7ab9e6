//! Checks on the workspace's source text. These tests do not run the `ozone` binary.

#![allow(clippy::unwrap_used, clippy::expect_used)]

mod async_methods;
mod config_keys;
mod docs;
mod features;
mod folders;
mod layers;
mod long;
mod metrics;
mod mount_router;
mod om_dispatch;
mod protoc;

use std::fs;
use std::path::Path;

use ozone_tests::corrupt::find;

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}

/// Concatenates the Rust files under `src/` of all crates except `tests`. `include` filters by relative path.
fn product_sources(include: &dyn Fn(&str) -> bool) -> String {
    let wanted = |path: &Path| {
        let path = path.strip_prefix(root()).unwrap().to_str().unwrap();
        path.ends_with(".rs") && include(path)
    };
    let crates = ["", "libs", "om", "cli", "services"]
        .into_iter()
        .flat_map(|dir| fs::read_dir(root().join(dir)).unwrap())
        .map(|e| e.unwrap().path());
    let crates = crates.filter(|dir| dir.join("Cargo.toml").exists() && !dir.ends_with("tests"));
    let files = crates.flat_map(|dir| find(&dir.join("src"), &wanted));
    files
        .map(|file| fs::read_to_string(file).unwrap())
        .collect()
}
