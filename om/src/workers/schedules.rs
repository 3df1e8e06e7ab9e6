//! Takes and thins the snapshots of buckets that have a schedule. The failure of one bucket holds up no other.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use ozone_common::worker::{Next, WorkError, Worker};
use ozone_macros::boxed_async;
use ozone_proto::ids::BucketId;
use ozone_proto::monitor::OverdueSchedule;
use ozone_proto::namespace::{BucketRow, DueBucket, TakeScheduledSnapshotsRequest};
use ozone_proto::om::DeleteSnapshotRequest;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;
use ozone_proto::settings::SnapshotSchedule;
use ozone_tables::BucketSettingKey;
use tokio_util::sync::CancellationToken;

use crate::error::{Result, refuse, unless_refused};
use crate::ops::operation::Proposer;
use crate::request::runner::Runner;
use crate::state::message::internal_request;
use crate::state::namespace;
use crate::state::snapshots::schedule;
use crate::store::rows::Rows;
use crate::tables;

/// Slots begin at whole seconds.
const TICK_MS: u64 = 1000;
/// The pause after a failure, unless a new slot begins earlier.
const RETRY: Duration = Duration::from_secs(10);
/// Buckets in one command. Apply waits while the checkpoint is linked for each.
const MAX_BUCKETS: usize = 100;
/// Deletions in one bucket and pass.
const MAX_DELETIONS: usize = 16;

/// A schedule and one of its slots.
type Turn = (SnapshotSchedule, u64);

/// The last attempt for a bucket. A new leader knows none, and apply ignores the repeated slot.
#[derive(Default)]
struct Progress {
    turn: Option<Turn>,
    failure: Option<Failure>,
    /// The monotonic time since which every pass has ended with a failure, of a snapshot or of its thinning.
    failing_since: Option<Duration>,
    may_have_surplus: bool,
}

impl Progress {
    /// Returns the report of a pass that has failed for this bucket.
    fn end_pass(&mut self, now: Duration) -> Option<OverdueSchedule> {
        let since = self.failing_since.take();
        let failure = self.failure.as_ref()?;
        let since = *self.failing_since.insert(since.unwrap_or(failure.last));
        Some(OverdueSchedule {
            bucket: failure.bucket.clone(),
            error: failure.error.clone(),
            age_ms: now.saturating_sub(since).as_millis() as u64,
        })
    }
}

struct Failure {
    bucket: String,
    error: String,
    /// Monotonic.
    last: Duration,
}

pub(crate) struct Scheduler {
    runner: Arc<Runner>,
    buckets: HashMap<BucketId, Progress>,
}

#[boxed_async]
impl Worker for Scheduler {
    fn name(&self) -> String {
        "snapshot-schedules".to_owned()
    }

    async fn work(&mut self, gate: &CancellationToken) -> Result<Next, WorkError> {
        gate.run_until_cancelled(self.pass()).await.transpose()?;
        let pause_ms = TICK_MS - self.runner.leader.clock.wall_ms() % TICK_MS;
        Ok(Next::After(Duration::from_millis(pause_ms)))
    }
}

impl Scheduler {
    pub(crate) fn new(runner: Arc<Runner>) -> Self {
        Self {
            runner,
            buckets: HashMap::new(),
        }
    }

    async fn pass(&mut self) -> Result<()> {
        let leader = self.runner.leader.clone();
        let (turns, now) = (self.current_turns().await?, leader.now());
        let (mut known, mut due) = (std::mem::take(&mut self.buckets), Vec::new());
        for (key, turn) in &turns {
            let mut progress = known.remove(&key.bucket).unwrap_or_default();
            let is_due = match &progress.failure {
                _ if progress.turn != *turn => true,
                Some(failure) => now >= failure.last + RETRY,
                None => turn.is_none(),
            };
            if is_due {
                (progress.turn, progress.may_have_surplus) = (*turn, true);
                due.push(key.clone());
            }
            self.buckets.insert(key.bucket, progress);
        }
        for keys in due.chunks(MAX_BUCKETS) {
            if !self.take(keys).await && keys.len() > 1 {
                // One bucket can fail the command, for example by an hsynced file whose datanodes are down.
                for key in keys.chunks(1) {
                    self.take(key).await;
                }
            }
        }
        for (key, _) in turns {
            if self.progress(&key).may_have_surplus {
                let thinned = self.thin(key.clone()).await;
                self.progress(&key).may_have_surplus = matches!(thinned, Ok(true));
                if let Err(error) = thinned {
                    let error = format!("old snapshots cannot be deleted: {}", error.message());
                    self.fail(&key, error).await;
                }
            }
        }
        let now = leader.now();
        let overdue = self.buckets.values_mut().filter_map(|it| it.end_pass(now));
        leader.schedules.record(overdue.collect(), now);
        Ok(())
    }

    /// An unreadable schedule has no turn, and [`take`](Self::take) reports it.
    async fn current_turns(&self) -> Result<Vec<(BucketSettingKey, Option<Turn>)>> {
        let leader = &self.runner.leader;
        // Without schedules, a tick needs no other thread.
        let first =
            leader.read_cached(|rows| tables::BUCKET_SETTING.scan_keys(rows, &schedule::all(), 1));
        if first.await?.is_empty() {
            return Ok(Vec::new());
        }
        let now_ms = leader.clock.wall_ms();
        let turns = leader.read(move |store| {
            let (rows, mut turns) = (&store.view(), Vec::new());
            for key in tables::BUCKET_SETTING.scan_keys(rows, &schedule::all(), usize::MAX)? {
                let plan = schedule::find(rows, &key).ok().flatten();
                turns.push((key, plan.map(|it| (it, schedule::slot(&it, now_ms)))));
            }
            Ok(turns)
        });
        turns.await
    }

    /// Serves the current slot of the buckets with one command. Returns false if that has failed as a whole.
    async fn take(&mut self, keys: &[BucketSettingKey]) -> bool {
        let (mut request, mut included) = (TakeScheduledSnapshotsRequest::default(), Vec::new());
        for key in keys {
            match self.due_bucket(key.clone()).await {
                Ok(Some(due)) => {
                    request.buckets.push(due);
                    included.push(key);
                }
                Ok(None) => {}
                Err(error) => self.fail(key, error.message()).await,
            }
        }
        if included.is_empty() {
            return true;
        }
        let request = internal_request(Body::TakeScheduledSnapshots(request));
        let response = self.runner.run(request.into()).await;
        let is_applied = response.success();
        let refusals = match response.body {
            Some(Reply::TakeScheduledSnapshots(reply)) => reply.refusals,
            _ => vec![format!("the command has failed: {}", response.message()); included.len()],
        };
        for (key, refusal) in included.into_iter().zip(refusals) {
            match refusal.is_empty() {
                true => self.progress(key).failure = None,
                false => self.fail(key, refusal).await,
            }
        }
        is_applied
    }

    /// Returns `None` if the schedule was removed meanwhile.
    async fn due_bucket(&self, key: BucketSettingKey) -> Result<Option<DueBucket>> {
        let due = self.runner.leader.read(move |store| {
            let rows = &store.view();
            if schedule::find(rows, &key)?.is_none() {
                return Ok(None);
            }
            let bucket = bucket_of(rows, &key)?;
            Ok(Some(DueBucket {
                previous: schedule::taken(rows, &bucket)?
                    .first()
                    .map_or(0, |it| it.index),
                volume: bucket.volume,
                bucket: bucket.name,
                ..Default::default()
            }))
        });
        due.await
    }

    /// Deletes snapshots that the schedule no longer keeps. Returns whether more remain.
    async fn thin(&self, key: BucketSettingKey) -> Result<bool> {
        let leader = &self.runner.leader;
        let now = leader.moment();
        let found = leader.read(move |store| {
            let rows = &store.view();
            let Some(plan) = schedule::find(rows, &key)? else {
                return Ok(None);
            };
            let bucket = bucket_of(rows, &key)?;
            let surplus = schedule::surplus(&plan, &schedule::taken(rows, &bucket)?, now);
            Ok(Some((bucket, surplus)))
        });
        let Some((bucket, surplus)) = found.await? else {
            return Ok(false);
        };
        for name in surplus.iter().take(MAX_DELETIONS) {
            let body = Body::DeleteSnapshotRequest(DeleteSnapshotRequest {
                volume_name: Some(bucket.volume.clone()),
                bucket_name: Some(bucket.name.clone()),
                snapshot_name: Some(name.clone()),
                ..Default::default()
            });
            // A client may have held or deleted the snapshot meanwhile.
            unless_refused(self.runner.propose_checked(body).await)?;
        }
        Ok(surplus.len() > MAX_DELETIONS)
    }

    fn progress(&mut self, key: &BucketSettingKey) -> &mut Progress {
        self.buckets.entry(key.bucket).or_default()
    }

    async fn fail(&mut self, key: &BucketSettingKey, error: String) {
        let (leader, owned) = (&self.runner.leader, key.clone());
        let bucket = match leader.read(move |rows| bucket_of(rows, &owned)).await {
            Ok(row) => format!("/{}/{}", row.volume, row.name),
            Err(_) => format!("#{}", key.bucket),
        };
        let last = leader.now();
        let progress = self.progress(key);
        if progress.failure.is_none() && progress.failing_since.is_none() {
            tracing::warn!(
                bucket,
                error,
                "cannot carry out a snapshot schedule: will retry"
            );
        }
        progress.failure = Some(Failure {
            bucket,
            error,
            last,
        });
    }
}

fn bucket_of(rows: &impl Rows, key: &BucketSettingKey) -> Result<BucketRow> {
    namespace::bucket_by_id(rows, key.volume, key.bucket)?
        .ok_or_else(|| refuse::no_directory(key.bucket.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_ages_until_a_whole_pass_succeeds() {
        let mut progress = Progress::default();
        let mut pass = |seconds, fails: bool| {
            let last = Duration::from_secs(seconds);
            progress.failure = fails.then(|| Failure {
                bucket: String::new(),
                error: String::new(),
                last,
            });
            progress.end_pass(last).map(|it| it.age_ms / 1000)
        };
        let ages = [
            pass(10, true),
            pass(20, true),
            pass(30, false),
            pass(40, true),
        ];
        assert_eq!(ages, [Some(0), Some(10), None, Some(0)]);
    }
}
