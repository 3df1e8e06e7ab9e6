//! Removes deletion transactions that all replicas have executed. Idempotent.

use std::collections::BTreeSet;

use super::{Op, Outcome, Refusal};
use crate::state::model::{Change, QueueError, View};
use crate::state::rows::ROW_VERSION;

/// Returns the number of removed transactions.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct RemoveDeletedBlocks {
    #[prost(uint64, repeated, tag = "1")]
    pub(crate) transactions: Vec<u64>,
}

impl Op for RemoveDeletedBlocks {
    fn name(&self) -> &'static str {
        "RemoveDeletedBlocks"
    }

    fn validate(&self, _: View<'_>) -> Result<(), Refusal> {
        Ok(())
    }

    fn apply(&self, view: View<'_>, out: &mut Vec<Change>) -> Result<Outcome, QueueError> {
        let mut summary = view.model.deleted().clone();
        let mut removed = 0;
        for id in self.transactions.iter().copied().collect::<BTreeSet<_>>() {
            let Some(row) = view.queue.transaction(id)? else {
                continue;
            };
            debug_assert!(
                summary.transactions > 0 && summary.blocks >= row.blocks(),
                "the queue totals do not cover transaction {id}: {summary:?}"
            );
            removed += 1;
            summary.version = ROW_VERSION;
            summary.transactions = summary.transactions.saturating_sub(1);
            summary.blocks = summary.blocks.saturating_sub(row.blocks());
            out.push(Change::DeletedBlocksRemoved(id));
        }
        if removed > 0 {
            out.push(Change::DeletedBlocksSummary(summary));
        }
        Ok(Outcome::Count(removed))
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::Fixture;
    use super::super::{AddDeletedBlocks, ContainerBlocks};
    use super::*;

    #[test]
    fn removing_twice_counts_once() {
        let mut fixture = Fixture::with_datanodes(1);
        let pipeline = fixture.open_pipeline(9, &[1]);
        let container = fixture.add_container(pipeline);
        let add = AddDeletedBlocks {
            containers: vec![ContainerBlocks {
                trims: Vec::new(),
                container,
                local_ids: vec![1, 2, 3],
            }],
        };
        fixture.run(&add).unwrap();
        fixture.run(&add).unwrap();
        let remove = RemoveDeletedBlocks {
            transactions: vec![1, 1, 99],
        };
        assert_eq!(fixture.run(&remove), Ok(Outcome::Count(1)));
        assert_eq!(fixture.run(&remove), Ok(Outcome::Count(0)));
        assert_eq!(fixture.model.deleted().transactions, 1);
        assert_eq!(fixture.model.deleted().blocks, 3);
        assert_eq!(fixture.queue().len(), 1);
    }
}
