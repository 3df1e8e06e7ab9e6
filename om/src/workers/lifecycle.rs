//! Passes over the buckets that have lifecycle rules, and proposes the actions that are due.
//!
//! Buckets take turns, so a pass over a large one can outlast several passes over the others.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ozone_common::worker::{Next, WorkError, Worker};
use ozone_kv::EncodeKey;
use ozone_macros::boxed_async;
use ozone_om_schema::{BucketKey, BucketSettingKey, UploadKey};
use ozone_proto::ids::BucketId;
use ozone_proto::monitor::lifecycle_stall::{Cause, Failure};
use ozone_proto::namespace::{ApplyLifecycleRequest, ApplyLifecycleResponse, BucketRow};
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;
use ozone_proto::settings::SettingKind;
use ozone_telemetry::metric;
use tokio_util::sync::CancellationToken;

use crate::error::{OmError, Result, refuse};
use crate::request::runner::Runner;
use crate::state::lifecycle::scan::PAGE;
use crate::state::lifecycle::walk::{Walk, longest_rest_ms};
use crate::state::lifecycle::{SCHEME, Schedule};
use crate::state::message::internal_request;
use crate::state::namespace;
use crate::store::Store;
use crate::tables;

/// How far the leader's clock may be ahead of SCM's.
const MAX_LEAD: Duration = Duration::from_secs(15 * 60);
/// The shortest pause after a stalled pass.
const RETRY: Duration = Duration::from_secs(10);
/// Pages of one bucket in its turn.
const TURN_PAGES: usize = 100;

pub(crate) struct LifecycleWorker {
    runner: Arc<Runner>,
    is_enabled: bool,
    interval: Duration,
    day: Duration,
    buckets: BTreeMap<BucketId, Progress>,
    /// The buckets that need a further turn.
    unfinished: BTreeMap<BucketId, BucketSettingKey>,
    /// The monotonic time at which all buckets get their next turn.
    next_pass: Duration,
    /// Follows the number of keys under rules at the start of each pass.
    longest_rest_ms: u64,
}

/// The scans of one bucket under its present rules.
struct Progress {
    schedule: Arc<Schedule>,
    /// One for each prefix.
    walks: Vec<Walk>,
}

impl Progress {
    fn new(schedule: Schedule) -> Self {
        Self {
            walks: schedule.prefixes().into_iter().map(Walk::new).collect(),
            schedule: Arc::new(schedule),
        }
    }
}

#[boxed_async]
impl Worker for LifecycleWorker {
    fn name(&self) -> String {
        "lifecycle".to_owned()
    }

    async fn work(&mut self, gate: &CancellationToken) -> Result<Next, WorkError> {
        let leader = self.runner.leader.clone();
        let is_pass = self.unfinished.is_empty() || leader.now() >= self.next_pass;
        let round = gate.run_until_cancelled(self.round(is_pass)).await;
        let stall = round.transpose()?.flatten();
        if is_pass || stall.is_some() {
            let has_scanned = matches!(stall, Some(Cause::Failure(_)));
            let pause = match leader.lifecycle.record(stall, leader.now()) {
                None => self.interval,
                Some(age) if has_scanned => age.max(RETRY),
                Some(_) => RETRY,
            };
            let next = leader.now() + pause.min(self.interval);
            // The turns of one stalled bucket must not postpone the others.
            self.next_pass = if is_pass {
                next
            } else {
                next.min(self.next_pass)
            };
        }
        Ok(match self.unfinished.is_empty() {
            true => Next::After(self.next_pass.saturating_sub(leader.now())),
            false => Next::Now,
        })
    }
}

impl LifecycleWorker {
    /// `day` is the length of a day in rules.
    pub(crate) fn new(
        runner: Arc<Runner>,
        is_enabled: bool,
        interval: Duration,
        day: Duration,
    ) -> Self {
        Self {
            runner,
            is_enabled,
            interval,
            day,
            buckets: BTreeMap::new(),
            unfinished: BTreeMap::new(),
            next_pass: Duration::ZERO,
            longest_rest_ms: 0,
        }
    }

    /// Gives a turn to each bucket in a pass, or else to the unfinished ones. Returns why rules were left out, if any were.
    async fn round(&mut self, is_pass: bool) -> Result<Option<Cause>> {
        let leader = self.runner.leader.clone();
        let unfinished = std::mem::take(&mut self.unfinished);
        let keys = match is_pass {
            true => {
                let all = BucketSettingKey::of_kind(SettingKind::Lifecycle);
                let scan =
                    move |rows: &Store| tables::BUCKET_SETTING.scan_keys(rows, &all, usize::MAX);
                let keys = leader.read(scan).await?;
                let present = BTreeSet::from_iter(keys.iter().map(|key| key.bucket));
                self.buckets.retain(|id, _| present.contains(id));
                let walks = self.buckets.values().flat_map(|it| &it.walks);
                self.longest_rest_ms =
                    longest_rest_ms(walks.map(Walk::pages).sum(), self.day.as_millis() as u64);
                keys
            }
            false => unfinished.into_values().collect(),
        };
        if keys.is_empty() {
            return Ok(None);
        }
        if !self.is_enabled {
            return Ok(Some(Cause::Disabled(true)));
        }
        let expiry = leader.expiry.clone();
        Ok(
            match leader.read(move |rows| expiry.doubt_ms(rows)).await? {
                0 => self.visit_all(keys).await?.map(Cause::Failure),
                doubt_ms => Some(Cause::ClockPauseMs(doubt_ms)),
            },
        )
    }

    /// Returns the first failure. It does not hold up the other buckets.
    async fn visit_all(&mut self, keys: Vec<BucketSettingKey>) -> Result<Option<Failure>> {
        let mut failure = None;
        let (leader, day_ms) = (self.runner.leader.clone(), self.day.as_millis() as u64);
        for key in keys {
            let (volume, id) = (key.volume, key.bucket);
            let found = leader.read(move |rows| {
                let bucket = namespace::bucket_by_id(rows, volume, id)?;
                bucket
                    .map(|bucket| Ok((Schedule::of(rows, &bucket, day_ms)?, bucket)))
                    .transpose()
            });
            let Some((schedule, bucket)) = found.await? else {
                continue;
            };
            let path = format!("/{}/{}", bucket.volume, bucket.name);
            if let Err(error) = self.visit(key, bucket, schedule).await {
                tracing::warn!(bucket = path, %error, "cannot carry out lifecycle rules: the next pass retries");
                failure.get_or_insert(Failure {
                    bucket: path,
                    error: error.message(),
                });
            }
        }
        Ok(failure)
    }

    async fn visit(
        &mut self,
        key: BucketSettingKey,
        bucket: BucketRow,
        mut schedule: Schedule,
    ) -> Result<()> {
        let mut lack = Ok(());
        if schedule.stripes() {
            lack = self.runner.leader.blocks.check_datanodes(SCHEME).await;
        }
        if lack.is_err() {
            schedule.drop_transitions(false);
        }
        let known = self.buckets.remove(&key.bucket);
        let known = known.filter(|it| *it.schedule == schedule);
        let mut progress = known.unwrap_or_else(|| Progress::new(schedule));
        let is_finished = self.take_turn(bucket, &mut progress).await;
        if matches!(is_finished, Ok(false)) {
            self.unfinished.insert(key.bucket, key.clone());
        } else {
            progress.walks.iter_mut().for_each(Walk::restart);
        }
        self.buckets.insert(key.bucket, progress);
        is_finished.and(lack)
    }

    /// Returns whether the pass over the bucket has ended.
    async fn take_turn(&self, bucket: BucketRow, progress: &mut Progress) -> Result<bool> {
        let (leader, schedule) = (&self.runner.leader, &progress.schedule);
        let mut request = ApplyLifecycleRequest {
            volume: bucket.volume.clone(),
            bucket: bucket.name.clone(),
            day_ms: self.day.as_millis() as u64,
            may_transition: schedule.stripes(),
            ..Default::default()
        };
        let (bucket, mut pages) = (Arc::new(bucket), 0..TURN_PAGES);
        for walk in &mut progress.walks {
            while walk.advance(leader.moment().wall_ms, self.longest_rest_ms) {
                if pages.next().is_none() {
                    return Ok(false);
                }
                let (bucket, schedule, now) = (bucket.clone(), schedule.clone(), leader.moment());
                let page = walk.position();
                let page = leader
                    .read(move |store| page.next_page(&store.view(), &bucket, &schedule, now));
                request.candidates = walk.add(page.await?);
                let acted = self.run_all(&mut request).await;
                if !matches!(acted, Ok(true)) {
                    walk.repeat_page();
                }
                acted?;
            }
        }
        self.abort_uploads(&bucket, schedule, request).await?;
        Ok(true)
    }

    /// Takes the candidates from `request`. Returns whether each has had its action.
    async fn run_all(&self, request: &mut ApplyLifecycleRequest) -> Result<bool> {
        let mut has_acted = true;
        while !request.candidates.is_empty() {
            let done = self.run(request.clone()).await?;
            has_acted &= done.expired + done.transitioned >= done.taken;
            request.candidates.drain(..done.taken as usize);
        }
        Ok(has_acted)
    }

    async fn abort_uploads(
        &self,
        bucket: &BucketRow,
        schedule: &Schedule,
        mut request: ApplyLifecycleRequest,
    ) -> Result<()> {
        let leader = &self.runner.leader;
        if !schedule.has_aborts() {
            return Ok(());
        }
        let mut last: Option<UploadKey> = None;
        loop {
            let keys = BucketKey::of_row(bucket).uploads("").after(&last);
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

    async fn run(&self, request: ApplyLifecycleRequest) -> Result<ApplyLifecycleResponse> {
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
        Ok(*done)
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
