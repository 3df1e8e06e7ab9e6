//! Passes over the buckets that have lifecycle rules, and proposes the actions that are due.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use ozone_common::metric;
use ozone_common::worker::{Next, WorkError, Worker};
use ozone_kv::EncodeKey;
use ozone_proto::namespace::{ApplyLifecycleRequest, BucketRow};
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;
use ozone_proto::settings::SettingKind;
use ozone_tables::{BucketKey, BucketSettingKey, UploadKey};
use tokio_util::sync::CancellationToken;

use super::SteadyClock;
use crate::error::{OmError, Result, refuse};
use crate::request::runner::Runner;
use crate::state::lifecycle::scan::{PAGE, Scan};
use crate::state::lifecycle::{SCHEME, Schedule};
use crate::state::message::internal_request;
use crate::state::namespace;
use crate::tables;

/// How far the leader's clock may be ahead of SCM's.
const MAX_LEAD: Duration = Duration::from_secs(15 * 60);

pub(crate) struct LifecycleWorker {
    runner: Arc<Runner>,
    interval: Duration,
    day: Duration,
    steady_clock: SteadyClock,
    /// Monotonic time, not before the start of `steady_clock`.
    started: Duration,
}

#[async_trait]
impl Worker for LifecycleWorker {
    fn name(&self) -> String {
        "lifecycle".to_owned()
    }

    async fn work(&mut self, gate: &CancellationToken) -> Result<Next, WorkError> {
        gate.run_until_cancelled(self.pass()).await.transpose()?;
        Ok(Next::After(self.interval))
    }
}

impl LifecycleWorker {
    pub(crate) fn new(runner: Arc<Runner>, interval: Duration, day: Duration) -> Self {
        let steady_clock = SteadyClock::new(&*runner.leader.clock);
        Self {
            started: runner.leader.now(),
            steady_clock,
            runner,
            interval,
            day,
        }
    }

    /// Gives the operator a day to correct a clock that has jumped.
    fn trusts_clock(&mut self) -> bool {
        let leader = &self.runner.leader;
        let observed = leader.now().saturating_sub(self.started);
        self.steady_clock.steady_for(&*leader.clock) >= observed.min(self.day)
    }

    async fn pass(&mut self) -> Result<()> {
        // The day after a jump begins now, even if no action is due.
        self.trusts_clock();
        let (leader, day_ms) = (self.runner.leader.clone(), self.day.as_millis() as u64);
        let mut last: Option<BucketSettingKey> = None;
        loop {
            let keys = BucketSettingKey::of_kind(SettingKind::Lifecycle).after(&last);
            let next = leader.read(move |rows| tables::BUCKET_SETTING.scan_keys(rows, &keys, 1));
            let Some(key) = next.await?.pop() else {
                return Ok(());
            };
            last = Some(key.clone());
            let found = leader.read(move |rows| {
                let bucket = namespace::bucket_by_id(rows, key.volume, key.bucket)?;
                bucket
                    .map(|bucket| Ok((Schedule::of(rows, &bucket, day_ms)?, bucket)))
                    .transpose()
            });
            let Some((schedule, bucket)) = found.await? else {
                continue;
            };
            let path = format!("{}/{}", bucket.volume, bucket.name);
            match self.visit(bucket, schedule).await {
                Err(error) if error.is_refusal() => {
                    tracing::warn!(bucket = path, %error, "cannot carry out lifecycle rules: the next pass retries");
                }
                outcome => outcome?,
            }
        }
    }

    async fn visit(&mut self, bucket: BucketRow, mut schedule: Schedule) -> Result<()> {
        let leader = self.runner.leader.clone();
        if schedule.has_transitions()
            && let Err(error) = leader.check_scheme(SCHEME).await
        {
            tracing::warn!(bucket = bucket.name, %error, "lifecycle transitions are postponed");
            schedule.drop_transitions();
        }
        let mut request = ApplyLifecycleRequest {
            volume: bucket.volume.clone(),
            bucket: bucket.name.clone(),
            day_ms: self.day.as_millis() as u64,
            may_transition: schedule.has_transitions(),
            ..Default::default()
        };
        let (bucket, schedule) = (Arc::new(bucket), Arc::new(schedule));
        for prefix in schedule.prefixes() {
            let mut scan = Scan::new(prefix);
            while !scan.is_done() {
                let (bucket, schedule, now) = (bucket.clone(), schedule.clone(), leader.moment());
                let page = leader.read(move |store| {
                    Ok((
                        scan.next_page(&store.view(), &bucket, &schedule, now)?,
                        scan,
                    ))
                });
                (request.candidates, scan) = page.await?;
                while !request.candidates.is_empty() {
                    let taken = self.run(request.clone()).await?;
                    request.candidates.drain(..taken);
                }
            }
        }
        let mut last: Option<UploadKey> = None;
        loop {
            let keys = BucketKey::of_row(&bucket).uploads("").after(&last);
            let page = leader
                .read(move |rows| tables::MULTIPART_INFO.scan(rows, &keys, PAGE))
                .await?;
            for (key, upload) in &page {
                last = Some(key.clone());
                if schedule.aborts(upload, leader.moment()) {
                    // An upload can have thousands of parts, so each gets its own command.
                    request.upload = key.encode().into();
                    self.run(request.clone()).await?;
                }
            }
            if page.len() < PAGE {
                return Ok(());
            }
        }
    }

    /// Returns the number of candidates that the command has taken.
    async fn run(&mut self, request: ApplyLifecycleRequest) -> Result<usize> {
        // Read first, so that a slow reply cannot look like a lead.
        let own_ms = self.runner.leader.moment().wall_ms;
        let scm_ms = self.runner.leader.blocks.scm_time_ms().await?;
        check_lead(own_ms, scm_ms)?;
        if !self.trusts_clock() {
            return Err(refuse::invalid(
                "the clock of this OM has jumped within the last day: check it",
            ));
        }
        let response = Box::pin(
            self.runner
                .run(internal_request(Body::ApplyLifecycle(request)).into()),
        )
        .await;
        let Some(Reply::ApplyLifecycle(done)) = &response.body else {
            return Err(OmError::refused(response.status(), response.message()));
        };
        for (action, count) in [
            ("expire", done.expired),
            ("transition", done.transitioned),
            ("abort", done.aborted),
        ] {
            metrics::counter!(metric::OM_LIFECYCLE_ACTIONS, "action" => action)
                .increment(count.into());
        }
        Ok(done.taken as usize)
    }
}

/// Refuses a clock that is far ahead. If it was so before the takeover, this worker has seen no jump.
fn check_lead(own_ms: u64, scm_ms: u64) -> Result<()> {
    let lead = Duration::from_millis(own_ms.saturating_sub(scm_ms));
    if lead > MAX_LEAD {
        return Err(refuse::invalid(format!(
            "the clock of this OM is {} s ahead of SCM's: check both",
            lead.as_secs()
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::check_lead;

    #[test]
    fn only_a_clock_far_ahead_of_scm_stops_the_rules() {
        assert!(check_lead(3_600_000, 0).is_err());
        assert!(check_lead(60_000, 0).is_ok());
        assert!(check_lead(0, 3_600_000).is_ok());
    }
}
