//! Decides whether a write may be buffered, and tracks write delegations (docs/adr/0007).

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use ozone_common::clock::Clock;
use parking_lot::{RwLock, RwLockReadGuard};

use crate::cache::inode::Inode;
use crate::cache::leases::{Leases, RequestEpoch};
use crate::cache::write_buffer::request::Write;
use crate::wire::WriteMode;
use crate::write_back::quotas::{Quotas, write_cost};
use crate::write_back_queue::WriteBackQueue;

/// The right to buffer one write. A recall waits until this is dropped.
pub(crate) type Admission<'a> = RwLockReadGuard<'a, ()>;

/// Admits writes to the buffers.
pub(crate) struct WriteDelegations {
    /// Writers hold it shared from their check of the lease until the bytes are in the buffer.
    admission: RwLock<()>,
    /// Epoch of the last recall, which may concern a file whose create is still in flight.
    last_recall: AtomicU64,
    leases: Arc<Leases>,
    queue: Arc<WriteBackQueue>,
    quotas: Arc<Quotas>,
    clock: Arc<dyn Clock>,
}

impl WriteDelegations {
    pub(crate) fn new(
        leases: &Arc<Leases>,
        queue: &Arc<WriteBackQueue>,
        quotas: &Arc<Quotas>,
        clock: &Arc<dyn Clock>,
    ) -> Arc<Self> {
        Arc::new(Self {
            admission: RwLock::default(),
            last_recall: AtomicU64::default(),
            leases: leases.clone(),
            queue: queue.clone(),
            quotas: quotas.clone(),
            clock: clock.clone(),
        })
    }

    /// Whether a write may be buffered. A directory's delegation covers only files whose create is buffered too: readers
    /// fence a paused mount by the delegation of the file.
    pub(crate) fn may_buffer(&self, inode: &Inode) -> bool {
        // Read first: the reply to the create brings the delegation.
        let is_new = inode.is_create_unanswered();
        self.is_delegated(inode)
            || (is_new && self.queue.is_delegated(inode.parent().parent_id) && inode.is_leased())
    }

    pub(crate) fn is_delegated(&self, inode: &Inode) -> bool {
        self.leases
            .is_valid(inode.data().delegation.lock().generation())
    }

    /// Admits a write to the buffer, and pays for it from the quota. With `finishing`, the rest of a split append needs no lease.
    pub(crate) fn admit(
        &self,
        inode: &Inode,
        write: Write,
        finishing: bool,
    ) -> Option<Admission<'_>> {
        let admission = self.admission.read();
        let leased = self.may_buffer(inode);
        let (account, cost) = (inode.quota_account(), write_cost(inode, write.length));
        if !write.append {
            return (leased && self.quotas.spend(account, cost)).then_some(admission);
        }
        let mut delegation = inode.data().delegation.lock();
        let now = self.clock.monotonic();
        if !(leased || finishing && delegation.is_appending(now))
            || !self.quotas.spend(account, cost)
        {
            return None;
        }
        match write.mode() {
            WriteMode::AppendPart => delegation.continue_append(now),
            _ => delegation.end_append(),
        }
        Some(admission)
    }

    /// Waits for writes that were admitted before a lease or a delegation ended.
    pub(crate) fn drain_admitted(&self) {
        drop(self.admission.write());
    }

    /// Accepts a delegation in the reply to a request that was sent at `issued`. The inode has the reply's row already.
    pub(crate) fn accept(&self, inode: &Inode, issued: RequestEpoch) {
        let mut delegation = inode.data().delegation.lock();
        if self.last_recall.load(Ordering::SeqCst) <= issued.epoch {
            delegation.grant(issued);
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
