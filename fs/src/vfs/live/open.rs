//! open and release. The mount registers each open file with the OM, so that the file survives an unlink; under a
//! bucket delegation only [later](crate::write_back::local_opens). Releases are delayed and batched.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures::{StreamExt, stream};
use nix::libc;
use ozone_client::{ClientError, Session};
use tokio::sync::{mpsc, watch};

use crate::cache::backing_file::{BackingFile, BackingRegistry};
use crate::cache::handles::FileHandle;
use crate::cache::handles::drop_behind::DropBehind;
use crate::cache::inode::Inode;
use crate::errno::{FsError, Result};
use crate::passthrough::policy::IoPath;
use crate::vfs::{Caller, Vfs};
use crate::wire::InodeRef;

/// How long releases are collected into a batch.
const RELEASE_DELAY: Duration = Duration::from_millis(100);
/// Maximum number of writers that are closed concurrently.
const CLOSE_CONCURRENCY: usize = 16;

/// An open file.
#[derive(Clone)]
pub struct Opened {
    /// Number of the handle.
    pub handle: u64,
    /// Whether the kernel's cached pages of the file are still valid.
    pub keep_cache: bool,
    /// Whether the handle bypasses the page cache.
    pub direct: bool,
    /// The backing file, if the inode is in passthrough mode. Reads go there, unless the handle is `direct`.
    pub(crate) backing_file: Option<Arc<BackingFile>>,
}

impl Vfs {
    /// Opens an existing file with the `flags` of open(2). Passthrough requires `kernel`.
    pub(crate) async fn live_open(
        self: &Arc<Self>,
        caller: &Caller,
        ino: u64,
        flags: i32,
        kernel: Option<&dyn BackingRegistry>,
    ) -> Result<Opened> {
        let inode = self.inodes.get(ino)?;
        let _opening = inode.opening.lock().await;
        self.register_open(caller, &inode, flags).await?;
        let io_path = self.choose_io_path(&inode, flags, kernel).await;
        let io_path = io_path.inspect_err(|_| {
            // The OM may have registered the open, so it needs a release.
            inode.cancel_local_open();
            inode.mark_open_at_om();
            let _ = self.releases.send(inode.clone());
        })?;
        let opened = self.add_handle(&inode, flags, io_path);
        self.await_pages(&inode).await;
        Ok(opened)
    }

    /// Keeps a file alive as an open handle would, without touching the kernel's pages. [`Vfs::drop_reference`] ends that.
    pub(crate) async fn pin(&self, caller: &Caller, inode: &Arc<Inode>) -> Result<()> {
        let _opening = inode.opening.lock().await;
        self.register_open(caller, inode, libc::O_RDONLY).await?;
        inode.add_handle(true);
        Ok(())
    }

    async fn register_open(&self, caller: &Caller, inode: &Arc<Inode>, flags: i32) -> Result<()> {
        if self.begin_local_open(inode, is_writable(flags)) {
            return Ok(());
        }
        let session = self.session().await?;
        session.track_open(inode.id);
        let mut opened = Box::pin(self.open_at_om(caller, inode, flags)).await;
        if matches!(opened, Err(FsError::Client(ClientError::SessionExpired))) {
            self.probe_session().await;
            opened = Box::pin(self.open_at_om(caller, inode, flags)).await;
        }
        if opened.is_err() && !inode.is_open_at_om() {
            session.track_close(inode.id);
        }
        opened
    }

    async fn open_at_om(&self, caller: &Caller, inode: &Inode, flags: i32) -> Result<()> {
        let (session, issued) = (self.session().await?.id(), inode.request_epoch());
        let call = |location: InodeRef| {
            self.call_as(caller, move |ns| {
                let location = location.clone();
                async move { ns.open(location, session, is_writable(flags)).await }
            })
        };
        let found = self.call_with_location(inode, call).await?;
        let delegated = found.delegated;
        inode.update_from_read(found, issued);
        if delegated {
            self.accept_delegation(inode, issued);
        }
        Ok(())
    }

    /// Sets whether the kernel allows mmap on direct I/O handles.
    pub fn set_direct_mmap(&self, direct_mmap: bool) {
        self.direct_mmap.store(direct_mmap, Ordering::Relaxed);
    }

    /// Opens a file that `session` has just created.
    pub(crate) fn opened_new(&self, session: &Session, inode: &Arc<Inode>, flags: i32) -> Opened {
        session.track_open(inode.id);
        self.add_handle(inode, flags, IoPath::Mount)
    }

    fn add_handle(&self, inode: &Arc<Inode>, flags: i32, io_path: IoPath) -> Opened {
        // In passthrough mode the kernel has no pages of its own.
        let passthrough = io_path.backing_file().is_some();
        let direct_mmap = self.direct_mmap.load(Ordering::Relaxed);
        let write_only = flags & libc::O_ACCMODE == libc::O_WRONLY;
        // The page cache would split an append at page boundaries, and keep it at an offset that may be out of date.
        let appends =
            flags & libc::O_APPEND != 0 && is_writable(flags) && (write_only || direct_mmap);
        let direct = passthrough || appends || (is_direct(flags) && !inode.uses_page_cache());
        inode.add_handle(passthrough || (direct && write_only));
        let version = inode.with_row(|row| row.data_version);
        let empty = inode.attr().size == 0;
        let size_stale = inode.has_unreported_size();
        let overtakes = inode.open_may_find_old_pages();
        let keep_cache = !size_stale && inode.cache(version) && !overtakes;
        // Cached reads stop at the kernel's file size, which may be stale: the kernel discards a size that an
        // invalidation has overtaken. Direct reads ignore that size.
        let size_uncertain =
            !is_writable(flags) && direct_mmap && (size_stale || empty || inode.recently_resized());
        let by_kernel = matches!(io_path, IoPath::Passthrough(_));
        // Earlier losses are reported by the handles that were open then, if any is left.
        let failures = match inode.is_open_once() {
            true => inode.failures_reported(),
            false => inode.failure_count(),
        };
        let handle = FileHandle {
            inode: inode.clone(),
            writable: is_writable(flags),
            direct,
            passthrough,
            drop_behind: matches!(io_path, IoPath::MountUntilVerified).then(DropBehind::default),
            closing: AtomicBool::new(false),
            failures_seen: AtomicU64::new(failures),
            failures_closed: AtomicU64::new(failures),
        };
        Opened {
            handle: self.handles.add_file(handle),
            keep_cache,
            direct: (direct || size_uncertain) && !by_kernel,
            backing_file: io_path.backing_file().cloned(),
        }
    }

    /// Releases a handle after its last descriptor and mapping are gone.
    pub(crate) async fn live_release(self: &Arc<Self>, handle: u64) -> Result<()> {
        let file = self.handles.remove_file(handle)?;
        if file.passthrough {
            if file.writable
                && let Some(backing_file) = file.inode.backing_file()
            {
                backing_file.drop_writer();
            }
            self.release_passthrough(&file.inode).await;
        }
        if file.closing.load(Ordering::Relaxed) {
            file.inode.end_closing();
        }
        self.drop_reference(&file.inode, Some(&file.failures_seen))
            .await;
        Ok(())
    }

    /// Ends a handle or a pin, and closes the file after the last one. `failures_seen` belongs to the handle.
    pub(crate) async fn drop_reference(
        self: &Arc<Self>,
        inode: &Arc<Inode>,
        failures_seen: Option<&AtomicU64>,
    ) {
        if inode.drop_handle() > 0 {
            return;
        }
        if let Some(data) = inode.data_if_any() {
            data.delegation.lock().end_append();
            data.end.lock().clear_padding();
            let mut buffer = data.buffer.lock();
            if !inode.is_open() {
                buffer.closed();
            }
        }
        // A mapping may have written after the last close.
        self.queue_or_write_out(inode).await;
        // A release cannot report errors. The file's next handle, or a rename of it, reports this one.
        if let Some(error) = failures_seen.and_then(|seen| inode.unreported_failure(seen)) {
            tracing::warn!(inode = inode.id, %error, "a file was closed after a loss of written data");
        }
        // The send fails only at shutdown, when closing the session releases everything.
        let _ = self.releases.send(inode.clone());
    }

    async fn release_all(&self, mut batch: Vec<Arc<Inode>>) {
        batch.sort_by_key(|inode| inode.id);
        batch.dedup_by_key(|inode| inode.id);
        if let Err(error) = self.report_local_opens().await {
            tracing::warn!(%error, "cannot report open files to the OM");
        }
        let session = self.current_session();
        let is_due = |inode: &Inode| inode.needs_release() && !inode.is_create_unsent();
        if batch.iter().any(|i| is_due(i) && i.has_queued_changes()) {
            // A queued change may open the file at the OM, which must precede the release.
            let _ = self.write_back.drain().await;
        }
        let (mut ids, mut locked) = (Vec::new(), Vec::new());
        for inode in &batch {
            let opening = inode.opening.lock().await;
            if !is_due(inode) {
                if !inode.is_open() {
                    free_reader(inode);
                }
            } else if inode.has_queued_changes() || inode.may_still_be_opened() {
                let _ = self.releases.send(inode.clone());
            } else {
                session.track_close(inode.id);
                self.revoke_delegation(inode);
                ids.push(inode.id);
                locked.push((inode, opening));
            }
        }
        stream::iter(&locked)
            .for_each_concurrent(CLOSE_CONCURRENCY, |(inode, _)| close_data(inode))
            .await;
        if !ids.is_empty() {
            let _ordered = self.order_release().await;
            // If this fails, the next announcement of open files corrects the OM.
            if let Err(error) = self.namespace.release(session.id(), ids).await {
                tracing::warn!(%error, "closed files are still held open by the OM");
            }
        }
        for (inode, opening) in locked {
            inode.released();
            drop(opening);
            self.inodes.drop_unused(inode.id);
        }
    }
}

/// Frees the file's reader and writer.
async fn close_data(inode: &Inode) {
    let Some(data) = inode.data_if_any() else {
        return;
    };
    free_reader(inode);
    let writer = data.writer.lock().await.take();
    if let Some(writer) = writer {
        writer.close().await;
    }
}

fn free_reader(inode: &Inode) {
    if let Some(data) = inode.data_if_any() {
        *data.reader.lock() = None;
    }
}

fn is_writable(flags: i32) -> bool {
    flags & libc::O_ACCMODE != libc::O_RDONLY
}

/// Whether these flags favour direct I/O, which saves a page-by-page copy into the page cache (docs/adr/0006).
/// Synchronous writers gain nothing from it, and rely on the kernel's fsync after each cached write.
fn is_direct(flags: i32) -> bool {
    flags & libc::O_ACCMODE == libc::O_WRONLY && flags & (libc::O_SYNC | libc::O_DSYNC) == 0
}

/// Reports local opens and releases closed files at the OM in batches, until `stop`.
pub(crate) async fn release_loop(
    vfs: Arc<Vfs>,
    mut queue: mpsc::UnboundedReceiver<Arc<Inode>>,
    mut stop: watch::Receiver<bool>,
) {
    loop {
        let first = tokio::select! {
            first = queue.recv() => first,
            _ = stop.changed() => return,
        };
        let Some(first) = first else { return };
        vfs.clock.sleep(RELEASE_DELAY).await;
        let mut batch = vec![first];
        while let Ok(next) = queue.try_recv() {
            batch.push(next);
        }
        vfs.release_all(batch).await;
    }
}
