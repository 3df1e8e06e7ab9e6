//! Leads the files and snapshots of a restored OM to the data that has moved since its backup.
//!
//! No pass can know that it has seen everything. For example, the OM and SCM are both restored, and the datanode dn4 with
//! a block of the journal registers an hour later. The passes therefore repeat until the operator accepts the losses.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use ozone_common::ids::BlockId;
use ozone_common::worker::{Next, WorkError, Worker};
use ozone_kv::{EncodeKey, Keys};
use ozone_macros::boxed_async;
use ozone_model::RangeSet;
use ozone_om_schema::{BlockRefKey, UploadKey};
use ozone_proto::epoch::WitnessOmRequest;
use ozone_proto::namespace::{Following, JournalStep};
use tokio_util::sync::CancellationToken;

use super::inspector::{CONCURRENCY, Inspector};
use super::propose;
use crate::error::{OmError, Result};
use crate::request::runner::Runner;
use crate::state::compaction::follow::{self, Moves, Traces};
use crate::state::content::move_log::{self, MAX_STEP};
use crate::state::content::{block_refs, block_usage};
use crate::store::rows::Rows;
use crate::tables;

/// Pacing: the interval between looks for a new epoch, and for a request.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
const REQUEST_INTERVAL: Duration = Duration::from_millis(100);
/// Pacing: the pause between passes doubles up to a bound, and lasts at least as long as the last pass.
const MIN_PAUSE: Duration = Duration::from_millis(250);
const MAX_PAUSE: Duration = Duration::from_secs(300);
/// Deadline: after this time a restored OM serves, and reads of moved data fail until a pass has reached it.
const FIRST_PASS_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs the passes over the move log.
pub(crate) struct MoveFollower {
    runner: Arc<Runner>,
    moves: Arc<Moves>,
    /// The blocks whose records are in `moves`.
    loaded: BTreeSet<BlockId>,
    pause: Duration,
    /// Monotonic time of the next pass without a request.
    due: Duration,
}

#[boxed_async]
impl Worker for MoveFollower {
    fn name(&self) -> String {
        "follow-moves".to_owned()
    }

    async fn work(&mut self, gate: &CancellationToken) -> Result<Next, WorkError> {
        let next = gate.run_until_cancelled(self.step()).await;
        Ok(next.transpose()?.unwrap_or(Next::Done))
    }
}

impl MoveFollower {
    pub(crate) fn new(runner: Arc<Runner>) -> Self {
        Self {
            runner,
            moves: Arc::default(),
            loaded: BTreeSet::new(),
            pause: MIN_PAUSE,
            due: Duration::ZERO,
        }
    }

    /// Runs the first pass, if the tenure has begun with an epoch that SCM has stored. The worker repeats one that fails.
    pub(crate) async fn prepare_tenure(&mut self) {
        let known = *self.runner.leader.witnessed.lock().await;
        if known.began_epoch && known.position.is_some() {
            let _ = tokio::time::timeout(FIRST_PASS_TIMEOUT, Box::pin(self.step())).await;
        }
    }

    /// Cancel safe, because each command leaves a state from which a pass can start.
    async fn step(&mut self) -> Result<Next> {
        let leader = self.runner.leader.clone();
        let row = leader.read_cached(|rows| move_log::state(rows)).await?;
        let Some(mut following) = row.following else {
            *self = Self::new(self.runner.clone());
            Box::pin(self.close_skipped_epoch()).await?;
            return Ok(Next::Tick(IDLE_INTERVAL));
        };
        let (is_requested, began) = (following.answered < following.requested, leader.now());
        if !is_requested && began < self.due {
            return Ok(Next::After(REQUEST_INTERVAL));
        }
        let inspector = Inspector::new(&leader);
        let outcome = Box::pin(self.pass(&inspector, &mut following)).await;
        inspector.tolerate(outcome);
        let kept = self.keep_used_data().await;
        inspector.tolerate(kept);
        following.problem = inspector.into_problem().unwrap_or_default();
        if !following.problem.is_empty() {
            tracing::info!(
                problem = following.problem,
                "some moves since the backup may not be followed yet: will retry"
            );
        }
        self.due = leader.now() + self.pause.max(leader.now().saturating_sub(began));
        self.pause = MAX_PAUSE.min(self.pause * 2);
        if is_requested || following.is_last {
            propose(
                &self.runner,
                JournalStep {
                    answer: Some(following),
                    ..Default::default()
                },
            )
            .await?;
        }
        Ok(Next::Now)
    }

    /// Records that the losses of an epoch with the layout of release 0.4.0 are accepted, so that fsck does not blame it for
    /// a later suspension.
    async fn close_skipped_epoch(&self) -> Result<()> {
        let leader = &self.runner.leader;
        let is_open = leader
            .read_cached(|rows| move_log::has_skipped_moves(rows))
            .await?;
        // After an error of SCM, the next tick asks again.
        if !is_open || self.is_deletion_suspended().await.unwrap_or(true) {
            return Ok(());
        }
        let step = JournalStep {
            answer: Some(Following {
                is_last: true,
                ..Default::default()
            }),
            ..Default::default()
        };
        propose(&self.runner, step).await
    }

    async fn pass(&mut self, inspector: &Inspector<'_>, following: &mut Following) -> Result<()> {
        if !self.is_deletion_suspended().await? {
            // The losses are accepted already.
            following.is_last = true;
            return Ok(());
        }
        let tokens = &self.runner.leader.blocks.tokens;
        if !tokens.ready() {
            tokens
                .refresh()
                .await
                .map_err(|error| OmError::Scm(error.to_string()))?;
        }
        self.load(inspector).await?;
        let sources = Vec::from_iter(self.moves.sources());
        // Parts come first, because an upload may become a file during the pass.
        if !sources.is_empty() {
            let outcome = self.follow_uploads(inspector, following.since).await;
            inspector.tolerate(outcome);
        }
        for some in sources.chunks(CONCURRENCY) {
            let calls = Vec::from_iter(
                some.iter()
                    .map(|it| self.follow(inspector, *it, following.since)),
            );
            for outcome in join_all(calls).await {
                match outcome {
                    // Each further block would wait for the same timeout.
                    Err(error @ (OmError::Scm(_) | OmError::Raft(_))) => return Err(error),
                    other => inspector.tolerate(other),
                };
            }
        }
        Ok(())
    }

    /// Fails until SCM has stored the epoch, and so has cancelled the deletions of the lost history.
    async fn is_deletion_suspended(&self) -> Result<bool> {
        let leader = &self.runner.leader;
        let found = leader.blocks.witness(WitnessOmRequest::default()).await?;
        let stored = found.record.and_then(|it| it.position).unwrap_or_default();
        let answer = found
            .suspends_deletion
            .filter(|_| stored.epoch == leader.state.position().epoch);
        answer.ok_or_else(|| {
            OmError::Scm("it has not stored the new epoch yet, or needs an upgrade".to_owned())
        })
    }

    /// Reads the new blocks of the journal. The database adopts them, because a further restore may need them.
    async fn load(&mut self, inspector: &Inspector<'_>) -> Result<()> {
        let found = inspector.find_journal().await?;
        let new = Vec::from_iter(found.difference(&self.loaded).copied());
        for some in new.chunks(CONCURRENCY) {
            let calls = Vec::from_iter(some.iter().map(|it| inspector.read(*it)));
            let outcomes = join_all(calls).await;
            let read = Vec::from_iter(
                outcomes
                    .into_iter()
                    .filter_map(|it| inspector.tolerate(it).flatten()),
            );
            let added = Vec::from_iter(read.iter().map(|(block, _)| *block));
            if !added.is_empty() {
                propose(
                    &self.runner,
                    JournalStep {
                        added,
                        ..Default::default()
                    },
                )
                .await?;
            }
            for (block, records) in read {
                self.loaded
                    .insert(BlockId::new(block.container, block.local));
                for record in records {
                    Arc::make_mut(&mut self.moves).add(record);
                }
            }
        }
        Ok(())
    }

    /// Redirects the extents in `source`.
    async fn follow(&self, inspector: &Inspector<'_>, source: BlockId, since: u64) -> Result<()> {
        let (leader, mut cursor) = (&self.runner.leader, Some(Vec::new()));
        while let Some(after) = cursor {
            let (moves, state) = (self.moves.clone(), leader.state.clone());
            let found = leader.read(move |store| {
                let (rows, keys) = (
                    store.view(),
                    BlockRefKey::of_block(source).after_cursor(after),
                );
                let page = tables::BLOCK_REF.scan(&rows, &keys, MAX_STEP)?;
                let mut snapshots = Ok(());
                let extents = follow::extents_of(&rows, &state.checkpoints, &page, |error| {
                    snapshots = Err(error)
                })?;
                let next = page.get(MAX_STEP - 1).map(|(key, _)| key.encode());
                Ok((moves.trace(extents, since), next, snapshots))
            });
            let (traces, next, snapshots) = found.await?;
            inspector.tolerate(snapshots);
            cursor = next;
            self.redirect(inspector, traces).await?;
        }
        Ok(())
    }

    /// Redirects the parts of unfinished uploads, which have no index by id.
    async fn follow_uploads(&self, inspector: &Inspector<'_>, since: u64) -> Result<()> {
        let mut after = Vec::<u8>::new();
        loop {
            let moves = self.moves.clone();
            let next = self.runner.leader.read(move |store| {
                let (rows, keys) = (store.view(), Keys::<UploadKey>::all().after_cursor(after));
                let upload = tables::MULTIPART_INFO.scan(&rows, &keys, 1)?.pop();
                Ok(upload.map(|(key, it)| (key.encode(), moves.trace_parts(&rows, &it, since))))
            });
            let Some((key, parts)) = next.await? else {
                return Ok(());
            };
            after = key;
            for traces in inspector.tolerate(parts).unwrap_or_default() {
                self.redirect(inspector, traces).await?;
            }
        }
    }

    async fn redirect(&self, inspector: &Inspector<'_>, traces: Traces) -> Result<()> {
        let holdings = inspector.holdings(traces.blocks()).await?;
        if holdings.is_empty() {
            return Ok(());
        }
        let leader = &self.runner.leader;
        for followed in leader.read(move |_| Ok(traces.commands(&holdings))).await? {
            let step = JournalStep {
                followed: Some(followed),
                ..Default::default()
            };
            propose(&self.runner, step).await?;
        }
        Ok(())
    }

    async fn keep_used_data(&self) -> Result<()> {
        for step in self
            .runner
            .leader
            .read(|store| void_deletions(&store.view()))
            .await?
        {
            propose(&self.runner, step).await?;
        }
        Ok(())
    }
}

/// Returns the steps that remove the queued deletions of data that a pass has put back into use.
///
/// For example, a backup has block B open for a copy. The restored OM expires that session and frees B, before a pass
/// learns that the copy was completed.
pub fn void_deletions(rows: &impl Rows) -> Result<Vec<JournalStep>> {
    let (mut steps, mut blocks, mut ranges) = (Vec::new(), Keys::all(), Keys::all());
    loop {
        let freed = tables::FREED_BLOCK.scan_keys(rows, &blocks, MAX_STEP)?;
        let trims = tables::FREED_RANGES.scan(rows, &ranges, MAX_STEP)?;
        if freed.is_empty() && trims.is_empty() {
            return Ok(steps);
        }
        let mut step = JournalStep::default();
        for key in &freed {
            blocks.advance(key);
            if block_refs::is_referenced(rows, key.block)? || move_log::has_block(rows, key.block)?
            {
                step.kept_blocks.push(key.encode().into());
            }
        }
        for (key, row) in &trims {
            ranges.advance(key);
            let trimmed = block_usage::trimmed(rows, key.block)?;
            if !RangeSet::from_proto(&row.ranges)
                .iter()
                .all(|it| trimmed.covers(&it))
            {
                step.kept_ranges.push(key.encode().into());
            }
        }
        if step != JournalStep::default() {
            steps.push(step);
        }
    }
}
