//! Opens without a request to the OM (docs/adr/0011).
//!
//! Under a bucket delegation no other client can change or remove a file, so the OM need not know that it is open. The
//! mount reports the files that are still open a moment later, before it returns the delegation, and before it sends an
//! unlink or a rename outside the write-back queue.

use std::sync::Arc;

use dashmap::DashMap;
use tokio::sync::{Mutex, MutexGuard, RwLock, RwLockReadGuard};

use crate::cache::inode::Inode;
use crate::errno::Result;
use crate::session::release_queue::ReleaseQueue;
use crate::session::sessions::Sessions;
use crate::write_back_queue::WriteBackQueue;

/// The local opens of a mount.
pub(crate) struct LocalOpens {
    /// Files that were opened since the last report.
    unreported: DashMap<u64, Arc<Inode>>,
    /// Orders reports and releases on their way to the OM.
    sending: Mutex<()>,
    /// Each synchronous unlink or rename holds a read lock.
    removals: RwLock<()>,
    queue: Arc<WriteBackQueue>,
    sessions: Arc<Sessions>,
    releases: Arc<ReleaseQueue>,
}

impl LocalOpens {
    pub(crate) fn new(
        queue: &Arc<WriteBackQueue>,
        sessions: &Arc<Sessions>,
        releases: &Arc<ReleaseQueue>,
    ) -> Arc<Self> {
        Arc::new(Self {
            unreported: DashMap::default(),
            sending: Mutex::default(),
            removals: RwLock::default(),
            queue: queue.clone(),
            sessions: sessions.clone(),
            releases: releases.clone(),
        })
    }

    /// Begins an open without the OM. Returns false if that is not allowed. [`Inode::add_handle`] or
    /// [`Inode::cancel_local_open`] must follow.
    pub(crate) fn begin(&self, inode: &Arc<Inode>, writable: bool) -> bool {
        let bucket = inode.parent().bucket_id;
        let begun = self.queue.while_delegated(bucket, |since| {
            let _no_removal = self.removals.try_write().ok()?;
            // A writer needs a write delegation, which the reply to the create brings.
            if (writable && !inode.is_create_unsent()) || !inode.begin_local_open(since) {
                return None;
            }
            if self.unreported.insert(inode.id, inode.clone()).is_none() {
                self.releases.push(inode.clone());
            }
            Some(())
        });
        if begun.is_none() {
            self.queue.want_for_reading(bucket);
        }
        begun.is_some()
    }

    /// Reports the local opens of files that are still open. After a failure, the next call repeats them.
    pub(crate) async fn report(&self) -> Result<()> {
        let unreported = &self.unreported;
        if unreported.is_empty() {
            return Ok(());
        }
        let _sending = self.sending.lock().await;
        let session = self.sessions.current();
        let mut open = Vec::new();
        unreported.retain(|id, inode| {
            // A create that is still queued registers the open itself.
            let report = !inode.is_create_unsent() && inode.mark_open_at_om_if_open();
            open.extend(report.then_some(*id));
            report
        });
        if open.is_empty() {
            return Ok(());
        }
        open.iter().for_each(|id| session.track_open(*id));
        self.sessions
            .namespace()
            .report_opens(session.id(), &open)
            .await?;
        open.iter().for_each(|id| drop(unreported.remove(id)));
        Ok(())
    }

    /// Prepares a synchronous unlink or rename: the OM knows all open files until the guard is dropped.
    pub(crate) async fn begin_removal(&self) -> Result<RwLockReadGuard<'_, ()>> {
        let removal = self.removals.read().await;
        self.report().await?;
        Ok(removal)
    }

    /// Keeps a release from overtaking the report of the open, until the guard is dropped.
    pub(super) async fn order_release(&self) -> MutexGuard<'_, ()> {
        self.sending.lock().await
    }
}
