//! Tracks the delivery of deletion transactions and decides the next step for each. Does no I/O.
//!
//! Suppose that datanode E of five is dead, so that no other can take its units. A to D execute each transaction at once,
//! but it stays in the table for E. Such transactions would use up [`MAX_IN_FLIGHT`], so a sweep *parks* them: it forgets
//! their deliveries, and remembers only the highest id. When E returns or is replaced, all five datanodes get them again.
//! Parking thus never completes a transaction.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use ozone_common::ids::{ContainerId, DatanodeId};

/// How long a datanode has to acknowledge a transaction before it is resent.
const RESEND_INTERVAL: Duration = Duration::from_secs(300);
/// Maximum number of transactions in flight. The rest wait in the table.
const MAX_IN_FLIGHT: usize = 100_000;
/// With fewer transactions in flight, none is parked, which saves their second delivery.
const PARKING_THRESHOLD: usize = MAX_IN_FLIGHT / 10;

/// The datanodes that must execute a transaction.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Holders {
    /// Datanodes that report a replica.
    pub(crate) nodes: BTreeSet<DatanodeId>,
    /// The replication factor, plus the replicas that are being replaced. With fewer `nodes`, a replica is still unreported.
    pub(crate) needed: usize,
}

impl Holders {
    fn is_complete(&self) -> bool {
        self.nodes.len() >= self.needed
    }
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
    /// The transactions up to this id are parked, unless they are in flight.
    parked_through: u64,
    /// Whether this sweep has passed a transaction that is neither in flight nor parked.
    has_skipped: bool,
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

    /// Makes all unacknowledged transactions of `node` due for a resend, and all parked ones.
    pub(crate) fn schedule_resend(&mut self, node: DatanodeId) {
        for sent in self.in_flight.values_mut() {
            sent.at.remove(&node);
        }
        (self.parked_through, self.has_skipped) = (0, true);
        self.rescan = true;
    }

    pub(crate) fn request_rescan(&mut self) {
        self.rescan = true;
    }

    /// Begins a sweep of the table if one `is_due` or was requested, and returns whether it has.
    pub(crate) fn begin_sweep(&mut self, is_due: bool) -> bool {
        let begins = std::mem::take(&mut self.rescan) || is_due;
        self.has_skipped &= !begins;
        begins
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
        let stays_parked = id <= self.parked_through && !holders.is_complete();
        if sent.is_none() && (stays_parked || self.in_flight.len() >= MAX_IN_FLIGHT) {
            return Step::Wait;
        }
        let acknowledged = |node: &DatanodeId| sent.is_some_and(|s| s.acknowledged.contains(node));
        let missing: Vec<_> = holders
            .nodes
            .iter()
            .filter(|node| !acknowledged(node))
            .collect();
        if missing.is_empty() && holders.is_complete() && !holders.nodes.is_empty() {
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

    /// Parks a transaction if it awaits only absent replicas. A sweep calls this after each step, in the order of the ids.
    pub(crate) fn try_park(&mut self, id: u64, holders: &Holders) {
        let Some(sent) = self.in_flight.get(&id) else {
            self.has_skipped |= id > self.parked_through && !holders.nodes.is_empty();
            return;
        };
        if self.in_flight.len() > PARKING_THRESHOLD
            && !holders.is_complete()
            && holders.nodes.is_subset(&sent.acknowledged)
        {
            self.remove(id);
            if !self.has_skipped {
                self.parked_through = self.parked_through.max(id);
            }
        }
    }

    /// Stops tracking a transaction.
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

    /// Sweeps `table`, and then acknowledges all deliveries. Returns the ids of the sent transactions.
    fn sweep(progress: &mut Progress, table: &mut Vec<u64>, holders: &Holders) -> Vec<u64> {
        progress.begin_sweep(true);
        let mut sent = Vec::new();
        table.retain(|&id| {
            let step = progress.step(id, holders, START);
            if let Step::Send(nodes) = &step {
                for &node in nodes {
                    progress.sent(id, ContainerId(1), node, START);
                    sent.push((id, node));
                }
            }
            progress.try_park(id, holders);
            if step == Step::Done {
                progress.remove(id);
            }
            step != Step::Done
        });
        for &(id, node) in &sent {
            progress.acknowledge(id, node);
        }
        sent.into_iter().map(|(id, _)| id).collect()
    }

    #[test]
    fn a_dead_datanode_does_not_stall_deletion_on_the_others() {
        let (mut progress, alive) = (Progress::default(), holders(&[1], 2));
        let all = Vec::from_iter(1..=MAX_IN_FLIGHT as u64 + 10);
        let mut table = all.clone();
        let sent = [(); 3].map(|()| sweep(&mut progress, &mut table, &alive));
        assert!(sent.concat() == all, "each transaction is sent once");
        assert!(table == all, "the dead datanode still needs them");
    }

    #[test]
    fn parked_transactions_reach_a_datanode_that_returns_or_is_replaced() {
        let (mut progress, alive) = (Progress::default(), holders(&[1], 3));
        let mut table = Vec::from_iter(1..=PARKING_THRESHOLD as u64 + 1);
        sweep(&mut progress, &mut table, &alive);
        sweep(&mut progress, &mut table, &alive);
        assert_eq!(progress.step(1, &alive, RESEND_INTERVAL), Step::Wait);
        assert_eq!(
            progress.step(1, &holders(&[1, 4, 5], 3), START),
            send(&[1, 4, 5])
        );
        progress.schedule_resend(node_id(2));
        assert_eq!(progress.step(1, &holders(&[1, 2], 3), START), send(&[1, 2]));
    }

    #[test]
    fn a_transaction_that_was_never_sent_is_not_parked_with_later_ones() {
        let (mut progress, alive) = (Progress::default(), holders(&[1], 3));
        let mut later = Vec::from_iter(2..=PARKING_THRESHOLD as u64 + 2);
        sweep(&mut progress, &mut later, &alive);
        progress.try_park(1, &alive);
        progress.try_park(2, &alive);
        assert_eq!(progress.step(1, &alive, START), send(&[1]));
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
