//! Writes the stores of a mapping back before another mount can take their lock (docs/adr/0097).
//!
//! FUSE offers that only by dropping the file's pages. So the mount first asks `/proc` whether the former holder has any stores.

use std::sync::Arc;

use ozone_macros::boxed_async;

use crate::cache::inode::Inode;
use crate::host::processes::has_stores;
use crate::locks::LockManager;
use crate::session::lock_table::LockedFile;

/// Number of processes that a file remembers under a lock delegation.
const MAX_UNLOCKERS: usize = 256;

#[boxed_async]
impl LockManager {
    /// Precedes an unlock or a downgrade by `owner`. At a close, the kernel writes the stores back by itself. The caller holds
    /// the file's turn.
    pub(super) async fn note_unlock(&self, file: &LockedFile<'_>, owner: u64) {
        let inode = self.inodes.peek(file.id);
        let Some(unlockers) = inode.as_ref().and_then(|it| it.unlockers()) else {
            return;
        };
        let locks = file.with(|state| state.locks().to_vec());
        // No other mount uses such a file.
        if locks.iter().any(|it| self.is_presence(file, it)) {
            return;
        }
        if unlockers.lock().len() >= MAX_UNLOCKERS {
            self.write_stores_back(file).await;
        }
        let held = locks.iter().filter(|it| it.owner == owner && it.exclusive);
        unlockers.lock().extend(held.map(|it| it.pid));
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

    /// The caller holds the file's turn.
    pub(super) async fn write_stores_back(&self, file: &LockedFile<'_>) {
        let inode = self.inodes.peek(file.id);
        let Some(unlockers) = inode.as_ref().and_then(|it| it.unlockers()) else {
            return;
        };
        let processes = std::mem::take(&mut *unlockers.lock());
        for process in processes {
            if has_stores(process, self.mask.toggle(file.id)).await {
                return self.invalidate_locked_data(file).await;
            }
        }
    }
}
