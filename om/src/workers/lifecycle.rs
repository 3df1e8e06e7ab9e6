//! Passes over the buckets that have lifecycle rules, and proposes the actions that are due.

use std::sync::Arc;
use std::time::Duration;

use ozone_common::metric;
use ozone_common::worker::{Next, WorkError, Worker};
use ozone_kv::EncodeKey;
use ozone_macros::boxed_async;
use ozone_proto::monitor::lifecycle_stall::{Cause, Failure};
use ozone_proto::namespace::{ApplyLifecycleRequest, BucketRow};
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;
use ozone_proto::settings::SettingKind;
use ozone_tables::{BucketKey, BucketSettingKey, UploadKey};
use tokio_util::sync::CancellationToken;

use crate::error::{OmError, Result, refuse};
use crate::request::runner::Runner;
use crate::state::lifecycle::scan::{PAGE, Scan};
use crate::state::lifecycle::{self, SCHEME, Schedule};
use crate::state::message::internal_request;
use crate::state::namespace;
use crate::tables;

/// How far the leader's clock may be ahead of SCM's.
const MAX_LEAD: Duration = Duration::from_secs(15 * 60);
/// The shortest pause after a stalled pass.
const RETRY: Duration = Duration::from_secs(10);

pub(crate) struct LifecycleWorker {
    pub(crate) runner: Arc<Runner>,
    pub(crate) is_enabled: bool,
    pub(crate) interval: Duration,
    pub(crate) day: Duration,
}

#[boxed_async]
impl Worker for LifecycleWorker {
    fn name(&self) -> String {
        "lifecycle".to_owned()
    }

    async fn work(&mut self, gate: &CancellationToken) -> Result<Next, WorkError> {
        let stall = gate
            .run_until_cancelled(self.pass())
            .await
            .transpose()?
            .flatten();
        let has_scanned = matches!(stall, Some(Cause::Failure(_)));
        let leader = &self.runner.leader;
        let pause = match leader.lifecycle.record(stall, leader.now()) {
            None => self.interval,
            Some(age) if has_scanned => age.max(RETRY),
            Some(_) => RETRY,
        };
        Ok(Next::After(pause.min(self.interval)))
    }
}

impl LifecycleWorker {
    /// Returns why rules were left out, if any were.
    async fn pass(&self) -> Result<Option<Cause>> {
        let leader = &self.runner.leader;
        if !leader.read(lifecycle::is_in_use).await? {
            return Ok(None);
        }
        if !self.is_enabled {
            return Ok(Some(Cause::Disabled(true)));
        }
        let expiry = leader.expiry.clone();
        Ok(
            match leader.read(move |rows| expiry.doubt_ms(rows)).await? {
                0 => self.visit_all().await?.map(Cause::Failure),
                doubt_ms => Some(Cause::ClockPauseMs(doubt_ms)),
            },
        )
    }

    /// Returns the first failure. It does not hold up the other buckets.
    async fn visit_all(&self) -> Result<Option<Failure>> {
        let mut failure = None;
        let (leader, day_ms) = (self.runner.leader.clone(), self.day.as_millis() as u64);
        let mut last: Option<BucketSettingKey> = None;
        loop {
            let keys = BucketSettingKey::of_kind(SettingKind::Lifecycle).after(&last);
            let next = leader.read(move |rows| tables::BUCKET_SETTING.scan_keys(rows, &keys, 1));
            let Some(key) = next.await?.pop() else {
                return Ok(failure);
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
            let path = format!("/{}/{}", bucket.volume, bucket.name);
            if let Err(error) = self.visit(bucket, schedule).await {
                tracing::warn!(bucket = path, %error, "cannot carry out lifecycle rules: the next pass retries");
                failure.get_or_insert(Failure {
                    bucket: path,
                    error: error.message(),
                });
            }
        }
    }

    async fn visit(&self, bucket: BucketRow, mut schedule: Schedule) -> Result<()> {
        if schedule.has_transitions()
            && let Err(error) = self.runner.leader.blocks.check_datanodes(SCHEME).await
        {
            schedule.drop_transitions();
            return self.carry_out(bucket, schedule).await.and(Err(error));
        }
        self.carry_out(bucket, schedule).await
    }

    async fn carry_out(&self, bucket: BucketRow, schedule: Schedule) -> Result<()> {
        let leader = &self.runner.leader;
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
        if !schedule.has_aborts() {
            return Ok(());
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
    async fn run(&self, request: ApplyLifecycleRequest) -> Result<usize> {
        // Read first, so that a slow reply cannot look like a lead.
        let own_ms = self.runner.leader.moment().wall_ms;
        let scm_ms = self.runner.leader.blocks.scm_time_ms().await?;
        check_lead(own_ms, scm_ms)?;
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

/// Refuses a clock that is far ahead. With a second host, this finds smaller errors than the replicated clock.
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
