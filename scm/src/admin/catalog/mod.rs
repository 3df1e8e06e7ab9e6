//! Describes containers and pipelines with their health, and searches containers by it.

mod fsck;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ozone_common::clock::Clock;
use ozone_common::ids::{ContainerId, DatanodeId};
use ozone_model::UnitIndex;
use ozone_proto::hdds;
use ozone_proto::scm as wire;
use ozone_proto::scm::{
    DescribeContainersRequest, DescribeContainersResponse, ListContainersRequest,
    ListContainersResponse,
};

use crate::block::Allocator;
use crate::cluster::ClusterMap;
use crate::container::id_map::IdSet;
use crate::container::replicas::{Replica, Replicas};
use crate::container::{Container, LifeCycleState, id_from_wire, id_to_wire};
use crate::error::ScmError;
use crate::node::{NodeView, Nodes};
use crate::pipeline::Pipeline;
use crate::pipeline::reports::PipelineReports;
use crate::replication::drain::{SAMPLE_SIZE, add_to_sample};
use crate::replication::{ReplicationView, Triage, detailed_health_of, health_of};
use crate::state::CONTAINER_PAGE;
use crate::state::machine::Store;
use crate::survey::Surveys;

/// A heartbeat is overdue this long after it was due.
const HEARTBEAT_GRACE: Duration = Duration::from_millis(1500);
/// Maximum number of containers per response.
const PAGE_SIZE: usize = 10_000;
/// Containers that one search visits at most.
const MAX_VISITED: usize = 100_000;

/// Returns the datanode that first wrote the replica on `node`. SCM does not record which of several members is the
/// source of a copy.
fn origin(container: &Container, node: DatanodeId) -> Option<DatanodeId> {
    match container.members[..] {
        [only] => Some(only),
        _ => (!container.copies.contains(&node)).then_some(node),
    }
}

/// Answers the questions of administrators about containers and pipelines. It proposes nothing.
pub(crate) struct Catalog {
    clock: Arc<dyn Clock>,
    store: Arc<Store>,
    nodes: Arc<Nodes>,
    replicas: Arc<Replicas>,
    reports: Arc<PipelineReports>,
    cluster: Arc<ClusterMap>,
    triage: Arc<Triage>,
    surveys: Arc<Surveys>,
    allocator: Arc<Allocator>,
}

impl Catalog {
    #[expect(clippy::too_many_arguments, reason = "names each dependency")]
    pub(crate) fn new(
        clock: &Arc<dyn Clock>,
        store: &Arc<Store>,
        nodes: &Arc<Nodes>,
        replicas: &Arc<Replicas>,
        reports: &Arc<PipelineReports>,
        cluster: &Arc<ClusterMap>,
        triage: &Arc<Triage>,
        surveys: &Arc<Surveys>,
        allocator: &Arc<Allocator>,
    ) -> Arc<Self> {
        Arc::new(Self {
            clock: clock.clone(),
            store: store.clone(),
            nodes: nodes.clone(),
            replicas: replicas.clone(),
            reports: reports.clone(),
            cluster: cluster.clone(),
            triage: triage.clone(),
            surveys: surveys.clone(),
            allocator: allocator.clone(),
        })
    }

    pub(crate) fn known_container(&self, id: i64) -> Result<Arc<Container>, ScmError> {
        let found = id_from_wire(id).and_then(|id| self.store.model().container(id));
        found.ok_or_else(|| ScmError::NotFound(format!("container {id} does not exist")))
    }

    /// Encodes a container with its reported size and its health.
    fn container_to_wire(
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
            rules: self.cluster.rules(),
        };
        let watermark = self.surveys.watermark(&view);
        info.health_state = Some(detailed_health_of(&view, watermark).to_owned());
        info.copies = view
            .has_data()
            .then(|| container.distinct(view.complete(watermark)) as u32);
        info
    }

    pub(crate) fn list_containers(
        &self,
        request: &ListContainersRequest,
    ) -> ListContainersResponse {
        let start = ContainerId(u64::try_from(request.start).unwrap_or(0));
        let count = usize::try_from(request.count).map_or(PAGE_SIZE, |count| count.min(PAGE_SIZE));
        let containers: Vec<Arc<Container>> = {
            let model = self.store.model();
            model.containers_from(start).take(count).collect()
        };
        let nodes = self.cluster.node_views();
        let containers = containers
            .iter()
            .map(|it| self.container_to_wire(it, &nodes));
        ListContainersResponse {
            containers: containers.collect(),
        }
    }

    pub(crate) fn describe_container(
        &self,
        id: i64,
    ) -> Result<wire::GetContainerResponse, ScmError> {
        Ok(self.describe(&*self.known_container(id)?, &self.cluster.node_views()))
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
                .cluster
                .details(replica.node)
                .map(|it| self.cluster.with_operational_state(replica.node, it)),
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
            rules: self.cluster.rules(),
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
        let (mut groups, nodes) = (BTreeMap::new(), &self.cluster.node_views());
        let settled = self
            .triage
            .for_each_notable(IdSet::default(), |container| {
                let replicas = &self.replicas.of(container);
                let view = ReplicationView {
                    container,
                    replicas,
                    nodes,
                    rules: self.cluster.rules(),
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
            ..self.cluster.pipeline_to_wire(pipeline)
        }
    }

    pub(crate) async fn describe_containers(
        &self,
        request: &DescribeContainersRequest,
    ) -> DescribeContainersResponse {
        let (mut response, nodes) = (
            DescribeContainersResponse::default(),
            &self.cluster.node_views(),
        );
        let count = (request.count as usize).clamp(1, CONTAINER_PAGE);
        let mut next = u64::try_from(request.start).unwrap_or(0);
        let wants_healthy =
            request.health.is_empty() || request.health.iter().any(|it| it == "HEALTHY");
        let unsettled = (!wants_healthy).then(|| self.triage.unsettled());
        for _ in 0..MAX_VISITED / CONTAINER_PAGE {
            let page: Vec<_> = {
                let (model, from) = (self.store.model(), ContainerId(next));
                match &unsettled {
                    Some(ids) => ids
                        .iter_from(from)
                        .filter_map(|(id, ())| model.container(id))
                        .take(CONTAINER_PAGE)
                        .collect(),
                    None => model.containers_from(from).take(CONTAINER_PAGE).collect(),
                }
            };
            for container in &page {
                if response.containers.len() == count {
                    response.next = id_to_wire(container.id);
                    return response;
                }
                let replicas = &self.replicas.of(container);
                let view = ReplicationView {
                    container,
                    replicas,
                    nodes,
                    rules: self.cluster.rules(),
                };
                let health = health_of(&view, self.surveys.watermark(&view));
                if request.health.is_empty() || request.health.iter().any(|wanted| wanted == health)
                {
                    response.containers.push(self.describe(container, nodes));
                }
                next = container.id.0 + 1;
            }
            if page.len() < CONTAINER_PAGE {
                return response;
            }
            tokio::task::yield_now().await;
        }
        response.next = id_to_wire(ContainerId(next));
        response
    }
}
