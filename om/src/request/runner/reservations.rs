//! Repeats a change that only the quota reservations of mounts or of the purge keep from applying.

use std::sync::atomic::Ordering;
use std::time::Duration;

use ozone_proto::ids::BucketId;
use ozone_proto::namespace::Change;
use ozone_proto::om::{OmRequest, OmResponse, Status};

use crate::error::{Result, unless_refused};
use crate::request::runner::Runner;
use crate::request::runner::recall::is_job;
use crate::state::namespace::{self, locations};
use crate::state::usage::limits::PURGE_SESSION;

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
        if leader
            .open_files
            .silent(leader.now(), leader.eviction_timeout)
            .is_empty()
        {
            return Ok(());
        }
        let holders = leader.read(move |rows| {
            let mut holders = Vec::new();
            for object_id in buckets {
                let found = unless_refused(locations::locate(rows, object_id))?;
                let volume = found.and_then(|it| it.dir).unwrap_or_default().volume();
                if let Some(bucket) = namespace::bucket_by_id(rows, volume, BucketId(object_id))? {
                    holders.extend(bucket.uploads().map(|it| it.session));
                }
            }
            Ok(holders)
        });
        for holder in holders.await? {
            leader.note_rival(holder);
        }
        Ok(())
    }

    /// Mounts return unused reservations unasked. A move out of a scope recalls those in use too.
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
            if let Some(recall) = recall.filter(|it| !it.only_waits) {
                if pause.is_none() {
                    pause = Some(self.leader.reservation_pauses.begin(recall.bucket));
                    poll = RECALL_POLL;
                }
                for session in recall.sessions {
                    let notice = Change {
                        object_id: recall.bucket,
                        quota: true,
                        ..Default::default()
                    };
                    self.leader.grants.notify(session, notice);
                }
            }
            self.leader.clock.sleep(poll).await;
            poll = POLL.min(poll * 2);
        }
    }
}
