//! Tells the kernel that another client has extended a file, in a way that it cannot discard.
//!
//! A cached read beyond the kernel's size asks for the attributes. Suppose that mount B has appended a record, and a
//! process on mount A reads it while another one there rewrites the header. That write overtakes the reply, so the kernel
//! discards the new size and the read finds the end of the file. Mount A therefore raises the size by a notification
//! before it replies, and before it grants a lock.

use std::sync::Arc;

use ozone_macros::boxed_async;

use crate::cache::inode::Inode;
use crate::cache::inode::end_of_file::SeenSize;
use crate::kernel::invalidator::{INVALIDATION_TIMEOUT, Invalidator};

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
        let sent = self.clone().send_size(inode.clone(), size);
        let _ = self.runtime.spawn(sent).await;
    }

    async fn send_size(self: Arc<Self>, inode: Arc<Inode>, size: SeenSize) {
        let no_truncation = inode.data().kernel_size.lock().await;
        let (ino, bytes) = (inode.id, size.bytes.min(inode.attr().size));
        let Some(kernel) = self.kernel().filter(|_| bytes > 0).cloned() else {
            return;
        };
        let supervisor = self.supervisor.clone();
        let mut raised = self.runtime.spawn_blocking(move || {
            supervisor.watch("invalidation", || kernel.raise_size(ino, bytes));
        });
        // The kernel sets the size first. It then waits for the last page, whose write-back may wait for a truncation.
        let in_time = tokio::select! {
            biased;
            done = &mut raised => Some(done.is_ok()),
            () = self.clock.sleep(INVALIDATION_TIMEOUT) => None,
        };
        inode.data().end.lock().raised =
            (in_time == Some(true) && bytes == size.bytes).then_some(size);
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
