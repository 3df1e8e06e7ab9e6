//! Crash-safe replacement of a database, used to install a Raft snapshot.
//!
//! After a crash at any point, [`finish_swap`] leaves either the complete old or the complete new database at the path.
//! Close the old database before a swap, and call `finish_swap` before opening the path.

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};

use ozone_disk::Disk;

use crate::error::KvError;

/// Suffix of the old database's directory during a swap.
const OLD_SUFFIX: &str = ".replaced";
/// Its suffix afterwards.
const PREVIOUS_SUFFIX: &str = ".previous";

/// Moves the database `copy` to `path`, and keeps the old one until [`discard_previous`]. `copy` must be durable and
/// on the same filesystem.
pub fn swap_in(disk: &dyn Disk, path: &Path, copy: &Path) -> Result<(), KvError> {
    // An earlier attempt may have failed half-way.
    finish_swap(disk, path)?;
    let old = sibling(path, OLD_SUFFIX);
    // Each rename is fsynced before the next step, because a disk may persist changes out of order.
    rename(disk, path, &old)?;
    rename(disk, copy, path)?;
    retire(disk, path)
}

/// Recovers from an interrupted swap: rolls back unless the new database is already at `path`.
pub fn finish_swap(disk: &dyn Disk, path: &Path) -> Result<(), KvError> {
    let old = sibling(path, OLD_SUFFIX);
    let exists = |path: &Path| disk.exists(path).map_err(failed("stat", path));
    if !exists(&old)? {
        return Ok(());
    }
    if !exists(path)? {
        return rename(disk, &old, path);
    }
    // A killed process may not have fsynced the rename.
    sync_parent(disk, path)?;
    retire(disk, path)
}

/// Removes the database that a swap has replaced, if it is still there.
pub fn discard_previous(disk: &dyn Disk, path: &Path) -> Result<(), KvError> {
    remove(disk, &sibling(path, PREVIOUS_SUFFIX))
}

/// Keeps the old database, unless an earlier one is still kept: then the old one was never confirmed.
fn retire(disk: &dyn Disk, path: &Path) -> Result<(), KvError> {
    let (old, previous) = (sibling(path, OLD_SUFFIX), sibling(path, PREVIOUS_SUFFIX));
    if disk.exists(&previous).map_err(failed("stat", &previous))? {
        return remove(disk, &old);
    }
    rename(disk, &old, &previous)
}

fn sibling(path: &Path, suffix: &str) -> PathBuf {
    let mut name = OsString::from(path);
    name.push(suffix);
    PathBuf::from(name)
}

fn rename(disk: &dyn Disk, from: &Path, to: &Path) -> Result<(), KvError> {
    disk.rename(from, to).map_err(failed("rename", from))?;
    sync_parent(disk, to)
}

fn remove(disk: &dyn Disk, dir: &Path) -> Result<(), KvError> {
    disk.remove_dir_all(dir).map_err(failed("remove", dir))
}

fn sync_parent(disk: &dyn Disk, path: &Path) -> Result<(), KvError> {
    let parent = path.parent().unwrap_or(Path::new("."));
    disk.sync_dir(parent).map_err(failed("fsync", parent))
}

fn failed(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> KvError {
    let path = path.to_owned();
    move |source| KvError::Io {
        action,
        path,
        source,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used)]

    use std::fs;
    use std::sync::Arc;

    use ozone_disk::{FaultyDisk, PowerCut, RealDisk};

    use super::*;

    fn make(dir: &Path, content: &str) {
        fs::create_dir_all(dir).unwrap();
        for name in ["CURRENT", "MANIFEST"] {
            fs::write(dir.join(name), content).unwrap();
        }
    }

    /// Returns the database's content, and asserts that it is complete and that only a new one has the old beside it.
    fn content(dir: &Path) -> String {
        let mut names: Vec<_> = fs::read_dir(dir)
            .unwrap()
            .map(|entry| entry.unwrap().file_name().into_string().unwrap())
            .filter(|name| name.starts_with("a.db"))
            .collect();
        names.sort();
        let [one, other] = ["CURRENT", "MANIFEST"].map(|name| {
            let path = dir.join("a.db").join(name);
            fs::read_to_string(path).unwrap()
        });
        assert_eq!(one, other);
        assert_eq!(
            names,
            ["a.db", "a.db.previous"][..=usize::from(one == "new")]
        );
        one
    }

    /// Interrupts a swap after `changes` disk operations. Returns the content after recovery, and whether the swap had
    /// completed.
    fn interrupted_swap(changes: u64, end: impl Fn(&FaultyDisk)) -> (String, bool) {
        let dir = tempfile::tempdir().unwrap();
        let (path, copy) = (dir.path().join("a.db"), dir.path().join("received/a.db"));
        make(&path, "old");
        make(&copy, "new");
        let disk = FaultyDisk::with_power_cuts(Arc::new(RealDisk));
        disk.power_off_after(changes);
        let done = swap_in(&*disk, &path, &copy).is_ok();
        end(&disk);
        // Recovery may be interrupted too.
        disk.power_off_after(changes % 3);
        let _ = finish_swap(&*disk, &path);
        end(&disk);
        finish_swap(&*disk, &path).unwrap();
        // The recovered state must be durable.
        let found = content(dir.path());
        disk.crash(PowerCut::Clean).unwrap();
        finish_swap(&*disk, &path).unwrap();
        assert_eq!(content(dir.path()), found);
        (found, done)
    }

    #[test]
    fn an_interrupted_swap_leaves_the_old_or_the_new_database() {
        let mut seen = Vec::new();
        for changes in 0..8 {
            for seed in 0..20 {
                let crash = |disk: &FaultyDisk| disk.crash(PowerCut::Random(seed)).unwrap();
                seen.push(interrupted_swap(changes, crash));
            }
            seen.push(interrupted_swap(changes, |disk| {
                disk.crash(PowerCut::Clean).unwrap()
            }));
            seen.push(interrupted_swap(changes, FaultyDisk::kill));
        }
        let expected = |(found, done): &(String, bool)| found == "new" || !done && found == "old";
        assert!(seen.iter().all(expected), "{seen:?}");
        assert!(seen.iter().any(|(found, _)| found == "old"));
        assert!(seen.iter().any(|(found, done)| found == "new" && !done));
        assert!(seen.iter().any(|(_, done)| *done));
    }
}
