//! Keeps an inode's cached row consistent with replies, invalidations and queued changes, which can arrive in any
//! order.

use std::time::Duration;

use bytes::Bytes;

use crate::cache::inode::{Inode, InodeState};
use crate::cache::leases::RequestEpoch;
use crate::errno::Result;
use crate::wire;

impl InodeState {
    fn set_row(&mut self, row: wire::InodeRow) {
        if row.size < self.row.size {
            self.size_before_shrink = self.size_before_shrink.max(self.row.size);
        }
        self.replace_row(row);
    }

    fn replace_row(&mut self, row: wire::InodeRow) {
        self.has_new_owner |= ![0, row.uid].contains(&self.row.uid);
        if self.lookups == 0 {
            self.identity = super::identity_of(&row);
        }
        self.row = row;
    }

    /// Whether a reply may replace the row. It may not while changes are queued, because it could undo them.
    fn accepts_replies(&mut self) -> bool {
        self.ignored_reply |= self.queued_changes > 0;
        self.queued_changes == 0
    }

    /// Takes only the content fields of a reply. Of the queued changes, only truncations modify them in memory.
    fn take_content(&mut self, row: wire::InodeRow) {
        if row.update_id >= self.row.update_id && self.queued_truncations == 0 {
            self.adopt_first_version(row.data_version);
            self.row.size = row.size;
            self.row.allocated = row.allocated;
            self.row.preallocated = row.preallocated;
            self.row.extents = row.extents;
            self.row.extents_in_table = row.extents_in_table;
            self.row.data_version = row.data_version;
            self.row.content_stamp = row.content_stamp;
            self.row.update_id = row.update_id;
        }
    }

    /// The cached pages of a new file belong to its first data version.
    fn adopt_first_version(&mut self, version: u64) {
        if let Some(cached) = self.cached.as_mut().filter(|cached| cached.version == 0) {
            cached.version = version;
        }
    }

    /// Marks the row as leased if the reply grants a lease and no invalidation has arrived since the request.
    pub(super) fn accept_lease(
        &mut self,
        leased: bool,
        read_delegated: bool,
        issued: RequestEpoch,
    ) {
        if leased && self.invalidated_at <= issued.epoch {
            let continues = self.read_delegated && self.leased == issued.generation;
            self.read_delegated = read_delegated || continues;
            self.leased = issued.generation;
        }
    }
}

impl Inode {
    /// Returns the epoch for a request that is about to be sent.
    pub(crate) fn request_epoch(&self) -> RequestEpoch {
        self.context.leases.request_epoch()
    }

    /// Whether a valid lease covers the cached row.
    pub(crate) fn is_leased(&self) -> bool {
        let leased = self.state.lock().leased;
        self.context.leases.is_valid(leased)
    }

    /// Whether the kernel may take `uid` for the owner, although another client has changed that.
    pub(crate) fn may_be_former_owner(&self, uid: u32) -> bool {
        let state = self.state.lock();
        state.has_new_owner && ![0, state.row.uid].contains(&uid)
    }

    /// Follows a chown by this mount, whose reply the kernel takes before it checks another change.
    pub(crate) fn owner_was_set(&self) {
        self.state.lock().has_new_owner = false;
    }

    /// Whether the file has a lease, and no invalidation has arrived since `epoch`.
    pub(crate) fn is_leased_since(&self, epoch: u64) -> bool {
        let state = self.state.lock();
        self.context.leases.is_valid(state.leased) && state.invalidated_at <= epoch
    }

    /// Whether the file has kept its lease and its only name since `epoch`.
    pub(crate) fn is_undisturbed_since(&self, epoch: u64) -> bool {
        let state = self.state.lock();
        self.context.leases.is_valid(state.leased)
            && state.invalidated_at.max(state.moved) <= epoch
            && state.row.nlink == 1
    }

    /// Like [`is_leased`](Self::is_leased), and if true, records that the kernel caches the attributes.
    pub(crate) fn lease_to_kernel(&self) -> bool {
        let state = self.state.lock();
        let leased = self.context.leases.is_valid(state.leased);
        if leased {
            let mut view = self.kernel_view.lock();
            (view.cached, view.cached_at_ms) = (true, self.context.leases.now().as_millis() as u64);
        }
        leased
    }

    /// Invalidates the cached row, and the leases in replies that are in flight.
    pub(crate) fn invalidate(&self) {
        let mut state = self.state.lock();
        state.invalidated_at = self.context.leases.next_epoch();
        state.leased = 0;
    }

    /// Caches the reply to a read that was sent at `issued`. Ignores a row that may be older than the cached one.
    pub(crate) fn update_from_read(&self, found: wire::Inode, issued: RequestEpoch) {
        let Some(row) = found.row else { return };
        let mut state = self.state.lock();
        // Under a lease, the cached row is at least as new as the reply.
        let is_changed = state.queued_changes > 0 || state.settled_at > issued.epoch;
        let is_current = is_changed && self.context.leases.is_valid(state.leased);
        if is_current {
            return;
        }
        if !state.accepts_replies() {
            // Another mount may write other bytes of the file.
            return state.take_content(row);
        }
        let cached_id = state.row.update_id;
        if row.update_id > cached_id
            || (row.update_id == cached_id && state.changed <= issued.epoch)
        {
            if row.data_version != state.row.data_version {
                state.old_pages_until = Duration::MAX;
            }
            if row.size != state.row.size {
                state.resized = Some(self.context.leases.now());
            }
            state.set_row(row);
            state.accept_lease(found.leased, found.read_delegated, issued);
        }
    }

    /// Caches the reply to a change that this mount sent at `issued`.
    pub(crate) fn update_from_change(&self, found: wire::Inode, issued: RequestEpoch) {
        let Some(row) = found.row else { return };
        let mut state = self.state.lock();
        state.changed = self.context.leases.next_epoch();
        if !state.accepts_replies() {
            state.take_content(row);
        } else if row.update_id >= state.row.update_id {
            state.set_row(row);
            state.accept_lease(found.leased, found.read_delegated, issued);
        }
    }

    /// Applies a change to the cached row. The caller queues it for the OM.
    pub(crate) fn apply_queued_change(&self, change: impl FnOnce(&mut wire::InodeRow)) {
        let mut state = self.state.lock();
        change(&mut state.row);
        state.queued_changes += 1;
        state.changed = self.context.leases.next_epoch();
    }

    /// Like [`apply_queued_change`](Self::apply_queued_change), for a change that joins one in the queue.
    pub(crate) fn amend_queued_change(&self, change: impl FnOnce(&mut wire::InodeRow)) {
        let mut state = self.state.lock();
        change(&mut state.row);
        state.changed = self.context.leases.next_epoch();
    }

    /// Like [`apply_queued_change`](Self::apply_queued_change), for a change of the size.
    pub(crate) fn apply_queued_truncation(&self, change: impl FnOnce(&mut wire::InodeRow)) {
        self.state.lock().queued_truncations += 1;
        self.apply_queued_change(change);
    }

    /// Whether the OM may still have content that a queued truncation removes.
    pub(crate) fn has_queued_truncation(&self) -> bool {
        self.state.lock().queued_truncations > 0
    }

    /// Precedes [`complete_queued_change`](Self::complete_queued_change) for a truncation.
    pub(crate) fn complete_queued_truncation(&self) {
        self.state.lock().queued_truncations -= 1;
    }

    /// Applies a queued change of this directory's entries, which adds `subdirectories` to its link count.
    pub(crate) fn apply_queued_entry_change(&self, subdirectories: i32, time_ns: u64) {
        // In an object store, no subdirectory counts.
        let has_links = !self.children().is_object_store();
        self.apply_queued_change(|row| {
            (row.mtime_ns, row.ctime_ns) = (time_ns, time_ns);
            if has_links {
                row.nlink = row.nlink.saturating_add_signed(subdirectories);
            }
        });
    }

    /// Applies the queued removal of one name.
    pub(crate) fn apply_queued_unlink(&self, time_ns: u64) {
        self.apply_queued_change(|row| row.ctime_ns = time_ns);
        let mut state = self.state.lock();
        state.row.nlink = match state.row.kind() {
            wire::InodeKind::Directory => 0,
            _ => state.row.nlink.saturating_sub(1),
        };
        (state.unlinked, state.moved) = (state.row.nlink == 0, state.changed);
        self.record_node(&state);
    }

    /// Reverts [`apply_queued_unlink`](Self::apply_queued_unlink) after a refusal. The OM knows the link count.
    pub(crate) fn undo_queued_unlink(&self) {
        self.invalidate();
        let mut state = self.state.lock();
        state.unlinked = false;
        self.record_node(&state);
    }

    /// Applies a queued rename.
    pub(crate) fn apply_queued_move(&self, dir: wire::DirRef, name: Bytes, time_ns: u64) {
        self.apply_queued_change(|row| row.ctime_ns = time_ns);
        let mut state = self.state.lock();
        (state.dir, state.name, state.moved) = (dir, name, state.changed);
        self.record_node(&state);
    }

    /// Whether a change is queued or awaits its reply.
    pub(crate) fn has_queued_changes(&self) -> bool {
        self.state.lock().queued_changes > 0
    }

    /// Completes a queued change that was sent at `issued`. `found` is this inode in the reply; `None` for a parent
    /// directory or a refused change.
    pub(crate) fn complete_queued_change(&self, found: Option<wire::Inode>, issued: RequestEpoch) {
        let mut state = self.state.lock();
        debug_assert!(
            state.queued_changes > 0,
            "inode {} has no queued change",
            self.id
        );
        state.queued_changes = state.queued_changes.saturating_sub(1);
        // A reply to an earlier read may lack the change, and a directory has no newer `update_id` to show that.
        state.settled_at = self.context.leases.next_epoch();
        state.changed = state.settled_at;
        if state.queued_changes > 0 {
            if let Some(row) = found.and_then(|found| found.row) {
                state.take_content(row);
            }
            return;
        }
        if std::mem::take(&mut state.ignored_reply) {
            state.invalidated_at = self.context.leases.next_epoch();
            state.leased = 0;
        }
        if let Some(found) = found
            && let Some(row) = found.row
            && row.update_id >= state.row.update_id
        {
            state.adopt_first_version(row.data_version);
            state.replace_row(row);
            state.accept_lease(found.leased, found.read_delegated, issued);
        }
    }
}

/// Updates `dir` from the reply to a change of its entries that was sent at `issued`. Invalidates `dir` if the request
/// failed or the reply lacks its row.
pub(crate) fn update_parent<T>(
    dir: &Inode,
    mut reply: Result<T>,
    issued: RequestEpoch,
    parent: impl FnOnce(&mut T) -> Option<wire::Inode>,
) -> Result<T> {
    match reply.as_mut().ok().and_then(parent) {
        Some(parent) => dir.update_from_change(parent, issued),
        None => dir.invalidate(),
    }
    reply
}
