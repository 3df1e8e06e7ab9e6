//! Deletion of unreferenced blocks, and of dead ranges in blocks (trims).
//!
//! The OM sends the block ids, and SCM persists them through Raft as per-container transactions. A worker resends each
//! transaction to every datanode with a replica until all have acknowledged it. Delivery progress is soft state of the
//! leader, which is safe because deletion is idempotent on datanodes.

pub(crate) mod progress;
mod suspension;
mod worker;

use std::collections::BTreeMap;
use std::sync::Arc;

use ozone_common::ids::DatanodeId;
use ozone_proto::hdds::{BlockId, BlockRanges};
use ozone_proto::ranges::from_sorted_bounds;

use self::progress::Progress;
use crate::container::id_from_wire;
use crate::epoch::{Adoption, Epochs};
use crate::error::ScmError;
use crate::lock::Mutex;
use crate::log::Log;
use crate::safemode::SafeMode;
use crate::state::machine::Store;
use crate::state::ops::{AddDeletedBlocks, Command, ContainerBlocks};
use crate::work::{Job, WorkQueue};
pub(crate) use worker::BlockDeletion;

/// A log entry is proposed once it holds this many block ids or bounds of ranges.
const BLOCKS_PER_ENTRY: usize = 100_000;
/// Maximum number of blocks per transaction, the unit of work on a datanode.
const BLOCKS_PER_TRANSACTION: usize = 5_000;
/// Maximum number of starts and ends of ranges per transaction. It must be even.
const BOUNDS_PER_TRANSACTION: usize = 2_048;

/// The queue of deletion transactions.
pub(crate) struct Deletions {
    store: Arc<Store>,
    log: Arc<Log>,
    work_queue: Arc<WorkQueue>,
    epochs: Arc<Epochs>,
    adoption: Arc<Adoption>,
    safemode: Arc<SafeMode>,
    /// Delivery progress, shared by the worker and the heartbeat handlers.
    progress: Mutex<Progress>,
}

impl Deletions {
    pub(crate) fn new(
        store: &Arc<Store>,
        log: &Arc<Log>,
        work_queue: &Arc<WorkQueue>,
        epochs: &Arc<Epochs>,
        adoption: &Arc<Adoption>,
        safemode: &Arc<SafeMode>,
    ) -> Arc<Self> {
        Arc::new(Self {
            store: store.clone(),
            log: log.clone(),
            work_queue: work_queue.clone(),
            epochs: epochs.clone(),
            adoption: adoption.clone(),
            safemode: safemode.clone(),
            progress: Mutex::default(),
        })
    }

    /// Records that `node` has executed `transactions`.
    pub(crate) fn acknowledge(&self, node: DatanodeId, transactions: impl Iterator<Item = u64>) {
        let mut progress = self.progress.lock();
        for id in transactions {
            progress.acknowledge(id, node);
        }
    }

    /// Records that `node` could not complete `transactions`.
    pub(crate) fn defer(&self, node: DatanodeId, transactions: &[i64]) {
        for id in transactions {
            self.progress.lock().defer(id.cast_unsigned(), node);
        }
    }

    /// Schedules a resend to a datanode that has registered again and may have lost its commands.
    pub(crate) fn schedule_resend(&self, node: DatanodeId) {
        self.progress.lock().schedule_resend(node);
    }

    /// Discards all progress. Called when this SCM becomes the leader.
    pub(crate) fn reset(&self) {
        let mut progress = self.progress.lock();
        *progress = Progress::default();
        progress.request_rescan();
    }

    /// Durably queues blocks for deletion. After success they are deleted even if the leader fails.
    pub(crate) async fn delete_blocks<'a>(
        &self,
        blocks: impl Iterator<Item = &'a BlockId>,
    ) -> Result<(), ScmError> {
        self.log.require_leader()?;
        self.queue_transactions(group(blocks)).await
    }

    /// Durably queues dead ranges.
    pub(crate) async fn trim_blocks(&self, blocks: Vec<BlockRanges>) -> Result<(), ScmError> {
        self.log.require_leader()?;
        if blocks
            .iter()
            .any(|it| from_sorted_bounds(&it.bounds).is_none())
        {
            return Err(ScmError::BadRequest(
                "dead ranges must be ascending, disjoint and not empty".to_owned(),
            ));
        }
        self.queue_transactions(group_trims(blocks)).await
    }

    async fn queue_transactions(&self, transactions: Vec<ContainerBlocks>) -> Result<(), ScmError> {
        let mut entry = AddDeletedBlocks::default();
        let mut size = 0;
        for transaction in transactions {
            size += transaction.local_ids.len() + bounds_in(&transaction);
            entry.containers.push(transaction);
            if size >= BLOCKS_PER_ENTRY {
                self.log
                    .propose(Command::AddDeletedBlocks(std::mem::take(&mut entry)))
                    .await?;
                size = 0;
            }
        }
        if size > 0 {
            self.log.propose(Command::AddDeletedBlocks(entry)).await?;
        }
        self.work_queue.wake(Job::BlockDeletion);
        Ok(())
    }
}

fn bounds_in(transaction: &ContainerBlocks) -> usize {
    transaction.trims.iter().map(|it| it.bounds.len()).sum()
}

/// Groups dead ranges into per-container transactions of bounded size.
fn group_trims(mut blocks: Vec<BlockRanges>) -> Vec<ContainerBlocks> {
    blocks.sort_by_key(|it| it.block.container_id);
    let (mut transactions, mut size) = (Vec::<ContainerBlocks>::new(), 0);
    for BlockRanges { block, bounds } in blocks {
        let container = block.container_id.cast_unsigned();
        for some in bounds.chunks(BOUNDS_PER_TRANSACTION) {
            let trim = BlockRanges {
                block,
                bounds: some.to_vec(),
            };
            size += some.len();
            match transactions.last_mut() {
                Some(last) if last.container == container && size <= BOUNDS_PER_TRANSACTION => {
                    last.trims.push(trim)
                }
                _ => {
                    size = some.len();
                    transactions.push(ContainerBlocks {
                        container,
                        local_ids: Vec::new(),
                        trims: vec![trim],
                    });
                }
            }
        }
    }
    transactions
}

/// Groups blocks into per-container transactions of bounded size.
fn group<'a>(blocks: impl Iterator<Item = &'a BlockId>) -> Vec<ContainerBlocks> {
    let mut by_container: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
    for block in blocks.map(|block| &block.container_block_id) {
        let local = u64::try_from(block.local_id).ok();
        if let (Some(container), Some(local)) = (id_from_wire(block.container_id), local) {
            by_container.entry(container.get()).or_default().push(local);
        }
    }
    let mut transactions = Vec::new();
    for (container, mut local_ids) in by_container {
        local_ids.sort_unstable();
        local_ids.dedup();
        transactions.extend(
            local_ids
                .chunks(BLOCKS_PER_TRANSACTION)
                .map(|some| ContainerBlocks {
                    container,
                    local_ids: some.to_vec(),
                    trims: Vec::new(),
                }),
        );
    }
    transactions
}

#[cfg(test)]
mod tests {
    use ozone_proto::hdds::ContainerBlockId;

    use super::*;

    fn block(container_id: i64, local_id: i64) -> BlockId {
        BlockId {
            container_block_id: ContainerBlockId {
                container_id,
                local_id,
            },
            block_commit_sequence_id: None,
        }
    }

    #[test]
    fn grouping_drops_duplicate_and_invalid_ids() {
        let blocks = [
            block(2, 9),
            block(1, 5),
            block(2, 8),
            block(2, 9),
            block(-1, 3),
            block(3, -7),
        ];
        let grouped = group(blocks.iter());
        let plain: Vec<_> = grouped
            .iter()
            .map(|t| (t.container, t.local_ids.clone()))
            .collect();
        assert_eq!(plain, [(1, vec![5]), (2, vec![8, 9])]);
    }

    #[test]
    fn large_deletion_is_split_into_transactions() {
        let count = i64::try_from(BLOCKS_PER_TRANSACTION).unwrap() + 1;
        let blocks: Vec<_> = (1..=count).map(|local| block(1, local)).collect();
        let grouped = group(blocks.iter());
        assert_eq!(grouped.len(), 2);
        assert_eq!(grouped[1].local_ids, [u64::try_from(count).unwrap()]);
    }
}
