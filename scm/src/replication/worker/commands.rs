//! The commands that carry out tasks, and the events that interrupt them.

use std::time::Duration;

use ozone_common::ids::ContainerId;
use ozone_proto::scm as wire;
use ozone_proto::scm::command::Body;

use super::Replicator;
use crate::container::replicas::Replica;
use crate::container::{Container, id_to_wire};
use crate::node::Health;
use crate::replication::task::InFlight;
use crate::replication::{ReplicationTask, has_rows, is_damaged};

impl Replicator {
    pub(super) fn command(
        &self,
        task: ReplicationTask,
        yields: bool,
        container: &Container,
    ) -> Body {
        let container_id = id_to_wire(container.id);
        match task {
            ReplicationTask::Copy { target, .. } => {
                Body::ReplicateContainer(wire::ReplicateContainer {
                    container_id,
                    target: self.cluster.details(target),
                    yields,
                })
            }
            ReplicationTask::Reconcile { node } => {
                let mut peers = self.replicas.of(container);
                peers.retain(|it| it.node != node && !self.cluster.is_silent(it.node));
                // A whole replica goes before a longer one, whose tail may have no data anywhere.
                peers.sort_by_key(|it| {
                    let is_final =
                        has_rows(it) && !is_damaged(it) && it.sequence_id >= container.sequence_id;
                    std::cmp::Reverse((is_final, has_rows(it), it.sequence_id))
                });
                let peers = peers
                    .iter()
                    .filter_map(|it| self.cluster.details(it.node))
                    .collect();
                Body::ReconcileContainer(wire::ReconcileContainer {
                    container_id,
                    peers,
                })
            }
            ReplicationTask::Reconstruct { target, unit } => {
                // A unit that only seems stale still shows which stripes were never acknowledged.
                let mut units = self.replicas.reported(container.id);
                units.retain(|it| it.belongs_to(container));
                units.retain(|it| {
                    it.node != target && !it.is_unclosed() && !self.cluster.is_silent(it.node)
                });
                units.sort_by_key(|it| (is_damaged(it), it.unit));
                let source = |it: &Replica| {
                    Some(wire::UnitSource {
                        datanode: Some(self.cluster.details(it.node)?),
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
            ReplicationTask::Delete { .. } => Body::DeleteContainer(wire::DeleteContainer {
                container_id,
                force: true,
            }),
        }
    }

    /// Whether a datanode of the task has fallen silent or restarted. A deletion may still take effect then, so it is
    /// given up only if that cannot lose data.
    pub(super) fn is_interrupted(
        &self,
        running: &InFlight,
        id: ContainerId,
        now: Duration,
    ) -> bool {
        let age = now.saturating_sub(running.started);
        let has_restarted = |node| {
            self.nodes
                .age(node, now)
                .is_none_or(|registered| registered < age)
        };
        let ReplicationTask::Delete { node } = running.task else {
            return running
                .task
                .involved()
                .any(|node| self.cluster.is_silent(node) || has_restarted(node));
        };
        let model = self.store.model();
        let is_replicated = model
            .container(id)
            .is_some_and(|it| it.replication.nodes() > 1);
        let is_absent = model.datanode(node).is_some_and(|it| it.absence.is_some());
        let is_dead = self
            .nodes
            .view(node)
            .is_none_or(|it| it.health == Health::Dead);
        is_replicated
            && (is_dead || has_restarted(node) || (is_absent && self.cluster.is_silent(node)))
    }
}
