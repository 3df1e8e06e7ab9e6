//! Queues unreferenced blocks and ranges for deletion, in per-container transactions.

use ozone_common::ids::ContainerId;
use ozone_proto::hdds::{BlockRanges, LifeCycleState};

use super::{Op, Outcome, Refusal, sequence};
use crate::state::model::{Change, QueueError, View};
use crate::state::rows::{DeletedBlocksRow, ROW_VERSION, SequenceRow};

/// Returns the number of queued transactions. Skips unknown and deleted containers, which use no space.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct AddDeletedBlocks {
    #[prost(message, repeated, tag = "1")]
    pub(crate) containers: Vec<ContainerBlocks>,
}

/// Blocks of one container.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct ContainerBlocks {
    #[prost(uint64, tag = "1")]
    pub(crate) container: u64,
    #[prost(uint64, repeated, tag = "2")]
    pub(crate) local_ids: Vec<u64>,
    /// Dead ranges, in the place of `local_ids`.
    #[prost(message, repeated, tag = "3")]
    pub(crate) trims: Vec<BlockRanges>,
}

impl Op for AddDeletedBlocks {
    fn name(&self) -> &'static str {
        "AddDeletedBlocks"
    }

    fn validate(&self, _: View<'_>) -> Result<(), Refusal> {
        Ok(())
    }

    fn apply(&self, view: View<'_>, out: &mut Vec<Change>) -> Result<Outcome, QueueError> {
        let first = view.model.last_of(sequence::DELETED_TX_ID);
        let (mut last, mut summary) = (first, view.model.deleted().clone());
        for blocks in &self.containers {
            let container = view.model.container(ContainerId(blocks.container));
            let exists = container.is_some_and(|c| c.state != LifeCycleState::Deleted);
            if !exists || (blocks.local_ids.is_empty() && blocks.trims.is_empty()) {
                continue;
            }
            last += 1;
            summary.version = ROW_VERSION;
            summary.transactions += 1;
            let row = DeletedBlocksRow {
                version: ROW_VERSION,
                container: blocks.container,
                local_ids: blocks.local_ids.clone(),
                trims: blocks.trims.clone(),
            };
            summary.blocks += row.blocks();
            out.push(Change::DeletedBlocks(last, row));
        }
        if last > first {
            let counter = SequenceRow {
                version: ROW_VERSION,
                last,
            };
            out.push(Change::Sequence(
                sequence::DELETED_TX_ID.to_owned(),
                counter,
            ));
            out.push(Change::DeletedBlocksSummary(summary));
        }
        Ok(Outcome::Count(last - first))
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::Fixture;
    use super::*;

    #[test]
    fn one_transaction_per_container_and_none_for_unknown_ones() {
        let mut fixture = Fixture::with_datanodes(1);
        let pipeline = fixture.open_pipeline(9, &[1]);
        let id = fixture.add_container(pipeline);
        let blocks = |container, local_ids: &[u64]| ContainerBlocks {
            trims: Vec::new(),
            container,
            local_ids: local_ids.to_vec(),
        };
        let op = AddDeletedBlocks {
            containers: vec![blocks(id, &[5, 6]), blocks(404, &[1]), blocks(id, &[])],
        };
        assert_eq!(fixture.run(&op), Ok(Outcome::Count(1)));
        assert_eq!(fixture.run(&op), Ok(Outcome::Count(1)));
        let queue = fixture.queue();
        assert_eq!(queue.keys().copied().collect::<Vec<_>>(), [1, 2]);
        assert_eq!(queue[&1].local_ids, [5, 6]);
        assert_eq!(fixture.model.deleted().blocks, 4);
    }
}
