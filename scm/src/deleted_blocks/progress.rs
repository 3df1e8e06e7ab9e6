//! Tracks the delivery of deletion transactions and decides the next step for each. Does no I/O.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use ozone_common::ids::{ContainerId, DatanodeId};

/// How long a datanode has to acknowledge a transaction before it is resent.
const RESEND_INTERVAL: Duration = Duration::from_secs(300);
/// Maximum number of transactions in flight. The rest wait in the table.
const MAX_IN_FLIGHT: usize = 100_000;

/// The datanodes that must execute a transaction.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Holders {
    /// Datanodes that report a replica.
    pub(crate) nodes: BTreeSet<DatanodeId>,
    /// The replication factor, plus the replicas that are being replaced. With fewer `nodes`, a replica is still unreported.
    pub(crate) needed: usize,
}

/// The next step for a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Step {
    /// All replicas have deleted the blocks.
    Done,
    /// Send the transaction to these datanodes.
    Send(Vec<DatanodeId>),
    Wait,
}

#[derive(Debug, Default)]
struct Delivery {
    container: ContainerId,
    at: HashMap<DatanodeId, Duration>,
    acknowledged: BTreeSet<DatanodeId>,
}

/// Delivery state of the transactions in flight.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    in_flight: BTreeMap<u64, Delivery>,
    /// Transactions with acknowledgements that the worker has not processed yet.
    newly_acked: BTreeSet<u64>,
    /// Whether the worker must rescan the table from the start.
    rescan: bool,
}

impl Progress {
    /// Records that `node` has executed transaction `id`.
    pub(crate) fn acknowledge(&mut self, id: u64, node: DatanodeId) {
        if let Some(sent) = self.in_flight.get_mut(&id) {
            sent.acknowledged.insert(node);
            self.newly_acked.insert(id);
        }
    }

    /// Makes a transaction that `node` could not complete due for a resend in the next sweep.
    pub(crate) fn defer(&mut self, id: u64, node: DatanodeId) {
        if let Some(sent) = self.in_flight.get_mut(&id) {
            sent.at.remove(&node);
        }
    }

    /// Makes all unacknowledged transactions of `node` due for a resend.
    pub(crate) fn schedule_resend(&mut self, node: DatanodeId) {
        for sent in self.in_flight.values_mut() {
            sent.at.remove(&node);
        }
        self.rescan = true;
    }

    pub(crate) fn request_rescan(&mut self) {
        self.rescan = true;
    }

    /// Returns and clears the rescan request.
    pub(crate) fn take_rescan(&mut self) -> bool {
        std::mem::take(&mut self.rescan)
    }

    /// Returns the transactions acknowledged since the last call, with their containers.
    pub(crate) fn take_newly_acked(&mut self) -> Vec<(u64, ContainerId)> {
        let newly_acked = std::mem::take(&mut self.newly_acked);
        let known = newly_acked
            .into_iter()
            .filter_map(|id| Some((id, self.in_flight.get(&id)?.container)));
        known.collect()
    }

    /// Returns the next step for transaction `id`.
    pub(crate) fn step(&self, id: u64, holders: &Holders, now: Duration) -> Step {
        let sent = self.in_flight.get(&id);
        if sent.is_none() && self.in_flight.len() >= MAX_IN_FLIGHT {
            return Step::Wait;
        }
        let acknowledged = |node: &DatanodeId| sent.is_some_and(|s| s.acknowledged.contains(node));
        let missing: Vec<_> = holders
            .nodes
            .iter()
            .filter(|node| !acknowledged(node))
            .collect();
        let complete = holders.nodes.len() >= holders.needed;
        if missing.is_empty() && complete && !holders.nodes.is_empty() {
            return Step::Done;
        }
        let sent_recently = |node: &DatanodeId| {
            let at = sent.and_then(|sent| sent.at.get(node));
            at.is_some_and(|at| now.saturating_sub(*at) < RESEND_INTERVAL)
        };
        let targets: Vec<_> = missing
            .into_iter()
            .filter(|node| !sent_recently(node))
            .copied()
            .collect();
        match targets.is_empty() {
            true => Step::Wait,
            false => Step::Send(targets),
        }
    }

    /// Records that transaction `id` was sent to `node`.
    pub(crate) fn sent(
        &mut self,
        id: u64,
        container: ContainerId,
        node: DatanodeId,
        now: Duration,
    ) {
        let sent = self.in_flight.entry(id).or_default();
        sent.container = container;
        sent.at.insert(node, now);
        debug_assert!(
            self.in_flight.len() <= MAX_IN_FLIGHT,
            "too many deletion transactions in flight"
        );
    }

    /// Stops tracking a transaction that was removed from the table.
    pub(crate) fn remove(&mut self, id: u64) {
        self.in_flight.remove(&id);
        self.newly_acked.remove(&id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::node_id;

    const START: Duration = Duration::ZERO;

    fn holders(nodes: &[u128], needed: usize) -> Holders {
        Holders {
            nodes: nodes.iter().map(|n| node_id(*n)).collect(),
            needed,
        }
    }

    fn send(nodes: &[u128]) -> Step {
        Step::Send(nodes.iter().map(|n| node_id(*n)).collect())
    }

    fn mark_sent(progress: &mut Progress, id: u64, nodes: &[u128], now: Duration) {
        for node in nodes {
            progress.sent(id, ContainerId(1), node_id(*node), now);
        }
    }

    #[test]
    fn transaction_is_resent_only_after_the_interval() {
        let mut progress = Progress::default();
        let three = holders(&[1, 2, 3], 3);
        assert_eq!(progress.step(1, &three, START), send(&[1, 2, 3]));
        mark_sent(&mut progress, 1, &[1, 2, 3], START);
        assert_eq!(progress.step(1, &three, START), Step::Wait);
        progress.acknowledge(1, node_id(2));
        assert_eq!(progress.take_newly_acked(), [(1, ContainerId(1))]);
        assert!(progress.take_newly_acked().is_empty());
        assert_eq!(progress.step(1, &three, RESEND_INTERVAL), send(&[1, 3]));
    }

    #[test]
    fn transaction_completes_when_all_replicas_acknowledge() {
        let mut progress = Progress::default();
        mark_sent(&mut progress, 1, &[1, 2, 3], START);
        progress.acknowledge(1, node_id(1));
        progress.acknowledge(1, node_id(2));
        // The third replica is not reported yet, so two acknowledgements are not enough.
        assert_eq!(progress.step(1, &holders(&[1, 2], 3), START), Step::Wait);
        progress.acknowledge(1, node_id(3));
        assert_eq!(progress.step(1, &holders(&[1, 2, 3], 3), START), Step::Done);
        // A replica created in the meantime still has the blocks.
        assert_eq!(
            progress.step(1, &holders(&[1, 2, 3, 4], 3), START),
            send(&[4])
        );
    }

    #[test]
    fn transaction_waits_for_a_reported_replica() {
        let progress = Progress::default();
        assert_eq!(progress.step(1, &holders(&[], 1), START), Step::Wait);
    }

    #[test]
    fn transaction_is_resent_to_a_restarted_datanode() {
        let mut progress = Progress::default();
        mark_sent(&mut progress, 1, &[1], START);
        progress.schedule_resend(node_id(1));
        assert_eq!(progress.step(1, &holders(&[1], 1), START), send(&[1]));
    }

    #[test]
    fn acknowledgement_of_an_unsent_transaction_is_ignored() {
        let mut progress = Progress::default();
        progress.acknowledge(7, node_id(1));
        assert!(progress.take_newly_acked().is_empty());
        assert_eq!(progress.step(7, &holders(&[1], 1), START), send(&[1]));
    }
}
