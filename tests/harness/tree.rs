//! Applies random changes to file trees and compares the trees.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, Metadata, OpenOptions, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use rand::RngExt;
use rand::rngs::StdRng;
use rustix::fs::{XattrFlags, lgetxattr, llistxattr, lremovexattr, lsetxattr};
use sha2::{Digest, Sha256};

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

/// All explicitly set mtimes are earlier than this Unix time.
const SET_BEFORE: i64 = 1_000_000_000;
/// The kernel's limit for a value, and for the list of names.
const XATTR_BYTES: usize = 64 << 10;

/// Entries by relative path.
pub type Tree = BTreeMap<PathBuf, Entry>;

/// The compared attributes and content of one path.
#[derive(Debug, Clone, PartialEq)]
pub struct Entry {
    /// The type and the permissions.
    pub mode: u32,
    /// The user and the group.
    pub owner: Option<(u32, u32)>,
    /// The link count.
    pub nlink: u64,
    /// The first path in the tree that has the same inode, if that is another path.
    pub link_to: Option<PathBuf>,
    /// Zero for a directory, because filesystems differ there.
    pub size: u64,
    /// The number of a device node.
    pub device: u64,
    /// Seconds and nanoseconds.
    pub mtime: Option<(i64, i64)>,
    /// All listed extended attributes, which include the POSIX ACLs.
    pub xattrs: BTreeMap<String, Vec<u8>>,
    /// The bytes of a file, or the target of a symbolic link.
    pub content: Vec<u8>,
}

impl Entry {
    fn read(path: &Path, meta: &Metadata) -> io::Result<Self> {
        let content = if meta.is_symlink() {
            fs::read_link(path)?.into_os_string().into_encoded_bytes()
        } else if meta.is_file() {
            fs::read(path)?
        } else {
            Vec::new()
        };
        Ok(Self {
            mode: meta.mode(),
            owner: Some((meta.uid(), meta.gid())),
            nlink: crate::layout::link_count(meta.nlink()),
            link_to: None,
            size: if meta.is_dir() { 0 } else { meta.size() },
            device: meta.rdev(),
            mtime: Some((meta.mtime(), meta.mtime_nsec())),
            xattrs: xattrs(path)?,
            content,
        })
    }
}

fn xattrs(path: &Path) -> io::Result<BTreeMap<String, Vec<u8>>> {
    let mut buffer = vec![0_u8; XATTR_BYTES];
    let length = llistxattr(path, &mut buffer[..])?;
    let names = String::from_utf8_lossy(&buffer[..length]).into_owned();
    let mut values = BTreeMap::new();
    for name in names.split_terminator('\0') {
        let length = lgetxattr(path, name, &mut buffer[..])?;
        values.insert(name.to_owned(), buffer[..length].to_vec());
    }
    Ok(values)
}

/// Reads all that a faithful copy of `root` preserves. The root itself has the empty path.
pub fn capture(root: &Path) -> Tree {
    let (mut tree, mut first_names) = (Tree::new(), BTreeMap::new());
    let mut left = BTreeSet::from([root.to_owned()]);
    while let Some(path) = left.pop_first() {
        let name = path.strip_prefix(root).unwrap().to_owned();
        let meta = fs::symlink_metadata(&path).unwrap_or_else(|e| panic!("{path:?}: {e}"));
        let mut entry = Entry::read(&path, &meta).unwrap_or_else(|e| panic!("{path:?}: {e}"));
        if meta.is_dir() {
            left.extend(fs::read_dir(&path).unwrap().map(|it| it.unwrap().path()));
        } else {
            entry.link_to = first_names.get(&meta.ino()).cloned();
            first_names.entry(meta.ino()).or_insert(name.clone());
        }
        tree.insert(name, entry);
    }
    tree
}

/// Reads the part of [`capture`] that the same [`Change`]s reproduce at another time, on any filesystem.
pub fn scan(root: &Path) -> Tree {
    let mut tree = capture(root);
    tree.remove(Path::new(""));
    for entry in tree.values_mut() {
        entry.owner = None;
        entry.mtime = entry.mtime.filter(|(seconds, _)| *seconds < SET_BEFORE);
        entry.xattrs.retain(|name, _| name == XATTR);
    }
    tree
}

/// Asserts that the [`scan`]s of two directories are equal.
pub fn compare(local: &Path, other: &Path, when: &str) {
    assert_same(&scan(local), &scan(other), when);
}

/// Asserts that two trees are equal.
#[track_caller]
pub fn assert_same(expected: &Tree, found: &Tree, when: &str) {
    let describe = |entry: Option<&Entry>| {
        let Some(mut entry) = entry.cloned() else {
            return "no entry".to_owned();
        };
        let digest = Sha256::digest(std::mem::take(&mut entry.content));
        format!("{entry:?} with the digest {}", hex::encode(&digest[..4]))
    };
    let differences: Vec<_> = BTreeSet::from_iter(expected.keys().chain(found.keys()))
        .into_iter()
        .filter(|path| expected.get(*path) != found.get(*path))
        .map(|path| {
            let [expected, found] = [expected, found].map(|tree| describe(tree.get(path)));
            format!("{path:?}\n  expected {expected}\n  found    {found}")
        })
        .take(10)
        .collect();
    assert!(differences.is_empty(), "{when}: {}", differences.join("\n"));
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
            kind: match rng.random_range(0..15) {
                7 | 8 if crate::layout::has_object_stores() => 9,
                kind => kind,
            },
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
