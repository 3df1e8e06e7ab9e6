//! Closes the writers of idle files. The OM collects no garbage in a block that a writer holds.

use std::sync::{Arc, Weak};
use std::time::Duration;

use dashmap::DashMap;

use crate::cache::inode::Inode;

/// The files that have a writer, with the monotonic time of their last commit.
#[derive(Default)]
pub(super) struct IdleWriters(DashMap<u64, (Weak<Inode>, Duration)>);

impl IdleWriters {
    pub(super) fn note_commit(&self, inode: &Arc<Inode>, now: Duration) {
        self.0.insert(inode.id, (Arc::downgrade(inode), now));
    }

    /// Closes the writers without a commit since `cutoff`, unless they hold data.
    pub(super) fn close(&self, cutoff: Duration) {
        self.0.retain(|_, (inode, committed)| {
            *committed > cutoff || inode.upgrade().is_some_and(|inode| !try_close(&inode))
        });
    }
}

fn try_close(inode: &Inode) -> bool {
    let data = inode.data();
    let Ok(mut writer) = data.writer.try_lock() else {
        return false;
    };
    if data.buffer.lock().in_flight_bytes() == 0 {
        *writer = None;
    }
    writer.is_none()
}
