//! Keeps buffered changes within quotas: learns the mode of each bucket, and renews reservations ([`crate::write_back::quotas`]).

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use futures::{StreamExt, stream};
use ozone_client::ClientError;
use ozone_client::wire::om::Status;
use tokio::sync::watch;

use crate::cache::inode::Inode;
use crate::data::flush::FLUSH_CONCURRENCY;
use crate::errno::Result;
use crate::vfs::Vfs;
use crate::wire::{Amount, Change, DirRef, QuotaMode, ReserveQuotaRequest};
use crate::write_back::quotas::Renewal;

/// A reservation that was not used for this long is returned.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(1);
/// How long a new quota waits for an upload that is busy with a datanode.
const UPLOAD_WAIT: Duration = Duration::from_secs(3);
/// Shortest pause between renewals.
const MIN_PAUSE: Duration = Duration::from_millis(20);
/// Assumed for a file whose create is still queued.
const MAX_COPIES: u64 = 3;

/// Returns the most that a write of `length` bytes can add to the usage.
pub(crate) fn write_cost(inode: &Inode, length: usize) -> Amount {
    let replication = inode.with_row(|row| row.replication);
    let copies = replication.map_or(MAX_COPIES, |it| it.copies().into());
    Amount {
        space: length as u64 * copies,
        names: 0,
    }
}

/// Renews and returns reservations, until `stop`.
pub(crate) async fn reservation_loop(vfs: Arc<Vfs>, mut stop: watch::Receiver<bool>) {
    let mut next_round = vfs.now() + RENEWAL_INTERVAL;
    loop {
        tokio::select! {
            () = vfs.quotas.low.notified() => {}
            () = vfs.clock.sleep(next_round.saturating_sub(vfs.now())) => {}
            _ = stop.changed() => return,
        }
        let is_early = vfs.now() < next_round;
        if !is_early {
            next_round = vfs.now() + RENEWAL_INTERVAL;
        }
        let renewals = vfs.quotas.begin_renewals(is_early).into_iter();
        join_all(renewals.map(|renewal| vfs.renew_reservation(renewal))).await;
        vfs.clock.sleep(MIN_PAUSE).await;
    }
}

impl Vfs {
    /// Asks for the mode of the bucket of `dir`, unless it is known. Without an answer, calls go to the OM.
    pub(crate) async fn learn_quota_mode(&self, dir: DirRef) {
        // Without leases nothing is buffered, and the OM may be unreachable.
        if dir.bucket_id == 0 || self.quotas.mode(dir.bucket_id).is_some() || !self.leases.alive() {
            return;
        }
        let root = DirRef {
            parent_id: dir.bucket_id,
            ..dir
        };
        let generation = self.quotas.generation();
        let asked = tokio::time::timeout(RENEWAL_INTERVAL, self.namespace.quota_mode(root));
        match Box::pin(asked).await {
            Ok(Ok(mode)) => self.quotas.learn(root, mode, generation),
            // An OM of an older release, which enforces no quota.
            Ok(Err(error)) if error.om_status() == Some(Status::InvalidRequest) => {
                self.quotas.learn(root, QuotaMode::Unlimited, generation);
            }
            _ => tracing::debug!(bucket = root.bucket_id, "cannot learn the quota mode"),
        }
    }

    /// Handles the notices of new quotas among `changes`. The OM sets the limits after their acknowledgement.
    pub(crate) async fn handle_quota_notices(&self, changes: &[Change]) {
        for notice in changes.iter().filter(|change| change.quota) {
            self.quotas.forget(Some(notice.object_id));
            if let Err(error) = self.flush_bucket(notice.object_id).await {
                tracing::warn!(%error, "cannot send buffered changes before a quota is set");
            }
            let tree = self.object_tree();
            let reserved = Box::pin(tree.reserve_uploads(notice.object_id));
            if tokio::time::timeout(UPLOAD_WAIT, reserved).await.is_err() {
                tracing::warn!("a stalled upload gets no reservation before a quota is set");
            }
        }
    }

    /// Sends all changes of the bucket that were buffered before the call.
    async fn flush_bucket(&self, bucket: u64) -> Result<()> {
        self.drain_admitted();
        let mut files: Vec<_> = self
            .dirty
            .iter()
            .map(|entry| entry.value().clone())
            .collect();
        files.retain(|file| file.parent().bucket_id == bucket && file.has_unqueued_data());
        stream::iter(&files)
            .for_each_concurrent(FLUSH_CONCURRENCY, |file| self.write_out(file))
            .await;
        self.write_back.drain().await
    }

    async fn renew_reservation(&self, renewal: Renewal) {
        // Afterwards, `keep` covers all that is buffered.
        if self.flush_bucket(renewal.root.bucket_id).await.is_err() {
            return;
        }
        let request = ReserveQuotaRequest {
            session: self.current_session().id(),
            root: Some(renewal.root),
            keep: Some(renewal.keep),
            wants_more: renewal.wants_more,
        };
        match self.namespace.reserve_quota(request).await {
            Ok(reply) => self.quotas.end_renewal(renewal, Some(reply)),
            Err(ClientError::Om { .. } | ClientError::SessionExpired) => {
                self.quotas.end_renewal(renewal, None)
            }
            Err(error) => tracing::debug!(%error, "cannot renew a quota reservation"),
        }
    }
}
