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
use crate::vfs::Vfs;

/// The local opens of a mount.
#[derive(Default)]
pub(crate) struct LocalOpens {
    /// Files that were opened since the last report.
    unreported: DashMap<u64, Arc<Inode>>,
    /// Orders reports and releases on their way to the OM.
    sending: Mutex<()>,
    /// Each synchronous unlink or rename holds a read lock.
    removals: RwLock<()>,
}

impl Vfs {
    /// Begins an open without the OM. Returns false if that is not allowed. [`Inode::add_handle`] or
    /// [`Inode::cancel_local_open`] must follow.
    pub(crate) fn begin_local_open(&self, inode: &Arc<Inode>, writable: bool) -> bool {
        let bucket = inode.parent().bucket_id;
        let begun = self.write_back.while_delegated(bucket, |since| {
            let _no_removal = self.local_opens.removals.try_write().ok()?;
            // A writer needs a write delegation, which the reply to the create brings.
            if (writable && !inode.is_create_unsent()) || !inode.begin_local_open(since) {
                return None;
            }
            if self
                .local_opens
                .unreported
                .insert(inode.id, inode.clone())
                .is_none()
            {
                // The send fails only at shutdown.
                let _ = self.releases.send(inode.clone());
            }
            Some(())
        });
        if begun.is_none() {
            self.write_back.want_for_reading(bucket);
        }
        begun.is_some()
    }

    /// Reports the local opens of files that are still open. After a failure, the next call repeats them.
    pub(crate) async fn report_local_opens(&self) -> Result<()> {
        let unreported = &self.local_opens.unreported;
        if unreported.is_empty() {
            return Ok(());
        }
        let _sending = self.local_opens.sending.lock().await;
        let session = self.current_session();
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
        self.namespace.report_opens(session.id(), &open).await?;
        open.iter().for_each(|id| drop(unreported.remove(id)));
        Ok(())
    }

    /// Prepares a synchronous unlink or rename: the OM knows all open files until the guard is dropped.
    pub(crate) async fn begin_removal(&self) -> Result<RwLockReadGuard<'_, ()>> {
        let removal = self.local_opens.removals.read().await;
        self.report_local_opens().await?;
        Ok(removal)
    }

    /// Keeps a release from overtaking the report of the open, until the guard is dropped.
    pub(crate) async fn order_release(&self) -> MutexGuard<'_, ()> {
        self.local_opens.sending.lock().await
    }
}
