//! Striped pipelines. Each has one container, opens when all members report their unit, and ends with the container.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use ozone_common::ids::DatanodeId;
use ozone_placement::{Map, Placer};
use ozone_proto::scm::{CreateUnit, command::Body};
use ozone_proto::space::Room;

use super::Coordinator;
use crate::container::transition::PipelineStatus;
use crate::container::{Container, LifeCycleState, id_to_wire};
use crate::node::{CommandKey, Health, NodeCommand, NodeView, OperationalState};
use crate::pipeline::transition::Decision;
use crate::pipeline::{Pipeline, PipelineState};
use crate::state::ops::{ClosePipeline, Command, OpenPipeline, RemovePipeline};
use crate::state::rows::uuid_bytes;

const RESEND_INTERVAL: Duration = Duration::from_secs(3);
/// The time that a datanode gets to create and report a unit.
const CREATION_TIMEOUT_MS: u64 = 60_000;
/// A younger pipeline may avoid a rack of whose failure only the writers know.
const MISPLACED_GRACE_MS: u64 = 300_000;

impl Coordinator {
    /// Queues the creation of units, and returns the changes of striped pipelines.
    pub(super) fn striped_transitions(&self, map: &Arc<Map>, now: Duration) -> Vec<Command> {
        let striped: Vec<_> = {
            let model = self.store.model();
            model
                .pipelines()
                .filter(|it| it.is_striped())
                .cloned()
                .collect()
        };
        if striped.is_empty() {
            return Vec::new();
        }
        let (nodes, at_ms) = (self.cluster.node_views(), self.clock.wall_ms());
        let is_writable = |id| {
            NodeView::find(&nodes, id).is_some_and(NodeView::is_writable)
                && !self.cluster.is_silent(id)
        };
        let mut placers = HashMap::new();
        let commands = striped.iter().filter_map(|pipeline| {
            let successors = placers.entry(pipeline.policy()).or_insert_with(|| Placer::with_room(map, pipeline.policy(), &is_writable));
            let id = uuid_bytes(pipeline.id);
            match self.advance_striped(pipeline, &nodes, successors.as_ref(), now) {
                Decision::Keep => None,
                Decision::Open => {
                    tracing::info!(pipeline = %pipeline.id, kind = %pipeline.replication, "opening pipeline");
                    Some(Command::OpenPipeline(OpenPipeline { id }))
                }
                Decision::Close(reason) => {
                    tracing::info!(pipeline = %pipeline.id, reason, "closing pipeline");
                    Some(Command::ClosePipeline(ClosePipeline { id, at_ms }))
                }
                Decision::Remove => Some(Command::RemovePipeline(RemovePipeline { id })),
            }
        });
        commands.collect()
    }

    /// `successors` has the datanodes with room for a new pipeline, if they suffice.
    fn advance_striped(
        &self,
        pipeline: &Pipeline,
        nodes: &[NodeView],
        successors: Option<&Placer>,
        now: Duration,
    ) -> Decision {
        if !pipeline.is_alive() {
            return Decision::Remove;
        }
        let Some(container) = self.store.striped_container(pipeline) else {
            return Decision::Close("its container is closed".to_owned());
        };
        let units = self.replicas.of(&container);
        let has_unit = |node: DatanodeId| units.iter().any(|it| it.node == node);
        let is_new = pipeline.state == PipelineState::PipelineAllocated;
        let age_ms = self.clock.wall_ms().abs_diff(pipeline.changed_ms);
        for node in pipeline
            .members
            .iter()
            .filter_map(|id| NodeView::find(nodes, *id))
        {
            let is_overdue = if is_new {
                age_ms >= CREATION_TIMEOUT_MS || self.cluster.is_silent(node.id)
            } else {
                self.reports.is_settled(node.id)
            };
            let fault = if node.health != Health::Healthy {
                "sends no heartbeats"
            } else if node.state != OperationalState::InService {
                "leaves service"
            } else if node.registered
                && successors.is_some_and(|it| it.is_full(node.id))
                // A young pipeline may have spilled, because its writer cannot reach a datanode of its class.
                && (age_ms >= MISPLACED_GRACE_MS || self.nodes.room(node.id) == Room::Full)
                && self.cluster.has_room_for(nodes, pipeline.replication)
            {
                // Without a successor, the pipeline stays open for compaction.
                "is full"
            } else if is_overdue && !has_unit(node.id) {
                "lacks its unit"
            } else {
                continue;
            };
            return Decision::Close(format!("{} {fault}", node.id));
        }
        if age_ms >= MISPLACED_GRACE_MS
            && successors.is_some_and(|it| !it.allows(&pipeline.members))
        {
            return Decision::Close(
                "too many members share a zone, a rack or a machine".to_owned(),
            );
        }
        if !is_new {
            return Decision::Keep;
        }
        let mut decision = Decision::Open;
        for (&node, unit) in pipeline
            .members
            .iter()
            .zip(1..)
            .filter(|(node, _)| !has_unit(**node))
        {
            self.nodes
                .queue_command(node, create_command(&container, unit), now);
            decision = Decision::Keep;
        }
        decision
    }

    /// The pipeline counts as cleared once a quorum of its members would have reported their units.
    pub(super) fn striped_status(&self, container: &Container) -> PipelineStatus {
        if container.state == LifeCycleState::Open {
            return PipelineStatus::Open;
        }
        let answering = container.members.iter().filter(|&&id| {
            self.reports.is_settled(id)
                && !self.cluster.is_silent(id)
                && self.nodes.has_all_disks(id)
        });
        PipelineStatus::Closed {
            cleared: container.state == LifeCycleState::Closing
                && self.clock.wall_ms().abs_diff(container.changed_ms) >= CREATION_TIMEOUT_MS
                && answering.count() >= container.replication.quorum(),
            member_lost: false,
        }
    }
}

fn create_command(container: &Container, replica_index: u32) -> NodeCommand {
    NodeCommand {
        key: CommandKey::CreateUnit(container.id),
        body: Body::CreateUnit(CreateUnit {
            container_id: id_to_wire(container.id),
            pipeline_id: container.pipeline.to_string(),
            replica_index,
            scheme: container.replication.ec_config(),
        }),
        resend_interval: RESEND_INTERVAL,
    }
}
