//! Inodes and handles in object-store buckets, whose keys appear as files in directories implied by slashes.

pub(crate) mod directory;
pub(crate) mod node;
pub(crate) mod owners;
pub(crate) mod paths;
pub(crate) mod quota;
mod table;
pub(crate) mod transfer;

use std::sync::Arc;

use dashmap::DashMap;
use md5::{Digest, Md5};
use nix::errno::Errno;
use ozone_client::objects::{BucketName, KeyName};

use crate::cache::inode::Inode;
use crate::cache::inode::table::InodeTable;
use crate::cache::listing::cursor::Cursor;
use crate::cache::numbers::{OBJECT_HANDLES, OBJECT_INODES, SNAPSHOTS, next_handle};
use crate::errno::Result;
use crate::host::caller::Caller;
use crate::objects::directory::{ObjectDirectory, RenameLocks};
use crate::objects::node::{Node, Writer};
use crate::objects::paths::PathCache;
use crate::objects::table::NodeTable;
use crate::wire::DirRef;

/// Marks an inode number whose lower bits are the hash of a path instead of an object id.
const BY_PATH: u64 = 1 << 61;

/// A bucket, and how its snapshots are shown.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Bucket {
    pub(crate) volume: String,
    pub(crate) name: String,
    pub(crate) root: DirRef,
    /// The directory through whose `.snapshot` a path was reached. Empty for the root and for live paths.
    pub(crate) origin: String,
    /// Whether paths in snapshots have the inode numbers of the live ones.
    pub(crate) has_live_numbers: bool,
}

impl Bucket {
    /// Returns the bucket whose root is this live inode.
    pub(crate) fn of(inode: &Inode, inodes: &InodeTable) -> Result<Self> {
        let root = inode.children();
        let volume = inodes.get(root.volume_id)?;
        let name = |inode: &Inode| String::from_utf8_lossy(&inode.reference().name).into_owned();
        Ok(Self {
            volume: name(&volume),
            name: name(inode),
            root,
            ..Self::default()
        })
    }

    pub(crate) fn full_name(&self) -> BucketName<'_> {
        BucketName {
            volume: &self.volume,
            bucket: &self.name,
        }
    }
}

/// A path in an object-store bucket: a key, or a directory's key prefix without the trailing slash. Empty for the root.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ObjectPath {
    pub(crate) bucket: Arc<Bucket>,
    pub(crate) path: String,
}

impl ObjectPath {
    pub(crate) fn child(&self, name: &str) -> Self {
        Self {
            bucket: self.bucket.clone(),
            path: match self.is_inner_snapshot_dir() {
                true => format!("{SNAPSHOTS}/{name}/{}", self.bucket.origin),
                false => format!("{}{name}", self.prefix()),
            },
        }
    }

    /// Returns `.snapshot` of this live directory.
    pub(crate) fn snapshots(&self) -> Self {
        let mut bucket = self.bucket.clone();
        Arc::make_mut(&mut bucket).origin.clone_from(&self.path);
        Self {
            bucket,
            path: SNAPSHOTS.to_owned(),
        }
    }

    /// Whether this is `.snapshot` of any directory.
    pub(crate) fn is_snapshot_dir(&self) -> bool {
        self.path == SNAPSHOTS
    }

    /// Whether this is `.snapshot` of a directory below the root.
    pub(crate) fn is_inner_snapshot_dir(&self) -> bool {
        !self.bucket.origin.is_empty() && self.is_snapshot_dir()
    }

    /// Whether this is `.snapshot` of the root, in which mkdir and rmdir work.
    pub(crate) fn manages_snapshots(&self) -> bool {
        self.bucket.origin.is_empty() && self.is_snapshot_dir()
    }

    /// Returns the path without `.snapshot/<name>/`.
    pub(crate) fn live_path(&self) -> &str {
        match self.is_in_snapshots() {
            true => self.path.splitn(3, '/').nth(2).unwrap_or_default(),
            false => &self.path,
        }
    }

    /// Returns the prefix of the keys in this directory.
    pub(crate) fn prefix(&self) -> String {
        match self.path.is_empty() {
            true => String::new(),
            false => format!("{}/", self.path),
        }
    }

    /// Returns the key of the file at this path.
    pub(crate) fn key(&self) -> KeyName<'_> {
        self.named(&self.path)
    }

    /// Qualifies `key` with volume and bucket.
    pub(crate) fn named<'a>(&'a self, key: &'a str) -> KeyName<'a> {
        KeyName {
            volume: &self.bucket.volume,
            bucket: &self.bucket.name,
            key,
        }
    }

    /// Returns the inode number of the directory at this path.
    pub(crate) fn directory_ino(&self) -> u64 {
        match self.path.is_empty() {
            true => self.bucket.root.bucket_id,
            false => OBJECT_INODES | BY_PATH | self.digest(0) >> 3,
        }
    }

    /// Returns the inode number of the object `id` at this path.
    pub(crate) fn file_ino(&self, id: u64) -> u64 {
        match self.is_in_snapshots() && !self.bucket.has_live_numbers {
            // The same object can appear in several snapshots and in the live bucket.
            true => OBJECT_INODES | BY_PATH | self.digest(id) >> 3,
            false => OBJECT_INODES | id,
        }
    }

    fn digest(&self, id: u64) -> u64 {
        let mut digest = Md5::new();
        digest.update(self.bucket.root.bucket_id.to_be_bytes());
        digest.update(id.to_be_bytes());
        let origin = self.bucket.origin.as_str();
        // Keys never have the byte 0xff, because they are UTF-8.
        let parts: [&[u8]; 3] = match self.bucket.has_live_numbers {
            true if self.is_snapshot_dir() => [b"\xff", b"\xff", b""],
            // The mount has cached the live directory on the way to its root.
            true if self.live_path() == origin => [b"\xff", b"", b""],
            true => [self.live_path().as_bytes(), b"", b""],
            false if origin.is_empty() => [self.path.as_bytes(), b"", b""],
            false => [self.path.as_bytes(), b"\xff", origin.as_bytes()],
        };
        parts.iter().for_each(|part| digest.update(part));
        let digest = digest.finalize();
        digest[..8]
            .iter()
            .fold(0, |number, byte| number << 8 | u64::from(*byte))
    }

    /// Returns the parent directory. The root is its own parent.
    pub(crate) fn parent(&self) -> Self {
        if self.is_inner_snapshot_dir() {
            let mut bucket = self.bucket.clone();
            let path = std::mem::take(&mut Arc::make_mut(&mut bucket).origin);
            return Self { bucket, path };
        }
        let above = match self.path.rsplit_once('/') {
            Some(_) if self.live_path() == self.bucket.origin => SNAPSHOTS,
            Some((above, _)) => above,
            None => "",
        };
        Self {
            bucket: self.bucket.clone(),
            path: above.to_owned(),
        }
    }

    /// Whether the path is `.snapshot` or below it.
    pub(crate) fn is_in_snapshots(&self) -> bool {
        self.path.split('/').next() == Some(SNAPSHOTS)
    }

    /// Whether the path is the directory `dir` or below it. `dir` is not the root.
    pub(crate) fn is_within(&self, dir: &Self) -> bool {
        let rest = self.path.strip_prefix(&dir.path);
        self.bucket == dir.bucket
            && rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }

    fn id(&self) -> (u64, String) {
        (self.bucket.root.bucket_id, self.path.clone())
    }
}

/// An open file or directory.
pub(crate) enum Handle {
    Directory(ObjectDirectory, tokio::sync::Mutex<Cursor>),
    File(FileHandle),
}

#[derive(Clone)]
pub(crate) struct FileHandle {
    pub(crate) node: Arc<Node>,
    /// The user that has opened the file.
    pub(crate) caller: Caller,
    /// `None` if the handle is read-only.
    pub(crate) writer: Option<Arc<Writer>>,
}

impl FileHandle {
    /// Fails if the handle has lost a draft. The caller has locked the content.
    pub(crate) fn check_no_loss(&self) -> Result<()> {
        self.writer.iter().try_for_each(|writer| writer.check())
    }
}

#[derive(Default)]
pub(crate) struct Objects {
    pub(crate) nodes: NodeTable,
    pub(crate) paths: PathCache,
    pub(crate) renames: RenameLocks,
    handles: DashMap<u64, Arc<Handle>>,
    /// By object id, the number of nodes that have the object open at the OM.
    opens: DashMap<u64, u64>,
}

impl Objects {
    /// Returns the number of the new handle.
    pub(crate) fn open(&self, handle: Handle) -> u64 {
        let number = OBJECT_HANDLES | next_handle();
        self.handles.insert(number, Arc::new(handle));
        number
    }

    /// Whether any file or directory is open.
    pub(crate) fn has_handles(&self) -> bool {
        !self.handles.is_empty()
    }

    /// Fails with ESTALE for an unknown handle.
    pub(crate) fn handle(&self, number: u64) -> Result<Arc<Handle>> {
        let found = self.handles.get(&number).map(|found| found.value().clone());
        found.ok_or_else(|| Errno::ESTALE.into())
    }

    /// Like [`handle`](Self::handle), but fails with EISDIR for a directory.
    pub(crate) fn file(&self, number: u64) -> Result<FileHandle> {
        match &*self.handle(number)? {
            Handle::File(file) => Ok(file.clone()),
            Handle::Directory(..) => Err(Errno::EISDIR.into()),
        }
    }

    /// Returns the open files whose path `matches`, in the order of their inode numbers.
    pub(crate) fn open_files(&self, matches: impl Fn(&ObjectPath) -> bool) -> Vec<Arc<Node>> {
        let mut files = Vec::new();
        for handle in &self.handles {
            if let Handle::File(file) = &**handle.value()
                && matches(&file.node.entry.lock().location)
            {
                files.push(file.node.clone());
            }
        }
        files.sort_by_key(|node| node.ino);
        files.dedup_by_key(|node| node.ino);
        files
    }

    pub(crate) fn close(&self, number: u64) {
        self.handles.remove(&number);
    }

    /// Counts an open of the object, before it is sent to the OM.
    pub(crate) fn add_open(&self, id: u64) {
        *self.opens.entry(id).or_default() += 1;
    }

    /// Counts a close of the object. Returns whether it was the last.
    pub(crate) fn remove_open(&self, id: u64) -> bool {
        let last = self.opens.get_mut(&id).is_some_and(|mut opens| {
            *opens -= 1;
            *opens == 0
        });
        last && self.opens.remove_if(&id, |_, opens| *opens == 0).is_some()
    }

    /// Whether this mount has the object open.
    pub(crate) fn is_open(&self, id: u64) -> bool {
        self.opens.contains_key(&id)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn location(path: &str) -> ObjectPath {
        let root = DirRef {
            volume_id: 2,
            bucket_id: 3,
            parent_id: 3,
            snapshot: 0,
        };
        let bucket = Bucket {
            volume: "vol".into(),
            name: "bucket".into(),
            root,
            ..Bucket::default()
        };
        ObjectPath {
            bucket: Arc::new(bucket),
            path: path.into(),
        }
    }
}
