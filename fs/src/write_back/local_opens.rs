//! Opens without a request to the OM, under a read delegation (docs/design/caching.md).
//!
//! The OM revokes the delegation before another client may write or remove the file, and until then need not know that
//! the file is open. The mount reports the files that are still open a moment later, before it acknowledges a revocation
//! or a cache reset, and before it sends an unlink or a rename outside the write-back queue.

use std::collections::HashMap;
use std::sync::Arc;

use ozone_macros::boxed_async;
use tokio::sync::{Mutex, MutexGuard, RwLock, RwLockReadGuard};

use crate::cache::inode::Inode;
use crate::errno::Result;
use crate::session::release_queue::ReleaseQueue;
use crate::session::sessions::Sessions;

struct LocalOpen {
    inode: Arc<Inode>,
    /// Whether the file was closed at some time since the last periodic report.
    is_recent: bool,
}

/// The local opens of a mount.
pub(crate) struct LocalOpens {
    /// Files that were opened since the last report.
    unreported: parking_lot::Mutex<HashMap<u64, LocalOpen>>,
    /// Orders reports and releases on their way to the OM.
    sending: Mutex<()>,
    /// Each synchronous unlink or rename holds a read lock.
    removals: RwLock<()>,
    sessions: Arc<Sessions>,
    releases: Arc<ReleaseQueue>,
}

#[boxed_async]
impl LocalOpens {
    pub(crate) fn new(sessions: &Arc<Sessions>, releases: &Arc<ReleaseQueue>) -> Arc<Self> {
        Arc::new(Self {
            unreported: parking_lot::Mutex::default(),
            sending: Mutex::default(),
            removals: RwLock::default(),
            sessions: sessions.clone(),
            releases: releases.clone(),
        })
    }

    /// Begins an open without the OM. Returns false if that is not allowed. [`Inode::add_handle`] must follow.
    pub(crate) fn begin(&self, inode: &Arc<Inode>, writable: bool) -> bool {
        // Locked first, so that a report after the end of the delegation finds the file.
        let mut unreported = self.unreported.lock();
        let no_removal = self.removals.try_write();
        if no_removal.is_err() || !inode.begin_local_open(writable) {
            return false;
        }
        // A new leader frees the unlinked files that the announcement lacks.
        self.sessions.current().track_open(inode.id);
        let open = LocalOpen {
            inode: inode.clone(),
            is_recent: !inode.is_open(),
        };
        if unreported.insert(inode.id, open).is_none() {
            self.releases.push(inode.id);
        }
        true
    }

    /// Reports the local opens of files that are still open. After a failure, the next call repeats them.
    pub(crate) async fn report(&self) -> Result<()> {
        self.report_if(|_| true).await
    }

    /// Like [`Self::report`], if one of `files` may be among them.
    pub(crate) async fn report_any_of(&self, files: &[u64]) -> Result<()> {
        if files
            .iter()
            .any(|id| self.unreported.lock().contains_key(id))
        {
            self.report().await?;
        }
        Ok(())
    }

    /// Like [`Self::report`], for the files that have been open since the previous call.
    pub(super) async fn report_lasting(&self) -> Result<()> {
        self.report_if(|open| {
            let waits = std::mem::take(&mut open.is_recent);
            if waits {
                self.releases.push(open.inode.id);
            }
            !waits
        })
        .await
    }

    async fn report_if(&self, is_due: impl Fn(&mut LocalOpen) -> bool) -> Result<()> {
        if self.unreported.lock().is_empty() {
            return Ok(());
        }
        let _sending = self.sending.lock().await;
        let mut ids = Vec::new();
        self.unreported.lock().retain(|id, open| {
            // A create that is still queued registers the open itself.
            let needs_report = !open.inode.is_create_unsent() && open.inode.is_open_or_opening();
            if needs_report && is_due(open) && open.inode.mark_open_at_om_if_open() {
                ids.push(*id);
            }
            needs_report
        });
        let session = self.sessions.current();
        ids.iter().for_each(|id| session.track_open(*id));
        self.sessions
            .namespace()
            .report_opens(session.id(), &ids)
            .await?;
        let mut unreported = self.unreported.lock();
        ids.iter().for_each(|id| drop(unreported.remove(id)));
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
