//! Applies random changes to file trees and compares the trees.

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use rand::Rng;
use rand::rngs::StdRng;
use rustix::fs::{XattrFlags, lgetxattr, lremovexattr, lsetxattr};
use rustix::io::Errno;

use crate::content::bytes;

/// Names per directory. Small, so that changes collide.
const NAMES: u32 = 6;
/// Levels of directories.
const DEPTH: u32 = 3;
/// Maximum bytes per write, chosen so that only some files are small enough to stay buffered.
const PIECE: usize = 40_000;
/// One write in eight may be this much longer, so that it is not stored inline.
const LONG_FACTOR: usize = 8;
/// The extended attribute that changes set and remove.
const XATTR: &str = "user.mark";

/// The compared attributes and content of one path.
#[derive(Debug, Clone, PartialEq)]
pub struct Entry {
    mode: u32,
    nlink: u64,
    size: u64,
    /// Compared only if set explicitly.
    mtime: Option<i64>,
    xattr: Option<[u8; 8]>,
    content: Vec<u8>,
}

/// All explicitly set mtimes are earlier than this Unix time.
const SET_BEFORE: i64 = 1_000_000_000;

/// Reads all entries under `root`, keyed by relative path.
pub fn scan(root: &Path) -> BTreeMap<PathBuf, Entry> {
    let mut entries = BTreeMap::new();
    let mut left = vec![root.to_owned()];
    while let Some(dir) = left.pop() {
        for entry in fs::read_dir(&dir).unwrap() {
            let path = entry.unwrap().path();
            let meta = fs::symlink_metadata(&path).unwrap();
            let content = if meta.is_dir() {
                left.push(path.clone());
                Vec::new()
            } else if meta.is_symlink() {
                fs::read_link(&path)
                    .unwrap()
                    .into_os_string()
                    .into_encoded_bytes()
            } else {
                fs::read(&path).unwrap()
            };
            let mut value = [0; 8];
            let xattr = match lgetxattr(&path, XATTR, &mut value) {
                Err(Errno::NODATA) => None,
                found => Some(found.map(|_| value).unwrap()),
            };
            let one = Entry {
                xattr,
                mode: meta.mode(),
                nlink: meta.nlink(),
                // Directory sizes differ between filesystems.
                size: if meta.is_dir() { 0 } else { meta.size() },
                mtime: Some(meta.mtime()).filter(|time| *time < SET_BEFORE),
                content,
            };
            entries.insert(path.strip_prefix(root).unwrap().to_owned(), one);
        }
    }
    entries
}

/// Asserts that two directory trees are equal.
pub fn compare(local: &Path, other: &Path, when: &str) {
    assert_same(&scan(local), &scan(other), when);
}

/// Asserts that two scans of trees are equal.
pub fn assert_same(
    expected: &BTreeMap<PathBuf, Entry>,
    found: &BTreeMap<PathBuf, Entry>,
    when: &str,
) {
    let names = |entries: &BTreeMap<PathBuf, Entry>| entries.keys().cloned().collect::<Vec<_>>();
    assert_eq!(names(expected), names(found), "{when}");
    for (path, entries) in expected {
        assert!(
            found[path] == *entries,
            "{when}: {}: {entries:?} and {:?}",
            path.display(),
            found[path]
        );
    }
}

/// A random change that can be applied to several trees.
pub struct Change {
    /// Selects the operation.
    pub kind: u32,
    /// The relative path to change.
    pub path: PathBuf,
    /// The second path of a link or rename.
    pub other: PathBuf,
    at: u64,
    data: Vec<u8>,
}

impl Change {
    /// Generates a random change.
    pub fn random(rng: &mut StdRng) -> Self {
        let path = |rng: &mut StdRng| -> PathBuf {
            let depth = rng.random_range(1..=DEPTH);
            (0..depth)
                .map(|_| format!("n{}", rng.random_range(0..NAMES)))
                .collect()
        };
        let factor = if rng.random_ratio(1, 8) {
            LONG_FACTOR
        } else {
            1
        };
        let length = rng.random_range(0..PIECE * factor);
        Self {
            kind: rng.random_range(0..15),
            path: path(rng),
            other: path(rng),
            at: rng.random_range(0..PIECE as u64),
            data: bytes(rng.random(), length),
        }
    }

    /// Applies only the first system call of a change that has two with a visible effect. Returns whether it did.
    pub fn begin(&self, root: &Path) -> bool {
        matches!(self.kind, 2..=3) && fs::File::create(root.join(&self.path)).is_ok()
    }

    /// Applies the change under `root`.
    pub fn apply(&self, root: &Path) -> io::Result<()> {
        let (path, other) = (root.join(&self.path), root.join(&self.other));
        match self.kind {
            0..=1 => fs::create_dir(path),
            2..=3 => fs::write(path, &self.data),
            4 => OpenOptions::new()
                .append(true)
                .open(path)?
                .write_all(&self.data),
            5 => OpenOptions::new()
                .write(true)
                .open(path)?
                .write_all_at(&self.data, self.at),
            6 => OpenOptions::new().write(true).open(path)?.set_len(self.at),
            7 => symlink(&self.other, path),
            8 => fs::hard_link(path, other),
            9 => fs::rename(path, other),
            10 => fs::remove_file(path),
            11 => fs::remove_dir(path),
            12 => {
                let bits = 0o600 | (self.at as u32 & 0o177);
                let meta = fs::symlink_metadata(&path)?;
                let bits = if meta.is_dir() { bits | 0o700 } else { bits };
                fs::set_permissions(path, Permissions::from_mode(bits))
            }
            13 if self.at.is_multiple_of(3) => Ok(lremovexattr(path, XATTR)?),
            13 => Ok(lsetxattr(
                path,
                XATTR,
                &self.at.to_le_bytes(),
                XattrFlags::empty(),
            )?),
            _ => {
                let time = SystemTime::UNIX_EPOCH + Duration::from_secs(self.at);
                OpenOptions::new()
                    .write(true)
                    .open(path)?
                    .set_modified(time)
            }
        }
    }
}
