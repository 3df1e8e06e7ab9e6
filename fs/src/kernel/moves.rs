//! Directories that another client has moved.
//!
//! The kernel has one entry for a directory, and moves it when a lookup finds the directory elsewhere. Within a rename it
//! cannot take the lock for that, and fails with ESTALE. Suppose that mount A has `todo/7`, mount B moves it to `run/7`,
//! and A renames `run/7`. A's lookup therefore removes the entry `todo/7` first. If the rename has locked `todo` too, it
//! fails, and the kernel repeats it once. A [fence](crate::kernel::fences) on `run` holds that attempt until the entry is
//! gone.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ozone_common::clock::Clock;
use ozone_macros::boxed_async;
use parking_lot::Mutex;

use crate::cache::alias::{Entry, location_hash};
use crate::cache::inode::Inode;
use crate::cache::inode::table::InodeTable;
use crate::kernel::fences::Fences;
use crate::kernel::invalidator::{Invalidation, Invalidator};
use crate::kernel::{KERNEL_LOCK_TIMEOUT, Stale};

/// Deadline of the fence: a call that holds the lock of the old parent may be waiting at it.
const FENCE_TIMEOUT: Duration = Duration::from_secs(1);

/// A parent's inode number, and a name in it.
type Place = (u64, Bytes);

/// The entries that the kernel has received last for directories.
#[derive(Default)]
struct Places {
    by_directory: HashMap<u64, Place>,
    /// By [`location_hash`]. Lacks the places that something else has taken since.
    occupants: HashMap<u64, u64>,
}

impl Places {
    /// Returns the former place of the directory `ino`, if that is in another parent, and nothing else has taken it.
    fn put(&mut self, ino: u64, parent: u64, name: &[u8]) -> Option<Place> {
        let here = location_hash(parent, name);
        if self.occupants.insert(here, ino) == Some(ino) {
            return None;
        }
        let place = (parent, Bytes::copy_from_slice(name));
        let former = self.by_directory.insert(ino, place)?;
        let there = location_hash(former.0, &former.1);
        if there == here || self.occupants.get(&there) != Some(&ino) {
            return None;
        }
        self.occupants.remove(&there);
        (former.0 != parent).then_some(former)
    }

    /// Forgets the directories that are not `is_cached`, each time that the table is full.
    fn trim(&mut self, is_cached: impl Fn(u64) -> bool) {
        if self.by_directory.len() == self.by_directory.capacity() {
            self.by_directory.retain(|ino, _| is_cached(*ino));
            self.by_directory.reserve(self.by_directory.len() + 1);
            self.occupants
                .retain(|_, ino| self.by_directory.contains_key(ino));
        }
    }
}

/// Follows the entries that the kernel receives and moves.
pub(crate) struct Moves {
    places: Mutex<Places>,
    inodes: Arc<InodeTable>,
    invalidator: Arc<Invalidator>,
    fences: Arc<Fences>,
    clock: Arc<dyn Clock>,
}

#[boxed_async]
impl Moves {
    pub(crate) fn new(
        inodes: &Arc<InodeTable>,
        invalidator: &Arc<Invalidator>,
        fences: &Arc<Fences>,
        clock: &Arc<dyn Clock>,
    ) -> Arc<Self> {
        Arc::new(Self {
            places: Mutex::default(),
            inodes: inodes.clone(),
            invalidator: invalidator.clone(),
            fences: fences.clone(),
            clock: clock.clone(),
        })
    }

    /// Records that the kernel receives an entry. Returns the place from which a directory has moved.
    pub(crate) fn record(&self, inode: &Inode, parent: u64, name: &[u8]) -> Option<Place> {
        if !inode.is_directory() {
            let taken = location_hash(parent, name);
            self.places.lock().occupants.remove(&taken);
            return None;
        }
        let mut places = self.places.lock();
        places.trim(|ino| self.inodes.peek(ino).is_some());
        places.put(inode.id, parent, name)
    }

    /// Records a rename by this mount, after which the kernel moves its entry of `ino`.
    pub(crate) fn renamed(&self, ino: u64, parent: u64, name: &[u8]) {
        if let Some(inode) = self.inodes.peek(ino) {
            let entry = Entry::new(parent, name, &inode.attr(), None);
            inode.kernel_view.lock().renamed(entry);
            self.record(&inode, parent, name);
        }
    }

    /// Removes the `former` entry of the directory `ino`, before the reply to a lookup that has found it in `parent`.
    pub(crate) async fn remove_former_entry(&self, ino: u64, former: Place, parent: u64) {
        let kernel = self.invalidator.kernel();
        if !kernel.is_some_and(|kernel| kernel.invalidate_attributes(ino)) {
            return;
        }
        let (dir, name) = former;
        let locked = Vec::from_iter(self.inodes.peek(dir));
        let stale = vec![vec![Stale::Name { dir, name }]];
        let invalidator = &self.invalidator;
        let outcome = invalidator.invalidate_within(stale, &locked, KERNEL_LOCK_TIMEOUT);
        if let Invalidation::Running(rest) = outcome.await {
            let deadline = self.clock.monotonic() + FENCE_TIMEOUT;
            self.fences.raise(parent, Some(Vec::new()), deadline, rest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_former_place_counts_only_in_another_parent_and_until_it_is_taken() {
        let mut places = Places::default();
        assert_eq!(places.put(7, 1, b"a"), None);
        assert_eq!(places.put(7, 1, b"b"), None);
        assert_eq!(places.put(7, 2, b"b"), Some((1, "b".into())));
        assert_eq!(places.put(7, 2, b"b"), None);
        assert_eq!(places.put(8, 2, b"b"), None);
        assert_eq!(places.put(7, 3, b"b"), None);
    }

    #[test]
    fn the_table_follows_the_cached_directories() {
        let mut places = Places::default();
        for ino in 0..1000 {
            places.trim(|cached| cached + 5 > ino);
            places.put(ino, ino, b"name");
        }
        assert!(places.by_directory.len() < 100 && places.occupants.len() < 100);
    }
}
