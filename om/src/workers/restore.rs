//! Advances the jobs of restores and clones, by one command each in turn.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::FutureExt;
use ozone_common::worker::{Next, WorkError, Worker};
use ozone_kv::Keys;
use ozone_macros::boxed_async;
use ozone_proto::ids::BucketId;
use ozone_proto::om::Status;
use ozone_proto::om::om_request::Body;
use ozone_proto::restore::{AdvanceRestoreRequest, RestoreJob, RestorePhase};
use tokio_util::sync::CancellationToken;

use crate::error::{OmError, Result};
use crate::ops::snapshot::restore::{job, plan};
use crate::request::runner::Runner;
use crate::state::content::packing_queue;
use crate::state::message::internal_request;
use crate::state::snapshots;
use crate::tables;

/// A job fails after this many failures in a row. Fewer may be races with clients.
const MAX_FAILURES: u32 = 8;
/// How long a clone waits for the packing of its source, which needs datanodes. It then copies the inline data.
const PACKING_PATIENCE: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Pacing of a job that waits for a mount.
const POSTPONEMENT: Duration = Duration::from_secs(1);

/// After a failure, commands begin again with one entry, so that all entries before a refused one are restored.
struct Pace {
    postponed_until: Duration,
    entries: usize,
    failures: u32,
    /// The monotonic time at which this leader took up the job.
    since: Duration,
}

pub(crate) struct Restorer(pub(crate) Arc<Runner>);

#[boxed_async]
impl Worker for Restorer {
    fn name(&self) -> String {
        "restore".to_owned()
    }

    async fn work(&mut self, gate: &CancellationToken) -> Result<Next, WorkError> {
        gate.run_until_cancelled(self.run()).await.transpose()?;
        Ok(Next::Now)
    }
}

impl Restorer {
    /// Returns when all jobs have ended and a new one has begun.
    async fn run(&self) -> Result<()> {
        let due = &self.0.leader.restore_due;
        let mut jobs = BTreeMap::new();
        self.add_running(&mut jobs).await?;
        while !jobs.is_empty() {
            for (bucket, mut pace) in std::mem::take(&mut jobs) {
                let found = self.0.leader.read(move |rows| job::find(rows, bucket));
                if let Some(job) = found.await?.filter(RestoreJob::is_running) {
                    Box::pin(self.advance(&job, &mut pace)).await?;
                    jobs.insert(bucket, pace);
                }
            }
            if due.notified().now_or_never().is_some() {
                self.add_running(&mut jobs).await?;
            }
        }
        due.notified().await;
        Ok(())
    }

    async fn add_running(&self, jobs: &mut BTreeMap<BucketId, Pace>) -> Result<()> {
        let running = self.0.leader.read(|rows| {
            let mut running = Vec::new();
            tables::RESTORE.for_each(rows, Keys::all(), |key, job| {
                running.extend(job.is_running().then_some(key.bucket));
                Ok(())
            })?;
            Ok(running)
        });
        for bucket in running.await? {
            jobs.entry(bucket).or_insert(Pace {
                entries: plan::MAX_ENTRIES,
                failures: 0,
                postponed_until: Duration::ZERO,
                since: self.0.leader.now(),
            });
        }
        Ok(())
    }

    /// Whether the job is a new clone whose source has inline data, which cannot be shared. Hastens its packing.
    async fn awaits_packing(&self, job: &RestoreJob, pace: &Pace) -> Result<bool> {
        let (leader, source) = (&self.0.leader, job.source_root());
        if job.is_in_place() || job.sequence > 0 || leader.now() > pace.since + PACKING_PATIENCE {
            return Ok(false);
        }
        let pending = leader.read(move |rows| {
            packing_queue::pending_in(
                rows,
                &snapshots::at(rows, source.bucket(), source.snapshot)?,
            )
        });
        let Some(due_ms) = pending.await? else {
            return Ok(false);
        };
        leader.pack_until_ms.fetch_max(due_ms, Ordering::Relaxed);
        Ok(true)
    }

    async fn advance(&self, job: &RestoreJob, pace: &mut Pace) -> Result<()> {
        if self.0.leader.now() < pace.postponed_until || self.awaits_packing(job, pace).await? {
            self.0.leader.clock.sleep(POLL_INTERVAL).await;
            return Ok(());
        }
        let Err(error) = self.try_advance(job, pace).await else {
            (pace.entries, pace.failures) = (plan::MAX_ENTRIES.min(pace.entries * 2), 0);
            return Ok(());
        };
        if matches!(error.status(), Status::NotLeader | Status::RatisError) {
            return Err(error);
        }
        if matches!(error.status(), Status::Timeout | Status::Busy) {
            // A mount has not sent its changes yet, or a deleted tree awaits its purge.
            pace.postponed_until = self.0.leader.now() + POSTPONEMENT;
            return Ok(());
        }
        tracing::debug!(%error, bucket = job.bucket, "a command of a restore has failed");
        (pace.entries, pace.failures) = (1, pace.failures + 1);
        if pace.failures < MAX_FAILURES {
            return Ok(());
        }
        let error = with_remedy(&error, job);
        self.propose(AdvanceRestoreRequest {
            error,
            ..plan::last(job)
        })
        .await
    }

    async fn try_advance(&self, job: &RestoreJob, pace: &Pace) -> Result<()> {
        let leader = &self.0.leader;
        let (planned, state, bounds) = (
            job.clone(),
            leader.state.clone(),
            (leader.moment(), pace.entries),
        );
        let mut command = leader
            .read(move |store| plan::next(&planned, &state.checkpoints, &store.view(), bounds))
            .await?;
        if job.phase() == RestorePhase::Move && pace.failures > 1 {
            // The move is refused by itself. A later phase copies the entry.
            (command.steps, command.counts) = (Vec::new(), job.counts);
        }
        self.propose(command).await
    }

    async fn propose(&self, command: AdvanceRestoreRequest) -> Result<()> {
        if !command.error.is_empty()
            && command
                .cursor
                .as_ref()
                .is_some_and(|it| it.phase() == RestorePhase::Finish)
        {
            tracing::info!(
                volume = command.volume,
                bucket = command.bucket,
                reason = command.error,
                "a restore or a clone is incomplete"
            );
        }
        let request = internal_request(Body::AdvanceRestore(command));
        let response = Box::pin(self.0.run(request.into())).await;
        match response.success() {
            true => Ok(()),
            false => Err(OmError::refused(response.status(), response.message())),
        }
    }
}

/// The messages about quotas are those of a single write, and lack a remedy for the job.
fn with_remedy(error: &OmError, job: &RestoreJob) -> String {
    let remedy = match (error.status(), job.is_in_place()) {
        (Status::QuotaExceeded, true) => "Raise that quota, and restore again",
        (Status::QuotaExceeded, false) => {
            "Give the clone a larger --space-quota or --namespace-quota, or raise the quota of its owner"
        }
        (Status::CrossDevice, true) => "Or clear those quotas, and restore again",
        (Status::QuotaError, true) => "A further restore does that",
        _ => return error.message(),
    };
    format!("{}. {remedy}", error.message().trim_end_matches('.'))
}
