//! The status, the report that Recon and `ozone doctor` read, and searches for containers by health.

use std::collections::HashMap;
use std::sync::Arc;

use ozone_common::ids::{ContainerId, DatanodeId};
use ozone_proto::monitor::ReplicaReport;
use ozone_proto::scm::{
    DatanodeUsage, DescribeContainersRequest, DescribeContainersResponse, ScmReport, StatusResponse,
};

use crate::container::id_map::IdSet;
use crate::container::{LifeCycleState, id_to_wire};
use crate::replication::{ReplicationView, health_of};
use crate::scm::{CONTAINER_PAGE, Scm};

/// Containers that one search visits at most.
const MAX_VISITED: usize = 100_000;

impl Scm {
    pub(crate) async fn status(&self) -> StatusResponse {
        let mut status = self.status_without_containers();
        let settled = self
            .for_each_notable(IdSet::default(), |container| match container.state {
                LifeCycleState::Open => status.open_containers += 1,
                LifeCycleState::Closed | LifeCycleState::QuasiClosed => {
                    status.closed_containers += 1
                }
                _ => {}
            })
            .await;
        status.closed_containers += settled as u32;
        status
    }

    /// Returns the bytes by which the open containers of each datanode can still grow.
    fn committed_space(&self) -> HashMap<DatanodeId, u64> {
        let open: Vec<_> = {
            let model = self.store.model();
            let ids = model
                .pipelines()
                .flat_map(|it| model.open_containers(it.id));
            ids.filter_map(|id| model.container(id)).collect()
        };
        let mut committed = HashMap::<_, u64>::new();
        for container in &open {
            let room = self
                .settings
                .container_size
                .saturating_sub(self.replicas.used_bytes(container));
            for member in &container.members {
                let sum = committed.entry(*member).or_default();
                *sum = sum.saturating_add(room);
            }
        }
        committed
    }

    fn status_without_containers(&self) -> StatusResponse {
        let (pipelines, pending): (Vec<_>, _) = {
            let model = self.store.model();
            (model.pipelines().cloned().collect(), model.deleted().blocks)
        };
        let replication_stopped = self.store.model().services().replication_stopped;
        let committed = self.committed_space();
        let datanodes = self
            .nodes
            .status()
            .into_iter()
            .map(|(id, node)| DatanodeUsage {
                datanode: Some(self.with_operational_state(id, node.details.as_ref().clone())),
                health: node.health.to_string(),
                storage: node.storage,
                silent_ms: crate::reports::millis(
                    self.clock.monotonic().saturating_sub(node.last_heartbeat),
                ),
                heard: node.heard,
                clock_offset_ms: node.clock_offset_ms,
                report: node.report,
                committed: committed.get(&id).copied().unwrap_or(0),
                container_count: u32::try_from(self.replicas.count_of(id)).unwrap_or(u32::MAX),
            });
        let epoch = self.store.model().epoch().number;
        let suspension = self
            .dispute()
            .or_else(|| self.store.model().suspension().cloned());
        let safe_mode_manual = self.store.model().safe_mode().entered;
        StatusResponse {
            leader: self.log.serving_term().is_some(),
            safe_mode: self.in_safe_mode(),
            safe_mode_manual,
            epoch,
            suspension,
            safe_mode_reason: self.safe_mode_reason().unwrap_or_default(),
            cluster_id: self.identity.cluster_id.clone(),
            datanodes: datanodes.collect(),
            pipelines: pipelines
                .iter()
                .map(|p| self.describe_pipeline(p))
                .collect(),
            pending_deleted_blocks: pending,
            open_containers: 0,
            closed_containers: 0,
            replication_stopped,
        }
    }

    /// `containers` is absent from a leader's report until a scan has ended.
    pub(crate) async fn report(self: &Arc<Self>) -> ScmReport {
        let member = self.log.group().report(&self.host.directories).await;
        let replica = Some(ReplicaReport {
            server: Some(self.host.transport.report(self.clock.wall_ms())),
            cluster_id: self.identity.cluster_id.clone(),
            backups: Some(self.host.backups.report()),
            ..member
        });
        if self.log.serving_term().is_none() {
            return ScmReport {
                replica,
                ..ScmReport::default()
            };
        }
        let scanned = self.host.scans.get(self.clone().scan()).await;
        ScmReport {
            replica,
            status: Some(self.status_without_containers()),
            balancer: Some(self.balancer_status()),
            dead_interval_ms: crate::reports::millis(self.settings.health_timeouts.dead),
            open_containers: self.open_containers_by_pipeline().collect(),
            ..scanned.unwrap_or_default()
        }
    }

    async fn scan(self: Arc<Self>) -> Option<ScmReport> {
        let min_replication = self.min_replication().nodes() as u32;
        Some(ScmReport {
            min_replication,
            containers: Some(self.container_report(health_of).await),
            drains: self.all_drain_progress().await.datanodes,
            blocked: self
                .blocked_drains()
                .await
                .iter()
                .map(DatanodeId::to_string)
                .collect(),
            ..ScmReport::default()
        })
    }

    fn open_containers_by_pipeline(&self) -> impl Iterator<Item = (String, u32)> {
        let model = self.store.model();
        let count = |id| u32::try_from(model.open_containers(id).count()).unwrap_or(u32::MAX);
        let counts = model
            .pipelines()
            .map(|pipeline| (pipeline.id.to_string(), count(pipeline.id)));
        counts.collect::<Vec<_>>().into_iter()
    }

    pub(crate) async fn describe_containers(
        &self,
        request: &DescribeContainersRequest,
    ) -> DescribeContainersResponse {
        let (mut response, nodes) = (DescribeContainersResponse::default(), &self.node_views());
        let count = (request.count as usize).clamp(1, CONTAINER_PAGE);
        let mut next = u64::try_from(request.start).unwrap_or(0);
        let wants_healthy =
            request.health.is_empty() || request.health.iter().any(|it| it == "HEALTHY");
        let unsettled = (!wants_healthy).then(|| self.unsettled());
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
