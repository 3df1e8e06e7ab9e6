//! Inodes and handles below a bucket's `.snapshot` directory.
//!
//! Snapshots are immutable, so this table needs no leases or write buffers and is separate from the live one. An inode
//! number is a slot number above the object id. All `.snapshot` directories share one slot, and each snapshot that the
//! mount accesses gets its own.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use dashmap::DashMap;
use nix::errno::Errno;
use ozone_client::FileReader;
use ozone_client::model::PosixAcl;
use parking_lot::Mutex;

use crate::cache::attr::Attr;
use crate::cache::listing::cursor::Cursor;
use crate::cache::numbers::{OBJECT_INODES, SNAPSHOT_HANDLES, SNAPSHOT_INODES};
use crate::errno::{FsError, Result};
use crate::wire::{self, DirRef, InodeKind, InodeRef, InodeRow};

/// Bit position of the slot in an inode number.
const SLOT_SHIFT: u32 = SNAPSHOT_INODES.ilog2();
/// The slot of all `.snapshot` directories.
const SNAPSHOT_DIR_SLOT: u64 = 1;
/// The first bit above the slot. Higher bits belong to other trees.
const SLOT_END: u32 = OBJECT_INODES.ilog2();

/// An inode in a snapshot, a snapshot's root, or a `.snapshot` directory.
pub(crate) struct Node {
    pub(crate) ino: u64,
    /// Inode number of the parent directory.
    pub(crate) parent: u64,
    /// As returned by the OM.
    pub(crate) found: wire::Inode,
    /// The reference under which a directory's entries are stored.
    pub(crate) children: DirRef,
    lookups: AtomicU64,
    reader: OnceLock<Arc<FileReader>>,
}

impl Node {
    pub(crate) fn row(&self) -> &InodeRow {
        static NONE: OnceLock<InodeRow> = OnceLock::new();
        self.found
            .row
            .as_ref()
            .unwrap_or_else(|| NONE.get_or_init(InodeRow::default))
    }

    pub(crate) fn attr(&self) -> Attr {
        Attr::of(self.ino, self.row())
    }

    pub(crate) fn is_directory(&self) -> bool {
        self.row().kind() == InodeKind::Directory
    }

    /// Whether this is a `.snapshot` directory, whose entries can change.
    pub(crate) fn is_snapshot_dir(&self) -> bool {
        self.ino >> SLOT_SHIFT == SNAPSHOT_DIR_SLOT
    }

    /// Whether the node is the root directory of a snapshot.
    pub(crate) fn is_root(&self) -> bool {
        !self.is_snapshot_dir() && self.ino >> SLOT_SHIFT != self.parent >> SLOT_SHIFT
    }

    /// Returns the reader that all handles share, and creates it on first use.
    pub(crate) fn reader(&self, make: impl FnOnce() -> FileReader) -> Arc<FileReader> {
        self.reader.get_or_init(|| Arc::new(make())).clone()
    }
}

/// An open file or directory.
pub(crate) struct Handle {
    pub(crate) node: Arc<Node>,
    /// The listing state, for a directory.
    pub(crate) cursor: tokio::sync::Mutex<Cursor>,
}

/// Slots of snapshots, by index.
#[derive(Default)]
struct Slots {
    by_snapshot: std::collections::HashMap<u64, u64>,
}

impl Slots {
    fn of(&mut self, snapshot: u64) -> Result<u64> {
        let next = SNAPSHOT_DIR_SLOT + 1 + self.by_snapshot.len() as u64;
        match self.by_snapshot.get(&snapshot) {
            Some(slot) => Ok(*slot),
            None if next >= 1 << (SLOT_END - SLOT_SHIFT) => {
                tracing::warn!(
                    "too many snapshots accessed through this mount: remount to access more"
                );
                Err(Errno::EOVERFLOW.into())
            }
            None => {
                self.by_snapshot.insert(snapshot, next);
                Ok(next)
            }
        }
    }
}

#[derive(Default)]
pub(crate) struct SnapshotInodes {
    nodes: DashMap<u64, Arc<Node>>,
    handles: DashMap<u64, Arc<Handle>>,
    next_handle: AtomicU64,
    slots: Mutex<Slots>,
}

impl SnapshotInodes {
    /// Fails with ESTALE if the inode is not cached.
    pub(crate) fn get(&self, ino: u64) -> Result<Arc<Node>> {
        let found = self.nodes.get(&ino).map(|node| node.value().clone());
        found.ok_or_else(|| Errno::ESTALE.into())
    }

    /// Returns the `.snapshot` directory of the bucket root that has `row`, and counts one kernel lookup.
    pub(crate) fn snapshot_dir(&self, bucket: &DirRef, row: InodeRow) -> Arc<Node> {
        let children = ozone_client::namespace::snapshots_of(*bucket);
        let location = InodeRef {
            dir: Some(children),
            name: Bytes::new(),
            object_id: bucket.bucket_id,
        };
        let mut row = InodeRow {
            nlink: 2,
            size: 0,
            ..row
        };
        row.xattrs
            .retain(|xattr| xattr.name == ozone_client::acl::ACCESS);
        row.chmod(row.mode & 0o555);
        let node = Node {
            ino: SNAPSHOT_DIR_SLOT << SLOT_SHIFT | bucket.bucket_id,
            parent: bucket.bucket_id,
            found: wire::Inode {
                r#ref: Some(location),
                row: Some(row),
                ..Default::default()
            },
            children,
            lookups: AtomicU64::new(1),
            reader: OnceLock::new(),
        };
        let node = Arc::new(node);
        // Replaces a cached node, because the bucket's attributes may have changed.
        self.nodes
            .entry(node.ino)
            .and_modify(|cached| {
                let lookups = cached.lookups.load(Ordering::Relaxed) + 1;
                node.lookups.store(lookups, Ordering::Relaxed);
                *cached = node.clone();
            })
            .or_insert(node)
            .value()
            .clone()
    }

    /// Returns the inode number of an entry of `parent`. Fails with EOVERFLOW if no slot is left.
    pub(crate) fn number(&self, parent: &Node, found: &wire::Inode) -> Result<u64> {
        let row = found.row.as_ref().ok_or(Errno::EPROTO)?;
        let slot = match found.snapshot {
            0 => parent.ino >> SLOT_SHIFT,
            snapshot => self.slots.lock().of(snapshot)?,
        };
        Ok(slot << SLOT_SHIFT | row.object_id)
    }

    /// Caches an entry of `parent`, and counts one kernel lookup.
    pub(crate) fn insert(&self, parent: &Node, found: wire::Inode) -> Result<Arc<Node>> {
        let ino = self.number(parent, &found)?;
        let children = ozone_client::namespace::dir_of(&found).map_err(FsError::from)?;
        let make = || {
            Arc::new(Node {
                ino,
                parent: parent.ino,
                found,
                children,
                lookups: AtomicU64::new(0),
                reader: OnceLock::new(),
            })
        };
        let entry = self.nodes.entry(ino).or_insert_with(make);
        entry.lookups.fetch_add(1, Ordering::Relaxed);
        Ok(entry.value().clone())
    }

    /// Subtracts `count` lookups (FUSE FORGET).
    pub(crate) fn forget(&self, ino: u64, count: u64) {
        self.nodes.remove_if(&ino, |_, node| {
            node.lookups.fetch_sub(count, Ordering::Relaxed) <= count
        });
    }

    /// Returns the number of the new handle.
    pub(crate) fn open(&self, node: Arc<Node>) -> u64 {
        let number = SNAPSHOT_HANDLES + self.next_handle.fetch_add(1, Ordering::Relaxed);
        let cursor = tokio::sync::Mutex::default();
        self.handles
            .insert(number, Arc::new(Handle { node, cursor }));
        number
    }

    /// Fails with EBADF for an unknown handle.
    pub(crate) fn handle(&self, number: u64) -> Result<Arc<Handle>> {
        let found = self.handles.get(&number).map(|found| found.value().clone());
        found.ok_or_else(|| Errno::EBADF.into())
    }

    pub(crate) fn close(&self, number: u64) {
        self.handles.remove(&number);
    }
}
