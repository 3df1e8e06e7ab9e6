//! Tells the kernel that another client has extended a file, in a way that it cannot discard.
//!
//! A cached read beyond the kernel's size asks for the attributes. Suppose that mount B has appended a record, and a
//! process on mount A reads it while another one there rewrites the header. That write overtakes the reply, so the kernel
//! discards the new size and the read finds the end of the file. Mount A therefore raises the size by a notification
//! before it replies, and before it grants a lock. `sendfile`, `splice` and asynchronous reads ask for no size at all, so A
//! also raises it at each commit of B.

use std::ops::Range;
use std::sync::Arc;

use ozone_macros::boxed_async;
use tokio::task::JoinHandle;

use crate::cache::inode::Inode;
use crate::cache::inode::end_of_file::SeenSize;
use crate::kernel::invalidator::{INVALIDATION_TIMEOUT, Invalidator};
use crate::kernel::{KERNEL_LOCK_TIMEOUT, Stale, page_size};
use crate::wire::FileSize;

#[boxed_async]
impl Invalidator {
    /// Returns when the kernel's size of the file is at least the present one. Waits for reads that have locked pages.
    pub(crate) async fn raise_size(self: &Arc<Self>, inode: &Arc<Inode>) {
        let Some(size) = inode.unraised_size() else {
            return;
        };
        // The kernel drops no page for this size, and would show the zeros after the old end.
        let padding = inode.data().end.lock().padding;
        if padding.is_some_and(|(start, _)| start < size.bytes)
            || inode.cached() != Some(inode.with_row(|row| row.data_version))
        {
            self.invalidate_pages(inode.clone(), false).await;
        }
        self.await_unfinished(inode).await;
        // As a task, because a cancelled caller must not admit a truncation. A panic has failed the mount.
        let sent = self
            .clone()
            .send_size(inode.clone(), size.bytes, Some(size));
        let _ = self.runtime.spawn(sent).await;
    }

    /// Raises the kernel's size of an open file to that after another client's change. Its pages must just have been dropped.
    ///
    /// The writer waits for this, so it gives way to each call on this mount that sets or asks for the size itself.
    pub(super) async fn follow_growth(&self, inode: &Inode, size: FileSize) {
        if !inode.is_open() {
            return;
        }
        let Ok(_no_truncation) = inode.data().kernel_size.try_lock() else {
            return;
        };
        let bytes = inode.with_row(|row| match row.update_id < size.update_id {
            true => size.bytes,
            false => row.size,
        });
        let is_busy = inode.is_resizing()
            || inode.has_queued_truncation()
            || !inode.unfinished_invalidations().is_empty()
            || self.locked.blocks(&Stale::Inode(inode.id));
        if is_busy || bytes <= inode.likely_kernel_size() {
            return;
        }
        // The cached row may never show this size, if a truncation follows.
        inode.note_resized(bytes);
        inode.kernel_grew(bytes);
        if let Some(raised) = self.spawn_raise(inode.id, bytes) {
            tokio::select! {
                biased;
                _ = raised => {}
                () = self.clock.sleep(KERNEL_LOCK_TIMEOUT) => {}
            }
        }
    }

    /// Returns `None` until the filesystem is mounted.
    fn spawn_raise(&self, ino: u64, bytes: u64) -> Option<JoinHandle<()>> {
        let (kernel, supervisor) = (self.kernel()?.clone(), self.supervisor.clone());
        Some(self.runtime.spawn_blocking(move || {
            supervisor.watch("invalidation", || kernel.raise_size(ino, bytes));
        }))
    }

    /// Follows a write-back up to `end`. Within a page, that is the kernel's size, and the kernel has cleared the rest of the page
    /// (tests/upstream/fuse-write-back-clears-an-append.sh). If the file is longer, the next write-back must not store those zeros.
    pub(crate) fn repair_last_page(self: &Arc<Self>, inode: &Arc<Inode>, end: u64) {
        let size = inode.attr().size;
        let cleared = end..size.min(end.next_multiple_of(page_size() as u64));
        // A direct write repairs the page itself. The kernel spares a cached one, whose bytes an invalidation could drop.
        if cleared.is_empty() || inode.is_own_size(size) {
            return;
        }
        let (this, file, cleared) = (self.clone(), inode.clone(), Arc::new(cleared));
        inode.note_cleared(&cleared);
        self.distrust_pages(inode, async move {
            this.before_invalidation(&file).await;
            this.spawn_invalidation(vec![vec![Stale::Bytes(file.id, end..size)]])
                .await;
            this.extend(file, end..size).await;
            drop(cleared);
        });
    }

    /// Raises the kernel's size to the end of `bytes`, and drops the pages in which it may have cleared them until then.
    pub(super) async fn extend(self: Arc<Self>, inode: Arc<Inode>, bytes: Range<u64>) {
        self.clone().send_size(inode.clone(), bytes.end, None).await;
        self.spawn_invalidation(vec![vec![Stale::Bytes(inode.id, bytes)]])
            .await;
    }

    /// After a success, [`Self::raise_size`] has nothing to do for as long as the size is `seen`.
    async fn send_size(self: Arc<Self>, inode: Arc<Inode>, size: u64, seen: Option<SeenSize>) {
        let no_truncation = inode.data().kernel_size.lock().await;
        let (ino, bytes) = (inode.id, size.min(inode.attr().size));
        let Some(mut raised) = (bytes > 0).then(|| self.spawn_raise(ino, bytes)).flatten() else {
            return;
        };
        // The kernel sets the size first. It then waits for the last page, whose write-back may wait for a truncation.
        let in_time = tokio::select! {
            biased;
            done = &mut raised => Some(done.is_ok()),
            () = self.clock.sleep(INVALIDATION_TIMEOUT) => None,
        };
        inode.data().end.lock().raised = seen.filter(|_| in_time == Some(true) && bytes == size);
        inode.kernel_grew(bytes);
        drop(no_truncation);
        if in_time.is_none() {
            // The notification may not even have begun. A panic has failed the mount.
            let _ = raised.await;
        }
        if inode.attr().size < bytes {
            // The file was truncated meanwhile.
            inode.note_resized(bytes);
            self.invalidate_pages(inode.clone(), false).await;
        }
    }
}
