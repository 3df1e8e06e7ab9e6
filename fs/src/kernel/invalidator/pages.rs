//! Keeps the page cache consistent with writes that bypass it (docs/design/caching.md).
//!
//! The kernel drops the affected pages before it sends a direct write, but a concurrent reader can cache the old data
//! again. The mount therefore invalidates the range once more before it replies. Small files are likely to be read
//! soon, so the mount stores them in the page cache on close.

use std::future::poll_fn;
use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;

use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use ozone_macros::boxed_async;

use crate::cache::handles::FileHandle;
use crate::cache::inode::Inode;
use crate::kernel::Stale;
use crate::kernel::invalidator::{Invalidation, Invalidator};

/// Largest file that is stored in the page cache on close, in bytes.
const MAX_POPULATE_SIZE: u64 = 1 << 20;

/// Deadline of the invalidation of a page that the waiting write itself may have locked.
const LOCKED_PAGE_TIMEOUT: Duration = Duration::from_millis(50);

tokio::task_local! {
    /// Set in a request whose killed caller has its reply.
    static IS_ABANDONED: ();
}

#[boxed_async]
impl Invalidator {
    /// Runs the rest of a request whose killed caller has its reply.
    pub(crate) async fn without_caller<T>(request: impl Future<Output = T>) -> T {
        IS_ABANDONED.scope((), request).await
    }

    /// Invalidates pages, and waits for that while the request has a caller. Once that is killed, another process can
    /// lock one of the pages for a write that waits for this request. Returns false after a panic.
    pub(crate) async fn invalidate_before_reply(self: &Arc<Self>, stale: Vec<Vec<Stale>>) -> bool {
        Self::unless_abandoned(self.spawn_invalidation(stale)).await
    }

    /// Has the kernel take the size after a direct write of `bytes`, whose pages were just dropped. It would do so only
    /// after the reply, and a write-back until then would clear them.
    pub(crate) async fn extend_before_reply(
        self: &Arc<Self>,
        inode: &Arc<Inode>,
        bytes: Range<u64>,
    ) {
        let task = self
            .runtime
            .spawn(self.clone().extend(inode.clone(), bytes));
        Self::unless_abandoned(async { task.await.is_ok() }).await;
    }

    async fn unless_abandoned(done: impl Future<Output = bool>) -> bool {
        let mut done = pin!(done);
        poll_fn(|context| match IS_ABANDONED.try_with(|()| ()) {
            Ok(()) => Poll::Ready(true),
            Err(_) => done.as_mut().poll(context),
        })
        .await
    }

    /// Drops the pages of a committed write that came through the page cache. The kernel unlocks a valid page before it
    /// sends the write, so an invalidation and a read may have replaced it with the old data. The write began at
    /// `arrived`, with the count `page_reads`.
    pub(crate) async fn drop_reread_pages(
        self: &Arc<Self>,
        inode: &Inode,
        bytes: Range<u64>,
        (arrived, page_reads): (Duration, u64),
    ) {
        if !inode.data().end.lock().was_read_around(arrived) || inode.defer_invalidation() {
            return;
        }
        self.before_invalidation(inode).await;
        let stale = vec![vec![Stale::Bytes(inode.id, bytes)]];
        // An invalidation in the background would make the kernel discard a new size that the next call requests.
        if !inode.recently_resized() && inode.page_fills().reads == page_reads {
            self.distrust_pages(inode, self.spawn_invalidation(stale));
        } else if let Invalidation::Running(rest) = self
            .invalidate_within(stale, &[], LOCKED_PAGE_TIMEOUT)
            .await
        {
            self.distrust_pages(inode, rest);
        }
    }

    /// Invalidates a byte range in the page cache, and waits for completion.
    pub(crate) async fn drop_pages(self: &Arc<Self>, inode: &Inode, bytes: Range<u64>) {
        inode.await_pages().await;
        let stale = vec![vec![Stale::Bytes(inode.id, bytes)]];
        if !self.invalidate_before_reply(stale).await {
            tracing::warn!(
                inode = inode.id,
                "cannot invalidate pages after a write: reads may return stale data"
            );
        }
    }

    /// Stores a small, newly written file in the page cache on close. Does so only once until the last release, because
    /// other descriptors of the handle may keep writing.
    pub(crate) async fn populate_page_cache(&self, file: &FileHandle) {
        let (inode, Some(kernel)) = (&file.inode, self.kernel()) else {
            return;
        };
        let Some(data) = inode.data_if_any().filter(|_| file.populates) else {
            return;
        };
        let _populating = data.populating.lock().await;
        if let Some(content) = self.cacheable_content(inode) {
            inode.note_page_write();
            inode.set_bases(
                0..content.len() as u64,
                &content,
                Some(inode.foreign_index()),
            );
            // No other handle is open, so no page is locked and the call cannot block.
            kernel.store_pages(inode.id, &content);
            // An invalidation may have ended in between.
            inode.note_page_write();
        }
    }

    /// Returns the file's content if it is small, fully buffered, and only one handle can change it.
    fn cacheable_content(&self, inode: &Inode) -> Option<Bytes> {
        let mut buffer = inode.data().buffer.lock();
        let size = inode.with_row(|row| row.size).max(buffer.end());
        if !inode.is_open_once() || size > MAX_POPULATE_SIZE {
            return None;
        }
        buffer.content_for_cache(size)
    }
}
