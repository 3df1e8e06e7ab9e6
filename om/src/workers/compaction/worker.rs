//! The background worker that serves the queues of compaction. All its state is in the database, so the next leader
//! continues its work.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use ozone_blockio::{BlockConfig, Datanodes, block_replicas};
use ozone_common::ids::BlockId;
use ozone_common::worker::{Next, WorkError, Worker};
use ozone_kv::Keys;
use ozone_macros::boxed_async;
use ozone_om_schema::{FragmentedDueKey, LastCommandKey};
use ozone_proto::hdds::block::Purpose;
use ozone_proto::hdds::datanode::BlockData;
use ozone_proto::namespace::{SettleCompactionRequest, SurveyedBlock, Urgency};
use ozone_rpc::channel::Channels;
use ozone_telemetry::metric;
use parking_lot::Mutex;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::claims::{Claims, Kind, Subject};
use super::copier::Copier;
use super::queue::{MAX_BLOCKS, due_blocks, first_entries};
use super::rewriter::{Batch, Rewriter};
use super::room::{self, Estimate, Room};
use super::unconverted::RepairSearch;
use super::{fragments, unconverted};
use crate::error::Result;
use crate::request::runner::Runner;
use crate::state::compaction::plan::{self, Piece};
use crate::state::compaction::survey;
use crate::state::content::conversion::DESPITE_SNAPSHOTS;
use crate::state::content::{block_usage, resurvey};
use crate::store::View;
use crate::store::rows::Rows;
use crate::tables;

/// Interval between looks at the queues, the delay while space is short, and the pause after a failure.
const INTERVAL: Duration = Duration::from_secs(1);
/// Pacing: the same interval while the conversion of a changed bucket awaits its assignment.
const ASSIGNMENT_INTERVAL: Duration = Duration::from_millis(100);
/// Pacing: a conversion that waits for deletions shows that in its buckets after this time, and then at this interval.
const WAIT_REPORT_INTERVAL: Duration = Duration::from_secs(30);
/// A block with little garbage, or a file with few seams, waits this many delays.
const LATER_DELAYS: u32 = 240;
/// Queue entries read at a time.
const CANDIDATES: usize = 256;
/// Queue entries that one round searches for repairs.
const REPAIR_PAGE: usize = 8192;
/// A survey takes no further block after this many needed bytes. Its blocks are freed only when all are copied.
const BATCH_BYTES: u64 = 256 << 20;
/// The same while space is short.
const SHORT_BATCH_BYTES: u64 = 16 << 20;
/// Maximum factor by which a batch of conversion or defragmentation grows with the cluster.
const MAX_SCALE: usize = 16;
/// Rows that one command of the backfill reads.
const BACKFILL_ROWS: u32 = 1000;

/// The configuration of compaction.
pub(crate) struct Settings {
    /// Whether the worker serves more than requests.
    pub(crate) enabled: bool,
    /// The wait in a queue, during which more of a block can die.
    pub(crate) delay: Duration,
    /// The age at which staged data is cold.
    pub(crate) conversion_delay: Duration,
    /// Bytes written to each datanode in a second.
    pub(crate) rate: u64,
}

/// Trims and rewrites sparse blocks, rewrites fragmented files, and converts data.
pub(crate) struct Compactor {
    runner: Arc<Runner>,
    datanodes: Arc<Datanodes>,
    copier: Arc<Copier>,
    claims: Arc<Claims>,
    rewriter: Arc<Rewriter>,
    settings: Settings,
    /// The bytes that clients had written after the last batch, while requests are queued.
    written: Option<u64>,
    /// While conversions wait for deletions: the monotonic time of the next report of each queue.
    wait_reports: Mutex<BTreeMap<Urgency, Duration>>,
    repair_searches: Mutex<BTreeMap<Urgency, RepairSearch>>,
    /// Ends the batches in flight with the tenure.
    _stop: DropGuard,
}

#[boxed_async]
impl Worker for Compactor {
    fn name(&self) -> String {
        "compaction".to_owned()
    }

    async fn work(&mut self, gate: &CancellationToken) -> Result<Next, WorkError> {
        let next = gate.run_until_cancelled(self.step()).await;
        Ok(next.transpose()?.unwrap_or(Next::Done))
    }
}

impl Compactor {
    pub(crate) fn new(runner: Arc<Runner>, channels: Arc<Channels>, settings: Settings) -> Self {
        if !settings.enabled {
            runner.leader.space_pressure.turn_compaction_off();
        }
        let datanodes = Datanodes::new(BlockConfig::default(), channels);
        let copier = Copier::new(runner.clone(), datanodes.clone(), settings.rate);
        let (claims, stop) = (Arc::<Claims>::default(), CancellationToken::new());
        Self {
            rewriter: Rewriter::new(runner.clone(), copier.clone(), claims.clone(), stop.clone()),
            runner,
            datanodes,
            copier,
            claims,
            settings,
            written: None,
            wait_reports: Mutex::default(),
            repair_searches: Mutex::default(),
            _stop: stop.drop_guard(),
        }
    }

    async fn step(&mut self) -> Result<Next> {
        if self.rewriter.take_failure() {
            self.rewriter.pause(INTERVAL).await;
        }
        let mut claimed = self.claims.subscribe();
        let has_batches = !claimed.borrow().is_empty();
        let is_assigning = self
            .runner
            .leader
            .read_cached(|rows| tables::ASSIGNMENT.any(rows, &Keys::all()))
            .await?;
        if self.round().await? {
            return Ok(Next::Now);
        }
        if is_assigning {
            return Ok(Next::After(ASSIGNMENT_INTERVAL));
        }
        if !has_batches {
            return Ok(Next::Tick(INTERVAL));
        }
        // The end of a batch can make further work due.
        tokio::select! {
            biased;
            _ = claimed.changed() => {}
            () = self.runner.leader.clock.sleep(INTERVAL) => {}
        }
        Ok(Next::Now)
    }

    /// Starts one batch of each queue. Returns false if nothing is due.
    async fn round(&mut self) -> Result<bool> {
        let leader = &self.runner.leader;
        let is_due = |rows: &View<'_>| resurvey::is_due(rows);
        if self.settings.enabled && leader.read_cached(is_due).await? {
            let request = SettleCompactionRequest {
                resurvey: true,
                ..Default::default()
            };
            self.rewriter.settle(request).await?;
        }
        let is_idle = leader.read_cached(|rows| {
            Ok(block_usage::totals(rows)?.backfilled
                && !tables::SPARSE_BLOCK.any(rows, &Keys::all())?
                && !tables::UNCONVERTED_DUE.any(rows, &Keys::all())?
                && !tables::FRAGMENTED_DUE.any(rows, &Keys::all())?)
        });
        if is_idle.await? {
            self.written = None;
            return Ok(false);
        }
        let mut has_worked = self.serve_requests().await?;
        if !self.settings.enabled {
            return Ok(self.serve_conversions().await? || has_worked);
        }
        for urgency in [Urgency::Soon, Urgency::Retry, Urgency::Later] {
            if !self.is_space_short() {
                has_worked |= self.serve_files(urgency).await?;
            }
        }
        has_worked |= self.serve_blocks(Urgency::Soon, false).await?;
        // Retries may fail forever, so they do not put off the last resort.
        let is_last_resort = !has_worked
            && self.is_space_short()
            && self.claims.current().is_empty()
            && self.is_last_resort().await?;
        has_worked |= self.serve_blocks(Urgency::Retry, false).await?;
        has_worked |=
            self.serve_blocks(Urgency::Later, is_last_resort).await? || self.backfill().await?;
        Ok(self.serve_conversions().await? || has_worked)
    }

    /// The change of a bucket counts as a request, so only cold data depends on the setting.
    async fn serve_conversions(&self) -> Result<bool> {
        let mut has_worked = self.convert(Urgency::Soon).await?;
        has_worked |= self.convert(Urgency::Retry).await?;
        has_worked |= self.settings.enabled && self.convert(Urgency::Later).await?;
        Ok(has_worked)
    }

    async fn convert(&self, urgency: Urgency) -> Result<bool> {
        if self.is_held(Kind::Conversion, urgency) {
            return Ok(false);
        }
        let leader = &self.runner.leader;
        let cold_ms = self
            .shortened(self.settings.conversion_delay)
            .max(INTERVAL)
            .as_millis();
        let terms = match urgency {
            Urgency::Requested | Urgency::Soon => (0, CANDIDATES),
            Urgency::Retry => self.terms(urgency),
            Urgency::Later | Urgency::None => {
                (u64::try_from(cold_ms).unwrap_or(u64::MAX), CANDIDATES)
            }
        };
        let (now_ms, claimed) = (leader.clock.wall_ms(), self.claims.current());
        let is_free = move |block| !claimed.has_block(block);
        // An idle worker must not ask SCM for the scale.
        let due = leader.read({
            let is_free = is_free.clone();
            move |store| unconverted::due(&store.view(), urgency, now_ms, terms, is_free)
        });
        let due = due.await?;
        if due.is_empty() {
            return Ok(false);
        }
        let totals = leader.read_cached(|rows| block_usage::totals(rows)).await?;
        let reclaimable = leader.space_pressure.reclaimable(&totals, false);
        let mut room = Room::new(leader.blocks.stat_fs().await, reclaimable);
        let repairs = if room.awaits_deletions() {
            // That lasts as long as backups fail, and one lost disk would destroy a single copy meanwhile.
            let repairs = self.due_repairs(urgency, terms).await?;
            if repairs.is_empty() {
                self.report_wait(urgency, due, room::wait_reason(reclaimable))
                    .await?;
                return Ok(false);
            }
            Some(repairs)
        } else {
            self.wait_reports.lock().clear();
            None
        };
        let step = room.step();
        let (budget, scale) = (step.min(self.budget()), self.scale(urgency).await);
        let state = leader.state.clone();
        // Without surveys, snapshots never release the blocks that their data has left.
        let snapshots_follow = self.settings.enabled;
        let found = leader.read(move |store| {
            let (rows, (wait_ms, entries)) = (store.view(), terms);
            let scaled = (wait_ms, entries * scale);
            let due = match repairs {
                Some(repairs) => repairs,
                None => unconverted::due(&rows, urgency, now_ms, scaled, is_free)?,
            };
            let mut batch = unconverted::collect(&rows, &due, step.min(budget * scale as u64))?;
            if batch.is_partial() && scale > 1 {
                batch = unconverted::collect(&rows, &due[..entries.min(due.len())], budget)?;
            }
            batch.add_snapshots(&rows, &state.checkpoints)?;
            let estimate = Estimate::of(&rows, batch.blocks(), snapshots_follow);
            Ok((batch, estimate, log_index(&rows)?))
        });
        let (mut found, estimate, read_at) = found.await?;
        let bytes = plan::live_bytes(&found.pieces);
        let admission = estimate.and_then(|it| room.admit(it, bytes, false));
        let batch = Batch {
            pieces: std::mem::take(&mut found.pieces),
            read_at: DESPITE_SNAPSHOTS,
            urgency,
            purpose: *admission.as_ref().unwrap_or(&Purpose::Growth),
            claim: self.claims.claim(found.blocks().map(Subject::Block)),
            settlement: Box::new(move |failure| {
                if failure.is_none() {
                    metrics::counter!(metric::OM_COMPACTION_CONVERTED_BYTES).increment(bytes);
                }
                vec![SettleCompactionRequest {
                    conversion: Some(found.attempt(read_at, failure)),
                    ..Default::default()
                }]
            }),
        };
        match admission {
            Ok(_) => self.rewriter.rewrite(Kind::Conversion, batch).await?,
            Err(reason) => self.rewriter.refuse(batch, reason).await?,
        }
        Ok(true)
    }

    async fn due_repairs(&self, urgency: Urgency, terms: (u64, usize)) -> Result<Vec<BlockId>> {
        let leader = &self.runner.leader;
        let (now_ms, claimed) = (leader.clock.wall_ms(), self.claims.current());
        let search = self.repair_searches.lock().remove(&urgency);
        let found = leader.read(move |store| {
            let (rows, mut search) = (store.view(), search.unwrap_or_default());
            let is_free = |block| !claimed.has_block(block);
            let due = search.due(&rows, urgency, now_ms, terms, REPAIR_PAGE, is_free)?;
            Ok((due, search))
        });
        let (due, search) = found.await?;
        self.repair_searches.lock().insert(urgency, search);
        Ok(due)
    }

    /// Shows a long wait as the failure of the buckets of the next batch. Its blocks keep their places in the queue.
    async fn report_wait(&self, urgency: Urgency, due: Vec<BlockId>, reason: String) -> Result<()> {
        let leader = &self.runner.leader;
        let next = leader.now() + WAIT_REPORT_INTERVAL;
        let report_at = *self.wait_reports.lock().entry(urgency).or_insert(next);
        if leader.now() < report_at {
            return Ok(());
        }
        self.wait_reports.lock().insert(urgency, next);
        let batch =
            leader.read(move |store| unconverted::collect(&store.view(), &due, BATCH_BYTES));
        let mut attempt = batch.await?.attempt(0, Some(reason));
        attempt.blocks.clear();
        let request = SettleCompactionRequest {
            conversion: Some(attempt),
            ..Default::default()
        };
        self.rewriter.settle(request).await?;
        Ok(())
    }

    /// Returns the factor by which a batch grows, so that its sources lie on many disks and one file keeps many copies busy.
    async fn scale(&self, urgency: Urgency) -> usize {
        if urgency == Urgency::Retry || self.is_space_short() {
            return 1;
        }
        self.copier.limit().await.div_ceil(2).min(MAX_SCALE)
    }

    /// Requests have no rate limit, but take only half of the time while clients write.
    async fn serve_requests(&mut self) -> Result<bool> {
        let leader = &self.runner.leader;
        let totals = || leader.read_cached(|rows| block_usage::totals(rows));
        let (before, began) = (totals().await?, leader.now());
        // Files come first, because their rewrite empties blocks.
        let has_files = leader.read_cached(|rows| {
            tables::FRAGMENTED_DUE.any(rows, &FragmentedDueKey::in_queue(Urgency::Requested))
        });
        let has_worked = if has_files.await? {
            self.serve_files(Urgency::Requested).await?
        } else {
            self.convert(Urgency::Requested).await?
                || self.serve_blocks(Urgency::Requested, true).await?
        };
        if has_worked {
            let written = totals().await?.written;
            if self.written.replace(written).unwrap_or(before.written) != written {
                self.rewriter.pause_requests(began).await?;
            }
        } else if before.requested == 0 {
            self.written = None;
        }
        Ok(has_worked)
    }

    fn is_space_short(&self) -> bool {
        self.copier.is_space_short()
    }

    async fn is_last_resort(&self) -> Result<bool> {
        let leader = &self.runner.leader;
        let totals = leader.read_cached(|rows| block_usage::totals(rows)).await?;
        let free = leader
            .blocks
            .space()
            .await?
            .usable(leader.default_replication.into())
            .with_spill;
        Ok(leader
            .space_pressure
            .is_last_resort(&totals, free, leader.now()))
    }

    fn shortened(&self, delay: Duration) -> Duration {
        if self.is_space_short() {
            delay.min(INTERVAL)
        } else {
            delay
        }
    }

    /// Returns the bytes to copy in one batch.
    fn budget(&self) -> u64 {
        if self.is_space_short() {
            SHORT_BATCH_BYTES
        } else {
            BATCH_BYTES
        }
    }

    /// Returns the wait of a queue in ms, and the number of its entries to consider.
    fn terms(&self, urgency: Urgency) -> (u64, usize) {
        let usual = self.settings.delay;
        let delay = self.shortened(usual);
        let (wait, entries) = match urgency {
            Urgency::Requested => (Duration::ZERO, CANDIDATES),
            Urgency::Soon => (delay, CANDIDATES),
            Urgency::Retry => (delay.max(INTERVAL), self.rewriter.retry_entries()),
            Urgency::Later | Urgency::None => (usual.saturating_mul(LATER_DELAYS), MAX_BLOCKS),
        };
        (u64::try_from(wait.as_millis()).unwrap_or(u64::MAX), entries)
    }

    /// Whether a queue still waits for an earlier batch.
    fn is_held(&self, kind: Kind, urgency: Urgency) -> bool {
        self.claims.current().has(Subject::Queue(kind, urgency))
    }

    /// Returns the next steps in the files of a queue, and the log index at which they were read.
    async fn find_fragments(&self, urgency: Urgency) -> Result<(Vec<fragments::Batch>, u64)> {
        let leader = &self.runner.leader;
        let (now_ms, (wait_ms, entries)) = (leader.clock.wall_ms(), self.terms(urgency));
        let claimed = self.claims.current();
        let files = leader.read(move |store| {
            let queue = FragmentedDueKey::in_queue(urgency);
            let is_free = |key: &FragmentedDueKey| !claimed.has(Subject::File(key.file));
            let mut due = first_entries(
                &store.view(),
                tables::FRAGMENTED_DUE,
                queue,
                entries,
                is_free,
            )?;
            due.retain(|key| now_ms.abs_diff(key.queued_ms) >= wait_ms);
            Ok(Vec::from_iter(due.iter().map(|key| key.file)))
        });
        let files = files.await?;
        if files.is_empty() {
            return Ok((Vec::new(), 0));
        }
        let scale = self.scale(urgency).await;
        loop {
            let (claimed, files, now_ms) =
                (self.claims.current(), files.clone(), leader.clock.wall_ms());
            let found = leader.read(move |store| {
                let rows = store.view();
                Ok((
                    fragments::collect_ahead(&rows, &files, (now_ms, wait_ms), scale)?,
                    log_index(&rows)?,
                ))
            });
            let (batches, read_at) = found.await?;
            let blocks: BTreeSet<BlockId> = batches
                .iter()
                .flat_map(|it| &it.pieces)
                .map(|it| it.block)
                .collect();
            if !blocks.iter().any(|it| claimed.has(Subject::Block(*it))) {
                return Ok((batches, read_at));
            }
            self.rewriter.await_blocks(urgency, blocks).await?;
            if self.is_held(Kind::Files, urgency) {
                return Ok((Vec::new(), 0));
            }
        }
    }

    async fn serve_files(&self, urgency: Urgency) -> Result<bool> {
        if self.is_held(Kind::Files, urgency) {
            return Ok(false);
        }
        let (found, read_at) = self.find_fragments(urgency).await?;
        let (mut pieces, mut requests, mut subjects) = (Vec::new(), Vec::new(), BTreeSet::new());
        for batch in found {
            subjects.extend(
                batch
                    .steps
                    .iter()
                    .map(fragments::file_of)
                    .map(Subject::File),
            );
            subjects.extend(batch.pieces.iter().map(|it| Subject::PartOf(it.block)));
            pieces.extend(batch.pieces);
            requests.push(SettleCompactionRequest {
                files: batch.steps,
                ..Default::default()
            });
        }
        if subjects.is_empty() {
            return Ok(false);
        }
        let moving: BTreeSet<_> = pieces.iter().map(|piece| piece.file).collect();
        let needed: BTreeSet<_> = pieces.iter().filter_map(Piece::named_key).collect();
        // A copy without its key would be as fragmented.
        let lacks_key = self.runner.leader.available_keys(&needed).await.len() < needed.len();
        if lacks_key {
            pieces.clear();
            self.rewriter.isolate_retries();
        }
        let batch = Batch {
            pieces,
            read_at,
            urgency,
            purpose: Purpose::Rewrite,
            claim: self.claims.claim(subjects),
            settlement: Box::new(move |failure| {
                for step in requests.iter_mut().flat_map(|it| &mut it.files) {
                    step.failed = (lacks_key || failure.is_some())
                        && moving.contains(&fragments::file_of(step));
                }
                requests
            }),
        };
        self.rewriter.rewrite(Kind::Files, batch).await?;
        Ok(true)
    }

    /// With `is_thorough`, blocks with little garbage do not wait long, and are rewritten too.
    async fn serve_blocks(&self, urgency: Urgency, is_thorough: bool) -> Result<bool> {
        if self.is_held(Kind::Blocks, urgency) {
            return Ok(false);
        }
        let leader = &self.runner.leader;
        let now_ms = leader.clock.wall_ms();
        let terms = self.terms(if is_thorough {
            urgency.max(Urgency::Soon)
        } else {
            urgency
        });
        let (budget, claimed) = (self.budget(), self.claims.current());
        let due = leader
            .read(move |store| due_blocks(&store.view(), urgency, now_ms, terms, budget, &claimed))
            .await?;
        if due.is_empty() {
            return Ok(false);
        }
        let blocks = join_all(due.into_iter().map(|(block, row)| async move {
            (
                block,
                if row.unmeasured {
                    self.measure(block).await
                } else {
                    None
                },
            )
        }))
        .await;
        let (state, began) = (leader.state.clone(), leader.now());
        let found = leader.read(move |store| {
            let rows = store.view();
            Ok((
                survey::survey(&rows, &state.checkpoints, &blocks, is_thorough)?,
                log_index(&rows)?,
            ))
        });
        let (mut verdicts, read_at) = found.await?;
        let survey_time = leader.now().saturating_sub(began);
        let purpose = room::postpone_excess(leader, &mut verdicts).await?;

        let (mut trimmed, mut rewritten, mut pieces) = (Vec::new(), Vec::new(), Vec::new());
        for verdict in verdicts {
            if verdict.pieces.is_empty() {
                trimmed.push(verdict.survey);
            } else {
                rewritten.push(verdict.survey);
                pieces.extend(verdict.pieces);
            }
        }
        // Trims need no free space, so they do not wait for the copies.
        for request in survey::settlements(trimmed) {
            self.rewriter.settle(request).await?;
        }
        let subject = |it: &SurveyedBlock| Subject::Block(BlockId::new(it.container, it.local));
        let claim = self.claims.claim(rewritten.iter().map(subject));
        let batch = Batch {
            pieces,
            read_at,
            urgency,
            purpose,
            claim,
            settlement: Box::new(move |failure| {
                for survey in &mut rewritten {
                    survey.failed |= failure.is_some();
                }
                survey::settlements(rewritten)
            }),
        };
        self.rewriter.rewrite(Kind::Blocks, batch).await?;
        if urgency != Urgency::Requested {
            self.rewriter.pause(survey_time).await;
        }
        Ok(true)
    }

    async fn backfill(&self) -> Result<bool> {
        let (leader, began) = (&self.runner.leader, self.runner.leader.now());
        if leader
            .read_cached(|rows| block_usage::totals(rows))
            .await?
            .backfilled
        {
            return Ok(false);
        }
        self.rewriter
            .settle(SettleCompactionRequest {
                backfill: BACKFILL_ROWS,
                ..Default::default()
            })
            .await?;
        self.rewriter
            .pause(leader.now().saturating_sub(began))
            .await;
        Ok(true)
    }

    /// Returns the longest length that a replica or a unit knows, or `None` if no datanode tells it.
    async fn measure(&self, block: BlockId) -> Option<u64> {
        let location = self.rewriter.locate(block).await.ok()?;
        let replicas = block_replicas(&self.datanodes, &location).await.ok()?;
        let length =
            |data: BlockData| match data.metadata.iter().find(|it| it.key == "blockGroupLen") {
                Some(striped) => striped.value().parse::<u64>().ok(),
                None => u64::try_from(data.size?).ok(),
            };
        replicas
            .into_iter()
            .filter_map(|replica| length(replica.block.ok()?.block_data))
            .max()
    }
}

fn log_index(rows: &impl Rows) -> Result<u64> {
    Ok(tables::LAST_COMMAND
        .get(rows, &LastCommandKey)?
        .map_or(0, |last| last.0))
}
