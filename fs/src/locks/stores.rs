//! Writes the stores of a mapping back before another mount can take their lock (docs/design/caching.md).
//!
//! FUSE offers that only by dropping the file's pages. So the mount first asks `/proc` in which files the former holder has any
//! stores. A lock may guard other files than its own, so all files of the mount count.

use std::sync::Arc;

use ozone_macros::boxed_async;

use crate::cache::inode::Inode;
use crate::host::processes::files_with_stores;
use crate::kernel::Stale;
use crate::locks::LockManager;
use crate::session::lock_table::LockedFile;

/// Number of processes that a file remembers under a lock delegation.
const MAX_UNLOCKERS: usize = 256;

#[boxed_async]
impl LockManager {
    /// Precedes an unlock or a downgrade by the owners that `ends` selects by owner and handle. The caller holds the file's turn.
    pub(super) async fn note_unlock(&self, file: &LockedFile<'_>, ends: impl Fn(u64, u64) -> bool) {
        let (locks, processes) = file.with(|state| {
            let is_ending =
                |owner: u64| state.handles.get(&owner).is_some_and(|it| ends(owner, *it));
            let held = state
                .locks()
                .iter()
                .filter(|it| it.exclusive && is_ending(it.owner));
            (
                state.locks().to_vec(),
                Vec::from_iter(held.map(|it| it.pid)),
            )
        });
        // No other mount uses such a file.
        if processes.is_empty() || locks.iter().any(|it| self.is_presence(file, it)) {
            return;
        }
        if file.with(|state| state.unlockers.len()) >= MAX_UNLOCKERS {
            self.write_stores_back(file).await;
        }
        file.with(|state| state.unlockers.extend(processes));
    }

    /// Waits for the write-back of those stores to `files` whose unlock the last server may have seen.
    pub(super) async fn await_inherited_stores(&self, files: Vec<Arc<Inode>>) {
        for inode in files {
            if inode.may_be_mapped() {
                self.inherited_pages.cancelled().await;
                self.invalidator.await_unfinished(&inode).await;
            }
        }
    }

    /// Does what `msync` does for each file to which the former holders of locks on `file` have stored. The caller holds its turn.
    pub(super) async fn write_stores_back(&self, file: &LockedFile<'_>) {
        let processes = file.with(|state| std::mem::take(&mut state.unlockers));
        if processes.is_empty() || self.locks.is_lost(file.id) || !self.handles.may_have_mappings()
        {
            return;
        }
        for process in processes {
            let (inodes, mask) = (self.inodes.clone(), self.mask);
            let is_ours = move |ino| {
                inodes
                    .peek(mask.toggle(ino))
                    .is_some_and(|it| it.may_be_mapped())
            };
            let mut changed = match files_with_stores(process, is_ours).await {
                Some(numbers) => Vec::from_iter(
                    numbers
                        .into_iter()
                        .filter_map(|it| self.inodes.peek(mask.toggle(it))),
                ),
                None => self.inodes.open(),
            };
            changed.retain(|it| it.may_be_mapped() && !self.is_shared_memory(it));
            for inode in changed {
                let pages = vec![vec![Stale::Inode(inode.id)]];
                // This waits even in the release of a handle, whose reply does not: the lock must not pass before the stores.
                self.invalidator.spawn_invalidation(pages).await;
                // The next holder recalls the data of the locked file by itself.
                if inode.id != file.id {
                    self.flusher.write_out(&inode).await;
                }
            }
        }
    }
}
