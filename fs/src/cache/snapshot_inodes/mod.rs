//! Inodes and handles below `.snapshot` directories.
//!
//! Snapshots are immutable, so this table needs no leases or write buffers and is separate from the live one. An inode
//! number is a slot number above the object id. All `.snapshot` directories share one slot, and each snapshot that the
//! mount accesses gets one for each [`View`].

pub(crate) mod listings;
pub(crate) mod names;
mod record;
mod slots;

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use bytes::Bytes;
use dashmap::DashMap;
use nix::errno::Errno;
use ozone_client::FileReader;
use ozone_client::model::{CopiedBits, PosixAcl};
use parking_lot::Mutex;
use prost::Message;

use self::slots::{Slot, Slots};
use crate::cache::attr::Attr;
use crate::cache::listing::cursor::Cursor;
use crate::cache::numbers::{SNAPSHOT_HANDLES, SNAPSHOT_INODES, next_handle, snapshots_mode};
use crate::errno::{FsError, Result};
use crate::ledger::{Kind, Ledger};
use crate::wire::{self, DirRef, InodeKind, InodeRef, InodeRow};

/// Bit position of the slot in an inode number.
const SLOT_SHIFT: u32 = SNAPSHOT_INODES.ilog2();
/// The slot of all `.snapshot` directories.
const SNAPSHOT_DIR_SLOT: u64 = 1;
/// The first bit above the slot. Higher bits belong to other trees.
const SLOT_END: u32 = 62;

/// Separates the paths that lead to one directory of a snapshot, because the kernel allows a directory only one parent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(crate) enum View {
    /// Through `.snapshot` in the root of the bucket.
    #[default]
    Bucket,
    /// Through `.snapshot` in a directory that had this depth in the snapshot. All such trees are disjoint.
    Depth(usize),
    /// Through `.snapshot` in the directory with this id, whose name belonged to another one in the snapshot.
    PredecessorOf(u64),
}

/// The owner of a slot. The snapshots that one command has taken of several buckets have the same index.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct SlotKey {
    snapshot: u64,
    bucket: u64,
    view: View,
}

/// Returns the bits by which a number of this table differs from the live one, or `None` for a `.snapshot` directory.
pub(crate) fn slot_bits(ino: u64) -> Option<u64> {
    let slot = ino >> SLOT_SHIFT;
    (slot != SNAPSHOT_DIR_SLOT).then_some(slot << SLOT_SHIFT)
}

/// Returns the object id in a number of this table.
pub(crate) fn object_of(ino: u64) -> u64 {
    ino % (1 << SLOT_SHIFT)
}

/// Returns the number of `.snapshot` in the live directory `dir`.
pub(crate) fn snapshot_dir_of(dir: u64) -> u64 {
    SNAPSHOT_DIR_SLOT << SLOT_SHIFT | dir
}

/// The snapshot to which an inode number belongs. Its slot is not reused while this exists.
pub(crate) struct Origin {
    pub(crate) view: View,
    /// An entry of `.snapshot` with that view.
    pub(crate) entry: wire::Inode,
    slot: Arc<Slot>,
}

impl Origin {
    /// Returns the inode number of an object in the snapshot.
    pub(crate) fn number(&self, object: u64) -> u64 {
        self.slot.number << SLOT_SHIFT | object
    }
}

/// An inode in a snapshot, a snapshot's root, or a `.snapshot` directory.
pub(crate) struct Node {
    pub(crate) ino: u64,
    /// Inode number of the parent directory.
    pub(crate) parent: u64,
    /// The OM's reply, encoded. Decoded, it is several times as large and keeps the buffer of its whole message alive.
    encoded: Box<[u8]>,
    /// File size in bytes.
    pub(crate) size: u64,
    /// The reference under which a directory's entries are stored.
    pub(crate) children: DirRef,
    lookups: AtomicU64,
    /// `None` for a `.snapshot` directory.
    slot: Option<Arc<Slot>>,
    generation: u32,
    /// The value of [`SnapshotInodes::inserts`] at the last lookup.
    last_used: AtomicU64,
    reader: Mutex<Weak<FileReader>>,
    was_read: AtomicBool,
}

impl Node {
    fn new(
        slot: Option<Arc<Slot>>,
        first_generation: u32,
        parent: u64,
        found: &wire::Inode,
        children: DirRef,
    ) -> Self {
        let (object, size) = found
            .row
            .as_ref()
            .map_or((0, 0), |row| (row.object_id, row.size));
        Self {
            ino: slot.as_ref().map_or(SNAPSHOT_DIR_SLOT, |slot| slot.number) << SLOT_SHIFT | object,
            parent,
            encoded: found.encode_to_vec().into(),
            size,
            children,
            lookups: AtomicU64::new(1),
            generation: first_generation ^ slot.as_ref().map_or(0, |slot| slot.generation),
            slot,
            last_used: AtomicU64::new(0),
            reader: Mutex::default(),
            was_read: AtomicBool::new(false),
        }
    }

    /// Records a read, and returns whether it is the first.
    pub(crate) fn begin_reading(&self) -> bool {
        !self.was_read.swap(true, Ordering::Relaxed)
    }

    /// Whether the kernel probably has the pages.
    pub(crate) fn was_read(&self) -> bool {
        self.was_read.load(Ordering::Relaxed)
    }

    /// Returns the inode as the OM has sent it.
    pub(crate) fn found(&self) -> wire::Inode {
        // Cannot fail: `new` has encoded it.
        wire::Inode::decode(&*self.encoded).unwrap_or_default()
    }

    pub(crate) fn row(&self) -> InodeRow {
        self.found().row.unwrap_or_default()
    }

    pub(crate) fn attr(&self) -> Attr {
        Attr {
            generation: self.generation,
            ..Attr::of(self.ino, &self.row())
        }
    }

    pub(crate) fn is_directory(&self) -> bool {
        self.row().kind() == InodeKind::Directory
    }

    /// Whether this is a `.snapshot` directory, whose entries can change.
    pub(crate) fn is_snapshot_dir(&self) -> bool {
        self.ino >> SLOT_SHIFT == SNAPSHOT_DIR_SLOT
    }

    /// Whether this is `.snapshot` of a directory below the root of its bucket.
    pub(crate) fn is_inner_snapshot_dir(&self) -> bool {
        self.is_snapshot_dir() && self.children.parent_id != self.children.bucket_id
    }

    /// Whether the node is an entry of a `.snapshot` directory.
    pub(crate) fn is_root(&self) -> bool {
        !self.is_snapshot_dir() && self.ino >> SLOT_SHIFT != self.parent >> SLOT_SHIFT
    }
}

/// An open file or directory.
pub(crate) struct Handle {
    pub(crate) node: Arc<Node>,
    /// The listing state, for a directory.
    pub(crate) cursor: tokio::sync::Mutex<Cursor>,
    /// The views of the listed entries of an inner `.snapshot` directory, by snapshot index.
    pub(crate) views: Mutex<HashMap<u64, View>>,
    reader: OnceLock<Arc<FileReader>>,
    /// The user that has opened the file, unless it is the mount's own.
    pub(crate) user: OnceLock<Arc<str>>,
}

impl Handle {
    /// Returns the reader that all handles of the file share. It is created on first use, and dropped with its buffers
    /// at the last close.
    pub(crate) fn reader(&self, make: impl FnOnce() -> FileReader) -> &Arc<FileReader> {
        self.reader.get_or_init(|| {
            let mut shared = self.node.reader.lock();
            let reader = shared.upgrade().unwrap_or_else(|| Arc::new(make()));
            *shared = Arc::downgrade(&reader);
            reader
        })
    }
}

/// The inodes that the kernel knows, and the open handles.
pub(crate) struct SnapshotInodes {
    nodes: DashMap<u64, Arc<Node>>,
    handles: DashMap<u64, Arc<Handle>>,
    inserts: AtomicU64,
    slots: Mutex<Slots<SlotKey>>,
    /// Is random, because a number may mean another file in the next mount.
    first_generation: u32,
    ledger: Ledger,
}

impl SnapshotInodes {
    pub(crate) fn new(ledger: Ledger) -> Self {
        let random = || RandomState::new().hash_one(()) as u32;
        let first_generation = ledger.get(Kind::FirstGeneration, 0).unwrap_or_else(random);
        ledger.put(Kind::FirstGeneration, 0, || first_generation);
        Self {
            first_generation,
            ledger,
            nodes: DashMap::new(),
            handles: DashMap::new(),
            inserts: AtomicU64::new(0),
            slots: Mutex::new(Slots::new(
                SNAPSHOT_DIR_SLOT + 1..1 << (SLOT_END - SLOT_SHIFT),
            )),
        }
    }

    /// Fails with ESTALE if the inode is not cached.
    pub(crate) fn get(&self, ino: u64) -> Result<Arc<Node>> {
        let found = self.nodes.get(&ino).map(|node| node.value().clone());
        found.ok_or_else(|| Errno::ESTALE.into())
    }

    /// Whether the kernel knows `.snapshot` of `dir`.
    pub(crate) fn has_snapshot_dir(&self, dir: &DirRef) -> bool {
        self.nodes.contains_key(&snapshot_dir_of(dir.parent_id))
    }

    /// Returns `.snapshot` of the live directory that has `row`, and counts one kernel lookup.
    pub(crate) fn snapshot_dir(&self, dir: &DirRef, row: InodeRow) -> Arc<Node> {
        let children = ozone_client::namespace::snapshots_of(*dir);
        let location = InodeRef {
            dir: Some(children),
            name: Bytes::new(),
            object_id: dir.parent_id,
        };
        let mut row = InodeRow {
            object_id: dir.parent_id,
            nlink: 2,
            size: 0,
            ..row
        };
        row.xattrs
            .retain(|xattr| xattr.name == ozone_client::acl::ACCESS);
        row.chmod(
            snapshots_mode(row.mode, dir.parent_id == dir.bucket_id),
            CopiedBits::Revoked,
        );
        let found = wire::Inode {
            r#ref: Some(location),
            row: Some(row),
            ..Default::default()
        };
        let node = Arc::new(Node::new(
            None,
            self.first_generation,
            dir.parent_id,
            &found,
            children,
        ));
        // Replaces a cached node, because the directory's attributes may have changed.
        let entry = self
            .nodes
            .entry(node.ino)
            .and_modify(|cached| {
                let lookups = cached.lookups.load(Ordering::Relaxed) + 1;
                node.lookups.store(lookups, Ordering::Relaxed);
                *cached = node.clone();
            })
            .or_insert(node);
        self.record_node(entry.value());
        entry.value().clone()
    }

    /// Returns the inode number of an entry of `parent`. Fails with EOVERFLOW if no slot is left.
    pub(crate) fn number(&self, parent: &Node, found: &wire::Inode, view: View) -> Result<u64> {
        let row = found.row.as_ref().ok_or(Errno::EPROTO)?;
        Ok(self.slot(parent, found, view)?.number << SLOT_SHIFT | row.object_id)
    }

    fn slot(&self, parent: &Node, found: &wire::Inode, view: View) -> Result<Arc<Slot>> {
        if found.snapshot == 0 {
            return parent.slot.clone().ok_or_else(|| Errno::EPROTO.into());
        }
        let key = SlotKey {
            snapshot: found.snapshot,
            bucket: parent.children.bucket_id,
            view,
        };
        let mut slots = self.slots.lock();
        let Some(slot) = slots.of(key) else {
            tracing::warn!(
                "the kernel holds inodes of too many snapshots: close their files, or write 2 to /proc/sys/vm/drop_caches"
            );
            return Err(Errno::EOVERFLOW.into());
        };
        *slot.entry.lock() = found.encode_to_vec();
        self.record_slot(key, &slot);
        Ok(slot)
    }

    /// Caches an entry of `parent`, and counts one kernel lookup. `view` applies only to entries of `.snapshot`.
    pub(crate) fn insert(
        &self,
        parent: &Node,
        found: &wire::Inode,
        view: View,
    ) -> Result<Arc<Node>> {
        let node = self.add(self.slot(parent, found, view)?, parent.ino, found)?;
        parent.last_used.store(self.inserts(), Ordering::Relaxed);
        Ok(node)
    }

    /// Returns the snapshot of a number that need not be cached. Fails with ESTALE if this mount has not given out its slot.
    pub(crate) fn origin(&self, ino: u64) -> Result<Origin> {
        let (SlotKey { view, .. }, slot) = self
            .slots
            .lock()
            .get(ino >> SLOT_SHIFT)
            .ok_or(Errno::ESTALE)?;
        let entry = wire::Inode::decode(&slot.entry.lock()[..]).ok();
        let entry = entry.filter(|it| it.snapshot != 0).ok_or(Errno::ESTALE)?;
        Ok(Origin { view, entry, slot })
    }

    /// Like [`insert`](Self::insert), below a `parent` that need not be cached.
    pub(crate) fn insert_in(
        &self,
        origin: Origin,
        parent: u64,
        found: &wire::Inode,
    ) -> Result<Arc<Node>> {
        self.add(origin.slot, parent, found)
    }

    /// Returns the inode and counts one kernel lookup, if it is cached.
    pub(crate) fn lookup_cached(&self, ino: u64) -> Option<Arc<Node>> {
        let node = self.nodes.get_mut(&ino)?;
        node.lookups.fetch_add(1, Ordering::Relaxed);
        self.record_node(&node);
        Some(node.value().clone())
    }

    fn add(&self, slot: Arc<Slot>, parent: u64, found: &wire::Inode) -> Result<Arc<Node>> {
        found.row.as_ref().ok_or(Errno::EPROTO)?;
        let children = ozone_client::namespace::dir_of(found).map_err(FsError::from)?;
        let node = Node::new(Some(slot), self.first_generation, parent, found, children);
        let entry = self
            .nodes
            .entry(node.ino)
            .and_modify(|cached| {
                cached.lookups.fetch_add(1, Ordering::Relaxed);
            })
            .or_insert_with(|| Arc::new(node));
        self.record_node(entry.value());
        let now = self.inserts.fetch_add(1, Ordering::Relaxed);
        entry.last_used.store(now, Ordering::Relaxed);
        Ok(entry.value().clone())
    }

    pub(crate) fn len(&self) -> usize {
        self.nodes.len()
    }

    /// Returns the object ids of all cached inodes.
    pub(crate) fn object_ids(&self) -> Vec<u64> {
        self.nodes.iter().map(|it| it.children.parent_id).collect()
    }

    /// Returns the number of lookups that were ever counted.
    pub(crate) fn inserts(&self) -> u64 {
        self.inserts.load(Ordering::Relaxed)
    }

    /// Whether few slots are left for further snapshots.
    pub(crate) fn lacks_slots(&self) -> bool {
        !self.slots.lock().excess().is_empty()
    }

    /// Returns the inodes that the kernel should forget: all but the `keep` most recently used, and those whose slots
    /// are needed. Scans the whole table.
    pub(crate) fn oldest(&self, keep: usize) -> Vec<u64> {
        let slots = self.slots.lock().excess();
        let by_age = self.nodes.iter();
        let mut by_age: Vec<_> = by_age
            .map(|it| (it.last_used.load(Ordering::Relaxed), it.ino))
            .collect();
        by_age.sort_unstable();
        let mut newest = by_age.split_off(by_age.len().saturating_sub(keep));
        newest.retain(|(_, ino)| slots.contains(&(ino >> SLOT_SHIFT)));
        by_age
            .into_iter()
            .chain(newest)
            .map(|(_, ino)| ino)
            .collect()
    }

    /// Subtracts `count` lookups (FUSE FORGET).
    pub(crate) fn forget(&self, ino: u64, count: u64) {
        self.nodes.remove_if(&ino, |_, node| {
            let is_last = node.lookups.fetch_sub(count, Ordering::Relaxed) <= count;
            if is_last {
                self.ledger.remove(Kind::SnapshotNode, ino);
            } else {
                self.record_node(node);
            }
            is_last
        });
    }

    /// Returns the number of the new handle.
    pub(crate) fn open(&self, node: Arc<Node>) -> u64 {
        let number = SNAPSHOT_HANDLES + next_handle();
        self.add_handle(number, node);
        number
    }

    fn add_handle(&self, number: u64, node: Arc<Node>) {
        let cursor = tokio::sync::Mutex::default();
        self.handles.insert(
            number,
            Arc::new(Handle {
                node,
                cursor,
                views: Mutex::default(),
                reader: OnceLock::new(),
                user: OnceLock::new(),
            }),
        );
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

    pub(crate) fn close(&self, number: u64) {
        self.handles.remove(&number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_leads_to_its_own_bucket_among_snapshots_with_one_index() {
        let table = SnapshotInodes::new(Ledger::default());
        let numbers = [10, 20].map(|bucket| {
            let dir = DirRef {
                bucket_id: bucket,
                parent_id: bucket,
                ..DirRef::default()
            };
            let entry = wire::Inode {
                row: Some(InodeRow {
                    object_id: bucket,
                    ..InodeRow::default()
                }),
                snapshot: 7,
                ..wire::Inode::default()
            };
            let parent = table.snapshot_dir(&dir, InodeRow::default());
            table.number(&parent, &entry, View::Bucket).unwrap()
        });
        let roots = numbers.map(|it| table.origin(it).unwrap().entry.row.unwrap().object_id);
        assert_eq!(roots, [10, 20]);
    }
}
