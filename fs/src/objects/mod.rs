//! Inodes and handles in object-store buckets, whose keys appear as files in directories implied by slashes.
//!
//! No leases cover these keys, so every lookup goes to the OM. A file's inode number derives from its object id and a
//! directory's from its path, so the numbers are the same on every mount.

pub(crate) mod owners;
pub(crate) mod quota;
pub(crate) mod writer;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use dashmap::DashMap;
use dashmap::mapref::entry::Entry;
use md5::{Digest, Md5};
use nix::errno::Errno;
use ozone_client::FileReader;
use ozone_client::objects::KeyName;
use parking_lot::Mutex;

use crate::cache::alias::KernelView;
use crate::cache::attr::Attr;
use crate::cache::listing::cursor::Cursor;
use crate::cache::numbers::{OBJECT_HANDLES, OBJECT_INODES, SNAPSHOTS, next_handle};
use crate::errno::Result;
use crate::objects::writer::ObjectWriter;
use crate::wire::{self, DirRef, InodeRow};

/// Marks an inode number whose lower bits are the hash of a path instead of an object id.
const BY_PATH: u64 = 1 << 61;
/// Marks the inode number of an unpublished upload. Its lower bits are a counter.
const UNPUBLISHED: u64 = 1 << 60;

/// An object-store bucket.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Bucket {
    pub(crate) volume: String,
    pub(crate) name: String,
    pub(crate) root: DirRef,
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
            path: format!("{}{name}", self.prefix()),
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
    pub(crate) fn file_ino(&self, id: u64, in_snapshot: bool) -> u64 {
        match in_snapshot {
            // The same object can appear in several snapshots and in the live bucket.
            true => OBJECT_INODES | BY_PATH | self.digest(id) >> 3,
            false => OBJECT_INODES | id,
        }
    }

    fn digest(&self, id: u64) -> u64 {
        let mut digest = Md5::new();
        digest.update(self.bucket.root.bucket_id.to_be_bytes());
        digest.update(id.to_be_bytes());
        digest.update(&self.path);
        let digest = digest.finalize();
        digest[..8]
            .iter()
            .fold(0, |number, byte| number << 8 | u64::from(*byte))
    }

    /// Returns the parent directory. The root is its own parent.
    pub(crate) fn parent(&self) -> Self {
        let above = self.path.rsplit_once('/').map_or("", |(above, _)| above);
        Self {
            bucket: self.bucket.clone(),
            path: above.to_owned(),
        }
    }

    /// Whether the path is `.snapshot` or below it.
    pub(crate) fn is_in_snapshots(&self) -> bool {
        self.path.split('/').next() == Some(SNAPSHOTS)
    }

    fn id(&self) -> (u64, String) {
        (self.bucket.root.bucket_id, self.path.clone())
    }
}

pub(crate) enum Kind {
    /// A directory, with its marker object if it has one.
    Directory(Option<Box<wire::Inode>>),
    /// An object.
    File(Box<wire::Inode>),
    /// A file that is being written.
    Unpublished(Arc<ObjectWriter>),
}

/// A file or directory.
pub(crate) struct Node {
    pub(crate) ino: u64,
    /// The path of the last lookup.
    pub(crate) location: ObjectPath,
    pub(crate) kind: Kind,
    /// From the last reply of the OM.
    row: Mutex<InodeRow>,
    lookups: AtomicU64,
    /// Shared with earlier nodes of the same number.
    pub(crate) kernel_view: Arc<Mutex<KernelView>>,
    /// Whether this mount has removed an entry, possibly the last key that implied the directory. The directory then
    /// stays visible until rmdir, as `rm -r` needs.
    emptied: AtomicBool,
}

impl Node {
    /// Returns a node with a lookup count of zero.
    pub(crate) fn new(location: ObjectPath, kind: Kind, row: InodeRow, ino: u64) -> Self {
        Self {
            ino,
            location,
            kind,
            row: Mutex::new(row),
            lookups: AtomicU64::new(0),
            kernel_view: Arc::default(),
            emptied: AtomicBool::new(false),
        }
    }

    pub(crate) fn row(&self) -> InodeRow {
        match &self.kind {
            Kind::Unpublished(writer) => writer.row(),
            _ => self.row.lock().clone(),
        }
    }

    pub(crate) fn set_row(&self, row: InodeRow) {
        *self.row.lock() = row;
    }

    pub(crate) fn attr(&self) -> Attr {
        Attr::of(self.ino, &self.row())
    }

    pub(crate) fn is_directory(&self) -> bool {
        matches!(self.kind, Kind::Directory(_))
    }

    /// Returns the file's object or the directory's marker.
    pub(crate) fn object(&self) -> Option<&wire::Inode> {
        match &self.kind {
            Kind::File(found) => Some(found),
            Kind::Directory(marker) => marker.as_deref(),
            Kind::Unpublished(_) => None,
        }
    }
}

/// An open file or directory.
pub(crate) enum Handle {
    Directory(ObjectPath, tokio::sync::Mutex<Cursor>),
    /// Reader, size in bytes, and the object id if the object is open at the OM.
    Reading(FileReader, u64, Option<u64>),
    Writing(Arc<ObjectWriter>),
}

#[derive(Default)]
pub(crate) struct Objects {
    nodes: DashMap<u64, Arc<Node>>,
    handles: DashMap<u64, Arc<Handle>>,
    next: AtomicU64,
    /// Unpublished uploads, by bucket id and path.
    uploads: DashMap<(u64, String), Arc<ObjectWriter>>,
    /// The write handles, by inode number.
    writers: DashMap<u64, Vec<Arc<ObjectWriter>>>,
    /// Number of read handles, by object id.
    opens: DashMap<u64, u64>,
}

impl Objects {
    /// Fails with ESTALE if the node is not cached.
    pub(crate) fn get(&self, ino: u64) -> Result<Arc<Node>> {
        self.peek(ino).ok_or_else(|| Errno::ESTALE.into())
    }

    fn peek(&self, ino: u64) -> Option<Arc<Node>> {
        self.nodes.get(&ino).map(|node| node.value().clone())
    }

    /// Inserts or replaces a node, and counts one kernel lookup.
    pub(crate) fn insert(&self, mut node: Node) -> Arc<Node> {
        match self.nodes.entry(node.ino) {
            Entry::Occupied(mut entry) => {
                let cached = entry.get();
                let lookups = cached.lookups.load(Ordering::Relaxed) + 1;
                node.lookups = AtomicU64::new(lookups);
                node.kernel_view = cached.kernel_view.clone();
                node.emptied = AtomicBool::new(cached.emptied.load(Ordering::Relaxed));
                let node = Arc::new(node);
                entry.insert(node.clone());
                node
            }
            Entry::Vacant(entry) => {
                node.lookups = AtomicU64::new(1);
                entry.insert(Arc::new(node)).value().clone()
            }
        }
    }

    /// Subtracts `count` lookups (FUSE FORGET).
    pub(crate) fn forget(&self, ino: u64, count: u64) {
        self.nodes.remove_if(&ino, |_, node| {
            node.lookups.fetch_sub(count, Ordering::Relaxed) <= count
        });
    }

    /// Records that this mount has removed an entry of the directory.
    pub(crate) fn removed_from(&self, ino: u64) {
        if let Some(node) = self.peek(ino) {
            node.emptied.store(true, Ordering::Relaxed);
        }
    }

    /// Records that this mount has removed the directory.
    pub(crate) fn removed(&self, ino: u64) {
        if let Some(node) = self.peek(ino) {
            node.emptied.store(false, Ordering::Relaxed);
        }
    }

    /// Returns the row of a directory that stays visible after this mount has emptied it.
    pub(crate) fn emptied(&self, location: &ObjectPath) -> Option<InodeRow> {
        let node = self.peek(location.directory_ino())?;
        let emptied = node.is_directory() && node.emptied.load(Ordering::Relaxed);
        emptied.then(|| node.row())
    }

    /// Allocates an inode number for a new file.
    pub(crate) fn unpublished_ino(&self) -> u64 {
        OBJECT_INODES | UNPUBLISHED | self.next.fetch_add(1, Ordering::Relaxed)
    }

    /// Registers an upload. On this mount it hides the object at the same path.
    pub(crate) fn begin(&self, writer: &Arc<ObjectWriter>) {
        self.uploads.insert(writer.location.id(), writer.clone());
    }

    /// Unregisters an upload that was published, unlinked or lost.
    pub(crate) fn end(&self, writer: &Arc<ObjectWriter>) {
        let id = writer.location.id();
        self.uploads
            .remove_if(&id, |_, cached| Arc::ptr_eq(cached, writer));
    }

    /// Returns the unpublished upload at a path.
    pub(crate) fn writer(&self, location: &ObjectPath) -> Option<Arc<ObjectWriter>> {
        let found = self.uploads.get(&location.id());
        found.map(|found| found.value().clone())
    }

    /// Returns the unpublished uploads of a bucket.
    pub(crate) fn uploads_in(&self, bucket: u64) -> Vec<Arc<ObjectWriter>> {
        let found = self.uploads.iter().filter(|entry| entry.key().0 == bucket);
        found.map(|entry| entry.value().clone()).collect()
    }

    /// Whether an upload is in progress below the directory.
    pub(crate) fn is_written_below(&self, location: &ObjectPath) -> bool {
        let (bucket, prefix) = (location.bucket.root.bucket_id, location.prefix());
        let below = |(of, path): &(u64, String)| *of == bucket && path.starts_with(&prefix);
        self.uploads.iter().any(|entry| below(entry.key()))
    }

    /// Returns the number of the new handle.
    pub(crate) fn open(&self, handle: Handle) -> u64 {
        let number = OBJECT_HANDLES | next_handle();
        if let Handle::Writing(writer) = &handle {
            self.writers
                .entry(writer.ino)
                .or_default()
                .push(writer.clone());
        }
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

    /// Returns the uploads of all write handles of a file.
    pub(crate) fn writers(&self, ino: u64) -> Vec<Arc<ObjectWriter>> {
        let found = self.writers.get(&ino);
        found.map(|all| all.value().clone()).unwrap_or_default()
    }

    /// Removes a handle. Also returns the object id if this was the object's last read handle.
    pub(crate) fn close(&self, number: u64) -> Option<(Arc<Handle>, Option<u64>)> {
        let (_, handle) = self.handles.remove(&number)?;
        if let Handle::Writing(writer) = &*handle {
            self.writers.remove_if_mut(&writer.ino, |_, all| {
                all.retain(|other| !Arc::ptr_eq(other, writer));
                all.is_empty()
            });
        }
        let Handle::Reading(_, _, Some(id)) = &*handle else {
            return Some((handle, None));
        };
        let id = *id;
        Some((handle, self.remove_open(id).then_some(id)))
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
        };
        ObjectPath {
            bucket: Arc::new(bucket),
            path: path.into(),
        }
    }

    #[test]
    fn an_emptied_directory_stays_until_rmdir_or_forget() {
        let objects = Objects::default();
        let dir = location("a");
        let ino = dir.directory_ino();
        let node = || Node::new(dir.clone(), Kind::Directory(None), InodeRow::default(), ino);
        objects.insert(node());
        assert!(objects.emptied(&dir).is_none());
        objects.removed_from(ino);
        objects.insert(node());
        assert!(objects.emptied(&dir).is_some());
        objects.removed(ino);
        assert!(objects.emptied(&dir).is_none());
        objects.removed_from(ino);
        objects.forget(ino, 2);
        assert!(objects.emptied(&dir).is_none());
        assert!(objects.get(ino).is_err());
    }
}
