//! Simulates a crash by copying the directories of a running SCM.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

/// Copies a directory tree without flushing, as a crash would leave it. The copy is not atomic, so it is repeated until
/// no file has changed during it.
pub(crate) fn crash_image(from: &Path, to: &Path) {
    loop {
        let before = listing(from);
        if to.exists() {
            std::fs::remove_dir_all(to).unwrap();
        }
        std::fs::create_dir_all(to).unwrap();
        let copied = before.iter().all(|(name, (is_dir, ..))| match is_dir {
            true => std::fs::create_dir(to.join(name)).is_ok(),
            false => std::fs::copy(from.join(name), to.join(name)).is_ok(),
        });
        if copied && listing(from) == before {
            return;
        }
    }
}

/// Returns `(is_dir, length, mtime)` for each path in a tree, except RocksDB's info log. Directories sort before their
/// contents.
fn listing(root: &Path) -> BTreeMap<PathBuf, (bool, u64, Option<SystemTime>)> {
    let mut found = BTreeMap::new();
    let mut dirs = vec![root.to_owned()];
    while let Some(dir) = dirs.pop() {
        // Errors can be ignored: a concurrent removal makes the listings differ.
        for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
            let (path, Ok(kind)) = (entry.path(), entry.metadata()) else {
                continue;
            };
            let name = path.strip_prefix(root).unwrap().to_owned();
            if kind.is_dir() {
                found.insert(name, (true, 0, None));
                dirs.push(path);
            } else if !entry.file_name().as_encoded_bytes().starts_with(b"LOG") {
                found.insert(name, (false, kind.len(), kind.modified().ok()));
            }
        }
    }
    found
}
