//! Requests to the OM that must not overtake queued changes or renames.

use std::collections::BTreeSet;
use std::future::Future;
use std::ops::Range;
use std::sync::Arc;

use nix::errno::Errno;
use ozone_client::model::grants::{ALL_BYTES, NO_BYTES};
use ozone_client::{ClientError, Namespace};
use ozone_macros::boxed_async;

use crate::cache::handles::FileHandle;
use crate::cache::inode::Inode;
use crate::errno::{FsError, Result};
use crate::host::caller::Caller;
use crate::session::callers::Callers;
use crate::session::lock_holders::LockHolders;
use crate::session::sessions::Sessions;
use crate::wire::{InodeRef, InodeRow};
use crate::write_back_queue::WriteBackQueue;

/// Orders requests behind this mount's earlier changes.
pub(crate) struct Requests {
    /// Each rename in flight holds a read lock.
    renaming: tokio::sync::RwLock<()>,
    queue: Arc<WriteBackQueue>,
    sessions: Arc<Sessions>,
    callers: Arc<Callers>,
    pub(crate) holders: LockHolders,
}

#[boxed_async]
impl Requests {
    pub(crate) fn new(
        queue: &Arc<WriteBackQueue>,
        sessions: &Arc<Sessions>,
        callers: &Arc<Callers>,
        holders: LockHolders,
    ) -> Arc<Self> {
        Arc::new(Self {
            renaming: tokio::sync::RwLock::default(),
            queue: queue.clone(),
            sessions: sessions.clone(),
            callers: callers.clone(),
            holders,
        })
    }

    /// Makes requests that fail with ESTALE wait until the guard is dropped.
    pub(crate) async fn begin_rename(&self) -> tokio::sync::RwLockReadGuard<'_, ()> {
        self.renaming.read().await
    }

    /// Drains the write-back queue, then calls the OM like `Callers::call_as`.
    pub(crate) async fn drain_and_call<T, F, Fut>(&self, caller: &Caller, call: F) -> Result<T>
    where
        F: Fn(Namespace) -> Fut,
        Fut: Future<Output = Result<T, ClientError>>,
    {
        // The box keeps kilobytes out of the futures of requests that are mostly served from memory.
        Box::pin(async {
            // The OM refuses the changes of an evicted session.
            self.sessions.ensure_open().await?;
            self.queue.drain().await?;
            self.refuse_lost_holder(caller).await?;
            self.callers.call_as(caller, call).await
        })
        .await
    }

    /// Fails with EIO if the caller works under a lost lock. Must follow the waits of a change, which may have outlasted the
    /// session of that lock: the OM would accept the change under the next session.
    pub(crate) async fn refuse_lost_holder(&self, caller: &Caller) -> Result<()> {
        let lost = self.holders.lost();
        let is_holder = !lost.is_empty() && self.holders.includes(lost, caller).await;
        match is_holder || self.sessions.has_lost_bucket() {
            true => Err(Errno::EIO.into()),
            false => Ok(()),
        }
    }

    /// Fails with EIO if the user that has opened `file` holds a lost lock. The write-back of a mapping names no process.
    pub(crate) async fn refuse_stores_under_lost_lock(&self, file: &FileHandle) -> Result<()> {
        for uid in BTreeSet::from_iter(self.holders.lost().iter().map(|it| it.uid)) {
            let user = self.callers.user_of(uid).await;
            if file.user.get().is_none_or(|it| *it == user) {
                return Err(Errno::EIO.into());
            }
        }
        Ok(())
    }

    /// Returns the session that a change through `file` must name, so that a later eviction fences it. Fails with EIO
    /// after an earlier one.
    pub(crate) async fn session_for(&self, file: &FileHandle) -> Result<u64> {
        loop {
            let session = self.sessions.ensure_open().await?;
            // The rollback of a queued change marks its file as evicted.
            self.queue.drain().await?;
            file.check_not_evicted()?;
            if session.check().is_ok() {
                return Ok(session.id());
            }
        }
    }

    /// Fetches the inode's row unless a lease covers the cached one.
    pub(crate) async fn revalidate(&self, inode: &Inode) -> Result<()> {
        if inode.is_leased() {
            return Ok(());
        }
        self.refresh(inode).await
    }

    /// Fetches a row that is exact for `bytes`. Other mounts go on buffering their writes elsewhere in the file.
    pub(crate) async fn refresh_bytes(&self, inode: &Inode, bytes: Range<u64>) -> Result<()> {
        let is_inside = || bytes.end <= inode.attr().size;
        if is_inside() {
            self.fetch(inode, &bytes).await?;
            if is_inside() {
                return Ok(());
            }
        }
        // A write further on decides between a hole and the end of the file.
        self.fetch(inode, &(bytes.start..u64::MAX)).await
    }

    /// Fetches the inode's row.
    pub(crate) async fn refresh(&self, inode: &Inode) -> Result<()> {
        self.fetch(inode, &ALL_BYTES).await
    }

    /// Like [`Self::revalidate`], but the size and the times may lack the buffered writes of other mounts.
    pub(crate) async fn revalidate_metadata(&self, inode: &Inode) -> Result<()> {
        if inode.is_leased() {
            return Ok(());
        }
        self.fetch(inode, &NO_BYTES).await
    }

    /// Like [`Self::revalidate`], but waits for no data. Returns the row instead of caching it if it shows unsent writes.
    pub(crate) async fn stat(&self, inode: &Inode) -> Result<Option<InodeRow>> {
        if inode.is_leased() {
            return Ok(None);
        }
        let issued = inode.request_epoch();
        let call = |location| self.sessions.namespace().stat(location);
        match unless_deleted(inode, self.call_with_location(inode, call).await)? {
            Some((found, true)) => return Ok(found.row),
            Some((found, false)) => inode.update_from_read(found, issued),
            None => {}
        }
        Ok(None)
    }

    /// Fetches a row that has the buffered writes of other mounts to `bytes`.
    pub(crate) async fn fetch(&self, inode: &Inode, bytes: &Range<u64>) -> Result<()> {
        let issued = inode.request_epoch();
        let call = |location| self.sessions.namespace().get_attr_for(location, bytes);
        if let Some(found) = unless_deleted(inode, self.call_with_location(inode, call).await)? {
            inode.update_from_read(found, issued);
        }
        Ok(())
    }

    /// Sends the inode's queued changes, then calls `call` with the inode's location. On ESTALE, waits for this mount's
    /// renames in flight and retries if the location has changed.
    pub(crate) async fn call_with_location<T, E, F, Fut>(&self, inode: &Inode, call: F) -> Result<T>
    where
        F: Fn(InodeRef) -> Fut,
        Fut: Future<Output = Result<T, E>>,
        FsError: From<E>,
    {
        self.queue.drain_inode(inode).await?;
        loop {
            let location = inode.reference();
            let error = match call(location.clone()).await {
                Ok(reply) => return Ok(reply),
                Err(error) => FsError::from(error),
            };
            if !error.is(Errno::ESTALE) {
                return Err(error);
            }
            drop(self.renaming.write().await);
            if inode.reference() == location {
                return Err(error);
            }
        }
    }
}

/// An unlinked inode that the OM has deleted keeps its cached row.
fn unless_deleted<T>(inode: &Inode, outcome: Result<T>) -> Result<Option<T>> {
    match outcome {
        Err(error)
            if inode.is_unlinked() && (error.is(Errno::ENOENT) || error.is(Errno::ESTALE)) =>
        {
            Ok(None)
        }
        outcome => outcome.map(Some),
    }
}
