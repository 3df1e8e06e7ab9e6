//! Repairs under-replicated and over-replicated containers, one replica at a time.
//!
//! Example: container 7 is closed on the datanodes A, B and C, and C dies. SCM orders A to copy it to D. An hour later
//! C returns, so there are four replicas, and SCM deletes one.
//!
//! If a closed container has too few good replicas, a datanode with a good replica copies it to a datanode without one.
//! If it has too many, because a dead datanode returned or a damaged replica was replaced, one is deleted. Damaged
//! replicas and stale replicas (closed at a lower sequence id) do not count. They are completed in place if
//! possible ([`repair`]).
//!
//! A replica is deleted only while enough others have the highest known sequence id. A replica is missing only once its
//! datanode is dead, so after a start SCM waits for every datanode that may hold one. A container that cannot close,
//! because a quorum of its members is dead or has lost its replicas, is copied in the quasi-closed state.
//!
//! A replica on a datanode that is being decommissioned serves as a source, but does not count. One in maintenance
//! counts, even while its datanode is down, as long as [`min_in_service`] others are in service.
//!
//! The replicas of a striped container are its units, which cannot stand in for one another ([`units`]).

mod backlog;
mod changes;
pub(crate) mod drain;
mod health;
mod moves;
mod repair;
mod settled;
mod task;
mod units;
mod worker;

use std::cmp::Reverse;
use std::collections::BTreeSet;

use ozone_common::ids::DatanodeId;
use ozone_model::Redundancy;
use ozone_placement::{Level, Place, Rules};
use ozone_proto::hdds::LifeCycleState;
use ozone_proto::scm::ReplicaState;

use crate::container::Container;
use crate::container::replicas::{Replica, has_rows};
use crate::node::{Health, NodeView, OperationalState, is_maintenance};
use crate::placement::Placement;

pub(crate) use changes::ReplicaChanges;
pub(crate) use health::{detailed_health_of, health_of};
pub(crate) use moves::{Moves, is_done, is_movable};
pub(crate) use settled::Triage;
pub(crate) use task::ReplicationTask;
pub(crate) use worker::Replicator;

/// Returns how many replicas or units stay in service during a maintenance: one to spare, as in Apache Ozone.
pub(crate) fn min_in_service(redundancy: Redundancy) -> usize {
    redundancy.nodes().min(redundancy.min_readable() + 1)
}

/// The load of a datanode that has recently failed a task for the container.
const FAILED: usize = usize::MAX;

/// A container with its replicas and all datanodes.
pub(crate) struct ReplicationView<'a> {
    pub(crate) container: &'a Container,
    pub(crate) replicas: &'a [Replica],
    /// Sorted by id.
    pub(crate) nodes: &'a [NodeView],
    pub(crate) rules: Rules,
}

impl ReplicationView<'_> {
    fn node(&self, id: DatanodeId) -> Option<&NodeView> {
        NodeView::find(self.nodes, id)
    }

    pub(crate) fn placement(&self) -> Placement<'_> {
        Placement::new(self.nodes, self.rules.of(self.container.replication))
    }

    /// Returns how many zones, racks and machines may fail if only the replicas on `holders` count.
    pub(crate) fn spare_domains(&self, holders: &[DatanodeId]) -> [usize; 3] {
        // During a move, a unit exists twice.
        let mut units = BTreeSet::new();
        let distinct = holders
            .iter()
            .filter(|id| self.unit_on(**id).is_none_or(|unit| units.insert(unit)));
        let places = self
            .placement()
            .places(&Vec::from_iter(distinct.copied()), None);
        Level::ALL.map(|level| {
            Place::spare_domains(&places, self.container.replication.min_readable(), level)
        })
    }

    /// Returns the datanodes of the safe replicas.
    pub(crate) fn safe_holders(&self) -> Vec<DatanodeId> {
        self.safe().map(|replica| replica.node).collect()
    }

    fn usable(&self, id: DatanodeId) -> bool {
        self.node(id).is_some_and(NodeView::is_usable)
    }

    fn writable(&self, id: DatanodeId) -> bool {
        self.node(id).is_some_and(NodeView::is_writable)
    }

    fn in_service(&self, id: DatanodeId) -> bool {
        self.node(id)
            .is_none_or(|node| node.state == OperationalState::InService)
    }

    fn remaining(&self, id: DatanodeId) -> u64 {
        self.node(id).map_or(0, |node| node.remaining)
    }

    /// Returns the datanodes that may hold a replica.
    fn holders(&self) -> BTreeSet<DatanodeId> {
        let Container {
            members, copies, ..
        } = self.container;
        let any = self.nodes.iter().take_while(|_| members.is_empty());
        let known = members.iter().chain(copies).copied();
        known.chain(any.map(|node| node.id)).collect()
    }

    fn is_condemned(&self, id: DatanodeId) -> bool {
        self.container.condemned.contains(&id)
    }

    /// Returns the good replicas whose deletion no leader has begun.
    fn lasting(&self) -> impl Iterator<Item = &Replica> {
        self.good()
            .filter(|replica| !self.is_condemned(replica.node))
    }

    /// Returns the lasting replicas on datanodes that are healthy and in service.
    fn safe(&self) -> impl Iterator<Item = &Replica> {
        self.lasting().filter(|replica| self.writable(replica.node))
    }

    /// Counts replicas, or different units.
    pub(crate) fn distinct<'r>(&self, replicas: impl IntoIterator<Item = &'r Replica>) -> usize {
        self.container.distinct(replicas)
    }

    /// Returns the holders in maintenance. One that is down reports nothing, so it is assumed to have the replica that it
    /// was once given.
    fn in_maintenance(&self) -> impl Iterator<Item = DatanodeId> {
        let holders = self.holders().into_iter().filter_map(|id| self.node(id));
        holders
            .filter(|node| {
                let is_down = !node.registered || node.health == Health::Dead;
                is_maintenance(node.state)
                    && !self.is_condemned(node.id)
                    && (is_down || self.good().any(|r| r.node == node.id))
            })
            .map(|node| node.id)
    }

    /// Whether the replicas `in_service` and those in maintenance are enough.
    fn suffices<'r>(&self, in_service: impl Iterator<Item = &'r Replica>) -> bool {
        let (replication, mut units) = (self.container.replication, Vec::new());
        let count = self.distinct(in_service.inspect(|it| units.extend(it.unit)));
        let adds_unit = |id: &DatanodeId| {
            self.unit_on(*id).is_none_or(|unit| {
                let is_new = !units.contains(&unit);
                units.push(unit);
                is_new
            })
        };
        count >= replication.nodes()
            || (count >= min_in_service(replication)
                && count + self.in_maintenance().filter(adds_unit).count() >= replication.nodes())
    }

    fn is_under_replicated(&self) -> bool {
        !self.suffices(self.lasting().filter(|r| self.in_service(r.node)))
    }

    /// Returns how many further losses the container survives, or `usize::MAX` if it lacks nothing.
    fn spare(&self) -> usize {
        if !self.is_under_replicated() {
            return usize::MAX;
        }
        let answering = self.lasting().filter(|it| self.usable(it.node));
        self.distinct(answering)
            .saturating_sub(self.container.replication.min_readable())
    }

    /// Whether the replica is closed, undamaged and up to date. A unit has all acknowledged writes even before it closes.
    fn is_good(&self, replica: &Replica) -> bool {
        if self.container.is_striped() {
            return replica.unit.is_some() && !is_damaged(replica);
        }
        replica.state == ReplicaState::ReplicaClosed
            && replica.sequence_id >= self.highest_sequence_id()
    }

    /// Returns the highest sequence id of the container and its closed replicas. A returning member may have more
    /// commits than the replicas that closed the container, which makes those replicas stale.
    fn highest_sequence_id(&self) -> u64 {
        let closed = self.replicas.iter();
        closed
            .filter(|replica| replica.state == ReplicaState::ReplicaClosed)
            .map(|replica| replica.sequence_id)
            .fold(self.container.sequence_id, u64::max)
    }

    fn good(&self) -> impl Iterator<Item = &Replica> {
        self.replicas.iter().filter(|replica| self.is_good(replica))
    }

    /// Whether a datanode in service that may hold a replica has neither registered since SCM started nor been declared dead.
    fn awaits_reports(&self) -> bool {
        let silent = |node: &NodeView| {
            !node.registered && node.health != Health::Dead && self.in_service(node.id)
        };
        let mut holders = self.holders().into_iter();
        holders.any(|id| self.node(id).is_none_or(silent))
    }

    fn is_member_lost(&self) -> bool {
        let is_dead = |id: &DatanodeId| {
            self.node(*id)
                .is_none_or(|node| node.health == Health::Dead)
        };
        self.container.members.is_empty() || self.container.members.iter().any(is_dead)
    }

    /// Whether a quasi-closed container may never close.
    fn is_stuck(&self) -> bool {
        let whole = self.replicas.iter().filter(|replica| !is_damaged(replica));
        self.is_member_lost() || !self.is_quorum(whole)
    }

    /// Whether a quorum of the members answers without a replica, so that no write was acknowledged.
    fn is_unwritten(&self) -> bool {
        let answering = self.container.members.iter().filter(|id| self.usable(**id));
        self.replicas.is_empty() && answering.count() >= self.container.replication.quorum()
    }

    /// Whether enough undamaged replicas in service have the most recent commit.
    fn has_enough_quasi_closed(&self) -> bool {
        let whole = self.replicas.iter().filter(|replica| !is_damaged(replica));
        let staying = whole
            .clone()
            .filter(|replica| self.in_service(replica.node));
        let newest = whole.map(|replica| replica.sequence_id).max();
        staying.filter(|it| Some(it.sequence_id) == newest).count()
            >= self.container.replication.nodes()
    }

    /// Whether these replicas form a quorum of the members. Copies do not vote: they only repeat their source.
    fn is_quorum<'r>(&self, replicas: impl Iterator<Item = &'r Replica>) -> bool {
        let originals = replicas.filter(|r| !self.container.copies.contains(&r.node));
        originals.count() >= self.container.replication.quorum()
    }

    /// Whether closed replicas differ in their sequence ids, and no quorum confirms the highest.
    fn is_disputed(&self) -> bool {
        self.replicas.iter().any(|r| self.is_stale(r)) && !self.is_quorum(self.good())
    }

    /// Whether a damaged replica may hold the only copy of later commits. If just these lack their data, they were never
    /// acknowledged.
    fn is_ahead(&self, replica: &Replica) -> bool {
        let highest = self.highest_sequence_id();
        replica.incomplete_blocks > 0
            && replica.sequence_id > highest
            && replica.first_incomplete_bcsid <= highest
    }

    fn is_stale(&self, replica: &Replica) -> bool {
        let closed = [
            ReplicaState::ReplicaQuasiClosed,
            ReplicaState::ReplicaClosed,
        ];
        closed.contains(&replica.state) && replica.sequence_id < self.highest_sequence_id()
    }

    /// Panics if `task` deletes a replica without which no quorum of whole replicas, or of different units, remains.
    /// Every rule checks that on this same view, so no report or race can cause the panic.
    fn assert_keeps_data(&self, task: ReplicationTask) {
        let ReplicationTask::Delete { node } = task else {
            return;
        };
        let is_quasi_closed = self.container.state == LifeCycleState::QuasiClosed;
        let others = self.replicas.iter().filter(|it| it.node != node);
        let whole = others.filter(|it| self.is_good(it) || (is_quasi_closed && !is_damaged(it)));
        assert!(
            self.distinct(whole) >= self.container.replication.quorum(),
            "deleting the replica of container {} on {node} must leave a quorum of good replicas",
            self.container.id
        );
    }

    /// Picks a surplus replica, provided that `wanted` good replicas are on healthy datanodes. In order of preference:
    ///
    /// 1. A stale, damaged or condemned replica.
    /// 2. A replica that missed deletion transactions while its datanode was dead. These are not resent.
    /// 3. A replica in a domain that has too many.
    /// 4. The replica on the fullest datanode.
    fn delete(&self, wanted: usize) -> Option<ReplicationTask> {
        let safe: Vec<_> = self.safe().collect();
        if safe.len() < wanted {
            return None;
        }
        let bad = self
            .replicas
            .iter()
            .filter(|r| self.usable(r.node) && !self.is_ahead(r));
        let mut bad =
            bad.filter(|r| self.is_stale(r) || is_damaged(r) || self.is_condemned(r.node));
        let bad = bad.next().filter(|_| !self.is_disputed()).map(|r| r.node);
        let holders = self.safe_holders();
        let crowding = |id| Reverse(self.placement().crowding(&holders, id));
        let worst = safe.iter().min_by_key(|r| {
            (
                r.delete_transaction,
                crowding(r.node),
                self.remaining(r.node),
                r.node,
            )
        });
        let extra = worst.map(|r| r.node).filter(|_| safe.len() > wanted);
        let node = bad.or(extra)?;
        Some(ReplicationTask::Delete { node })
    }
}

fn is_damaged(replica: &Replica) -> bool {
    replica.state == ReplicaState::ReplicaUnhealthy
}

/// Returns the next repair step, or `None` if the container is healthy, is not closed, or lacks a source or a target.
/// `busy` returns the current load of a datanode.
fn decide(
    view: &ReplicationView<'_>,
    busy: impl Fn(DatanodeId) -> usize,
) -> Option<ReplicationTask> {
    debug_assert!(view.nodes.is_sorted_by_key(|node| node.id));
    let container = view.container;
    let wanted = container.replication.nodes();
    let task = match container.state {
        LifeCycleState::Closed | LifeCycleState::QuasiClosed if view.awaits_reports() => None,
        LifeCycleState::Closed if container.is_striped() => view.decide_units(&busy),
        LifeCycleState::QuasiClosed => view.restore_quasi_closed(&busy),
        LifeCycleState::Closed if view.is_under_replicated() => view.restore(&busy),
        LifeCycleState::Closed => view
            .delete(wanted)
            .or_else(|| view.reconcile(|it| view.is_ahead(it), &busy))
            .or_else(|| view.correct_placement(&busy)),
        _ => None,
    };
    task.inspect(|task| view.assert_keeps_data(*task))
}

#[cfg(test)]
mod tests;
