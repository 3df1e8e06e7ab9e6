//! Real source trees: the crates that cargo has fetched.

use std::fs;
use std::path::PathBuf;

/// Returns the source directory of the cargo registry with the most crates, or `None` if nothing has been fetched.
pub fn registry() -> Option<PathBuf> {
    let cargo = std::env::var_os("CARGO_HOME").map(PathBuf::from);
    let cargo = cargo.or_else(|| Some(std::env::home_dir()?.join(".cargo")))?;
    let registries = fs::read_dir(cargo.join("registry/src")).ok()?.flatten();
    let crates = |dir: &PathBuf| fs::read_dir(dir).map_or(0, Iterator::count);
    registries.map(|entry| entry.path()).max_by_key(crates)
}
