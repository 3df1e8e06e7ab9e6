//! Chooses how a container with too few good replicas gets another.

use ozone_common::ids::DatanodeId;
use ozone_proto::scm::ReplicaState;

use super::{FAILED, ReplicationTask, ReplicationView, has_rows, is_damaged};
use crate::container::LifeCycleState;
use crate::container::replicas::Replica;
use crate::node::{NodeView, OperationalState};

/// Returns the number of tasks of a datanode, or [`FAILED`].
pub(super) type Load<'a> = &'a dyn Fn(DatanodeId) -> usize;

impl ReplicationView<'_> {
    fn target_cost(&self, node: &NodeView, load: Load<'_>) -> impl Ord + use<> {
        let spills = !node.has_room[self.container.class() as usize];
        (spills, load(node.id), u64::MAX - node.remaining, node.id)
    }

    /// Returns the next step for a closed container. After [`Self::copy_incomplete`], in order of preference:
    ///
    /// 1. Complete a replica in place, unless it has missed deletions, which are not resent.
    /// 2. Copy to another datanode.
    /// 3. Delete a bad replica, so that its datanode can receive a copy.
    /// 4. Complete any replica in place.
    pub(super) fn restore(&self, load: Load<'_>) -> Option<ReplicationTask> {
        let deletions = self
            .good()
            .map(|it| it.delete_transaction)
            .min()
            .unwrap_or(0);
        let is_promising = |it: &Replica| {
            it.delete_transaction >= deletions && load(it.node) != FAILED && self.writable(it.node)
        };
        self.copy_incomplete(load)
            .or_else(|| self.reconcile(is_promising, load))
            .or_else(|| self.copy(self.good(), &[], load))
            .or_else(|| self.free_target(load))
            .or_else(|| self.salvage(load))
            .or_else(|| self.reconcile(|_| true, load))
    }

    /// Whether a repair must wait, because each datanode that could receive its command is at its limit of tasks. Unlike
    /// the choice of a target, this does not visit all datanodes.
    pub(super) fn awaits_slot(&self, is_at_limit: impl Fn(DatanodeId) -> bool) -> bool {
        let holders = self.replicas.iter().map(|replica| replica.node);
        let mut receivers = holders.filter(|id| self.usable(*id)).peekable();
        self.container.state == LifeCycleState::Closed
            && !self.container.is_striped()
            && receivers.peek().is_some()
            && receivers.all(is_at_limit)
            && self.is_under_replicated()
    }

    /// Whether a repair may become possible without any change of a replica, because space is freed.
    pub(super) fn awaits_space(&self) -> bool {
        let lacks_replica = |id| self.good().all(|replica| replica.node != id);
        self.container.state == LifeCycleState::Closed
            && self.is_under_replicated()
            && self.distinct(self.good()) >= self.container.replication.min_readable()
            && self
                .nodes
                .iter()
                .any(|node| node.is_writable() && lacks_replica(node.id))
    }

    /// Picks an `eligible` replica that lacks data or commits which another replica may have.
    pub(super) fn reconcile(
        &self,
        eligible: impl Fn(&Replica) -> bool,
        load: Load<'_>,
    ) -> Option<ReplicationTask> {
        let reachable = || {
            self.replicas
                .iter()
                .filter(|it| has_rows(it) && self.usable(it.node))
        };
        let can_gain = |own: &Replica| {
            let mut peers = reachable().filter(|peer| peer.node != own.node);
            peers.any(|peer| {
                is_damaged(own)
                    || ((self.is_stale(own) || !is_damaged(peer))
                        && peer.sequence_id > own.sequence_id)
            })
        };
        let wanting =
            reachable().filter(|it| eligible(it) && can_gain(it) && !self.is_condemned(it.node));
        let node = wanting
            .map(|it| it.node)
            .min_by_key(|id| (load(*id), *id))?;
        Some(ReplicationTask::Reconcile { node })
    }

    fn copy<'r>(
        &self,
        sources: impl Iterator<Item = &'r Replica>,
        excluded: &[DatanodeId],
        load: Load<'_>,
    ) -> Option<ReplicationTask> {
        // A decommissioned datanode may be switched off at any moment.
        let is_retired = |id| {
            self.node(id)
                .is_some_and(|it| it.state == OperationalState::Decommissioned)
        };
        let source = sources.filter(|it| self.usable(it.node)).min_by_key(|it| {
            (
                load(it.node) == FAILED,
                is_retired(it.node),
                load(it.node),
                it.node,
            )
        })?;
        let free = self.nodes.iter().filter(|node| {
            let holds = self.replicas.iter().any(|replica| replica.node == node.id);
            node.is_writable() && !holds && node.remaining > source.used_bytes
        });
        let free = free.filter(|node| !excluded.contains(&node.id));
        let staying = self.complete(source.sequence_id).map(|it| it.node);
        let holders: Vec<_> = staying.filter(|id| self.in_service(*id)).collect();
        let target = self.choose_target(&holders, free, load)?;
        Some(ReplicationTask::Copy {
            source: source.node,
            target,
        })
    }

    pub(super) fn choose_target<'n>(
        &self,
        holders: &[DatanodeId],
        free: impl Iterator<Item = &'n NodeView> + Clone,
        load: Load<'_>,
    ) -> Option<DatanodeId> {
        let (placement, cost) = (self.placement(), |node: &NodeView| {
            self.target_cost(node, load)
        });
        // Redundancy comes before domains.
        let working = free.clone().filter(|node| load(node.id) != FAILED);
        placement
            .target(holders, working, cost)
            .or_else(|| placement.target(holders, free, cost))
    }

    /// Copies a misplaced replica to a better domain. One in the crowded domain then becomes the surplus.
    pub(super) fn correct_placement(&self, load: Load<'_>) -> Option<ReplicationTask> {
        let size = self
            .safe()
            .map(|it| it.used_bytes)
            .max()
            .filter(|_| self.has_data())?;
        let free = self.nodes.iter().filter(|node| {
            let holds = self.replicas.iter().any(|replica| replica.node == node.id);
            node.is_writable() && !holds && node.remaining > size
        });
        let (source, target) = self
            .placement()
            .correction(&self.safe_holders(), free, |node| {
                self.target_cost(node, load)
            })?;
        super::is_movable(self).then_some(ReplicationTask::Copy { source, target })
    }

    /// Spreads the most recent replica of a quasi-closed container if a member is dead or no quorum has a replica.
    /// Otherwise the container closes once all members have reported.
    pub(super) fn restore_quasi_closed(&self, load: Load<'_>) -> Option<ReplicationTask> {
        if !self.is_stuck() {
            return self.reconcile(is_damaged, load);
        }
        self.copy_incomplete(load)
            .or_else(|| self.reconcile(|it| load(it.node) != FAILED, load))
            .or_else(|| self.salvage(load))
            .or_else(|| self.free_salvage_target())
            .or_else(|| self.reconcile(|_| true, load))
    }

    /// Copies a replica with its gaps if all are damaged, so that the intact blocks keep their redundancy.
    fn copy_incomplete(&self, load: Load<'_>) -> Option<ReplicationTask> {
        if !self.replicas.iter().all(is_damaged) {
            return None;
        }
        let readable = || self.replicas.iter().filter(|it| has_rows(it));
        let staying = readable().filter(|it| self.in_service(it.node));
        if staying.count() >= self.container.replication.nodes() {
            return None;
        }
        let newest = readable().map(|it| it.sequence_id).max()?;
        let nodes = self.nodes.iter().map(|node| node.id);
        let failed: Vec<_> = nodes.filter(|id| load(*id) == FAILED).collect();
        self.copy(
            readable().filter(|it| it.sequence_id == newest),
            &failed,
            load,
        )
    }

    /// Deletes a replica without usable metadata to make room for a copy, while two whole ones have every known commit.
    fn free_salvage_target(&self) -> Option<ReplicationTask> {
        let whole = || {
            self.complete(self.newest_commit())
                .filter(|it| has_rows(it) && self.usable(it.node))
        };
        if self.has_enough_quasi_closed() || whole().count() < self.container.replication.quorum() {
            return None;
        }
        let size = whole().map(|it| it.used_bytes).max()?;
        let mut unusable = self
            .replicas
            .iter()
            .filter(|it| is_damaged(it) && !has_rows(it));
        unusable
            .find(|it| self.writable(it.node) && self.remaining(it.node) > size)
            .map(|it| ReplicationTask::Delete { node: it.node })
    }

    /// Copies the most recent undamaged replica, although it may lack the last commits.
    fn salvage(&self, load: Load<'_>) -> Option<ReplicationTask> {
        if self.has_enough_quasi_closed() || self.good().next().is_some() {
            return None;
        }
        let closed = [
            ReplicaState::ReplicaQuasiClosed,
            ReplicaState::ReplicaClosed,
        ];
        let whole = || self.replicas.iter().filter(|it| closed.contains(&it.state));
        let longest = whole().map(|replica| replica.sequence_id).max()?;
        let sources = || whole().filter(|replica| replica.sequence_id == longest);
        // A member's own replica may still return, and a copy would cost it its vote.
        self.copy(sources(), &self.container.members, load)
            .or_else(|| self.copy(sources(), &[], load))
    }

    /// Deletes a bad replica on a datanode that has room for a copy, while two good ones answer. A stale replica also
    /// needs a quorum of the members against it, and an incomplete one must have failed its repair in place.
    fn free_target(&self, load: Load<'_>) -> Option<ReplicationTask> {
        let good = || self.lasting().filter(|replica| self.usable(replica.node));
        if good().count() < self.container.replication.quorum() {
            return None;
        }
        let size = good().map(|replica| replica.used_bytes).max()?;
        let is_dispensable = |it: &Replica| {
            if is_damaged(it) {
                !has_rows(it) || (load(it.node) == FAILED && !self.is_ahead(it))
            } else {
                self.is_stale(it) && self.is_quorum(good())
            }
        };
        let mut targets = self
            .replicas
            .iter()
            .filter(|it| self.writable(it.node) && self.remaining(it.node) > size);
        targets
            .find(|it| is_dispensable(it))
            .map(|it| ReplicationTask::Delete { node: it.node })
    }
}
