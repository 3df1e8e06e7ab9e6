//! Decides whether a write may be buffered, and handles recalls of write delegations (docs/adr/0007).

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use dashmap::DashSet;
use parking_lot::{RwLock, RwLockReadGuard};

use crate::cache::inode::Inode;
use crate::cache::leases::RequestEpoch;
use crate::cache::write_buffer::Commit;
use crate::data::reservations::write_cost;
use crate::data::write::Write;
use crate::vfs::Vfs;
use crate::wire::{Change, WriteMode};

/// Pause between checks for the end of a split append.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// State of recalls, for the whole mount.
#[derive(Debug, Default)]
pub(crate) struct Recalls {
    /// Writers hold it shared from their check of the lease until the bytes are in the buffer.
    admission: RwLock<()>,
    /// Epoch of the last recall, which may concern a file whose create is still in flight.
    last: AtomicU64,
    /// Numbers of the delegations that are being returned.
    running: DashSet<u64>,
}

/// The right to buffer one write. A recall waits until this is dropped.
pub(crate) type Admission<'a> = RwLockReadGuard<'a, ()>;

impl Vfs {
    /// Whether a write may be buffered. The bucket's delegation covers only files whose create is buffered too: readers
    /// fence a paused mount by the delegation of the file.
    pub(crate) fn may_buffer(&self, inode: &Inode) -> bool {
        // Read first: the reply to the create brings the delegation.
        let is_new = inode.is_create_unanswered();
        self.is_delegated(inode)
            || (is_new
                && self.write_back.is_delegated(inode.parent().bucket_id)
                && inode.is_leased())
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
        let admission = self.recalls.admission.read();
        let leased = self.may_buffer(inode);
        let (bucket, cost) = (inode.parent().bucket_id, write_cost(inode, write.length));
        if !write.append {
            return (leased && self.quotas.spend(bucket, cost)).then_some(admission);
        }
        let mut delegation = inode.data().delegation.lock();
        let now = self.now();
        if !(leased || finishing && delegation.is_appending(now))
            || !self.quotas.spend(bucket, cost)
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
        drop(self.recalls.admission.write());
    }

    /// Accepts a delegation in the reply to a request that was sent at `issued`. The inode has the reply's row already.
    pub(crate) fn accept_delegation(&self, inode: &Inode, issued: RequestEpoch) {
        let mut delegation = inode.data().delegation.lock();
        if self.recalls.last.load(Ordering::SeqCst) <= issued.epoch {
            delegation.grant(issued);
        }
    }

    /// Stops buffering under the delegation of a file.
    pub(crate) fn revoke_delegation(&self, inode: &Inode) {
        if let Some(data) = inode.data_if_any() {
            data.delegation
                .lock()
                .revoke(self.leases.next_epoch(), self.now());
        }
    }

    /// Handles the recalls among `changes` in the background. Their commits wait for other mounts' acknowledgements, so
    /// this mount's own acknowledgements must not wait for them.
    pub(crate) fn handle_recalls(self: &Arc<Self>, changes: &[Change], session: u64) {
        for change in changes {
            let (object, number) = (change.object_id, change.delegation);
            if number == 0 || !self.recalls.running.insert(number) {
                continue;
            }
            self.recalls
                .last
                .fetch_max(self.leases.next_epoch(), Ordering::SeqCst);
            let vfs = self.clone();
            tokio::spawn(async move {
                if let Some(inode) = vfs.inodes.peek(object) {
                    vfs.empty_buffer(&inode).await;
                }
                if let Err(error) = vfs
                    .namespace
                    .return_delegation(session, object, number)
                    .await
                {
                    tracing::debug!(inode = object, %error, "cannot return a delegation: the OM repeats the recall");
                }
                vfs.recalls.running.remove(&number);
            });
        }
    }

    /// Ends the delegation of a file and commits its buffer, including the rest of a split append.
    pub(crate) async fn empty_buffer(&self, inode: &Inode) {
        let data = inode.data();
        // First without the lock, which a stream holds most of the time.
        self.revoke_delegation(inode);
        loop {
            let mut writer = data.writer.lock().await;
            self.revoke_delegation(inode);
            self.drain_admitted();
            if !data.delegation.lock().is_appending(self.now()) {
                self.drain_admitted();
                self.write_out_locked(inode, data, &mut writer, Commit::All)
                    .await;
                return;
            }
            drop(writer);
            self.clock.sleep(POLL_INTERVAL).await;
        }
    }
}
