//! Sends the write-back queue to the OM. Only one batch is in flight at a time, which preserves the order of changes.
//! Changes queued meanwhile form the next batch.

use std::sync::Arc;
use std::time::Duration;

use nix::errno::Errno;
use ozone_client::ClientError;
use ozone_client::wire::om::Status;
use tokio::sync::watch;

use crate::errno::{FsError, Result};
use crate::leases::RequestEpoch;
use crate::vfs::flush::{TICK, WRITE_BACK_AGE};
use crate::vfs::{Caller, Stale, Vfs};
use crate::wire::batch_part::Change;
use crate::wire::{self, BatchPart};
use crate::write_back_queue::Part;

/// Number of object ids per reservation.
const IDS_PER_RESERVATION: u64 = 50_000;

/// The OM's reply to one part of a batch.
type Outcome = Result<wire::Inode, ClientError>;

/// Sends due batches and reserves object ids, until `stop`.
pub(crate) async fn send_loop(vfs: Arc<Vfs>, mut stop: watch::Receiver<bool>) {
    loop {
        tokio::select! {
            () = vfs.write_back.wait_due() => {}
            () = vfs.clock.sleep(TICK) => vfs.write_back.send_aged(WRITE_BACK_AGE),
            _ = stop.changed() => return,
        }
        while vfs.send_batch().await {}
        if vfs.write_back.lacks_ids() {
            vfs.reserve_ids().await;
        }
    }
}

impl Vfs {
    /// Sends one batch. Returns false if none is due or sending failed.
    async fn send_batch(&self) -> bool {
        let (caller, mut parts) = self.write_back.take();
        if parts.is_empty() {
            return false;
        }
        let (mut issued, mut outcomes) = self.send_parts(caller, &mut parts).await;
        if matches!(outcomes, Err(FsError::Client(ClientError::SessionExpired))) {
            self.probe_session().await;
            (issued, outcomes) = self.send_parts(caller, &mut parts).await;
        }
        let outcomes = match outcomes {
            Ok(outcomes) => outcomes,
            // A healthy OM has refused the whole batch.
            Err(FsError::Client(error @ ClientError::Om { .. }))
                if error.om_status() != Some(Status::InternalError) =>
            {
                parts.iter().map(|_| Err(error.clone())).collect()
            }
            Err(error) => {
                tracing::warn!(%error, changes = parts.len(), "changes could not be sent and stay queued");
                self.write_back.requeue_failed(parts, error);
                return false;
            }
        };
        let rest = parts.split_off(outcomes.len());
        for (part, outcome) in parts.into_iter().zip(outcomes) {
            self.apply_outcome(part, outcome.map_err(FsError::from), issued);
        }
        self.write_back.requeue_rest(rest);
        self.write_back.complete_batch();
        true
    }

    async fn send_parts(
        &self,
        caller: Option<Caller>,
        parts: &mut [Part],
    ) -> (RequestEpoch, Result<Vec<Outcome>>) {
        let session = match self.session().await {
            Ok(session) => session,
            Err(error) => return (self.leases.request_epoch(), Err(error)),
        };
        for part in &mut *parts {
            if let Some(Change::Create(create)) = &mut part.change.change {
                let open = part.inode.mark_create_sent();
                create.session = if open { session.id() } else { 0 };
                // An open in progress is tracked already, and waits for this batch.
                let open_guard = part.inode.opening.try_lock();
                if !open && open_guard.is_ok() {
                    session.track_close(part.inode.id);
                }
            }
        }
        let namespace = match caller {
            Some(caller) => self.callers.namespace(&caller).await,
            None => self.namespace.clone(),
        };
        let issued = self.leases.request_epoch();
        let changes: Vec<BatchPart> = parts.iter().map(|part| part.change.clone()).collect();
        (
            issued,
            namespace.batch(changes).await.map_err(FsError::from),
        )
    }

    /// Applies the outcome of one change to the cache, and passes it to the waiter.
    fn apply_outcome(&self, part: Part, outcome: Result<wire::Inode>, issued: RequestEpoch) {
        let inode = &part.inode;
        inode.complete_queued_change(outcome.as_ref().ok().cloned(), issued);
        if outcome.as_ref().is_ok_and(|found| found.delegated) {
            self.accept_delegation(inode, issued);
        }
        inode.mark_create_answered();
        if let Some(parent) = &part.parent {
            parent.complete_queued_change(None, issued);
            self.inodes.drop_unused(parent.id);
        }
        if let (Err(error), None) = (&outcome, &part.reply) {
            self.roll_back(&part, error);
        }
        self.inodes.drop_unused(inode.id);
        if let Some(reply) = part.reply {
            // The waiter may have been cancelled at shutdown.
            let _ = reply.send(outcome);
        }
    }

    /// Rolls back a queued change that the OM has refused, as it can after this mount was disconnected and another
    /// client changed the bucket.
    fn roll_back(&self, part: &Part, error: &FsError) {
        let inode = &part.inode;
        tracing::error!(inode = inode.id, %error, "a buffered change was refused and is lost");
        self.count_loss();
        inode.invalidate();
        // Other queued changes of the inode get their own outcomes.
        inode.record_failure(error.clone());
        let (Some(parent), Some(Change::Create(create))) = (&part.parent, &part.change.change)
        else {
            return;
        };
        parent.invalidate();
        parent.record_failure(error.clone());
        let epoch = self.leases.next_epoch();
        parent.names().lock().invalidate(&create.name, epoch);
        self.inodes.record_unlink(inode.id, 0);
        let name = create.name.clone();
        let dir = parent.id;
        drop(self.spawn_invalidation(vec![vec![Stale::Name { dir, name }]]));
    }

    /// Reserves a new range of object ids. Sends the queue first, because its creates use the previous range.
    async fn reserve_ids(&self) {
        let reserved = async {
            self.send_all().await?;
            Ok::<_, FsError>(self.namespace.reserve_ids(IDS_PER_RESERVATION).await?)
        };
        let session = self.current_session().id();
        match reserved.await {
            // The ids belong to a session that has expired meanwhile.
            Ok(_) if self.current_session().id() != session => {}
            Ok(ids) => self.write_back.set_ids(ids),
            Err(error) => {
                tracing::debug!(%error, "cannot reserve object ids: creates are synchronous")
            }
        }
    }

    async fn send_all(&self) -> Result<()> {
        self.write_back.send_aged(Duration::ZERO);
        while self.send_batch().await {}
        if self.write_back.is_empty() {
            return Ok(());
        }
        Err(Errno::EAGAIN.into())
    }
}
