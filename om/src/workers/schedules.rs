//! Takes and thins the snapshots of buckets that have a schedule. The failure of one bucket holds up no other.
//!
//! The schedules wait in the order of their next slots, so a tick costs only as much as is due. The scheduler reads them
//! again after any setting of a bucket has changed.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use ozone_common::worker::{Next, WorkError, Worker};
use ozone_macros::boxed_async;
use ozone_om_schema::BucketSettingKey;
use ozone_proto::ids::BucketId;
use ozone_proto::monitor::OverdueSchedule;
use ozone_proto::namespace::{BucketRow, DueBucket, TakeScheduledSnapshotsRequest};
use ozone_proto::om::DeleteSnapshotRequest;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;
use ozone_proto::settings::SnapshotSchedule;
use tokio_util::sync::CancellationToken;

use crate::error::{Result, refuse, unless_refused};
use crate::ops::operation::Proposer;
use crate::request::runner::Runner;
use crate::state::message::internal_request;
use crate::state::namespace;
use crate::state::snapshots::schedule;
use crate::store::layout_version::Feature;
use crate::store::rows::Rows;
use crate::tables;

/// Slots begin at whole seconds.
const TICK_MS: u64 = 1000;
/// The pause after a failure, unless a new slot begins earlier.
const RETRY: Duration = Duration::from_secs(10);
/// Buckets in one command, and before the finalization, when apply creates a checkpoint for each.
const MAX_BUCKETS: usize = 1000;
const MAX_UNSHARED_BUCKETS: usize = 10;
/// A command that fails is repeated in so many parts.
const SPLIT: usize = 10;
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

/// The schedules of one version of the settings. An unreadable one is `None`, and [`Scheduler::take`] reports it.
#[derive(Default)]
struct Queue {
    version: Option<u64>,
    plans: HashMap<BucketId, (BucketSettingKey, Option<SnapshotSchedule>)>,
    /// By the wall time in ms at which the last slot that was seen ends.
    by_end: BTreeSet<(u64, BucketId)>,
    /// The wall time of the last tick.
    now_ms: u64,
}

impl Queue {
    /// Returns the buckets whose slot may have changed since the last call.
    fn advance(&mut self, now_ms: u64) -> Vec<BucketId> {
        let is_set_back = now_ms < std::mem::replace(&mut self.now_ms, now_ms);
        let mut ended = Vec::new();
        while self
            .by_end
            .first()
            .is_some_and(|it| is_set_back || it.0 <= now_ms)
        {
            ended.extend(self.by_end.pop_first().map(|it| it.1));
        }
        for id in &ended {
            let plan = self.plans.get(id).and_then(|it| it.1);
            let end_ms = plan.map_or(u64::MAX, |it| schedule::slot_end_ms(&it, now_ms));
            self.by_end.insert((end_ms, *id));
        }
        ended
    }

    fn turn(&self, id: BucketId) -> Option<(BucketSettingKey, Option<Turn>)> {
        let (key, plan) = self.plans.get(&id)?;
        let turn = plan.map(|it| (it, schedule::slot(&it, self.now_ms)));
        Some((key.clone(), turn))
    }
}

pub(crate) struct Scheduler {
    runner: Arc<Runner>,
    queue: Queue,
    buckets: HashMap<BucketId, Progress>,
    /// The buckets that each tick visits: those that fail, or may have a surplus.
    unsettled: BTreeSet<BucketId>,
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
            queue: Queue::default(),
            buckets: HashMap::new(),
            unsettled: BTreeSet::new(),
        }
    }

    async fn pass(&mut self) -> Result<()> {
        let leader = self.runner.leader.clone();
        self.reload().await?;
        self.unsettled
            .extend(self.queue.advance(leader.clock.wall_ms()));
        let turns = self.unsettled.iter().filter_map(|id| self.queue.turn(*id));
        let (turns, now, mut due) = (Vec::from_iter(turns), leader.now(), Vec::new());
        for (key, turn) in &turns {
            let progress = self.progress(key);
            let is_due = match &progress.failure {
                _ if progress.turn != *turn => true,
                Some(failure) => now >= failure.last + RETRY,
                None => turn.is_none(),
            };
            if is_due {
                (progress.turn, progress.may_have_surplus) = (*turn, true);
                due.push(key.clone());
            }
        }
        let most = match leader.common_layout().has(Feature::SharedCheckpoints) {
            true => MAX_BUCKETS,
            false => MAX_UNSHARED_BUCKETS,
        };
        for keys in due.chunks(most) {
            // One bucket can fail the command, for example by an hsynced file whose datanodes are down.
            let mut left = vec![keys];
            while let Some(keys) = left.pop() {
                if !self.take(keys).await && keys.len() > 1 {
                    left.extend(keys.chunks(keys.len().div_ceil(SPLIT)));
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
        let (now, mut overdue) = (leader.now(), Vec::new());
        self.unsettled.retain(|id| {
            self.buckets.get_mut(id).is_some_and(|progress| {
                overdue.extend(progress.end_pass(now));
                progress.failure.is_some() || progress.may_have_surplus
            })
        });
        leader.schedules.record(overdue, now);
        Ok(())
    }

    /// Reads the schedules if a setting has changed, or one was unreadable. The next tick then looks at all.
    async fn reload(&mut self) -> Result<()> {
        let leader = &self.runner.leader;
        let version = Some(leader.state.store()?.settings_version());
        if self.queue.version == version {
            return Ok(());
        }
        let plans = leader.read(move |store| {
            let (rows, mut plans) = (&store.view(), HashMap::new());
            let mut is_complete = true;
            for key in tables::BUCKET_SETTING.scan_keys(rows, &schedule::all(), usize::MAX)? {
                let plan = schedule::find(rows, &key);
                is_complete &= plan.is_ok();
                plans.insert(key.bucket, (key, plan.ok().flatten()));
            }
            Ok((plans, is_complete))
        });
        let (plans, is_complete) = plans.await?;
        self.buckets.retain(|id, _| plans.contains_key(id));
        self.queue = Queue {
            version: version.filter(|_| is_complete),
            by_end: plans.keys().map(|id| (0, *id)).collect(),
            plans,
            now_ms: 0,
        };
        Ok(())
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
    fn a_tick_visits_only_the_schedules_whose_slot_has_ended() {
        let mut queue = Queue::default();
        for (id, interval_ms) in [(1, 10_000), (2, 60_000)] {
            let plan = SnapshotSchedule {
                interval_ms,
                keep: 1,
                ..SnapshotSchedule::default()
            };
            let key = BucketSettingKey::new(0, Default::default(), BucketId(id));
            queue.plans.insert(key.bucket, (key, Some(plan)));
            queue.by_end.insert((0, BucketId(id)));
        }
        let visits = [1, 9, 10, 11, 60, 61, 30].map(|it| queue.advance(it * 1000).len());
        assert_eq!(visits, [2, 0, 1, 0, 2, 0, 2]);
    }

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
