//! Tracks whether an inode is open, on this mount and at the OM. The OM keeps an unlinked file while it counts as open.

use std::time::Duration;

use crate::cache::inode::Inode;
use crate::wire::InodeKind;

/// Longest time for which an unlinked file is kept although it is not open. A stale entry can pin it in the kernel.
const KEEP_TIME: Duration = Duration::from_secs(5);

impl Inode {
    /// Marks the inode as created in memory, with its create still queued.
    pub(crate) fn mark_create_queued(&self) {
        let mut state = self.state.lock();
        state.queued_changes += 1;
        (state.create_unsent, state.create_unanswered) = (true, true);
    }

    /// Marks the create as sent. Returns whether it must also open the file at the OM, which then needs a release. A
    /// retry keeps the earlier decision, because the first attempt may have arrived.
    pub(crate) fn mark_create_sent(&self) -> bool {
        let mut state = self.state.lock();
        if std::mem::take(&mut state.create_unsent) {
            state.open_at_om = state.handles > 0 || state.opening_locally || state.kept_again;
        }
        state.open_at_om
    }

    pub(crate) fn is_create_unsent(&self) -> bool {
        self.state.lock().create_unsent
    }

    /// Records a reply to a queued change. The first one belongs to the create, if that was queued.
    pub(crate) fn mark_create_answered(&self) {
        self.state.lock().create_unanswered = false;
    }

    pub(crate) fn is_create_unanswered(&self) -> bool {
        self.state.lock().create_unanswered
    }

    /// Begins an open without the OM. Returns false unless the mount has a read delegation. A writer also needs a write
    /// delegation, which the reply to an unsent create brings.
    pub(crate) fn begin_local_open(&self, writable: bool) -> bool {
        let mut state = self.state.lock();
        state.opening_locally = self.context.leases.is_valid(state.leased)
            && state.read_delegated
            && !state.unlinked
            && (!writable || state.create_unsent);
        // Another writer would exclude the read delegation.
        state.has_other_writer &= !state.opening_locally;
        state.opening_locally
    }

    /// Records the OM's answer to an open.
    pub(crate) fn set_other_writer(&self, has_other_writer: bool) {
        self.state.lock().has_other_writer = has_other_writer;
    }

    /// Whether another session had the file open for writing at the last open.
    pub(crate) fn has_other_writer(&self) -> bool {
        self.state.lock().has_other_writer
    }

    /// Counts a handle, which the OM knows about unless the open was local. Unless it is `direct`, it can fill the page
    /// cache.
    pub(crate) fn add_handle(&self, direct: bool) {
        let mut state = self.state.lock();
        state.handles += 1;
        state.tracked = true;
        state.uses_page_cache |= !direct;
        state.shared |= state.handles > 1;
        state.open_at_om |= !std::mem::take(&mut state.opening_locally);
    }

    /// Returns the number of remaining handles.
    pub(crate) fn drop_handle(&self) -> u32 {
        let mut state = self.state.lock();
        assert!(
            state.handles > 0,
            "inode {} has no open handle to close",
            self.id
        );
        state.handles -= 1;
        state.uses_page_cache &= state.handles > 0;
        state.shared &= state.handles > 0;
        state.has_evicted_handle &= state.handles > 0;
        state.handles
    }

    pub(crate) fn is_open_once(&self) -> bool {
        self.state.lock().handles == 1
    }

    /// Whether the file had several handles at a time since it was opened.
    pub(crate) fn was_shared(&self) -> bool {
        self.state.lock().shared
    }

    /// Records that an inherited handle has failed.
    pub(crate) fn note_evicted_handle(&self) {
        self.state.lock().has_evicted_handle = true;
    }

    /// Whether a handle that an eviction has failed may still be open.
    pub(crate) fn has_evicted_handle(&self) -> bool {
        self.state.lock().has_evicted_handle
    }

    /// Whether the kernel may have cached pages since the file was opened.
    pub(crate) fn uses_page_cache(&self) -> bool {
        self.state.lock().uses_page_cache
    }

    pub(crate) fn is_open(&self) -> bool {
        self.state.lock().handles > 0
    }

    pub(crate) fn is_open_or_opening(&self) -> bool {
        let state = self.state.lock();
        state.handles > 0 || state.opening_locally
    }

    pub(crate) fn is_open_at_om(&self) -> bool {
        self.state.lock().open_at_om
    }

    /// Records that the OM keeps the file for this mount, as if it were open.
    pub(crate) fn mark_open_at_om(&self) {
        let mut state = self.state.lock();
        (state.open_at_om, state.kept_again) = (true, true);
    }

    /// Like [`mark_open_at_om`](Self::mark_open_at_om), if the file is open. Returns whether it is.
    pub(crate) fn mark_open_at_om_if_open(&self) -> bool {
        let mut state = self.state.lock();
        let open = state.handles > 0 || state.opening_locally;
        state.open_at_om |= open;
        open
    }

    /// Returns whether the OM must keep the file when it loses its name, and if so marks it as open there. That is also
    /// the case while the kernel refers to it: a process has looked up the name, and is about to open the file.
    pub(crate) fn keep_after_unlink(&self) -> bool {
        let mut state = self.state.lock();
        let referenced = state.unlinked && state.lookups > 0 && state.row.kind() == InodeKind::File;
        if referenced {
            let until = self.context.leases.now() + KEEP_TIME;
            (state.open_at_om, state.kept_until_ms) = (true, until.as_millis() as u64);
        }
        drop(state);
        self.mark_open_at_om_if_open() || referenced
    }

    /// Whether the release must wait because of [`keep_after_unlink`](Self::keep_after_unlink).
    pub(crate) fn may_still_be_opened(&self) -> bool {
        let state = self.state.lock();
        state.lookups > 0 && self.context.leases.now() < Duration::from_millis(state.kept_until_ms)
    }

    /// Whether the OM counts the file as open although no handle is left.
    pub(crate) fn needs_release(&self) -> bool {
        let state = self.state.lock();
        state.open_at_om && state.handles == 0
    }

    /// Whether the file was closed before the OM learned of its open, unless by an announcement.
    pub(crate) fn is_closed_locally(&self) -> bool {
        let state = self.state.lock();
        state.tracked && state.handles == 0 && !state.open_at_om
    }

    /// Records that the session no longer lists the file as open.
    pub(crate) fn untrack(&self) {
        self.state.lock().tracked = false;
    }

    /// Records that a release is about to be sent.
    pub(crate) fn begin_release(&self) {
        self.state.lock().kept_again = false;
    }

    /// Records the reply to the release.
    ///
    /// Another client can unlink the file just after the OM has served the release, and that notice can overtake the
    /// reply. The OM then keeps the orphan for this mount, so it needs a second release.
    pub(crate) fn released(&self) {
        let mut state = self.state.lock();
        (state.open_at_om, state.tracked) = (state.kept_again, false);
    }

    /// Counts a handle on the first close of one of its descriptors.
    pub(crate) fn begin_closing(&self, writable: bool) {
        let mut state = self.state.lock();
        state.closing += 1;
        state.closing_writers += u32::from(writable);
    }

    /// Records the release of such a handle.
    pub(crate) fn end_closing(&self, writable: bool) {
        let mut state = self.state.lock();
        state.closing = state.closing.saturating_sub(1);
        state.closing_writers = state.closing_writers.saturating_sub(u32::from(writable));
    }

    /// Whether a writable handle may be left with only a mapping.
    pub(crate) fn has_closing_writer(&self) -> bool {
        self.state.lock().closing_writers > 0
    }

    /// Whether the file is open only by handles that are being closed.
    pub(crate) fn only_closing(&self) -> bool {
        let state = self.state.lock();
        state.handles > 0 && state.closing == state.handles
    }

    /// Whether the kernel has the inode in its cache.
    pub(crate) fn is_in_kernel(&self) -> bool {
        self.state.lock().lookups > 0
    }
}
