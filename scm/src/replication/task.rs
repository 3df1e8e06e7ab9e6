//! The steps of a repair, and the commands that carry them out.

use std::time::Duration;

use ozone_common::ids::{ContainerId, DatanodeId};
use ozone_model::UnitIndex;
use ozone_proto::scm::{self as wire, command::Body};

use super::{has_rows, is_damaged};
use crate::container::replicas::Replica;
use crate::container::{Container, id_to_wire};
use crate::node::{CommandKey, Health};
use crate::scm::Scm;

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

    pub(super) fn command(self, scm: &Scm, container: &Container) -> Body {
        let container_id = id_to_wire(container.id);
        match self {
            Self::Copy { target, .. } => Body::ReplicateContainer(wire::ReplicateContainer {
                container_id,
                target: scm.details(target),
            }),
            Self::Reconcile { node } => {
                let mut peers = scm.replicas.of(container);
                peers.retain(|it| it.node != node && !scm.is_silent(it.node));
                // A whole replica goes before a longer one, whose tail may have no data anywhere.
                peers.sort_by_key(|it| {
                    let is_final =
                        has_rows(it) && !is_damaged(it) && it.sequence_id >= container.sequence_id;
                    std::cmp::Reverse((is_final, has_rows(it), it.sequence_id))
                });
                let peers = peers.iter().filter_map(|it| scm.details(it.node)).collect();
                Body::ReconcileContainer(wire::ReconcileContainer {
                    container_id,
                    peers,
                })
            }
            Self::Reconstruct { target, unit } => {
                // A unit that only seems stale still shows which stripes were never acknowledged.
                let mut units = scm.replicas.reported(container.id);
                units.retain(|it| it.belongs_to(container));
                units
                    .retain(|it| it.node != target && !it.is_unclosed() && !scm.is_silent(it.node));
                units.sort_by_key(|it| (is_damaged(it), it.unit));
                let source = |it: &Replica| {
                    Some(wire::UnitSource {
                        datanode: Some(scm.details(it.node)?),
                        replica_index: it.unit?.get(),
                        damaged: is_damaged(it),
                    })
                };
                Body::ReconstructUnit(wire::ReconstructUnit {
                    container_id,
                    pipeline_id: container.pipeline.to_string(),
                    replica_index: unit.get(),
                    scheme: container.replication.ec_config(),
                    sources: units.iter().filter_map(source).collect(),
                })
            }
            Self::Delete { .. } => Body::DeleteContainer(wire::DeleteContainer {
                container_id,
                force: true,
            }),
        }
    }
}

/// A dispatched task. Times are monotonic.
#[derive(Clone, Copy)]
pub(super) struct InFlight {
    pub(super) task: ReplicationTask,
    pub(super) started: Duration,
    /// When the task counts as lost unless reports show its effect.
    pub(super) deadline: Duration,
}

impl InFlight {
    /// Whether a datanode of the task has fallen silent or restarted. A deletion may still take effect then, so it is
    /// given up only if that cannot lose data.
    pub(super) fn is_interrupted(&self, scm: &Scm, id: ContainerId, now: Duration) -> bool {
        let age = now.saturating_sub(self.started);
        let has_restarted = |node| {
            scm.nodes
                .age(node, now)
                .is_none_or(|registered| registered < age)
        };
        let ReplicationTask::Delete { node } = self.task else {
            return self
                .task
                .involved()
                .any(|node| scm.is_silent(node) || has_restarted(node));
        };
        let model = scm.store.model();
        let is_replicated = model
            .container(id)
            .is_some_and(|it| it.replication.nodes() > 1);
        let is_absent = model.datanode(node).is_some_and(|it| it.absence.is_some());
        let is_dead = scm
            .nodes
            .view(node)
            .is_none_or(|it| it.health == Health::Dead);
        is_replicated && (is_dead || has_restarted(node) || (is_absent && scm.is_silent(node)))
    }
}
