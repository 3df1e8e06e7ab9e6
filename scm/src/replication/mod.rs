//! Repairs under-replicated and over-replicated containers, one replica at a time.
//!
//! If a closed container has too few good replicas, a datanode with a good replica copies it to a datanode without one.
//! If it has too many, because a dead datanode returned or a damaged replica was replaced, one is deleted. Damaged
//! replicas and stale replicas (closed at a lower sequence id) do not count. If there is no other target, a stale
//! replica is deleted so that its datanode can receive a copy.
//!
//! A replica is deleted only while enough others have the highest known sequence id. A replica is missing only once its
//! datanode is dead, so after a start SCM waits for every datanode that may hold one. A container that cannot close,
//! because a quorum of its members is dead or has lost its replicas, is copied in the quasi-closed state.

mod queue;
mod worker;

use ozone_common::ids::DatanodeId;
use ozone_proto::hdds::LifeCycleState;
use ozone_proto::scm::ReplicaState;

use crate::container::Container;
use crate::container::replicas::Replica;
use crate::node::{Health, NodeView};

pub(crate) use queue::CheckQueue;
pub(crate) use worker::{NAME, Replicator};

/// The next repair step for a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReplicationTask {
    /// Copy the replica on `source` to `target`.
    Copy {
        source: DatanodeId,
        target: DatanodeId,
    },
    /// Delete the replica on `node`.
    Delete { node: DatanodeId },
}

impl ReplicationTask {
    /// Returns the datanodes that take part in the task.
    pub(crate) fn involved(self) -> impl Iterator<Item = DatanodeId> {
        let (first, second) = match self {
            Self::Copy { source, target } => (source, Some(target)),
            Self::Delete { node } => (node, None),
        };
        std::iter::once(first).chain(second)
    }

    /// Returns the datanode that receives the command.
    pub(crate) fn receiver(&self) -> DatanodeId {
        match self {
            Self::Copy { source, .. } => *source,
            Self::Delete { node } => *node,
        }
    }

    /// Whether the reported replicas show that the task is complete.
    pub(crate) fn is_done(&self, replicas: &[Replica]) -> bool {
        let holds = |id| replicas.iter().any(|replica| replica.node == id);
        match self {
            Self::Copy { target, .. } => holds(*target),
            Self::Delete { node } => !holds(*node),
        }
    }
}

/// Input of [`decide`].
struct ReplicationView<'a> {
    container: &'a Container,
    replicas: &'a [Replica],
    nodes: &'a [NodeView],
}

impl ReplicationView<'_> {
    fn usable(&self, id: DatanodeId) -> bool {
        self.nodes.iter().any(|n| n.id == id && n.is_usable())
    }

    fn remaining(&self, id: DatanodeId) -> u64 {
        let node = self.nodes.iter().find(|node| node.id == id);
        node.map_or(0, |node| node.remaining)
    }

    /// Whether the replica is closed, undamaged and up to date.
    fn is_good(&self, replica: &Replica) -> bool {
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

    /// Whether a datanode that may hold a replica has neither registered since SCM started nor been declared dead.
    fn awaits_reports(&self) -> bool {
        let container = self.container;
        let silent = |node: &NodeView| !node.registered && node.health != Health::Dead;
        let expected = self.nodes.iter().filter(|n| container.may_be_on(n.id));
        let unknown = |id: &DatanodeId| !self.nodes.iter().any(|node| node.id == *id);
        let mut holders = container.members.iter().chain(&container.copies);
        expected.into_iter().any(silent) || holders.any(unknown)
    }

    fn copy<'r>(
        &self,
        sources: impl Iterator<Item = &'r Replica>,
        excluded: &[DatanodeId],
        busy: impl Fn(DatanodeId) -> usize,
    ) -> Option<ReplicationTask> {
        let sources = sources.map(|replica| replica.node);
        let source = sources
            .filter(|id| self.usable(*id))
            .min_by_key(|id| (busy(*id), *id))?;
        let free = self.nodes.iter().filter(|node| {
            let holds = self.replicas.iter().any(|replica| replica.node == node.id);
            node.is_usable() && !holds && node.remaining > self.container.used_bytes
        });
        let free = free.filter(|node| !excluded.contains(&node.id));
        let target = free.min_by_key(|node| (busy(node.id), u64::MAX - node.remaining, node.id))?;
        Some(ReplicationTask::Copy {
            source,
            target: target.id,
        })
    }

    /// Copies the most recent replica of a quasi-closed container if a member is dead or no quorum has a replica.
    /// Otherwise the container closes once all members have reported.
    fn copy_quasi_closed(&self, busy: impl Fn(DatanodeId) -> usize) -> Option<ReplicationTask> {
        let is_dead = |id: &DatanodeId| {
            let node = self.nodes.iter().find(|node| node.id == *id);
            node.is_none_or(|node| node.health == Health::Dead)
        };
        let members = &self.container.members;
        let whole = self.replicas.iter().filter(|replica| !is_damaged(replica));
        let enough = whole.clone().count() >= self.container.replication.replicas();
        let member_lost = members.is_empty() || members.iter().any(is_dead);
        if enough || (!member_lost && self.is_quorum(whole)) {
            return None;
        }
        let quasi = || {
            let all = self.replicas.iter();
            all.filter(|replica| replica.state == ReplicaState::ReplicaQuasiClosed)
        };
        let longest = quasi().map(|replica| replica.sequence_id).max()?;
        // A member may still create its own replica from its log, and a copy would cost it its vote.
        let excluded = if member_lost { &[] } else { &members[..] };
        self.copy(quasi().filter(|r| r.sequence_id == longest), excluded, busy)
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

    /// Deletes a stale replica so that its datanode can become a copy target. This loses no data if the good replicas
    /// form a quorum. Damaged replicas stay, because they are repaired in place, block by block.
    fn free_target(&self) -> Option<ReplicationTask> {
        let good = self.good().filter(|replica| self.usable(replica.node));
        if !self.is_quorum(good) {
            return None;
        }
        let bad = self.replicas.iter().filter(|r| self.usable(r.node));
        let mut stale = bad.filter(|replica| self.is_stale(replica));
        stale
            .next()
            .map(|replica| ReplicationTask::Delete { node: replica.node })
    }

    fn is_stale(&self, replica: &Replica) -> bool {
        let closed = [
            ReplicaState::ReplicaQuasiClosed,
            ReplicaState::ReplicaClosed,
        ];
        closed.contains(&replica.state) && replica.sequence_id < self.highest_sequence_id()
    }

    /// Picks a surplus replica, provided that `wanted` good replicas are on healthy datanodes. In order of preference:
    ///
    /// 1. A stale or damaged replica.
    /// 2. A replica that missed deletion transactions while its datanode was dead. These are not resent.
    /// 3. The replica on the fullest datanode.
    fn delete(&self, wanted: usize) -> Option<ReplicationTask> {
        let safe = self.good().filter(|replica| self.usable(replica.node));
        let safe: Vec<_> = safe.collect();
        if safe.len() < wanted {
            return None;
        }
        let bad = self.replicas.iter().filter(|r| self.usable(r.node));
        let mut bad = bad.filter(|r| self.is_stale(r) || is_damaged(r));
        let bad = bad.next().filter(|_| !self.is_disputed()).map(|r| r.node);
        let worst = safe
            .iter()
            .min_by_key(|r| (r.delete_transaction, self.remaining(r.node), r.node));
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
pub(crate) fn decide(
    container: &Container,
    replicas: &[Replica],
    nodes: &[NodeView],
    busy: impl Fn(DatanodeId) -> usize,
) -> Option<ReplicationTask> {
    let view = ReplicationView {
        container,
        replicas,
        nodes,
    };
    let wanted = container.replication.replicas();
    let task = match container.state {
        LifeCycleState::Closed | LifeCycleState::QuasiClosed if view.awaits_reports() => None,
        LifeCycleState::QuasiClosed => view.copy_quasi_closed(busy),
        LifeCycleState::Closed if view.good().count() < wanted => {
            let copy = view.copy(view.good(), &[], busy);
            copy.or_else(|| view.free_target())
        }
        LifeCycleState::Closed => view.delete(wanted),
        _ => None,
    };
    if let Some(ReplicationTask::Delete { node }) = task {
        debug_assert!(
            view.good().filter(|replica| replica.node != node).count()
                >= container.replication.quorum(),
            "deleting a replica of container {} must leave a quorum of good replicas",
            container.id
        );
    }
    task
}

#[cfg(test)]
#[allow(clippy::unwrap_used, clippy::expect_used)]
mod tests {
    use ozone_common::ids::ContainerId;

    use super::*;
    use crate::ops::testing::{node_id, pipeline_id};
    use crate::pipeline::Replication;

    fn closed() -> Container {
        Container {
            id: ContainerId(1),
            state: LifeCycleState::Closed,
            pipeline: pipeline_id(9),
            replication: Replication::Three,
            owner: "om".to_owned(),
            used_bytes: 50,
            blocks: 1,
            sequence_id: 7,
            changed_ms: 0,
            members: Vec::new(),
            copies: Vec::new(),
        }
    }

    fn replica(node: u128, sequence_id: u64) -> Replica {
        Replica {
            node: node_id(node),
            state: ReplicaState::ReplicaClosed,
            used_bytes: 50,
            blocks: 1,
            sequence_id,
            delete_transaction: 0,
            empty: false,
        }
    }

    fn node(id: u128, remaining: u64) -> NodeView {
        NodeView {
            id: node_id(id),
            health: Health::Healthy,
            registered: true,
            remaining,
        }
    }

    fn task(source: u128, target: u128) -> Option<ReplicationTask> {
        Some(ReplicationTask::Copy {
            source: node_id(source),
            target: node_id(target),
        })
    }

    #[test]
    fn copy_goes_to_the_least_loaded_then_emptiest_datanode() {
        let replicas = [replica(1, 7), replica(2, 7)];
        let nodes = [node(1, 900), node(2, 900), node(4, 100), node(5, 200)];
        assert_eq!(decide(&closed(), &replicas, &nodes, |_| 0), task(1, 5));
        let busy = |id| usize::from(id == node_id(5) || id == node_id(1));
        assert_eq!(decide(&closed(), &replicas, &nodes, busy), task(2, 4));
    }

    #[test]
    fn the_surplus_replica_is_the_one_that_missed_deletions() {
        let current = |n| Replica {
            delete_transaction: 5,
            ..replica(n, 7)
        };
        let replicas = [current(1), current(2), replica(3, 7), current(4)];
        let nodes = [node(1, 100), node(2, 200), node(3, 900), node(4, 200)];
        let delete = ReplicationTask::Delete { node: node_id(3) };
        assert_eq!(decide(&closed(), &replicas, &nodes, |_| 0), Some(delete));
    }

    #[test]
    fn healthy_open_and_single_containers_are_left_alone() {
        let replicas = [replica(1, 7), replica(2, 7), replica(3, 7)];
        let nodes = [node(1, 900), node(2, 900), node(4, 900)];
        assert_eq!(decide(&closed(), &replicas, &nodes, |_| 0), None);
        let open = Container {
            state: LifeCycleState::Open,
            ..closed()
        };
        assert_eq!(decide(&open, &replicas[..1], &nodes, |_| 0), None);
        let single = Container {
            replication: Replication::One,
            ..closed()
        };
        assert_eq!(decide(&single, &[], &nodes, |_| 0), None);
    }

    fn deletion(node: u128) -> Option<ReplicationTask> {
        Some(ReplicationTask::Delete {
            node: node_id(node),
        })
    }

    #[test]
    fn deletion_prefers_damaged_replicas_then_the_fullest_datanode() {
        let mut replicas = vec![replica(1, 7), replica(2, 7), replica(3, 7), replica(4, 7)];
        let nodes = [node(1, 900), node(2, 300), node(3, 900), node(4, 900)];
        assert_eq!(decide(&closed(), &replicas, &nodes, |_| 0), deletion(2));
        replicas[3].state = ReplicaState::ReplicaUnhealthy;
        assert_eq!(decide(&closed(), &replicas, &nodes, |_| 0), deletion(4));
        replicas.pop();
        assert_eq!(decide(&closed(), &replicas, &nodes, |_| 0), None);
    }

    #[test]
    fn replica_on_a_stale_datanode_does_not_justify_a_deletion() {
        let replicas = [replica(1, 7), replica(2, 7), replica(3, 7), replica(4, 7)];
        let stale = NodeView {
            health: Health::Stale,
            ..node(4, 900)
        };
        let nodes = [node(1, 900), node(2, 900), node(3, 900), stale];
        assert_eq!(decide(&closed(), &replicas, &nodes, |_| 0), None);
    }

    #[test]
    fn a_damaged_replica_stays_while_there_are_too_few_good_ones() {
        let mut replicas = [replica(1, 7), replica(2, 7), replica(3, 7)];
        replicas[2].state = ReplicaState::ReplicaUnhealthy;
        let nodes = [node(1, 900), node(2, 900), node(3, 900), node(4, 900)];
        assert_eq!(decide(&closed(), &replicas, &nodes, |_| 0), task(1, 4));
        assert_eq!(decide(&closed(), &replicas, &nodes[..3], |_| 0), None);
    }

    #[test]
    fn stale_replica_is_deleted_once_a_quorum_is_up_to_date() {
        let mut replicas = vec![replica(1, 7), replica(2, 5), replica(3, 5)];
        replicas[1].state = ReplicaState::ReplicaQuasiClosed;
        replicas[2].state = ReplicaState::ReplicaQuasiClosed;
        let nodes = [node(1, 900), node(2, 900), node(3, 900), node(4, 900)];
        let decide = |replicas: &[Replica], nodes| decide(&closed(), replicas, nodes, |_| 0);
        assert_eq!(decide(&replicas, &nodes), task(1, 4));
        assert_eq!(
            decide(&replicas, &nodes[..3]),
            None,
            "one good replica is not a quorum"
        );
        replicas[1] = replica(2, 7);
        assert_eq!(decide(&replicas, &nodes[..3]), deletion(3));
        replicas.pop();
        assert_eq!(decide(&replicas, &nodes[..3]), task(1, 3));
    }

    #[test]
    fn unconfirmed_sequence_id_causes_no_deletion() {
        let replicas = [replica(1, 7), replica(2, 7), replica(3, 1_000_000)];
        let nodes = [node(1, 900), node(2, 900), node(3, 900)];
        assert_eq!(decide(&closed(), &replicas, &nodes, |_| 0), None);
    }

    #[test]
    fn copies_do_not_confirm_the_sequence_id_of_their_source() {
        // The false report may be the one that closed the container.
        for (sequence_id, count) in [(7, 4), (7, 5), (99, 4), (99, 5)] {
            let container = Container {
                sequence_id,
                members: (1..=3).map(node_id).collect(),
                copies: (4..=count).map(node_id).collect(),
                ..closed()
            };
            let nodes: Vec<_> = (1..=count).map(|n| node(n, 900)).collect();
            let mut replicas = vec![replica(1, 7), replica(2, 7)];
            replicas.extend((3..=count).map(|n| replica(n, 99)));
            assert_eq!(decide(&container, &replicas, &nodes, |_| 0), None);
            replicas[1].sequence_id = 99;
            assert_eq!(decide(&container, &replicas, &nodes, |_| 0), deletion(1));
        }
    }

    #[test]
    fn copy_waits_until_all_holders_register_or_die() {
        let container = Container {
            members: vec![node_id(1), node_id(2), node_id(3)],
            ..closed()
        };
        let silent = |health| NodeView {
            registered: false,
            health,
            ..node(3, 0)
        };
        let replicas = [replica(1, 7), replica(2, 7)];
        let decide = |third: &[NodeView]| {
            let nodes = [&[node(1, 900), node(2, 900), node(4, 900)], third].concat();
            decide(&container, &replicas, &nodes, |_| 0)
        };
        assert_eq!(decide(&[]), None);
        assert_eq!(decide(&[silent(Health::Healthy)]), None);
        assert_eq!(decide(&[silent(Health::Stale)]), None);
        assert_eq!(decide(&[silent(Health::Dead)]), task(1, 4));
    }

    #[test]
    fn the_last_quasi_closed_replica_is_copied_once_the_others_are_lost() {
        let mut container = Container {
            state: LifeCycleState::QuasiClosed,
            members: vec![node_id(1), node_id(2), node_id(3)],
            ..closed()
        };
        let quasi = |n, sequence_id| Replica {
            state: ReplicaState::ReplicaQuasiClosed,
            ..replica(n, sequence_id)
        };
        let dead = |n| NodeView {
            health: Health::Dead,
            ..node(n, 900)
        };
        let mut nodes = vec![node(1, 900), node(2, 900), node(3, 900), node(4, 900)];
        nodes.push(node(5, 800));
        let mut replicas = vec![quasi(1, 7), quasi(2, 7)];
        assert_eq!(decide(&container, &replicas, &nodes, |_| 0), None);
        replicas[1].state = ReplicaState::ReplicaUnhealthy;
        assert_eq!(decide(&container, &replicas, &nodes, |_| 0), task(1, 4));
        replicas.pop();
        assert_eq!(decide(&container, &replicas, &nodes, |_| 0), task(1, 4));
        nodes[1] = dead(2);
        nodes[2] = dead(3);
        assert_eq!(decide(&container, &replicas, &nodes, |_| 0), task(1, 4));
        container.copies = vec![node_id(4), node_id(5)];
        replicas.push(quasi(4, 7));
        assert_eq!(decide(&container, &replicas, &nodes, |_| 0), task(1, 5));
        replicas.push(quasi(5, 7));
        assert_eq!(decide(&container, &replicas, &nodes, |_| 0), None);
    }

    #[test]
    fn returning_replica_with_more_commits_is_kept() {
        let single = Container {
            replication: Replication::One,
            sequence_id: 0,
            blocks: 0,
            ..closed()
        };
        let nodes = [node(1, 100), node(2, 900)];
        let replicas = [replica(1, 7), replica(2, 0)];
        assert_eq!(decide(&single, &replicas, &nodes, |_| 0), deletion(2));
        let quasi = Replica {
            state: ReplicaState::ReplicaQuasiClosed,
            ..replicas[0]
        };
        let in_transition = [quasi, replicas[1]];
        assert_eq!(decide(&single, &in_transition, &nodes, |_| 0), None);
    }

    #[test]
    fn only_complete_replicas_on_live_datanodes_are_sources() {
        let dead = NodeView {
            health: Health::Dead,
            ..node(1, 900)
        };
        let replicas = [replica(1, 7), replica(2, 6)];
        let nodes = [dead, node(2, 900), node(4, 900)];
        assert_eq!(decide(&closed(), &replicas, &nodes, |_| 0), None);
    }

    #[test]
    fn full_datanode_is_not_a_target() {
        let nodes = [node(1, 900), node(4, 50)];
        assert_eq!(decide(&closed(), &[replica(1, 7)], &nodes, |_| 0), None);
    }
}
