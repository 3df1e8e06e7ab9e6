//! Tracks the data version of a file's pages in the kernel. The pages stay valid until another client changes the file.

use std::time::Duration;

use tokio_util::sync::CancellationToken;

use crate::cache::inode::Inode;
use crate::cache::inode::end_of_file::{Fills, SeenSize};
use crate::cache::leases::RequestEpoch;

/// Assumption: invalidations can make the kernel discard a file's new size for this long.
const RESIZE_WINDOW: Duration = Duration::from_secs(1);

/// Assumption: the time for a thread to finish an open after the reply.
const OPEN_WINDOW: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy)]
pub(super) struct CachedPages {
    /// The row's `data_version`.
    pub(super) version: u64,
    /// The lease generation when the pages were cached. Within it, the mount receives every invalidation.
    generation: u64,
}

impl Inode {
    /// Sets the version of the cached pages. Returns whether they had that version already.
    pub(crate) fn cache(&self, version: u64) -> bool {
        let cached = self.cached_now(version);
        let before = self.state.lock().cached.replace(cached);
        before.is_some_and(|before| before.version == version)
    }

    /// Makes the next open drop the cached pages. The kernel keeps a store through a mapping although its write has failed.
    pub(crate) fn note_refused_write(&self) {
        self.set_cached(None);
    }

    /// Records the start or the end of a read for the page cache. A direct handle makes them for its mappings.
    pub(crate) fn note_page_read(&self, now: Duration) {
        self.data().end.lock().note_read(now);
        let mut state = self.state.lock();
        state.uses_page_cache |= state.handles > 0;
    }

    /// Records that a write or a notification puts data into the page cache.
    pub(crate) fn note_page_write(&self) {
        self.data().end.lock().fills.writes += 1;
    }

    pub(crate) fn page_fills(&self) -> Fills {
        self.data_if_any()
            .map(|data| data.end.lock().fills)
            .unwrap_or_default()
    }

    /// Whether the file is open, and the kernel certainly has none of its pages. An invalidation would then only do harm.
    ///
    /// Suppose that mount A truncates the file and buffers a write, and a process on mount B seeks to the end. B's request for
    /// the size recalls that write, whose commit sends B a notice. After an invalidation, B's kernel would discard the reply
    /// and seek to the old end.
    pub(crate) fn has_no_pages(&self) -> bool {
        self.is_open()
            && self
                .data_if_any()
                .is_some_and(|data| data.end.lock().has_no_pages())
    }

    /// Records a write to a file that other clients write as well.
    pub(crate) fn note_shared_write(&self) {
        let mut state = self.state.lock();
        (state.cached, state.old_pages_until) = (None, Duration::MAX);
    }

    /// Records an open, and returns whether it may overtake an earlier open that has old pages to drop. The kernel
    /// drops them in the opening thread, after the reply.
    pub(crate) fn open_may_find_old_pages(&self) -> bool {
        let (now, mut state) = (self.context.leases.now(), self.state.lock());
        state.old_pages_until = state.old_pages_until.min(now + OPEN_WINDOW);
        state.handles > 1 && now < state.old_pages_until
    }

    /// Returns the invalidations of pages that continue in the background. Each has ended when its token is cancelled.
    pub(crate) fn unfinished_invalidations(&self) -> Vec<CancellationToken> {
        self.data_if_any()
            .map_or_else(Vec::new, |data| data.end.lock().unfinished_invalidations())
    }

    /// Returns whether a stuck invalidation has taken over the next one.
    pub(crate) fn defer_invalidation(&self) -> bool {
        self.data_if_any()
            .is_some_and(|data| data.end.lock().defer_invalidation())
    }

    /// Returns the data version of the cached pages.
    pub(crate) fn cached(&self) -> Option<u64> {
        Some(self.state.lock().cached?.version)
    }

    /// Records that the current attributes are reported to the kernel.
    pub(crate) fn mark_size_reported(&self) {
        let mut state = self.state.lock();
        state.reported_version = state.row.data_version;
    }

    pub(crate) fn set_likely_kernel_size(&self, size: u64) {
        self.state.lock().likely_kernel_size = size;
    }

    /// The kernel's size of the file, unless it has discarded a reply.
    pub(crate) fn likely_kernel_size(&self) -> u64 {
        self.state.lock().likely_kernel_size
    }

    /// Records that the kernel's size of the file is at least `size`.
    pub(crate) fn kernel_grew(&self, size: u64) {
        let mut state = self.state.lock();
        state.likely_kernel_size = state.likely_kernel_size.max(size);
    }

    /// Whether another client has written since the kernel last received the file's size.
    pub(crate) fn has_unreported_size(&self) -> bool {
        let state = self.state.lock();
        let version = state.row.data_version;
        let foreign = state.cached.is_some_and(|cached| cached.version != version);
        foreign && state.reported_version != version
    }

    /// Returns the file's size if the kernel may have a smaller one, because other clients write the file.
    pub(crate) fn unraised_size(&self) -> Option<SeenSize> {
        let (was_invalidated, raised) = self.data_if_any().map_or((false, None), |data| {
            let end = data.end.lock();
            (end.was_invalidated, end.raised)
        });
        let resized = self.state.lock().resized;
        if !was_invalidated && resized.is_none() && !self.has_other_writer() {
            return None;
        }
        let bytes = self.attr().size;
        Some(SeenSize { bytes, resized }).filter(|size| bytes > 0 && raised != Some(*size))
    }

    /// The largest size that the kernel may still have after truncations by other clients.
    pub(crate) fn size_before_shrink(&self) -> u64 {
        self.state.lock().size_before_shrink
    }

    /// Records that the kernel's size of the file is at most `size`.
    pub(crate) fn kernel_shrank(&self, size: u64) {
        let mut state = self.state.lock();
        (state.size_before_shrink, state.likely_kernel_size) = (size, size);
    }

    /// Records that another client has resized the file while the kernel assumes `kernel_size`.
    pub(crate) fn note_resized(&self, kernel_size: u64) {
        let mut state = self.state.lock();
        state.resized = Some(self.context.leases.now());
        state.size_before_shrink = state.size_before_shrink.max(kernel_size);
    }

    /// Whether a system call may be changing the size at the OM.
    pub(crate) fn is_resizing(&self) -> bool {
        self.data_if_any()
            .is_some_and(|data| data.resize.try_lock().is_err())
    }

    /// Whether the kernel may have an old size although it was sent the new one.
    pub(crate) fn recently_resized(&self) -> bool {
        let resized = self.state.lock().resized;
        resized.is_some_and(|at| self.context.leases.now() < at + RESIZE_WINDOW)
    }

    /// Advances the cached pages to `version` after a commit that was sent at `issued`. If the leases have lapsed since
    /// the pages were cached, another client may have written too, and their version becomes unknown.
    pub(crate) fn advance_cached(&self, issued: RequestEpoch, version: Option<u64>) {
        let lease_valid = self.context.leases.is_valid(issued.generation);
        let mut state = self.state.lock();
        let kept = state
            .cached
            .filter(|cached| lease_valid && cached.generation == issued.generation);
        state.cached = kept
            .zip(version)
            .map(|(cached, version)| CachedPages { version, ..cached });
    }

    /// Sets the data version of the cached pages; `None` if it is mixed or unknown.
    pub(crate) fn set_cached(&self, version: Option<u64>) {
        let cached = version.map(|version| self.cached_now(version));
        self.state.lock().cached = cached;
    }

    fn cached_now(&self, version: u64) -> CachedPages {
        CachedPages {
            version,
            generation: self.context.leases.request_epoch().generation,
        }
    }

    /// Waits for a running `Invalidator::populate_page_cache`. A change of the file must not return earlier, or old
    /// content could overwrite it in the cache.
    pub(crate) async fn await_pages(&self) {
        if let Some(data) = self.data_if_any() {
            drop(data.populating.lock().await);
        }
    }
}
