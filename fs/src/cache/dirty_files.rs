//! The files with uncommitted data, and the memory that they use.

use std::sync::Arc;

use dashmap::DashMap;
use tokio::sync::Notify;

use crate::cache::budget::Budget;
use crate::cache::inode::Inode;

/// The dirty files of one mount.
pub(crate) struct DirtyFiles {
    files: DashMap<u64, Arc<Inode>>,
    budget: Budget,
    pressure: Notify,
}

impl DirtyFiles {
    /// `limit` bounds the uncommitted data, in bytes.
    pub(crate) fn new(limit: usize) -> Self {
        Self {
            files: DashMap::new(),
            budget: Budget::new(limit),
            pressure: Notify::new(),
        }
    }

    pub(crate) fn budget(&self) -> &Budget {
        &self.budget
    }

    /// The iterator locks a part of the table: do not hold it across an await.
    pub(crate) fn files(&self) -> impl Iterator<Item = Arc<Inode>> {
        self.files.iter().map(|entry| entry.value().clone())
    }

    /// Wakes the background flusher, because writers wait for memory.
    pub(crate) fn signal_pressure(&self) {
        self.pressure.notify_one();
    }

    /// Waits for [`Self::signal_pressure`].
    pub(crate) async fn pressure(&self) {
        self.pressure.notified().await;
    }

    pub(crate) fn track(&self, inode: &Arc<Inode>) {
        self.files.insert(inode.id, inode.clone());
    }

    pub(crate) fn untrack(&self, inode: &Inode) {
        self.files.remove(&inode.id);
    }

    /// Removes the file from the dirty files, unless it has buffered data.
    pub(crate) fn untrack_if_clean(&self, inode: &Inode) {
        self.files
            .remove_if(&inode.id, |_, inode| inode.data().buffer.lock().is_clean());
    }
}
