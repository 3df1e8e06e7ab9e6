//! The background worker that serves the queues of compaction. All its state is in the database, so the next leader
//! continues its work.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::future::join_all;
use ozone_blockio::{BlockConfig, Datanodes, block_replicas};
use ozone_common::ids::BlockId;
use ozone_common::metric;
use ozone_common::rate::RateLimit;
use ozone_common::worker::{Next, WorkError, Worker};
use ozone_kv::Keys;
use ozone_model::Redundancy;
use ozone_proto::hdds::datanode::BlockData;
use ozone_proto::namespace::extent::Source;
use ozone_proto::namespace::{
    BlockLocation, BlockRow, BlockSource, Extent, ReleaseBlocksRequest, SettleCompactionRequest,
    Urgency,
};
use ozone_proto::om::om_request::Body;
use ozone_rpc::channel::Channels;
use ozone_tables::{FragmentedDueKey, LastCommandKey, SparseBlockKey};
use tokio_util::sync::CancellationToken;

use super::{fragments, unconverted};
use crate::error::{OmError, Result};
use crate::ops::operation::Proposer;
use crate::request::runner::Runner;
use crate::state::compaction::plan::{self, NewBlock, Piece};
use crate::state::compaction::survey;
use crate::state::content::block_usage;
use crate::state::content::conversion::DESPITE_SNAPSHOTS;
use crate::store::rows::Rows;
use crate::tables;
use crate::workers::own_block;

/// Interval between looks at the queues, the delay while space is short, and the pause after a failure.
const INTERVAL: Duration = Duration::from_secs(1);
/// A block with little garbage, or a file with few seams, waits this many delays.
const LATER_DELAYS: u32 = 240;
/// Queue entries read at a time.
const CANDIDATES: usize = 256;
/// Maximum number of blocks in one survey.
const MAX_BLOCKS: usize = 64;
/// A survey takes no further block after this many needed bytes. Its blocks are freed only when all are copied.
const BATCH_BYTES: u64 = 256 << 20;
/// The same while space is short.
const SHORT_BATCH_BYTES: u64 = 16 << 20;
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
    /// Bytes copied in a second.
    pub(crate) rate: u64,
}

/// Trims and rewrites sparse blocks, rewrites fragmented files, and converts data.
pub(crate) struct Compactor {
    runner: Arc<Runner>,
    datanodes: Arc<Datanodes>,
    bandwidth: RateLimit,
    settings: Settings,
}

#[async_trait]
impl Worker for Compactor {
    fn name(&self) -> String {
        "compaction".to_owned()
    }

    async fn work(&mut self, gate: &CancellationToken) -> Result<Next, WorkError> {
        let has_worked = tokio::select! {
            biased;
            () = gate.cancelled() => false,
            has_worked = self.round() => has_worked?,
        };
        Ok(if has_worked {
            Next::Now
        } else {
            Next::After(INTERVAL)
        })
    }
}

impl Compactor {
    pub(crate) fn new(runner: Arc<Runner>, channels: Arc<Channels>, settings: Settings) -> Self {
        if !settings.enabled {
            runner.leader.space_pressure.turn_compaction_off();
        }
        Self {
            runner,
            datanodes: Datanodes::new(BlockConfig::default(), channels),
            bandwidth: RateLimit::new(settings.rate),
            settings,
        }
    }

    /// Serves one batch of each queue. Returns false if nothing is due.
    async fn round(&self) -> Result<bool> {
        let leader = &self.runner.leader;
        let is_idle = leader.read_cached(|rows| {
            Ok(block_usage::totals(rows)?.backfilled
                && !tables::SPARSE_BLOCK.any(rows, &Keys::all())?
                && !tables::UNCONVERTED_DUE.any(rows, &Keys::all())?
                && !tables::FRAGMENTED_DUE.any(rows, &Keys::all())?)
        });
        if is_idle.await? {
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
        let is_last_resort = !has_worked && self.is_space_short() && self.is_last_resort().await?;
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
        let (now_ms, budget) = (leader.clock.wall_ms(), self.budget());
        let found = leader.read(move |store| {
            let rows = store.view();
            Ok((
                unconverted::collect(&rows, urgency, now_ms, terms, budget)?,
                log_index(&rows)?,
            ))
        });
        let (Some(mut batch), read_at) = found.await? else {
            return Ok(false);
        };
        let bytes = batch.pieces.iter().map(|piece| piece.length).sum();
        let outcome = self
            .rewrite(
                std::mem::take(&mut batch.pieces),
                DESPITE_SNAPSHOTS,
                urgency,
            )
            .await;
        if outcome.is_ok() {
            metrics::counter!(metric::OM_COMPACTION_CONVERTED_BYTES).increment(bytes);
        }
        let failure = outcome.err().map(|error| error.to_string());
        self.settle(SettleCompactionRequest {
            conversion: Some(batch.attempt(read_at, failure)),
            ..Default::default()
        })
        .await?;
        Ok(true)
    }

    /// Requests have no rate limit, but take only half of the time while clients write.
    async fn serve_requests(&self) -> Result<bool> {
        let leader = &self.runner.leader;
        let written = || leader.read_cached(|rows| Ok(block_usage::totals(rows)?.written));
        let (before, began) = (written().await?, leader.now());
        // Files come first, because their rewrite empties blocks.
        let has_worked = self.serve_files(Urgency::Requested).await?
            || self.convert(Urgency::Requested).await?
            || self.serve_blocks(Urgency::Requested, true).await?;
        if has_worked && written().await? != before {
            self.pause(leader.now().saturating_sub(began)).await;
        }
        Ok(has_worked)
    }

    fn is_space_short(&self) -> bool {
        self.runner
            .leader
            .space_pressure
            .is_high(self.runner.leader.now())
    }

    async fn is_last_resort(&self) -> Result<bool> {
        let leader = &self.runner.leader;
        let totals = leader.read_cached(|rows| block_usage::totals(rows)).await?;
        let available = leader.blocks.stat_fs().await?.available;
        let free = leader.default_replication.usable_bytes(available);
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
            // One at a time, so that an unreadable block does not fail the others again.
            Urgency::Retry => (delay.max(INTERVAL), 1),
            Urgency::Later | Urgency::None => (usual.saturating_mul(LATER_DELAYS), MAX_BLOCKS),
        };
        (u64::try_from(wait.as_millis()).unwrap_or(u64::MAX), entries)
    }

    /// Pauses, unless an administrator waits for the work.
    async fn throttle(&self, urgency: Urgency, duration: Duration) {
        if urgency != Urgency::Requested {
            self.pause(duration).await;
        }
    }

    async fn pause(&self, duration: Duration) {
        self.give_way(self.runner.leader.clock.sleep(duration))
            .await;
    }

    /// Leaves time to foreground work until `pause` ends, unless a writer waits for space.
    async fn give_way(&self, pause: impl Future<Output = ()>) {
        let shortage = async {
            while !self.is_space_short() {
                self.runner.leader.clock.sleep(INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            () = shortage => {}
            () = pause => {}
        }
    }

    async fn serve_files(&self, urgency: Urgency) -> Result<bool> {
        let leader = &self.runner.leader;
        let (now_ms, (wait_ms, entries)) = (leader.clock.wall_ms(), self.terms(urgency));
        let found = leader.read(move |store| {
            let rows = store.view();
            let queued = tables::FRAGMENTED_DUE.scan_keys(
                &rows,
                &FragmentedDueKey::in_queue(urgency),
                entries,
            )?;
            let due = queued
                .iter()
                .filter(|key| now_ms.abs_diff(key.queued_ms) >= wait_ms);
            let files: Vec<_> = due.map(|key| key.file).collect();
            Ok((
                fragments::collect(&rows, &files, now_ms, wait_ms)?,
                log_index(&rows)?,
            ))
        });
        let (
            fragments::Batch {
                mut steps, pieces, ..
            },
            read_at,
        ) = found.await?;
        if steps.is_empty() {
            return Ok(false);
        }
        let moving: BTreeSet<_> = pieces.iter().map(|piece| piece.file.object.0).collect();
        let needed: BTreeSet<_> = pieces.iter().filter_map(Piece::named_key).collect();
        // A copy without its key would be as fragmented.
        let lacks_key = leader.available_keys(&needed).await.len() < needed.len();
        if lacks_key || self.rewrite(pieces, read_at, urgency).await.is_err() {
            for step in &mut steps {
                step.failed = moving.contains(&step.object_id);
            }
        }
        self.settle(SettleCompactionRequest {
            files: steps,
            ..Default::default()
        })
        .await?;
        Ok(true)
    }

    /// With `is_thorough`, blocks with little garbage do not wait long, and are rewritten too.
    async fn serve_blocks(&self, urgency: Urgency, is_thorough: bool) -> Result<bool> {
        let leader = &self.runner.leader;
        let now_ms = leader.clock.wall_ms();
        let terms = self.terms(if is_thorough {
            urgency.max(Urgency::Soon)
        } else {
            urgency
        });
        let budget = self.budget();
        let due = leader
            .read(move |store| due_blocks(&store.view(), urgency, now_ms, terms, budget))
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
        let (verdicts, read_at) = found.await?;
        let survey_time = leader.now().saturating_sub(began);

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
        self.settle(SettleCompactionRequest {
            blocks: trimmed,
            ..Default::default()
        })
        .await?;
        if self.rewrite(pieces, read_at, urgency).await.is_err() {
            rewritten.iter_mut().for_each(|survey| survey.failed = true);
        }
        self.settle(SettleCompactionRequest {
            blocks: rewritten,
            ..Default::default()
        })
        .await?;
        self.throttle(urgency, survey_time).await;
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
        self.settle(SettleCompactionRequest {
            backfill: BACKFILL_ROWS,
            ..Default::default()
        })
        .await?;
        self.pause(leader.now().saturating_sub(began)).await;
        Ok(true)
    }

    async fn settle(&self, request: SettleCompactionRequest) -> Result<()> {
        if request == SettleCompactionRequest::default() {
            return Ok(());
        }
        self.runner
            .propose_checked(Body::SettleCompaction(request))
            .await
            .map(drop)
    }

    async fn locate(&self, block: BlockId) -> Result<BlockLocation> {
        let source = BlockSource {
            container: block.container.0,
            local: block.local.0,
            ..Default::default()
        };
        let extents = [Extent {
            source: Some(Source::Block(source)),
            ..Default::default()
        }];
        Ok(self
            .runner
            .leader
            .blocks
            .locate(&extents, false, None)
            .await?
            .pop()
            .unwrap_or_default())
    }

    /// Returns the longest length that a replica or a unit knows, or `None` if no datanode tells it.
    async fn measure(&self, block: BlockId) -> Option<u64> {
        let location = self.locate(block).await.ok()?;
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

    /// Moves the pieces, which were read at the log index `read_at`, to new blocks.
    async fn rewrite(&self, pieces: Vec<Piece>, read_at: u64, urgency: Urgency) -> Result<()> {
        let mut outcome = self
            .try_rewrite(pieces.clone(), read_at, urgency, true)
            .await;
        if outcome.is_err()
            && urgency == Urgency::Retry
            && pieces.iter().any(|it| it.wanted.is_some())
        {
            // An unreadable partial stripe must not end all conversion in its bucket.
            outcome = self.try_rewrite(pieces, read_at, urgency, false).await;
        }
        let Err(error) = outcome else {
            return Ok(());
        };
        metrics::counter!(metric::OM_COMPACTION_FAILURES).increment(1);
        tracing::warn!(%error, "cannot copy live data to a new block: will retry");
        self.throttle(urgency, INTERVAL).await;
        Err(error)
    }

    async fn try_rewrite(
        &self,
        pieces: Vec<Piece>,
        read_at: u64,
        urgency: Urgency,
        completes_stripes: bool,
    ) -> Result<()> {
        for (redundancy, pieces) in self.by_redundancy(pieces).await? {
            let leader = &self.runner.leader;
            let pieces = leader.read(move |store| match redundancy.scheme() {
                Some(scheme) if completes_stripes => {
                    unconverted::with_partial_stripes(&store.view(), pieces, scheme)
                }
                _ => Ok(pieces),
            });
            let pieces = pieces.await?;
            let needed = pieces.iter().filter_map(Piece::named_key).collect();
            let keys = plan::Keys {
                available: leader.available_keys(&needed).await,
                suite: leader.common_layout().suite(),
            };
            let blocks =
                leader.read(move |_| Ok(plan::lay_out(pieces, redundancy.scheme(), &keys)));
            for block in blocks.await? {
                let length = block.length;
                let session = own_block::open_session(&self.runner, "compaction").await?;
                let filled = self.fill(session, redundancy, block, read_at).await;
                own_block::close_session(&self.runner, session).await?;
                filled?;
                metrics::counter!(metric::OM_COMPACTION_REWRITTEN_BYTES).increment(length);
                if urgency != Urgency::Requested {
                    self.give_way(self.bandwidth.acquire(length)).await;
                }
            }
        }
        Ok(())
    }

    /// Groups the pieces by the redundancy of their copies. Unless they await conversion, it is that of their containers.
    async fn by_redundancy(&self, pieces: Vec<Piece>) -> Result<BTreeMap<Redundancy, Vec<Piece>>> {
        let mut containers: BTreeMap<_, Vec<Piece>> = BTreeMap::new();
        let mut groups: BTreeMap<_, Vec<Piece>> = BTreeMap::new();
        for piece in pieces {
            match piece.wanted {
                Some(wanted) => groups.entry(wanted).or_default().push(piece),
                None => containers
                    .entry(piece.block.container)
                    .or_default()
                    .push(piece),
            }
        }
        for (container, pieces) in containers {
            let pipeline = self.locate(pieces[0].block).await?.pipeline;
            let pipeline = pipeline
                .ok_or_else(|| OmError::Scm(format!("container {container} has no replica")))?;
            groups
                .entry(Redundancy::of_pipeline(&pipeline))
                .or_default()
                .extend(pieces);
        }
        Ok(groups)
    }

    /// Has a datanode write one new block, and redirects the files to it.
    async fn fill(
        &self,
        session: u64,
        redundancy: Redundancy,
        mut block: NewBlock,
        read_at: u64,
    ) -> Result<()> {
        let (runner, length) = (&*self.runner, block.length);
        let reencryptions = block.draw_secrets(&*runner.leader.rng);
        let target =
            own_block::allocate(runner, &self.datanodes, session, redundancy, true, length).await?;
        let copy = runner
            .leader
            .blocks
            .copy(&self.datanodes, &target, &block.sources, reencryptions)
            .await?;
        for command in block.commands(session, copy, read_at) {
            runner
                .propose_checked(Body::RewriteExtents(command))
                .await?;
        }
        let blocks = vec![BlockSource {
            offset: length,
            ..copy
        }];
        runner
            .propose_checked(Body::ReleaseBlocks(ReleaseBlocksRequest {
                session,
                blocks,
            }))
            .await
            .map(drop)
    }
}

fn log_index(rows: &impl Rows) -> Result<u64> {
    Ok(tables::LAST_COMMAND
        .get(rows, &LastCommandKey)?
        .map_or(0, |last| last.0))
}

/// Returns the sparsest of the blocks that are due in a queue, with about `budget` needed bytes.
fn due_blocks(
    rows: &impl Rows,
    urgency: Urgency,
    now_ms: u64,
    (wait_ms, entries): (u64, usize),
    budget: u64,
) -> Result<Vec<(BlockId, BlockRow)>> {
    let mut due = Vec::new();
    for key in tables::SPARSE_BLOCK.scan_keys(rows, &SparseBlockKey::in_queue(urgency), entries)? {
        // An entry from the future is due too, so that a jump of the clock cannot strand it.
        if now_ms.abs_diff(key.queued_ms) >= wait_ms {
            due.extend(block_usage::find(rows, key.block)?.map(|row| (key.block, row)));
        }
    }
    let needed = |row: &BlockRow| block_usage::stored(row) - block_usage::garbage(row);
    due.sort_by_key(|(_, row)| needed(row) * 100 / block_usage::stored(row).max(1));
    due.truncate(MAX_BLOCKS);
    let mut taken = 0;
    due.retain(|(_, row)| {
        let fits = taken < budget;
        taken += needed(row);
        fits
    });
    Ok(due)
}
