//! Recalls the quota that mounts have reserved.

use ozone_model::BucketQuota;
use ozone_proto::ids::BucketId;
use ozone_proto::namespace::{BucketRow, Recall, ReservationRecall, ReservedScope};

use crate::error::{Result, unless_refused};
use crate::request::call::Call;
use crate::request::runner::Runner;
use crate::request::targets::{RequestTargets, buckets};
use crate::state::namespace::{self, locations};
use crate::state::usage::users;
use crate::store::rows::Rows;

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

    /// Names each reservation, because a mount may not have the reply that grants it yet.
    pub(super) async fn recall_reservations(
        &self,
        call: &Call<'_>,
        recall: ReservationRecall,
    ) -> Result<()> {
        let (leader, only_if_idle) = (&self.leader, recall.only_waits);
        let ids = match only_if_idle {
            true => buckets::ids(RequestTargets::of(call.body), leader).await?,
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
