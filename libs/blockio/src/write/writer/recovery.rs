//! The writer's response to a failed block or allocation: the chunks to repeat, the pauses, and the deadlines.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{join_all, select_all};
use ozone_rpc::liveness::Liveness;
use tokio::time::Instant;

use super::BlockWriter;
use super::retries::FailedBlock;
use super::width::Change;
use crate::datanodes::Datanodes;
use crate::error::BlockError;
use crate::location::LocatedBlock;
use crate::progress::ProgressWatch;
use crate::write::allocator::BlockAllocator;
use crate::write::block::{OpenBlock, Progress};
use crate::write::target::Target;

/// Deadline: the wait for stalled datanodes, as a multiple of the write timeout.
const STALL_LIMIT: u32 = 3;
/// Deadline: the wait for garbage collection without one stored chunk. It may be freeing other disks.
const SPACE_WAIT_LIMIT: Duration = Duration::from_secs(300);
/// Pacing: how often a writer that waits for a reply probes its quorum, and looks for another pipeline.
const SUCCESSOR_INTERVAL: Duration = Duration::from_millis(500);

/// The end of a writer's wait.
pub(super) enum Event {
    /// For the block with this index.
    Reply(usize, Progress),
    Width(Change),
}

impl<A: BlockAllocator> BlockWriter<A> {
    /// Whether the next chunk waits for a commit. After a failure, the new block must commit one chunk before it receives
    /// the rest of the queue. After that, the budget of retries decides.
    pub(super) fn must_commit_first(&self) -> bool {
        let is_probing = self.retries.failures() > 0
            && self.blocks.back().is_some_and(|it| it.has_uncommitted());
        let sent = self.blocks.iter().map(|it| it.uncommitted_bytes()).sum();
        is_probing || !self.retries.may_send(sent, self.window())
    }

    /// Waits for the next event. The block at `index` must have a request in flight. Any hung block is replaced. Fails after
    /// the allocator's deadline without progress, however many members and blocks the writer has tried meanwhile.
    pub(super) async fn await_event(&mut self, index: usize) -> Result<Event, BlockError> {
        let status = self.status();
        let (deadline, watch) = (self.allocator.deadline(), ProgressWatch::default());
        let (block, datanodes) = (&self.blocks[index], &self.datanodes);
        let (location, allocator) = (block.location().clone(), &self.allocator);
        let open = Vec::from_iter(self.open_blocks().map(|(_, it)| it.location().clone()));
        let (mut replies, mut hangs) = (Vec::new(), Vec::new());
        for (index, block) in self.blocks.iter_mut().enumerate() {
            if !block.is_waiting() {
                continue;
            }
            let awaited = match &*block {
                Target::Replicated(it) => it.awaited_member().zip(Some(it.waiting_since())),
                Target::Striped(_) => None,
            };
            let watched = block.location().clone();
            let hang = find_successor(datanodes, allocator, watched, awaited, &open);
            hangs.push(Box::pin(hang).map(move |it| Event::Reply(index, Progress::Failed(it))));
            replies.push(block.progress().map(move |it| Event::Reply(index, it)));
        }
        let change = self.width.next_change(allocator, status);
        let reply = async {
            tokio::select! {
                biased;
                (event, ..) = select_all(replies) => event,
                change = change => Event::Width(change),
                (event, ..) = select_all(hangs) => event,
            }
        };
        let Some(deadline) = deadline else {
            return Ok(match self.retries.failures() {
                0 => reply.await,
                // Attempts that keep failing must not extend a deadline of the caller.
                _ => watch.observe(reply).await,
            });
        };
        let (began, limit) = (
            Instant::now(),
            deadline.saturating_add(ProgressWatch::GRACE),
        );
        let left = limit.saturating_sub(self.retries.silence);
        let Some(progress) = watch.bound(reply, left, limit).await else {
            self.retries.reset();
            let what = format!("block {}", location.name());
            let reason = format!("its datanodes have made no progress for {deadline:?}");
            return Err(BlockError::unavailable(what, reason));
        };
        self.retries.silence = match watch.latest() {
            Some(at) => at.elapsed(),
            None => self.retries.silence + began.elapsed(),
        };
        Ok(progress)
    }

    /// Abandons a failed block and requeues its uncommitted chunks.
    pub(super) fn abandon_block(
        &mut self,
        index: usize,
        error: BlockError,
    ) -> Result<(), A::Error> {
        let (mut stalled, mut may_have_moved) = (false, false);
        let was_wide = self.is_wide();
        // A stream narrows during a hang, and its sealed blocks then fail together. None of them is a new attempt.
        let is_same_fault = self.retries.failures() > 0
            && matches!(self.blocks.get(index), Some(Target::Replicated(it)) if it.next_offset().is_none());
        if let Some(mut block) = self.blocks.remove(index) {
            self.used.push(block.durable_end());
            self.retries
                .charge(block.uncommitted_bytes(), self.window());
            let abandoned = block.abandon();
            stalled = abandoned.is_stalled;
            self.retries.failed_block = FailedBlock {
                is_out_of_space: error.is_out_of_space(),
                members: abandoned.members,
                needs_all_members: block.location().staged_for.is_some(),
            };
            // Only a new allocation has the new address of a member.
            may_have_moved = abandoned.has_failed_member;
            tracing::warn!(block = block.location().name(), %error, "block write failed: retrying on a new block");
            self.queue.extend(abandoned.chunks);
            self.queue.make_contiguous().sort_by_key(|chunk| chunk.seq);
            if was_wide && !matches!(error, BlockError::Datanode { .. }) {
                self.seal_affected(block.location());
            }
        }
        self.release_used();
        // Containers often close together, and trying each of them would use up the attempts.
        // Until all members know of the close, it looks like a lost quorum instead of a refusal.
        let failures = self.retries.failures();
        let may_be_closed =
            matches!(error, BlockError::Datanode { .. }) || (failures > 1 && !stalled);
        if !error.is_out_of_space() && (may_have_moved || (failures > 0 && may_be_closed)) {
            self.allocator.discard();
        }
        if was_wide || is_same_fault {
            // The other blocks take the chunks. One fault may end many blocks, and must not use up the attempts.
            return Ok(());
        }
        self.record_failure(error.of_write().into(), stalled)
    }

    /// Seals the blocks that have no quorum either, so that they get none of the chunks of the `failed` one.
    fn seal_affected(&mut self, failed: &LocatedBlock) {
        for block in &mut self.blocks {
            let shares_pipeline = block.location().pipeline == failed.pipeline;
            if let Target::Replicated(block) = block
                && (shares_pipeline || block.is_stalled())
            {
                block.seal();
            }
        }
    }

    /// Counts a failure, and returns `error` once the retries are exhausted. If the datanodes are `stalled`, retries
    /// continue until [`STALL_LIMIT`] or the allocator's deadline.
    fn record_failure(&mut self, error: A::Error, stalled: bool) -> Result<(), A::Error> {
        self.retries.record(&error);
        let elapsed = self.retries.elapsed();
        let waits = stalled && elapsed < self.datanodes.config.write_timeout * STALL_LIMIT;
        let waits = waits || self.allocator.waits_out(&error, elapsed);
        let failures = self.retries.failures();
        let is_late = self.allocator.deadline().is_some_and(|it| elapsed >= it);
        // The first failure may have used up the deadline, and another pipeline may work.
        let gives_up = stalled && is_late && failures > 1;
        if gives_up || (failures > self.datanodes.config.write_attempts && !waits) {
            self.retries.reset();
            return Err(error);
        }
        Ok(())
    }

    /// Returns `error` unless the allocation is to be repeated.
    pub(super) fn record_failed_allocation(&mut self, error: A::Error) -> Result<(), A::Error> {
        let retries =
            self.retries.failures() > 0 || self.allocator.waits_out(&error, Duration::ZERO);
        if !retries || A::is_fatal(&error) {
            return Err(error);
        }
        tracing::info!(%error, "no block is available: retrying");
        self.record_failure(error, false)
    }

    /// After a failure, waits until the next replicated block is due.
    pub(super) async fn prepare_retry(&mut self) -> Result<(), A::Error> {
        if self.retries.failures() > 0 {
            self.extend_retries_for_space().await?;
            self.extend_retries_for_successor().await;
            self.retries.pause().await;
        }
        Ok(())
    }

    /// Restarts the count of failures while garbage is collected. The remaining attempts then outlast its deletion on
    /// the datanodes.
    async fn extend_retries_for_space(&mut self) -> Result<(), A::Error> {
        if self.retries.failed_block.is_out_of_space
            && self.retries.elapsed() < SPACE_WAIT_LIMIT
            && self.allocator.expects_space().await?
        {
            self.retries.rewind_to(1);
        }
        Ok(())
    }

    /// Repeats the last attempt, up to the write timeout, while a member is down and a quorum responds. One of that
    /// quorum may have missed the creation of the pipeline, and SCM then opens another. Staged data always needs another.
    async fn extend_retries_for_successor(&mut self) {
        let (config, failed) = (&self.datanodes.config, &self.retries.failed_block);
        if self.retries.failures() < config.write_attempts
            || failed.is_out_of_space
            || self.retries.elapsed() >= config.write_timeout
        {
            return;
        }
        let responses = join_all(failed.members.iter().map(Liveness::responds)).await;
        let live = responses.iter().filter(|live| **live).count();
        if (failed.needs_all_members || live > responses.len() / 2) && live < responses.len() {
            self.retries
                .rewind_to(config.write_attempts.saturating_sub(1));
        }
    }
}

/// Resolves when the quorum of `block` hangs while that of another pipeline responds. Without one, the calls keep waiting: the
/// hang may be that of the client's own link.
///
/// The `awaited` member must hang too. The others get only probes from this client, which a full link can delay.
///
/// Each reply for another block restarts this search. So it counts from the time in `awaited`, and prefers one of the
/// writer's `open` blocks to an allocation.
async fn find_successor(
    datanodes: &Arc<Datanodes>,
    allocator: &impl BlockAllocator,
    block: Arc<LocatedBlock>,
    awaited: Option<(Arc<Liveness>, Instant)>,
    open: &[Arc<LocatedBlock>],
) -> BlockError {
    let Some((awaited, since)) = awaited else {
        return std::future::pending().await;
    };
    let mut first = Some(since);
    loop {
        match first.take() {
            Some(_) if awaited.is_unresponsive() => {}
            Some(since) => tokio::time::sleep_until(since + SUCCESSOR_INTERVAL).await,
            None => tokio::time::sleep(SUCCESSOR_INTERVAL).await,
        }
        if awaited.responds().await || has_quorum(datanodes, &block).await {
            continue;
        }
        let healthy = open
            .iter()
            .position(|it| it.pipeline != block.pipeline && !datanodes.exclude_list.has(it));
        let successor = if let Some(index) = healthy {
            open[index].clone()
        } else if let Some(successor) = allocator.take_healthy().await {
            // It is the writer's next block.
            allocator.put_back(successor.clone());
            successor
        } else if let Some(successor) = promote_spare(datanodes, allocator, &block).await {
            successor
        } else {
            continue;
        };
        if has_quorum(datanodes, &successor).await && !awaited.responds().await {
            let what = format!("pipeline {}", block.pipeline);
            return BlockError::unavailable(what, "no quorum responds to liveness probes");
        }
    }
}

/// Probes the members of `block`, and excludes those that are down.
async fn has_quorum(datanodes: &Arc<Datanodes>, block: &LocatedBlock) -> bool {
    let down = datanodes.find_down(&block.members).await.len();
    if down > 0 {
        datanodes.exclude_while_down(&block.members);
    }
    block.members.len() - down >= block.quorum()
}

/// Makes a preallocated block with a live quorum the writer's next. Just after the loss of a rack, no pipeline is whole.
async fn promote_spare(
    datanodes: &Arc<Datanodes>,
    allocator: &impl BlockAllocator,
    hung: &LocatedBlock,
) -> Option<Arc<LocatedBlock>> {
    let mut tried = HashSet::from([hung.pipeline.clone()]);
    for spare in allocator.spares() {
        if tried.insert(spare.pipeline.clone())
            && has_quorum(datanodes, &spare).await
            && allocator.take_spare(&spare)
        {
            allocator.put_back(spare.clone());
            return Some(spare);
        }
    }
    None
}
