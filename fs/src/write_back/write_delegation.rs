//! Decides whether a write may be buffered, and tracks write delegations (docs/design/caching.md).

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ozone_client::model::grants::{ALL_BYTES, NO_BYTES};
use ozone_common::clock::Clock;

use crate::cache::dirty_files::{Admission, DirtyFiles};
use crate::cache::inode::Inode;
use crate::cache::leases::{Leases, RequestEpoch};
use crate::cache::write_buffer::request::Write;
use crate::wire::WriteMode;
use crate::write_back::quotas::{Quotas, write_cost};
use crate::write_back_queue::WriteBackQueue;

/// Returns the bytes that a write needs. An append needs the end of the file to stay where it is.
pub(crate) fn bytes_for(inode: &Inode, write: Write) -> Range<u64> {
    match write.append {
        true => inode.attr().size..u64::MAX,
        false => write.bytes(),
    }
}

/// Admits writes to the buffers.
pub(crate) struct WriteDelegations {
    /// Epoch of the last recall, which may concern a file whose create is still in flight.
    last_recall: AtomicU64,
    leases: Arc<Leases>,
    dirty: Arc<DirtyFiles>,
    queue: Arc<WriteBackQueue>,
    quotas: Arc<Quotas>,
    clock: Arc<dyn Clock>,
}

impl WriteDelegations {
    pub(crate) fn new(
        leases: &Arc<Leases>,
        dirty: &Arc<DirtyFiles>,
        queue: &Arc<WriteBackQueue>,
        quotas: &Arc<Quotas>,
        clock: &Arc<dyn Clock>,
    ) -> Arc<Self> {
        Arc::new(Self {
            last_recall: AtomicU64::default(),
            leases: leases.clone(),
            dirty: dirty.clone(),
            queue: queue.clone(),
            quotas: quotas.clone(),
            clock: clock.clone(),
        })
    }

    /// Whether writes to `bytes` may be buffered. A directory's delegation covers only files whose create is buffered too.
    pub(crate) fn may_buffer(&self, inode: &Inode, bytes: &Range<u64>) -> bool {
        // Read first: the reply to the create brings the delegation.
        let is_new = inode.is_create_unanswered();
        let is_delegated = {
            let delegation = inode.data().delegation.lock();
            delegation.covers(bytes) && self.leases.is_valid(delegation.generation())
        };
        is_delegated
            || (is_new && self.queue.is_delegated(inode.parent().parent_id) && inode.is_leased())
    }

    /// Whether the OM knows that the file may have buffered writes, so that it recalls them by itself.
    pub(crate) fn is_known_to_om(&self, inode: &Inode) -> bool {
        self.leases
            .is_current(inode.data().delegation.lock().last_granted())
    }

    /// Admits a write to the buffer, and pays for it from the quota. With `finishing`, the rest of a split append needs no lease.
    pub(crate) fn admit(
        &self,
        inode: &Inode,
        write: Write,
        finishing: bool,
    ) -> Option<Admission<'_>> {
        self.admit_if(inode, write, finishing, || inode.passes_unmerged(write))
    }

    /// Like [`Self::admit`]. While `is_safe` runs and the result lasts, no other client changes the bytes.
    pub(crate) fn admit_if(
        &self,
        inode: &Inode,
        write: Write,
        finishing: bool,
        is_safe: impl FnOnce() -> bool,
    ) -> Option<Admission<'_>> {
        let admission = self.dirty.admit();
        // A new write must not join the buffer of a late change, whose condition it would lack.
        if self.dirty.is_closed()
            || self.queue.has_late_parts()
            || inode.data().buffer.lock().is_lost()
        {
            return None;
        }
        let leased = self.may_buffer(inode, &bytes_for(inode, write));
        if leased && !is_safe() {
            return None;
        }
        let (account, cost) = (inode.quota_account(), write_cost(inode, write.length));
        let (mut delegation, now) = (inode.data().delegation.lock(), self.clock.monotonic());
        let finishes = finishing && write.append && delegation.may_buffer_part(now);
        if !(leased || finishes) || !self.quotas.spend(account, cost) {
            return None;
        }
        delegation.used = now;
        match write.mode() {
            WriteMode::AppendPart => delegation.continue_append(now, || inode.record_append()),
            WriteMode::Append => delegation.end_append(),
            _ => {}
        }
        Some(admission)
    }

    /// Accepts the delegation of all bytes in the reply to an open or a create that was sent at `issued`. The inode has the
    /// reply's row already.
    pub(crate) fn accept(&self, inode: &Inode, issued: RequestEpoch) {
        // A write-through may be waiting for another mount, and new data would wait behind it.
        let no_write_through = inode.data().unadmitted.try_lock();
        let mut delegation = inode.data().delegation.lock();
        let is_usable =
            no_write_through.is_ok() && self.last_recall.load(Ordering::SeqCst) <= issued.epoch;
        // Even without bytes, the grant shows that the OM recalls the earlier writes by itself.
        delegation.grant(issued, if is_usable { ALL_BYTES } else { NO_BYTES });
    }

    /// Like [`Self::accept`], for the `bytes` that `write` has asked for.
    pub(crate) fn accept_range(
        &self,
        inode: &Inode,
        issued: RequestEpoch,
        bytes: Range<u64>,
        write: Write,
    ) {
        let (_admission, needed) = (self.dirty.admit(), bytes_for(inode, write));
        let (mut delegation, now) = (inode.data().delegation.lock(), self.clock.monotonic());
        delegation.grant(issued, bytes);
        delegation.used = now;
        if write.mode() == WriteMode::AppendPart
            && delegation.covers(&needed)
            && self.leases.is_current(delegation.generation())
        {
            delegation.continue_append(now, || inode.record_append());
        }
    }

    /// Returns the time of the last buffered write. A write that waits for its first delegation counts as one now.
    pub(crate) fn last_use(&self, inode: &Inode) -> Option<Duration> {
        let data = inode.data_if_any()?;
        let delegation = data.delegation.lock();
        match delegation.generation() {
            0 => data
                .unadmitted
                .try_lock()
                .is_err()
                .then(|| self.clock.monotonic()),
            _ => Some(delegation.used),
        }
    }

    /// Stops buffering under the delegation of a file.
    pub(crate) fn revoke(&self, inode: &Inode) {
        if let Some(data) = inode.data_if_any() {
            data.delegation
                .lock()
                .revoke(self.leases.next_epoch(), self.clock.monotonic());
        }
    }

    /// Voids the grants in all replies that are in flight.
    pub(crate) fn note_recall(&self) {
        self.last_recall
            .fetch_max(self.leases.next_epoch(), Ordering::SeqCst);
    }
}
