//! Removes the kept files that have expired, or that must give way (docs/design/metadata.md).

use std::sync::Arc;
use std::time::Duration;

use ozone_common::worker::{Next, WorkError, Worker};
use ozone_kv::Keys;
use ozone_macros::boxed_async;
use ozone_om_schema::FileId;
use ozone_proto::ids::VolumeId;
use ozone_proto::namespace::{Amount, DropKeptFiles, OrphanRow, PurgeRequest, Shortage};
use ozone_proto::om::om_request::Body;
use tokio_util::sync::CancellationToken;

use crate::error::Result;
use crate::ops::operation::Proposer;
use crate::request::runner::Runner;
use crate::state::content::block_usage;
use crate::state::message::internal_request;
use crate::state::namespace;
use crate::state::namespace::kept_files::space::{Census, Tally};
use crate::state::namespace::kept_files::surplus;
use crate::tables;

/// The shortest pause between two rounds.
const INTERVAL: Duration = Duration::from_secs(1);
/// A pause is this many times as long as the search before it, which reads a few rows for each bucket with kept files.
const REST: u32 = 50;
/// A page of the census is followed by a pause that is this many times as long.
const CENSUS_REST: u32 = 20;
/// The longest pause of the search, which finds nothing new without a command or an expiry.
const MAX_PAUSE: Duration = Duration::from_secs(60);
/// The datanodes take about this long to free the space of one step, and to report it.
const STEP_INTERVAL: Duration = Duration::from_secs(5);
/// Kept files leave this fraction (1/n) of the cluster free, and a step frees as much.
const FREE_SHARE: u64 = 100;
/// A step for the OM's own disk removes this fraction (1/n) of the entries.
const ENTRY_SHARE: u64 = 10;

/// Bounds the kept files of all buckets.
pub(crate) struct KeptFileCleanup {
    runner: Arc<Runner>,
    /// The indexes of the last command before the last search, and before the last look at the disks.
    searched: u64,
    measured: u64,
    /// The monotonic times of the next search without a command, and of the next step for space.
    expiry_due: Duration,
    step_due: Duration,
    /// No search begins before this monotonic time.
    rest_end: Duration,
    /// The buckets with kept files, and the sum of those.
    buckets: Vec<FileId>,
    total: Amount,
    /// The running measurement of the space that kept files would free, with `total.space` at its start.
    census: Option<(Census, u64)>,
    /// `searched` at the start of the last census, and the monotonic time before which no page of one begins.
    counted: u64,
    census_due: Duration,
}

#[boxed_async]
impl Worker for KeptFileCleanup {
    fn name(&self) -> String {
        "kept-file-cleanup".to_owned()
    }

    async fn work(&mut self, gate: &CancellationToken) -> Result<Next, WorkError> {
        let leader = &self.runner.leader;
        let (began, index) = (leader.now(), leader.state.position().index);
        let mut has_worked = false;
        if began >= self.rest_end && (index != self.searched || began >= self.expiry_due) {
            has_worked = self.search(gate).await?;
            self.searched = index;
            // Only the search rests, because a writer at a full disk waits for the next step.
            let spent = self.runner.leader.now().saturating_sub(began);
            if !has_worked {
                self.rest_end = began + (spent * REST).min(MAX_PAUSE);
            }
        }
        if self.total.names > 0 && began >= self.step_due {
            let claimed = self.runner.leader.space_pressure.take_claim();
            // Without a command, no client is writing.
            if claimed > 0 || std::mem::replace(&mut self.measured, index) != index {
                self.make_room(claimed, gate).await?;
            }
        }
        if began >= self.census_due && (self.census.is_some() || self.counted != self.searched) {
            self.measure_space().await?;
        }
        Ok(match has_worked {
            true => Next::Now,
            false => Next::Tick(INTERVAL),
        })
    }
}

impl KeptFileCleanup {
    pub(crate) fn new(runner: Arc<Runner>) -> Self {
        Self {
            runner,
            searched: 0,
            measured: 0,
            expiry_due: Duration::ZERO,
            step_due: Duration::ZERO,
            rest_end: Duration::ZERO,
            buckets: Vec::new(),
            total: Amount::default(),
            census: None,
            counted: 0,
            census_due: Duration::ZERO,
        }
    }

    /// Removes a page of each scope that has a surplus. Returns whether a page was full.
    async fn search(&mut self, gate: &CancellationToken) -> Result<bool> {
        let runner = self.runner.clone();
        let leader = &runner.leader;
        let all = leader.read(|rows| tables::KEPT_USAGE.scan(rows, &Keys::all(), usize::MAX));
        let all = all.await?;
        let buckets = all
            .iter()
            .filter(|(key, _)| key.scope.object == key.scope.bucket.root());
        self.buckets = buckets.clone().map(|(key, _)| key.scope).collect();
        self.total = buckets.fold(Amount::default(), |sum, (_, it)| {
            sum + it.amount.unwrap_or_default()
        });
        leader.space_pressure.set_kept(self.total.space);
        self.expiry_due = leader.now() + MAX_PAUSE;
        let mut has_more = false;
        for (key, usage) in all.into_iter().take_while(|_| !gate.is_cancelled()) {
            let page = self.surplus(VolumeId(usage.volume_id), key.scope).await?;
            has_more |= page.keys.len() == surplus::PAGE;
            self.remove(page).await?;
        }
        Ok(has_more)
    }

    /// Returns the next entries of a scope that must go.
    async fn surplus(&mut self, volume: VolumeId, scope: FileId) -> Result<DropKeptFiles> {
        let leader = &self.runner.leader;
        let (expiry, is_bucket) = (leader.expiry.clone(), scope.object == scope.bucket.root());
        let found = leader.read(move |store| {
            let rows = &store.view();
            let bucket = namespace::bucket_by_id(rows, volume, scope.bucket)?;
            let Some((bucket, setting)) = bucket.and_then(|it| Some((it.clone(), it.undelete?)))
            else {
                return Ok((surplus::expired(rows, scope, i64::MAX)?.0, None));
            };
            let (retention, mut wait) = (Duration::from_millis(setting.retention_ms), None);
            if is_bucket && let Some(cutoff_ms) = expiry.cutoff(rows, retention)? {
                let (page, next_ms) = surplus::expired(rows, scope, cutoff_ms)?;
                if !page.keys.is_empty() {
                    return Ok((page, None));
                }
                // A leader may be able to prove an age only after it has run for that long.
                wait = next_ms.map(|it| Duration::from_millis(it.abs_diff(cutoff_ms)));
            }
            let page = surplus::beyond_limits(rows, &bucket, scope)?;
            Ok((
                page.unwrap_or_default(),
                Some(wait.unwrap_or(retention).min(retention)),
            ))
        });
        let (page, wait) = found.await?;
        if let Some(wait) = wait {
            self.expiry_due = self.expiry_due.min(leader.now() + wait);
        }
        Ok(page)
    }

    /// Measures one page of the space that kept files would free, for `df`.
    async fn measure_space(&mut self) -> Result<()> {
        let leader = &self.runner.leader;
        let began = leader.now();
        if self.census.is_none() {
            self.counted = self.searched;
        }
        let new = || (Census::default(), self.total.space);
        let (mut census, kept) = self.census.take().unwrap_or_else(new);
        if self.total.space == 0 {
            leader.space_pressure.set_freeable(0, 0);
            return Ok(());
        }
        let page = leader.read(move |store| Ok((census.advance(&store.view())?, census)));
        match page.await? {
            (Some(space), _) => leader.space_pressure.set_freeable(space, kept),
            (None, census) => self.census = Some((census, kept)),
        }
        self.census_due = began + (leader.now().saturating_sub(began) * CENSUS_REST).min(MAX_PAUSE);
        Ok(())
    }

    /// Removes the oldest entries of the cluster if its disks are nearly full, or if a writer has `claimed` bytes of them.
    async fn make_room(&mut self, claimed: u64, gate: &CancellationToken) -> Result<()> {
        let leader = &self.runner.leader;
        let mut excess = Amount::default();
        // The entries must go before the OM begins to refuse writes.
        if leader.group.is_short_of_space() {
            excess.names = self.total.names.div_ceil(ENTRY_SHARE);
        }
        self.step_due = leader.now() + STEP_INTERVAL;
        // The search must go on while SCM is down.
        if self.total.space > 0
            && let Ok(Ok(space)) =
                tokio::time::timeout(STEP_INTERVAL, leader.blocks.stat_fs()).await
        {
            let totals = leader.read_cached(|rows| block_usage::totals(rows)).await?;
            let garbage = leader.space_pressure.reclaimable(&totals, false);
            let free = space.available + leader.default_replication.stored_bytes(garbage);
            let step = space.capacity / FREE_SHARE;
            if free < step || claimed > 0 {
                excess.space = step.max(claimed);
                leader.space_pressure.give_way(leader.now());
            }
        }
        // A step goes on past the files that free nothing, because a writer may be waiting for it.
        let mut tally = Tally::default();
        while excess != Amount::default() && !gate.is_cancelled() {
            let scopes = self.buckets.clone();
            let found = leader.read(move |store| {
                let rows = &store.view();
                let space_of = |orphan: &OrphanRow| tally.add(rows, orphan);
                let found = surplus::oldest(rows, &scopes, excess, Shortage::Space, space_of)?;
                Ok((found, tally))
            });
            let ((page, freed), advanced) = found.await?;
            tally = advanced;
            if page.keys.is_empty() {
                break;
            }
            self.remove(page).await?;
            excess = excess - freed;
        }
        Ok(())
    }

    async fn remove(&self, page: DropKeptFiles) -> Result<()> {
        if !page.keys.is_empty() {
            let request = PurgeRequest {
                kept_files: Some(page),
                ..Default::default()
            };
            self.runner
                .propose(internal_request(Body::Purge(request)))
                .await?;
        }
        Ok(())
    }
}
