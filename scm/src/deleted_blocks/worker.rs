//! The worker that sends deletion transactions to datanodes and removes completed ones.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ozone_common::clock::Clock;
use ozone_common::ids::{ContainerId, DatanodeId};
use ozone_common::worker::{Next, WorkError, Worker};
use ozone_kv::blocking;
use ozone_macros::boxed_async;
use ozone_proto::hdds::LifeCycleState;
use ozone_proto::scm::{
    DeleteBlocks, DeletedBlocksTransaction, TrimBlocks, TrimTransaction, command::Body,
};
use tokio_util::sync::CancellationToken;

use super::Deletions;
use super::progress::{Holders, Step};
use crate::config::settings::Settings;
use crate::container::id_to_wire;
use crate::container::replicas::Replicas;
use crate::epoch::Epochs;
use crate::error::ScmError;
use crate::log::Log;
use crate::node::{CommandKey, NodeCommand, Nodes, is_decommission};
use crate::replication::Moves;
use crate::safemode::SafeMode;
use crate::state::machine::Store;
use crate::state::ops::{Command, RemoveDeletedBlocks};
use crate::state::rows::DeletedBlocksRow;
use crate::work::Job;

/// Number of transactions read per round.
const PAGE_SIZE: usize = 1000;
/// Backpressure: a datanode with this many queued commands gets no further deletions.
const QUEUE_LIMIT: usize = 20;

/// The results of one round.
#[derive(Default)]
struct Round {
    done: BTreeSet<u64>,
    deletions: BTreeMap<DatanodeId, DeleteBlocks>,
    trims: BTreeMap<DatanodeId, TrimBlocks>,
}

/// Scans the table of deletion transactions.
pub(crate) struct BlockDeletion {
    settings: Arc<Settings>,
    clock: Arc<dyn Clock>,
    store: Arc<Store>,
    log: Arc<Log>,
    nodes: Arc<Nodes>,
    replicas: Arc<Replicas>,
    epochs: Arc<Epochs>,
    safemode: Arc<SafeMode>,
    moves: Arc<Moves>,
    deletions: Arc<Deletions>,
    /// The last transaction processed in this sweep.
    cursor: u64,
    /// Monotonic time of the next full sweep. Until then only new transactions are processed. `None` during a sweep,
    /// so that a long one reaches the newest transactions.
    next_sweep: Option<Duration>,
    /// Counter that gives each command a unique key, so that the queue does not deduplicate them.
    batch: u64,
}

#[boxed_async]
impl Worker for BlockDeletion {
    fn name(&self) -> String {
        Job::BlockDeletion.name().to_owned()
    }

    async fn work(&mut self, _: &CancellationToken) -> Result<Next, WorkError> {
        if self.log.serving_term().is_none() || self.safemode.is_on() {
            self.cursor = 0;
            return Ok(Next::WhenWoken);
        }
        match self.round().await {
            Ok(next) => Ok(next),
            Err(ScmError::NotLeader | ScmError::ShuttingDown) => Ok(Next::WhenWoken),
            Err(error) => Err(error.into()),
        }
    }
}

impl BlockDeletion {
    #[expect(clippy::too_many_arguments, reason = "names each dependency")]
    pub(crate) fn new(
        settings: &Arc<Settings>,
        clock: &Arc<dyn Clock>,
        store: &Arc<Store>,
        log: &Arc<Log>,
        nodes: &Arc<Nodes>,
        replicas: &Arc<Replicas>,
        epochs: &Arc<Epochs>,
        safemode: &Arc<SafeMode>,
        moves: &Arc<Moves>,
        deletions: &Arc<Deletions>,
    ) -> Self {
        Self {
            settings: settings.clone(),
            clock: clock.clone(),
            store: store.clone(),
            log: log.clone(),
            nodes: nodes.clone(),
            replicas: replicas.clone(),
            epochs: epochs.clone(),
            safemode: safemode.clone(),
            moves: moves.clone(),
            deletions: deletions.clone(),
            cursor: 0,
            next_sweep: None,
            batch: 0,
        }
    }

    async fn round(&mut self) -> Result<Next, ScmError> {
        let now = self.clock.monotonic();
        let is_due = self.next_sweep.is_some_and(|at| now >= at);
        if self.deletions.progress.lock().begin_sweep(is_due) {
            (self.cursor, self.next_sweep) = (0, None);
        }
        let page = self.read_page().await?;
        let is_last = page.len() < PAGE_SIZE;
        let mut round = Round::default();
        self.process_acks(&mut round, now);
        for (id, row) in page {
            self.cursor = id;
            self.process_transaction(id, &row, &mut round, now);
        }
        for (node, command) in round.deletions {
            self.send(node, Body::DeleteBlocks(command), now);
        }
        for (node, command) in round.trims {
            self.send(node, Body::TrimBlocks(command), now);
        }
        self.remove(round.done).await?;
        if !is_last {
            return Ok(Next::Now);
        }
        let next_sweep = self
            .next_sweep
            .get_or_insert(now + self.settings.deletion_interval);
        Ok(Next::After(next_sweep.saturating_sub(now)))
    }

    async fn read_page(&self) -> Result<Vec<(u64, DeletedBlocksRow)>, ScmError> {
        let (store, after) = (self.store.clone(), self.cursor);
        let read = blocking(move || store.deleted_blocks(after, PAGE_SIZE)).await;
        Ok(read.map_err(|_| ScmError::ShuttingDown)??)
    }

    /// Checks whether newly acknowledged transactions are complete.
    fn process_acks(&self, round: &mut Round, now: Duration) {
        let newly_acked = self.deletions.progress.lock().take_newly_acked();
        for (id, container) in newly_acked {
            let done = match self.holders(container) {
                Some(holders) => self.step(id, &holders, now) == Step::Done,
                None => true,
            };
            if done {
                round.done.insert(id);
            }
        }
    }

    fn process_transaction(
        &self,
        id: u64,
        row: &DeletedBlocksRow,
        round: &mut Round,
        now: Duration,
    ) {
        let container = ContainerId(row.container);
        let is_void = id <= self.store.model().void_through();
        let Some(holders) = self.holders(container).filter(|_| !is_void) else {
            round.done.insert(id);
            return;
        };
        if self.epochs.is_deletion_suspended() {
            return;
        }
        match self.step(id, &holders, now) {
            Step::Wait => {}
            Step::Done => {
                round.done.insert(id);
            }
            Step::Send(nodes) => {
                for node in nodes
                    .into_iter()
                    .filter(|n| self.nodes.queued(*n) < QUEUE_LIMIT)
                {
                    let progress = &self.deletions.progress;
                    progress.lock().sent(id, container, node, now);
                    self.add_transaction(id, row, node, round);
                }
            }
        }
        self.deletions.progress.lock().try_park(id, &holders);
    }

    fn add_transaction(
        &self,
        id: u64,
        row: &DeletedBlocksRow,
        node: DatanodeId,
        round: &mut Round,
    ) {
        let container = ContainerId(row.container);
        let (tx_id, container_id) = (i64::try_from(id).unwrap_or(i64::MAX), id_to_wire(container));
        if row.trims.is_empty() {
            let local_ids = row
                .local_ids
                .iter()
                .map(|local| local.cast_signed())
                .collect();
            let command = round.deletions.entry(node).or_default();
            command.transactions.push(DeletedBlocksTransaction {
                tx_id,
                container_id,
                local_ids,
            });
        } else {
            let found = self.store.model().container(container);
            let replicas = found.iter().flat_map(|it| self.replicas.of(it));
            let bcsid = replicas.map(|it| it.sequence_id).max().unwrap_or(0);
            let command = round.trims.entry(node).or_default();
            command.transactions.push(TrimTransaction {
                tx_id,
                container_id,
                blocks: row.trims.clone(),
                bcsid,
            });
        }
    }

    fn step(&self, id: u64, holders: &Holders, now: Duration) -> Step {
        let progress = self.deletions.progress.lock();
        progress.step(id, holders, now)
    }

    /// Returns the datanodes with a replica, or `None` if the container is unknown or deleted.
    fn holders(&self, id: ContainerId) -> Option<Holders> {
        let container = self.store.model().container(id)?;
        if container.state == LifeCycleState::Deleted {
            return None;
        }
        let replicas = self.replicas.of(&container);
        // The replacement of a replica may have been copied before the deletion, so it must execute the deletion too.
        let moved_from = self.moves.get(id).map(|planned| planned.source);
        let model = self.store.model();
        let is_replaced = |node: DatanodeId| {
            let state = model.datanode(node).map(|node| node.state());
            moved_from == Some(node) || state.is_some_and(is_decommission)
        };
        let nodes: BTreeSet<_> = replicas.iter().map(|replica| replica.node).collect();
        let lasting = container.distinct(replicas.iter().filter(|it| !is_replaced(it.node)));
        Some(Holders {
            needed: container.replication.nodes() + nodes.len() - lasting,
            nodes,
        })
    }

    fn send(&mut self, node: DatanodeId, body: Body, now: Duration) {
        self.batch += 1;
        let command = NodeCommand {
            key: CommandKey::DeleteBlocks(self.batch),
            body,
            resend_interval: Duration::ZERO,
        };
        self.nodes.queue_command(node, command, now);
    }

    async fn remove(&self, done: BTreeSet<u64>) -> Result<(), ScmError> {
        if done.is_empty() {
            return Ok(());
        }
        let transactions = done.iter().copied().collect();
        let remove = Command::RemoveDeletedBlocks(RemoveDeletedBlocks { transactions });
        self.log.propose(remove).await?;
        let mut progress = self.deletions.progress.lock();
        done.into_iter().for_each(|id| progress.remove(id));
        Ok(())
    }
}
