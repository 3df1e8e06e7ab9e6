//! Keeps the zeros with which the kernel pads a short page from reaching processes while the file is resized.
//!
//! This is best effort: it rests on assumptions about time, and FUSE offers nothing better for a cached handle
//! (tests/upstream/fuse-pads-a-shrunken-file.sh). Direct handles do not need it.
//!
//! The kernel hides the padding by its own size of the file, which is too large in three cases:
//!
//! - **The file shrank.** A short reply lowers the kernel's size, unless an invalidation came after the request was made.
//!   The mount therefore delays invalidations and fails such a read once. The kernel repeats a failed read-ahead.
//! - **The file grew.** The kernel raises its size before it drops the padded page, and another thread can read in
//!   between. The mount therefore drops the page before it reports the new size.
//! - **This mount truncates it.** The kernel ignores short replies until it has taken the reply to the truncation. The
//!   mount therefore delays them.

use std::sync::Arc;
use std::time::Duration;

use nix::errno::Errno;
use ozone_macros::boxed_async;
use tokio::sync::MutexGuard;

use crate::cache::inode::Inode;
use crate::cache::inode::end_of_file::MAX_QUEUE_DELAY;
use crate::errno::Result;
use crate::kernel::invalidator::Invalidator;
use crate::kernel::page_size;

/// Assumption: the time for an invalidation that has begun to reach the kernel, and for older requests to reach the mount.
const SETTLE_TIME: Duration = Duration::from_millis(50);
/// Assumption: the time for a reading thread to take a reply and act on it.
const HOLD_TIME: Duration = Duration::from_millis(250);
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Marks a truncation as unanswered until dropped.
pub(crate) struct Truncation<'a> {
    invalidator: &'a Invalidator,
    inode: &'a Inode,
    _kernel_size: MutexGuard<'a, ()>,
}

impl Drop for Truncation<'_> {
    fn drop(&mut self) {
        if let Some((_, answered)) = &mut self.inode.data().end.lock().truncation {
            *answered = self.invalidator.clock.monotonic();
        }
    }
}

#[boxed_async]
impl Invalidator {
    /// Begins a change of the size to `size`. The guard must last until just before the reply, but over no wait for a page.
    pub(crate) async fn begin_truncation<'a>(
        &'a self,
        inode: &'a Inode,
        size: u64,
    ) -> Option<Truncation<'a>> {
        let before = inode.attr().size;
        if size >= before {
            return None;
        }
        let kernel_size = inode.data().kernel_size.lock().await;
        let mut end = inode.data().end.lock();
        (end.truncation, end.raised) = (Some((before, Duration::MAX)), None);
        Some(Truncation {
            invalidator: self,
            inode,
            _kernel_size: kernel_size,
        })
    }

    /// Delays a reply that ends at `end`, `missing` bytes early, while the kernel may have the size from before a
    /// truncation on this mount.
    ///
    /// The truncation may wait at the OM for a notice to this mount, whose invalidation waits for the page of this
    /// read. The deadline of that invalidation breaks the cycle.
    pub(crate) async fn await_truncation(
        &self,
        inode: &Inode,
        end: u64,
        missing: usize,
        arrived: Duration,
    ) {
        let is_pending = || {
            let truncation = inode.data().end.lock().truncation;
            truncation.is_some_and(|(before, answered)| {
                // The kernel requests no whole page beyond the size that it knows.
                end < before
                    && (arrived < answered || missing >= page_size())
                    && self.clock.monotonic() < answered.saturating_add(SETTLE_TIME)
            })
        };
        while is_pending() {
            self.clock.sleep(POLL_INTERVAL).await;
        }
    }

    /// Succeeds if a short reply will lower the kernel's size to `end`.
    pub(crate) async fn lower_size(
        &self,
        inode: &Inode,
        end: u64,
        arrived: Duration,
    ) -> Result<()> {
        let suspect = {
            let mut state = inode.data().end.lock();
            state.held_until = self.clock.monotonic() + SETTLE_TIME + HOLD_TIME;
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
            state.held_until = state.held_until.max(self.clock.monotonic() + SETTLE_TIME);
        }
        self.clock.sleep(SETTLE_TIME).await;
        let mut state = end.lock();
        state.suspect_until = state.suspect_until.min(self.clock.monotonic());
    }

    /// Called before the reply to a cached write that ends at `written`. A partial write leaves an incomplete page, which
    /// the kernel reads without read-ahead and so without a second attempt. That read must not fail.
    pub(crate) async fn before_partial_page(&self, inode: &Inode, written: u64) {
        let size = inode.attr().size;
        let is_last_page = size.saturating_sub(written) < page_size() as u64;
        let suspect = self.clock.monotonic() < inode.data().end.lock().suspect_until;
        if is_last_page && suspect && inode.size_before_shrink() > size {
            self.settle(inode).await;
        }
    }

    /// Waits until the kernel's attributes or pages of the inode may be invalidated.
    pub(crate) async fn before_invalidation(&self, inode: &Inode) {
        while inode.uses_page_cache() {
            {
                let (mut state, now) = (inode.data().end.lock(), self.clock.monotonic());
                if now >= state.held_until {
                    state.suspect_until = now + MAX_QUEUE_DELAY;
                    return;
                }
            }
            self.clock.sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until the kernel may learn that the file has `size` bytes.
    pub(crate) async fn before_reporting_size(self: &Arc<Self>, inode: &Arc<Inode>, size: u64) {
        let padding = inode.data_if_any().and_then(|data| data.end.lock().padding);
        if padding.is_some_and(|(start, _)| start < size) && inode.recently_resized() {
            Box::pin(self.invalidate_pages(inode.clone(), false)).await;
        }
    }
}
