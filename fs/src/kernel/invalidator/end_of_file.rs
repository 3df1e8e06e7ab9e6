//! Keeps the zeros with which the kernel pads a short page from reaching processes while another client resizes the
//! file.
//!
//! The kernel hides the padding by its own size of the file, which is too large in two cases:
//!
//! - **The file shrank.** A short reply lowers the kernel's size, unless an invalidation came after the request was made.
//!   The mount therefore delays invalidations and fails such a read once. The kernel repeats a failed read-ahead.
//! - **The file grew.** The kernel raises its size before it drops the padded page, and another thread can read in
//!   between. The mount therefore drops the page before it reports the new size.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use nix::errno::Errno;

use crate::cache::inode::Inode;
use crate::errno::Result;
use crate::vfs::Vfs;

/// A request that arrives this long after an invalidation was made after it.
const MAX_QUEUE_DELAY: Duration = Duration::from_secs(1);
/// Time for an invalidation that has begun to reach the kernel, and for older requests to reach the mount.
const SETTLE_TIME: Duration = Duration::from_millis(50);
/// Time for a reading thread to take a reply and act on it.
const HOLD_TIME: Duration = Duration::from_millis(250);
/// Longest wait for invalidations that are due.
const INVALIDATION_TIMEOUT: Duration = Duration::from_secs(3);
/// The largest page size of common platforms, in bytes.
const MAX_PAGE_SIZE: u64 = 64 << 10;
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// The end of one file in the kernel's page cache. Times are monotonic.
#[derive(Debug, Default)]
pub(crate) struct EndOfFile {
    /// Where the padding of the last short reply begins, and when its request arrived.
    padding: Option<(u64, Duration)>,
    /// When a read for the page cache last began or ended, unless all pages were dropped since.
    pub(crate) last_read: Option<Duration>,
    /// Requests that arrive before this time may be older than an invalidation.
    suspect_until: Duration,
    /// No invalidation begins before this time.
    held_until: Duration,
    /// Each invalidation that runs in the background holds a clone.
    pub(crate) background: Arc<()>,
}

impl EndOfFile {
    /// Called when the last handle is released. The next open drops the pages if the file has changed.
    pub(crate) fn clear_padding(&mut self) {
        self.padding = None;
    }

    /// Records the end of an invalidation of all pages that started at `began`.
    pub(crate) fn pages_dropped(&mut self, began: Duration) {
        self.padding.take_if(|(_, arrived)| *arrived <= began);
        self.last_read.take_if(|read| *read < began);
    }

    /// Whether a read may have filled a page after the kernel made a request that arrived at `arrived`.
    pub(crate) fn was_read_around(&self, arrived: Duration) -> bool {
        self.last_read
            .is_some_and(|read| arrived < read + MAX_QUEUE_DELAY)
    }
}

impl Vfs {
    /// [`Vfs::read`] for the kernel's page cache. Fails with EINTR to have the read repeated.
    pub(crate) async fn live_read_pages(
        &self,
        handle: u64,
        offset: u64,
        len: usize,
    ) -> Result<Bytes> {
        let arrived = self.now();
        loop {
            self.count_page_read(handle);
            let data = self.live_read(handle, offset, len).await?;
            self.count_page_read(handle);
            let short = (data.len() < len).then(|| self.handles.file(handle).ok());
            let Some(file) = short.flatten() else {
                return Ok(data);
            };
            let (inode, end) = (&file.inode, offset + data.len() as u64);
            inode.data().end.lock().padding = Some((end, arrived));
            if !file.passthrough && inode.attr().size > end {
                continue;
            }
            if inode.size_before_shrink() > end {
                self.lower_size(inode, end, arrived).await?;
            }
            return Ok(data);
        }
    }

    /// Succeeds if a short reply will lower the kernel's size to `end`.
    async fn lower_size(&self, inode: &Inode, end: u64, arrived: Duration) -> Result<()> {
        let suspect = {
            let mut state = inode.data().end.lock();
            state.held_until = self.now() + SETTLE_TIME + HOLD_TIME;
            arrived < state.suspect_until
        };
        if !suspect {
            inode.kernel_shrank(end);
            return Ok(());
        }
        self.settle(inode).await;
        Err(Errno::EINTR.into())
    }

    /// Waits until no request that arrives can be older than an invalidation.
    async fn settle(&self, inode: &Inode) {
        let end = &inode.data().end;
        {
            let mut state = end.lock();
            state.held_until = state.held_until.max(self.now() + SETTLE_TIME);
        }
        self.clock.sleep(SETTLE_TIME).await;
        let mut state = end.lock();
        state.suspect_until = state.suspect_until.min(self.now());
    }

    /// Called before the reply to a cached write that ends at `written`. A partial write leaves an incomplete page, which
    /// the kernel reads without read-ahead and so without a second attempt. That read must not fail.
    pub(crate) async fn before_partial_page(&self, inode: &Inode, written: u64) {
        let size = inode.attr().size;
        let is_last_page = size.saturating_sub(written) < MAX_PAGE_SIZE;
        let suspect = self.now() < inode.data().end.lock().suspect_until;
        if is_last_page && suspect && inode.size_before_shrink() > size {
            self.settle(inode).await;
        }
    }

    /// Waits until the kernel's attributes or pages of the inode may be invalidated.
    pub(crate) async fn before_invalidation(&self, inode: &Inode) {
        while inode.uses_page_cache() {
            {
                let (mut state, now) = (inode.data().end.lock(), self.now());
                if now >= state.held_until {
                    state.suspect_until = now + MAX_QUEUE_DELAY;
                    return;
                }
            }
            self.clock.sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits for the invalidations that are due for a file that another client has resized. The kernel discards the
    /// size in a reply that an invalidation overtakes, and the next holder of a lock would read only to the old end.
    pub(crate) async fn await_invalidations(&self, inode: &Inode) {
        if !inode.recently_resized() {
            return;
        }
        let due = || {
            !self.leases.alive()
                || self.resetting.load(Ordering::Acquire)
                || Arc::strong_count(&inode.data().end.lock().background) > 1
        };
        let deadline = self.now() + INVALIDATION_TIMEOUT;
        while due() && self.now() < deadline {
            self.clock.sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until the kernel may learn that the file has `size` bytes.
    pub(crate) async fn before_reporting_size(&self, inode: &Arc<Inode>, size: u64) {
        let padding = inode.data_if_any().and_then(|data| data.end.lock().padding);
        if padding.is_some_and(|(start, _)| start < size) && inode.recently_resized() {
            Box::pin(self.invalidate_files(std::iter::once(inode.clone()))).await;
        }
    }
}
