//! Repeats a change that only the quota reservations of mounts or of the purge keep from applying.

use std::sync::atomic::Ordering;
use std::time::Duration;

use ozone_model::BucketQuota;
use ozone_proto::QUOTA_RECALLS_VERSION;
use ozone_proto::ids::BucketId;
use ozone_proto::namespace::{BucketRow, Change, Recall, ReservationRecall, ReservedScope};
use ozone_proto::om::{OmRequest, OmResponse, Status};

use crate::error::{Result, unless_refused};
use crate::request::runner::recall::is_job;
use crate::request::runner::{Runner, client_body};
use crate::request::targets::{RequestTargets, buckets};
use crate::state::namespace::{self, locations};
use crate::state::usage::limits::PURGE_SESSION;
use crate::state::usage::users;
use crate::store::rows::Rows;

/// Deadline: how long a change waits for mounts that use their reservations. A silent one is waited for, or evicted.
const MAX_WAIT: Duration = Duration::from_secs(15);
/// The pause between attempts. After a recall it starts with the shorter one, and doubles.
const POLL: Duration = Duration::from_millis(250);
const RECALL_POLL: Duration = Duration::from_millis(30);

impl Runner {
    /// Makes a client that has exceeded a quota a rival of the sessions with uploads there. Their reservations count
    /// as used, and would otherwise outlast a dead mount by the retention time.
    pub(super) async fn note_quota_rivals(&self, buckets: &[u64]) -> Result<()> {
        let (leader, buckets) = (&self.leader, buckets.to_vec());
        for bucket in leader.read(|rows| buckets_by_id(rows, buckets)).await? {
            for upload in bucket.uploads() {
                leader.note_rival(upload.session);
            }
        }
        Ok(())
    }

    /// A change that lacks quota recalls idle reservations. A move out of a scope recalls those in use too.
    pub(super) async fn execute_when_unreserved(&self, request: &OmRequest) -> Result<OmResponse> {
        let (mut deadline, mut pause, mut poll) = (None, None, POLL);
        loop {
            let mut response = self.execute_when_closed(request).await?;
            if response.status() != Status::QuotaReserved {
                return Ok(response);
            }
            let (now, recall) = (self.leader.now(), response.reservation_recall.take());
            let holders = recall.iter().flat_map(|it| &it.sessions).copied();
            let awaits_purge = holders.clone().any(|it| it == PURGE_SESSION);
            if awaits_purge {
                self.leader.purge_due.store(true, Ordering::Relaxed);
            }
            for holder in
                holders.filter(|it| self.leader.open_files.has_leases(*it) && self.is_silent(*it))
            {
                if is_job(request) {
                    return Err(self.postpone(request, [holder].into_iter()));
                }
                self.leader.note_rival(holder);
                deadline = None;
            }
            if now >= *deadline.get_or_insert(now + MAX_WAIT) {
                // Only the end of the purge shows whether the change fits, so the client must ask again.
                response.set_status(match awaits_purge {
                    true => Status::Busy,
                    false => Status::QuotaExceeded,
                });
                return Ok(response);
            }
            if let Some(recall) = recall {
                if !recall.only_waits && pause.is_none() {
                    pause = Some(self.leader.reservation_pauses.begin(recall.bucket));
                    poll = RECALL_POLL;
                }
                Box::pin(self.recall_reservations(request, recall)).await?;
            }
            self.leader.clock.sleep(poll).await;
            poll = POLL.min(poll * 2);
        }
    }

    /// Names each reservation, because a mount does not know those that a server of release 0.5.0 has left to it.
    async fn recall_reservations(
        &self,
        request: &OmRequest,
        recall: ReservationRecall,
    ) -> Result<()> {
        let (leader, only_if_idle) = (&self.leader, recall.only_waits);
        let ids = match only_if_idle {
            true => buckets::ids(RequestTargets::of(client_body(request)?), leader).await?,
            false => vec![recall.bucket],
        };
        let found = leader.read(move |rows| {
            let mut found = buckets_by_id(rows, ids)?;
            if only_if_idle
                && let Some(first) = found.first().filter(|it| it.charges_owner())
                && let Some(owner) = users::limited(rows, &first.owner)?
            {
                found.extend(users::charged(rows, &owner)?);
            }
            Ok(found)
        });
        for bucket in found.await? {
            let root = namespace::bucket_root(&bucket);
            for held in bucket.reservations() {
                if held.upload != 0 || !recall.sessions.contains(&held.session) {
                    continue;
                }
                if leader.open_files.protocol(held.session) >= QUOTA_RECALLS_VERSION {
                    let reservation = Some(ReservedScope {
                        root: Some(root),
                        scope: held.directories.first().map_or(root.bucket_id, |id| *id),
                        only_if_idle,
                    });
                    let recall = Recall {
                        reservation,
                        ..Default::default()
                    };
                    leader.grants.recall_logged(held.session, recall);
                } else if !only_if_idle {
                    let notice = Change {
                        object_id: root.bucket_id,
                        quota: true,
                        ..Default::default()
                    };
                    leader.grants.notify(held.session, notice);
                }
            }
        }
        Ok(())
    }
}

fn buckets_by_id(rows: &impl Rows, ids: Vec<u64>) -> Result<Vec<BucketRow>> {
    let mut buckets = Vec::new();
    for id in ids {
        let found = unless_refused(locations::locate(rows, id))?;
        let volume = found.and_then(|it| it.dir).unwrap_or_default().volume();
        buckets.extend(namespace::bucket_by_id(rows, volume, BucketId(id))?);
    }
    Ok(buckets)
}
