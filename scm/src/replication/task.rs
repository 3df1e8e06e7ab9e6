//! The steps of a repair.

use std::time::Duration;

use ozone_common::ids::{ContainerId, DatanodeId};
use ozone_model::UnitIndex;

use super::{ReplicationView, is_damaged};
use crate::container::LifeCycleState;
use crate::container::replicas::Replica;
use crate::node::CommandKey;

/// Delay before a postponed task or a refused deletion is retried.
pub(super) const RETRY_DELAY: Duration = Duration::from_secs(3);
/// Delay before a failed transfer is retried between the same datanodes.
const TRANSFER_RETRY_DELAY: Duration = Duration::from_secs(10);

/// The next repair step for a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReplicationTask {
    /// Copy the replica on `source` to `target`.
    Copy {
        source: DatanodeId,
        target: DatanodeId,
    },
    /// Complete the replica on `node` in place, from all others.
    Reconcile { node: DatanodeId },
    /// Decode `unit` on `target` from the others. The target may have a part of it already.
    Reconstruct { target: DatanodeId, unit: UnitIndex },
    /// Delete the replica on `node`.
    Delete { node: DatanodeId },
}

impl ReplicationTask {
    /// Returns the datanodes that take part in the task.
    pub(super) fn involved(self) -> impl Iterator<Item = DatanodeId> {
        let target = match self {
            Self::Copy { target, .. } => Some(target),
            Self::Reconstruct { .. } | Self::Reconcile { .. } | Self::Delete { .. } => None,
        };
        std::iter::once(self.receiver()).chain(target)
    }

    /// Returns the datanode that gains a replica.
    pub(super) fn target(self) -> Option<DatanodeId> {
        match self {
            Self::Copy { target, .. } | Self::Reconstruct { target, .. } => Some(target),
            Self::Reconcile { .. } | Self::Delete { .. } => None,
        }
    }

    /// Returns the datanode that receives the command.
    pub(super) fn receiver(self) -> DatanodeId {
        match self {
            Self::Copy { source, .. } => source,
            Self::Reconstruct { target, .. } => target,
            Self::Reconcile { node } | Self::Delete { node } => node,
        }
    }

    /// Whether it is a copy that only improves the place of a container.
    pub(super) fn yields(self, view: &ReplicationView<'_>) -> bool {
        matches!(self, Self::Copy { .. })
            && view.container.state == LifeCycleState::Closed
            && !view.is_under_replicated()
    }

    /// Whether the reported replicas show that the task is complete.
    pub(super) fn is_done(self, replicas: &[Replica]) -> bool {
        let on = |id| replicas.iter().find(|replica| replica.node == id);
        match self {
            Self::Copy { target, .. } => on(target).is_some(),
            Self::Reconstruct { target, .. } => on(target).is_some_and(|it| !is_damaged(it)),
            Self::Reconcile { node } => on(node).is_none_or(|own| {
                !is_damaged(own) && replicas.iter().all(|it| it.sequence_id <= own.sequence_id)
            }),
            Self::Delete { node } => on(node).is_none(),
        }
    }

    pub(super) fn retry_delay(self) -> Duration {
        match self {
            Self::Copy { .. } | Self::Reconcile { .. } | Self::Reconstruct { .. } => {
                TRANSFER_RETRY_DELAY
            }
            // A datanode that has just returned refuses deletions until it has replayed its logs.
            Self::Delete { .. } => RETRY_DELAY,
        }
    }

    pub(super) fn key(self, id: ContainerId) -> CommandKey {
        match self {
            Self::Copy { target, .. } => CommandKey::Replicate(id, target),
            Self::Reconcile { .. } => CommandKey::Reconcile(id),
            Self::Reconstruct { .. } => CommandKey::Reconstruct(id),
            Self::Delete { .. } => CommandKey::DeleteContainer(id),
        }
    }
}

/// A dispatched task. Times are monotonic.
#[derive(Clone, Copy)]
pub(super) struct InFlight {
    pub(super) task: ReplicationTask,
    /// Whether it is a copy that repairs nothing.
    pub(super) yields: bool,
    pub(super) started: Duration,
    /// When the task counts as lost unless reports show its effect.
    pub(super) deadline: Duration,
}
