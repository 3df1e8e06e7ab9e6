//! open and release. The mount registers each open file with the OM, so that the file survives an unlink; under a
//! read delegation only [later](crate::write_back::local_opens). Releases are delayed and batched.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use nix::libc;
use ozone_client::ClientError;
use ozone_macros::boxed_async;

use crate::cache::handles::HandleTable;
use crate::cache::handles::open::{Opened, is_writable};
use crate::cache::inode::Inode;
use crate::cache::inode::table::InodeTable;
use crate::data::flush::Flusher;
use crate::errno::{FsError, Result};
use crate::host::caller::Caller;
use crate::session::callers::Callers;
use crate::session::release_queue::ReleaseQueue;
use crate::session::requests::Requests;
use crate::session::sessions::Sessions;
use crate::wire::InodeRef;
use crate::write_back::local_opens::LocalOpens;
use crate::write_back::write_delegation::WriteDelegations;
use crate::write_back_queue::WriteBackQueue;

/// Opens and closes live files.
pub(crate) struct Opener {
    inodes: Arc<InodeTable>,
    handles: Arc<HandleTable>,
    queue: Arc<WriteBackQueue>,
    sessions: Arc<Sessions>,
    callers: Arc<Callers>,
    releases: Arc<ReleaseQueue>,
    requests: Arc<Requests>,
    delegations: Arc<WriteDelegations>,
    local_opens: Arc<LocalOpens>,
    flusher: Arc<Flusher>,
}

#[boxed_async]
impl Opener {
    #[expect(clippy::too_many_arguments, reason = "names each dependency")]
    pub(crate) fn new(
        inodes: &Arc<InodeTable>,
        handles: &Arc<HandleTable>,
        queue: &Arc<WriteBackQueue>,
        sessions: &Arc<Sessions>,
        callers: &Arc<Callers>,
        releases: &Arc<ReleaseQueue>,
        requests: &Arc<Requests>,
        delegations: &Arc<WriteDelegations>,
        local_opens: &Arc<LocalOpens>,
        flusher: &Arc<Flusher>,
    ) -> Arc<Self> {
        Arc::new(Self {
            inodes: inodes.clone(),
            handles: handles.clone(),
            queue: queue.clone(),
            sessions: sessions.clone(),
            callers: callers.clone(),
            releases: releases.clone(),
            requests: requests.clone(),
            delegations: delegations.clone(),
            local_opens: local_opens.clone(),
            flusher: flusher.clone(),
        })
    }

    /// Attributes the load of a file, and the writes through `handle`, to the caller that has opened it. Read-ahead and
    /// write-back have no caller.
    pub(super) async fn note_user(&self, caller: &Caller, handle: u64, has_created: bool) {
        let user = self.callers.other_user(caller).await;
        let Ok(file) = self.handles.file(handle) else {
            return;
        };
        if user.is_some() || file.inode.data_if_any().is_some() {
            *file.inode.data().user.lock() = user;
        }
        if file.writable || has_created {
            let writer = self.callers.user(caller).await;
            let writer = file.user.get_or_init(|| writer);
            if has_created {
                file.inode.note_edit(Some(writer));
            }
        }
    }

    /// Follows a call that has created or changed a file, and needs no handle for that.
    pub(super) async fn note_edit(&self, caller: &Caller, ino: u64) {
        if let Some(inode) = self.inodes.peek(ino) {
            inode.note_edit(Some(&self.callers.user(caller).await));
            self.finish(&inode).await;
        }
    }

    /// Tells the OM of a changed file to which no handle may write: with its last queued change, or else a moment later.
    async fn finish(&self, inode: &Arc<Inode>) {
        if !inode.awaits_finish() {
            return;
        }
        // A mapping may have written after the last close.
        self.flusher.queue_or_write_out(inode).await;
        if inode.finish() && !self.queue.finish_with_last_part(inode) {
            self.releases.push(inode.id);
        }
    }

    /// Opens an existing file with the `flags` of open(2).
    pub(super) async fn open(&self, caller: &Caller, ino: u64, flags: i32) -> Result<Opened> {
        let inode = self.inodes.get(ino)?;
        let opening = inode.opening.lock().await;
        self.register_open(caller, &inode, flags).await?;
        let opened = self.handles.open(&inode, flags);
        inode.await_pages().await;
        drop(opening);
        // The handle keeps a further report from beginning.
        if is_writable(flags) {
            self.releases.wait_report(inode.id).await;
        }
        Ok(opened)
    }

    /// Keeps a file alive as an open handle would, without touching the kernel's pages. [`Self::drop_reference`] ends that.
    pub(crate) async fn pin(&self, caller: &Caller, inode: &Arc<Inode>) -> Result<()> {
        let _opening = inode.opening.lock().await;
        self.register_open(caller, inode, libc::O_RDONLY).await?;
        inode.add_handle(true);
        Ok(())
    }

    async fn register_open(&self, caller: &Caller, inode: &Arc<Inode>, flags: i32) -> Result<()> {
        if self.local_opens.begin(inode, is_writable(flags)) {
            return Ok(());
        }
        self.releases.wait_direct(inode.id).await;
        let session = self.sessions.ensure_open().await?;
        session.track_open(inode.id);
        let mut opened = Box::pin(self.open_at_om(caller, inode, flags)).await;
        if matches!(opened, Err(FsError::Client(ClientError::SessionExpired))) {
            self.sessions.probe().await;
            opened = Box::pin(self.open_at_om(caller, inode, flags)).await;
        }
        if opened.is_err() && !inode.is_open_at_om() {
            session.track_close(inode.id);
        }
        opened
    }

    async fn open_at_om(&self, caller: &Caller, inode: &Inode, flags: i32) -> Result<()> {
        let (session, issued) = (
            self.sessions.ensure_open().await?.id(),
            inode.request_epoch(),
        );
        let call = |location: InodeRef| {
            self.callers.call_as(caller, move |ns| {
                let location = location.clone();
                async move { ns.open(location, session, is_writable(flags)).await }
            })
        };
        let found = self.requests.call_with_location(inode, call).await?;
        let delegated = found.delegated;
        inode.set_other_writer(found.has_other_writer);
        inode.update_from_read(found, issued);
        if delegated {
            self.delegations.accept(inode, issued);
        }
        Ok(())
    }

    /// Releases a handle after its last descriptor and mapping are gone.
    pub(super) async fn release(&self, handle: u64) -> Result<()> {
        let file = self.handles.remove_file(handle)?;
        if file.closing.load(Ordering::Relaxed) {
            file.inode.end_closing(file.writable);
        }
        self.drop_reference(&file.inode, Some(&file.failures_seen))
            .await;
        self.finish(&file.inode).await;
        Ok(())
    }

    /// Ends a handle or a pin, and closes the file after the last one. `failures_seen` belongs to the handle.
    pub(crate) async fn drop_reference(
        &self,
        inode: &Arc<Inode>,
        failures_seen: Option<&AtomicU64>,
    ) {
        if inode.drop_handle() > 0 {
            return;
        }
        inode.close_mappings();
        if let Some(data) = inode.data_if_any() {
            data.delegation.lock().end_append();
            data.end.lock().clear_padding();
            let mut buffer = data.buffer.lock();
            if !inode.is_open() {
                buffer.closed();
            }
        }
        // A mapping may have written after the last close.
        self.flusher.queue_or_write_out(inode).await;
        // A release cannot report errors. The file's next handle, or a rename of it, reports this one.
        if let Some(error) = failures_seen.and_then(|seen| inode.unreported_failure(seen)) {
            tracing::warn!(inode = inode.id, %error, "a file was closed after a loss of written data");
        }
        self.releases.push(inode.id);
    }
}
