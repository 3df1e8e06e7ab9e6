//! Containers and pipelines.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ozone_common::ids::{DatanodeId, PipelineId};
use ozone_model::{Redundancy, UnitIndex};
use ozone_proto::hdds::{self, EcReplicationConfig};
use ozone_proto::scm as wire;

use crate::block::allocate::BlockRequest;
use crate::container::id_map::IdSet;
use crate::container::replicas::Replica;
use crate::container::{Container, LifeCycleState, id_from_wire, id_to_wire};
use crate::error::ScmError;
use crate::node::NodeView;
use crate::ops::{ClosePipeline, Command, DeactivatePipeline, OpenPipeline};
use crate::pipeline::create::Limits;
use crate::pipeline::{Pipeline, PipelineState};
use crate::replication::drain::{SAMPLE_SIZE, add_to_sample};
use crate::replication::{ReplicationView, detailed_health_of, health_of};
use crate::rows::{redundancy_from, uuid_bytes, uuid_from};
use crate::scm::Scm;

/// Maximum length of a container's owner, in bytes.
const MAX_OWNER: usize = 255;
/// A heartbeat is overdue this long after it was due.
const HEARTBEAT_GRACE: Duration = Duration::from_millis(1500);

fn replication(factor: i32, scheme: Option<&EcReplicationConfig>) -> Result<Redundancy, ScmError> {
    redundancy_from(factor, scheme).ok_or_else(|| ScmError::Unsupported {
        requested: format!("factor {factor}"),
    })
}

/// Returns the datanode that first wrote the replica on `node`. SCM does not record which of several members is the
/// source of a copy.
fn origin(container: &Container, node: DatanodeId) -> Option<DatanodeId> {
    match container.members[..] {
        [only] => Some(only),
        _ => (!container.copies.contains(&node)).then_some(node),
    }
}

impl Scm {
    pub(crate) fn known_container(&self, id: i64) -> Result<Arc<Container>, ScmError> {
        let found = id_from_wire(id).and_then(|id| self.store.model().container(id));
        found.ok_or_else(|| ScmError::NotFound(format!("container {id} does not exist")))
    }

    /// Encodes a container with its reported size and its health.
    pub(crate) fn container_to_wire(
        &self,
        container: &Container,
        nodes: &[NodeView],
    ) -> hdds::ContainerInfoProto {
        let (mut info, replicas) = (container.to_proto(), &self.replicas.of(container));
        let largest = |of: fn(&Replica) -> u64| replicas.iter().map(of).max();
        info.used_bytes = largest(|it| it.used_bytes).unwrap_or(info.used_bytes);
        info.number_of_keys = largest(|it| it.blocks).unwrap_or(info.number_of_keys);
        info.delete_transaction_id = largest(|it| it.delete_transaction).map(u64::cast_signed);
        info.last_used = Some(self.allocator.last_used_ms(container));
        let view = ReplicationView {
            container,
            replicas,
            nodes,
        };
        let watermark = self.surveys.watermark(&view);
        info.health_state = Some(detailed_health_of(&view, watermark).to_owned());
        info.copies = view
            .has_data()
            .then(|| container.distinct(view.complete(watermark)) as u32);
        info
    }

    pub(crate) fn describe_container(
        &self,
        id: i64,
    ) -> Result<wire::GetContainerResponse, ScmError> {
        Ok(self.describe(&*self.known_container(id)?, &self.node_views()))
    }

    pub(super) fn describe(
        &self,
        container: &Container,
        nodes: &[NodeView],
    ) -> wire::GetContainerResponse {
        let (id, replicas) = (id_to_wire(container.id), &self.replicas.of(container));
        let pipeline = self.store.model().pipeline(container.pipeline).cloned();
        let describe = |replica: &Replica| wire::ReplicaInfo {
            origin: origin(container, replica.node)
                .map(|id| id.to_string())
                .unwrap_or_default(),
            datanode: self
                .details(replica.node)
                .map(|it| self.with_operational_state(replica.node, it)),
            replica: Some(wire::ContainerReplica {
                container_id: id,
                state: replica.state.into(),
                used_bytes: replica.used_bytes,
                block_count: replica.blocks,
                bcsid: replica.sequence_id,
                replica_index: replica.unit.map_or(0, UnitIndex::get),
                incomplete_blocks: replica.incomplete_blocks,
                first_incomplete_bcsid: replica.first_incomplete_bcsid,
                ..Default::default()
            }),
        };
        let view = ReplicationView {
            container,
            replicas,
            nodes,
        };
        wire::GetContainerResponse {
            container: Some(self.container_to_wire(container, nodes)),
            pipeline: pipeline.map(|pipeline| self.describe_pipeline(&pipeline)),
            replicas: replicas.iter().map(describe).collect(),
            health: health_of(&view, self.surveys.watermark(&view)).to_owned(),
        }
    }

    /// Groups all containers by lifecycle state, and by the health that `classify` returns. As in Apache Ozone, a
    /// container that is not closed is never counted as healthy.
    pub(crate) async fn container_report(
        &self,
        classify: fn(&ReplicationView<'_>, u64) -> &'static str,
    ) -> wire::ContainerReport {
        let (mut groups, nodes) = (BTreeMap::new(), &self.node_views());
        let settled = self
            .for_each_notable(IdSet::default(), |container| {
                let replicas = &self.replicas.of(container);
                let view = ReplicationView {
                    container,
                    replicas,
                    nodes,
                };
                let health = classify(&view, self.surveys.watermark(&view));
                let is_closed = matches!(
                    container.state,
                    LifeCycleState::Closed | LifeCycleState::QuasiClosed
                );
                for name in std::iter::once(container.state.as_str_name())
                    .chain((is_closed || health != "HEALTHY").then_some(health))
                {
                    add_to_sample(groups.entry(name).or_default(), container.id);
                }
            })
            .await;
        for name in [LifeCycleState::Closed.as_str_name(), "HEALTHY"] {
            if settled > 0 {
                groups.entry(name).or_default().count += settled;
            }
        }
        let group = |(name, sample): (&str, _)| wire::ContainerGroup {
            name: name.to_owned(),
            containers: Some(sample),
        };
        wire::ContainerReport {
            time_ms: self.clock.wall_ms(),
            sample_limit: SAMPLE_SIZE as u64,
            groups: groups.into_iter().map(group).collect(),
        }
    }

    pub(crate) async fn create_requested_container(
        &self,
        request: &wire::CreateContainerRequest,
    ) -> Result<wire::GetContainerResponse, ScmError> {
        if let Some(reason) = self.safe_mode_reason() {
            return Err(ScmError::SafeMode { reason });
        }
        if request.owner.len() > MAX_OWNER {
            return Err(ScmError::BadRequest(format!(
                "the owner has over {MAX_OWNER} bytes"
            )));
        }
        let replication = replication(request.factor, request.scheme.as_ref())?;
        if replication.scheme().is_some() {
            let (_, id) = self
                .add_pipeline_for(&BlockRequest::without_blocks(replication, &request.owner))
                .await?;
            return self.describe_container(id_to_wire(id));
        }
        let pipeline = self.open_pipelines(replication).pop().ok_or_else(|| {
            ScmError::Refused(format!(
                "no {replication} pipeline is open: see `ozone admin pipeline list`"
            ))
        })?;
        let id = self.create_container(pipeline.id, &request.owner).await?;
        self.describe_container(id_to_wire(id))
    }

    /// Encodes a pipeline with its health.
    pub(super) fn describe_pipeline(&self, pipeline: &Pipeline) -> hdds::Pipeline {
        let (leader, now) = (self.reports.leader(pipeline), self.clock.monotonic());
        let follows = |member: &DatanodeId| {
            let is_heard = self.nodes.last_report(*member).is_some_and(|(report, at)| {
                now <= at + Duration::from_millis(report.heartbeat_interval_ms) + HEARTBEAT_GRACE
            });
            let report = self.reports.report(pipeline.id, *member);
            is_heard
                && (pipeline.is_striped() || report.is_some_and(|report| report.leader == leader))
        };
        let works = pipeline.is_alive()
            && (leader.is_some() || pipeline.is_striped())
            && self.reports.close_request(pipeline).is_none();
        hdds::Pipeline {
            healthy: Some(works && pipeline.members.iter().all(follows)),
            ..self.pipeline_to_wire(pipeline)
        }
    }

    /// Creates a pipeline that the coordinator has not: within the limits, it creates all but the optional single ones.
    pub(crate) async fn create_pipeline(
        &self,
        request: &wire::CreatePipelineRequest,
    ) -> Result<hdds::Pipeline, ScmError> {
        let replication = replication(request.factor, request.scheme.as_ref())?;
        if replication.scheme().is_some() {
            if let Some(reason) = self.safe_mode_reason() {
                return Err(ScmError::SafeMode { reason });
            }
            let (pipeline, _) = self
                .add_pipeline_for(&BlockRequest::without_blocks(replication, "OZONE"))
                .await?;
            return Ok(self.describe_pipeline(&pipeline));
        }
        let mut possible = self
            .plan_pipelines(
                &self.pipeline_candidates(|_| false),
                Limits {
                    ones: true,
                    ..self.settings.pipelines
                },
            )
            .into_iter();
        let refusal = || {
            ScmError::Refused(format!(
                "Cannot create pipeline {replication}: all healthy datanodes have their maximum number of pipelines"
            ))
        };
        let add = possible
            .find(|add| add.factor == request.factor)
            .ok_or_else(refusal)?;
        let id = uuid_from(&add.id);
        self.log.propose(Command::AddPipeline(add)).await?;
        self.request_pass();
        let pipeline = id.and_then(|id| self.store.model().pipeline(id).cloned());
        Ok(self.describe_pipeline(&*pipeline.ok_or_else(refusal)?))
    }

    pub(crate) async fn set_pipeline_state(
        &self,
        request: &wire::SetPipelineStateRequest,
    ) -> Result<wire::AdminDone, ScmError> {
        let name = &request.pipeline_id;
        let found = name
            .parse::<PipelineId>()
            .ok()
            .and_then(|id| self.store.model().pipeline(id).cloned());
        let pipeline =
            found.ok_or_else(|| ScmError::NotFound(format!("pipeline {name} does not exist")))?;
        let (id, at_ms) = (uuid_bytes(pipeline.id), self.clock.wall_ms());
        let command = match request.state() {
            PipelineState::PipelineClosed => Command::ClosePipeline(ClosePipeline { id, at_ms }),
            PipelineState::PipelineDormant => {
                Command::DeactivatePipeline(DeactivatePipeline { id })
            }
            PipelineState::PipelineOpen if pipeline.state != PipelineState::PipelineAllocated => {
                Command::OpenPipeline(OpenPipeline { id })
            }
            _ => {
                return Err(ScmError::Refused(format!(
                    "pipeline {name} opens once its members report it"
                )));
            }
        };
        self.log.propose(command).await?;
        let closing: Vec<_> = self.store.model().in_transition().collect();
        self.work_queue.mark(closing);
        self.wait_for_pass().await;
        Ok(wire::AdminDone {})
    }
}
