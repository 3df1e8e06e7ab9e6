//! Finds the copies that recoveries, restores and resets have kept.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use ozone_disk::Disk;

/// Returns each `NAME.replaced-TIME` in `dirs` with its size in bytes. Skips unreadable directories. Blocks.
pub fn replaced_copies(disk: &dyn Disk, dirs: &[PathBuf]) -> BTreeMap<PathBuf, u64> {
    let mut copies = BTreeMap::new();
    for entry in dirs.iter().flat_map(|dir| disk.list(dir)).flatten() {
        if entry.name.contains(".replaced-") {
            copies
                .entry(entry.path)
                .or_insert_with_key(|path: &PathBuf| size(disk, path));
        }
    }
    copies
}

fn size(disk: &dyn Disk, dir: &Path) -> u64 {
    let entries = disk.list(dir).into_iter().flatten();
    let sizes = entries.map(|entry| match entry.info.is_dir {
        true => size(disk, &entry.path),
        false => entry.info.allocated,
    });
    sizes.sum()
}
