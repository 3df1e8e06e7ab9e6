//! Pure function from a container's state and reported replicas to the next actions.
//!
//! Example: the pipeline of A, B and C fails before it has closed container 7. A and B report quasi-closed replicas
//! with the sequence ids 90 and 88, and C is dead. A and B are a quorum, so one of them has each acknowledged write.
//! The container closes at 90, and the replica of B is stale.
//!
//! A container closes when it is full, on request, when it loses a replica, or when its pipeline closes.
//! Replicas agree on their content by
//! closing through the pipeline. Without the pipeline they become quasi-closed, and the highest sequence id in a quorum
//! wins, because every quorum contains all acknowledged writes. A container is deleted if it was never written, or if
//! it is closed and all its replicas are empty.

mod striped;

use ozone_common::ids::DatanodeId;
use ozone_proto::hdds::LifeCycleState;
use ozone_proto::scm::ReplicaState;

use super::Container;
use super::replicas::Replica;

/// Fill level at which a container is closed.
const FULL_PERCENT: u64 = 90;

/// The status of a container's pipeline.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PipelineStatus {
    Open,
    /// The pipeline accepts no more blocks.
    Closed {
        /// All members are alive and have left the pipeline, so no write is in flight.
        cleared: bool,
        /// A member is dead.
        member_lost: bool,
    },
}

/// Input of [`decide`].
#[derive(Debug, Clone)]
pub(crate) struct ContainerView<'a> {
    pub(crate) container: &'a Container,
    /// Replicas on datanodes that are not dead.
    pub(crate) replicas: &'a [Replica],
    /// The last reports of replicas that vanished while they were open.
    pub(crate) lost: &'a [Replica],
    pub(crate) pipeline: PipelineStatus,
    /// The pipeline's members, or `None` if the pipeline has been removed.
    pub(crate) members: Option<&'a [DatanodeId]>,
    /// Maximum container size in bytes.
    pub(crate) size_limit: u64,
    /// Whether a datanode or an operator has requested the close.
    pub(crate) close_requested: bool,
}

/// Output of [`decide`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Action {
    /// Change the container's state. The numbers are maxima over its replicas.
    Move {
        to: LifeCycleState,
        /// Bytes of block data.
        used_bytes: u64,
        blocks: u64,
        /// Sequence id of the last block commit.
        sequence_id: u64,
    },
    /// Command a datanode to close its replica.
    Close {
        node: DatanodeId,
        /// Close at the current sequence id, without the pipeline.
        force: bool,
    },
    /// Command a datanode to delete its replica.
    Delete {
        node: DatanodeId,
        /// Delete even if the replica holds data.
        force: bool,
    },
}

impl Action {
    /// Panics if the action could delete blocks that are in use. The arguments are those that [`decide`] has seen, so no
    /// report or race can cause the panic.
    pub(crate) fn assert_keeps_data(self, container: &Container, replicas: &[Replica]) {
        use LifeCycleState::{Deleted, Deleting};
        let is_safe = match self {
            Self::Move { to: Deleting, .. } => replicas.iter().all(|it| it.empty),
            Self::Delete { force, .. } => {
                matches!(container.state, Deleting | Deleted) && (container.emptied || !force)
            }
            Self::Move { .. } | Self::Close { .. } => true,
        };
        assert!(is_safe, "{self:?} could delete blocks of {container:?}");
    }
}

impl ContainerView<'_> {
    fn in_state(&self, state: ReplicaState) -> impl Iterator<Item = &Replica> {
        self.replicas
            .iter()
            .filter(move |replica| replica.state == state)
    }

    fn has(&self, state: ReplicaState) -> bool {
        self.in_state(state).next().is_some()
    }

    /// Builds a state change with the maximum size, block count and sequence id of the given replicas.
    fn to<'r>(to: LifeCycleState, of: impl Iterator<Item = &'r Replica>) -> Action {
        let (mut used_bytes, mut blocks, mut sequence_id) = (0, 0, 0);
        for replica in of {
            used_bytes = replica.used_bytes.max(used_bytes);
            blocks = replica.blocks.max(blocks);
            sequence_id = replica.sequence_id.max(sequence_id);
        }
        Action::Move {
            to,
            used_bytes,
            blocks,
            sequence_id,
        }
    }

    fn is_full(&self) -> bool {
        let used = self
            .replicas
            .iter()
            .map(|replica| replica.used_bytes)
            .max()
            .unwrap_or(0);
        used >= self.size_limit / 100 * FULL_PERCENT
    }

    /// Returns close commands for the replicas that still accept writes.
    fn close_open(&self) -> Vec<Action> {
        let open = self.replicas.iter().filter(|it| it.is_unclosed());
        open.map(|replica| Action::Close {
            node: replica.node,
            force: false,
        })
        .collect()
    }

    fn decide_open(&self) -> Vec<Action> {
        let ended = |replica: &Replica| replica.state != ReplicaState::ReplicaOpen;
        let must_close = self.close_requested
            || self.pipeline != PipelineStatus::Open
            || self.is_full()
            || !self.lost.is_empty()
            || self.replicas.iter().any(ended);
        if !must_close {
            return Vec::new();
        }
        // The blocks of a lost replica prove that the container was written. The survivors decide on its last commit.
        let lost: Vec<_> = self
            .lost
            .iter()
            .map(|it| Replica {
                sequence_id: 0,
                ..*it
            })
            .collect();
        vec![Self::to(
            LifeCycleState::Closing,
            self.replicas.iter().chain(&lost),
        )]
    }

    /// Whether all members have left the pipeline, and none has ever reported a commit.
    fn is_unwritten(&self) -> bool {
        matches!(self.pipeline, PipelineStatus::Closed { cleared: true, .. })
            && (self.container.sequence_id, self.container.blocks) == (0, 0)
            && self.lost.iter().all(|it| it.blocks == 0)
            && self
                .replicas
                .iter()
                .all(|it| it.state == ReplicaState::ReplicaQuasiClosed && it.sequence_id == 0)
    }

    fn decide_closing(&self) -> Vec<Action> {
        if self.has(ReplicaState::ReplicaClosed) {
            let closed = self.in_state(ReplicaState::ReplicaClosed);
            return vec![Self::to(LifeCycleState::Closed, closed)];
        }
        if self.has(ReplicaState::ReplicaQuasiClosed) {
            let closed = self.in_state(ReplicaState::ReplicaQuasiClosed);
            return vec![Self::to(LifeCycleState::QuasiClosed, closed)];
        }
        // Closed replicas that lack data are reported as unhealthy, and their repair needs a later state.
        if self.close_open().is_empty() && self.replicas.iter().any(|it| it.incomplete_blocks > 0) {
            return vec![Self::to(LifeCycleState::QuasiClosed, [].iter())];
        }
        if self.replicas.is_empty() && self.is_unwritten() {
            return vec![Self::to(LifeCycleState::Deleting, [].iter())];
        }
        self.close_open()
    }

    /// Whether it is futile to wait for all members: one is dead, or its replica is damaged or gone with its volume.
    fn no_more_will_close(&self) -> bool {
        let PipelineStatus::Closed {
            cleared,
            member_lost,
        } = self.pipeline
        else {
            // Under an open pipeline, only replicas on a disk that has returned are quasi-closed.
            return self.close_open().is_empty();
        };
        // A member that has left the pipeline without a replica will not create one.
        let failed = cleared || self.has(ReplicaState::ReplicaUnhealthy);
        member_lost || (failed && self.close_open().is_empty())
    }

    fn decide_quasi_closed(&self) -> Vec<Action> {
        if self.has(ReplicaState::ReplicaClosed) {
            let closed = self.in_state(ReplicaState::ReplicaClosed);
            return vec![Self::to(LifeCycleState::Closed, closed)];
        }
        let replication = self.container.replication;
        let needed = match self.no_more_will_close() {
            true => replication.quorum(),
            false => replication.nodes(),
        };
        // Copies do not count toward the quorum: they only repeat their source.
        let wrote = |replica: &&Replica| !self.container.copies.contains(&replica.node);
        let quasi = self.in_state(ReplicaState::ReplicaQuasiClosed);
        if quasi.filter(wrote).count() < needed && !self.is_unwritten() {
            return self.close_open();
        }
        let quasi = || self.in_state(ReplicaState::ReplicaQuasiClosed);
        let longest = quasi().map(|replica| replica.sequence_id).max();
        let best = quasi().filter(|replica| Some(replica.sequence_id) == longest);
        best.map(|replica| Action::Close {
            node: replica.node,
            force: true,
        })
        .collect()
    }

    fn decide_closed(&self) -> Vec<Action> {
        let closed = || self.in_state(ReplicaState::ReplicaClosed);
        let complete = closed().count() >= self.container.replication.nodes();
        if complete && self.is_empty() {
            return vec![Self::to(LifeCycleState::Deleting, closed())];
        }
        let mut actions = self.close_open();
        // No replica is closed yet if an administrator has abandoned the members that could have had later commits.
        let quasi = self.in_state(ReplicaState::ReplicaQuasiClosed);
        let longest = quasi.map(|replica| replica.sequence_id).max();
        let agreed = closed()
            .map(|replica| replica.sequence_id)
            .max()
            .or(longest);
        // Replicas with a lower sequence id are left to the replication worker, which replaces them.
        let whole = self
            .in_state(ReplicaState::ReplicaQuasiClosed)
            .filter(|replica| Some(replica.sequence_id) >= agreed);
        actions.extend(whole.map(|replica| Action::Close {
            node: replica.node,
            force: true,
        }));
        actions
    }

    /// Whether the container holds no data. If it closed without blocks, every pipeline member must have reported, because
    /// a member may hold the only replica with data. Otherwise every replica must have executed deletions.
    fn is_empty(&self) -> bool {
        let has = |member: &DatanodeId| self.replicas.iter().any(|r| r.node == *member);
        let all_reported = self.members.is_none_or(|members| members.iter().all(has));
        // A replica that has lost commits does not prove that the container is empty.
        let is_empty = |r: &Replica| r.empty && r.sequence_id >= self.container.sequence_id;
        let is_explained = if self.container.blocks == 0 {
            all_reported
        } else {
            self.replicas.iter().all(|r| r.delete_transaction > 0)
        };
        is_explained && self.replicas.iter().all(is_empty)
    }

    fn delete_all(&self) -> Vec<Action> {
        let all = self.replicas.iter();
        all.map(|replica| Action::Delete {
            node: replica.node,
            force: self.container.emptied && replica.sequence_id <= self.container.sequence_id,
        })
        .collect()
    }
}

/// Returns the next actions for a container.
pub(crate) fn decide(view: &ContainerView<'_>) -> Vec<Action> {
    if let Some(actions) = view.decide_striped() {
        return actions;
    }
    match view.container.state {
        LifeCycleState::Open => view.decide_open(),
        LifeCycleState::Closing => view.decide_closing(),
        LifeCycleState::QuasiClosed => view.decide_quasi_closed(),
        LifeCycleState::Closed => view.decide_closed(),
        LifeCycleState::Deleting if view.replicas.is_empty() => {
            vec![ContainerView::to(LifeCycleState::Deleted, [].iter())]
        }
        LifeCycleState::Deleting | LifeCycleState::Deleted => view.delete_all(),
        LifeCycleState::Recovering => Vec::new(),
    }
}

#[cfg(test)]
mod tests;
