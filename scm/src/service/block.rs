//! `ScmBlockLocationProtocolService`: block allocation, deletion and lookup for OMs, with Apache Ozone's messages.

use std::sync::Arc;
use std::time::Instant;

use ozone_common::clock::Clock;
use ozone_common::ids::ContainerId;
use ozone_model::{DiskClass, Redundancy, UnitIndex};
use ozone_proto::epoch::{WitnessOmRequest, WitnessOmResponse};
use ozone_proto::hdds::block::scm_block_location_protocol_service_server::ScmBlockLocationProtocolService;
use ozone_proto::hdds::block::{
    AllocateBlockResponse, AllocateScmBlockRequestProto, AllocateScmBlockResponseProto,
    ContainerLocation, DeleteKeyBlocksResultProto, DeleteScmBlockResult,
    DeleteScmKeyBlocksRequestProto, DeleteScmKeyBlocksResponseProto, GetContainerLocationsRequest,
    GetContainerLocationsResponse, GetScmInfoResponseProto, ScmBlockLocationRequest,
    ScmBlockLocationResponse, Status, TrimBlocksResponse, delete_scm_block_result,
    scm_block_location_request::Body as Request, scm_block_location_response::Body as Response,
};
use ozone_proto::hdds::{self, LifeCycleState, PipelineState, ReplicationType};
use ozone_proto::scm::ReplicaState;
use ozone_security::identity::Role;
use ozone_telemetry::metric;
use ozone_telemetry::request::proceed;
use tonic::{Request as GrpcRequest, Response as GrpcResponse};

use super::require;
use crate::block::Allocator;
use crate::block::allocate::{AllocatedBlock, BlockRequest};
use crate::block::choose::ExcludeList;
use crate::cluster::ClusterMap;
use crate::config::storage_dirs::Identity;
use crate::container::replicas::{Replica, Replicas};
use crate::container::{Container, id_from_wire, id_to_wire};
use crate::deleted_blocks::Deletions;
use crate::epoch::Epochs;
use crate::error::ScmError;
use crate::log::Log;
use crate::node::{Invitations, NodeView, Nodes, is_decommission};
use crate::pipeline::wire;
use crate::safemode::SafeMode;
use crate::state::machine::Store;
use crate::state::ops::{Command, MAP_LAYOUT, WitnessOm};

/// Containers in one page of a listing.
const CONTAINER_PAGE: usize = 256;

/// Serves the OMs.
pub(crate) struct BlockService {
    identity: Arc<Identity>,
    clock: Arc<dyn Clock>,
    store: Arc<Store>,
    log: Arc<Log>,
    nodes: Arc<Nodes>,
    invitations: Arc<Invitations>,
    replicas: Arc<Replicas>,
    cluster: Arc<ClusterMap>,
    epochs: Arc<Epochs>,
    safemode: Arc<SafeMode>,
    deletions: Arc<Deletions>,
    allocator: Arc<Allocator>,
    /// The wall time of the start, which identifies the process.
    started_ns: u64,
}

#[ozone_macros::boxed_async]
impl ScmBlockLocationProtocolService for BlockService {
    async fn send(
        &self,
        call: GrpcRequest<ScmBlockLocationRequest>,
    ) -> Result<GrpcResponse<ScmBlockLocationResponse>, tonic::Status> {
        let roles: &[Role] = match call.get_ref().body {
            // An OM that is being initialised has no certificate yet.
            Some(Request::GetScmInfoRequest(_)) => &[Role::Om, Role::Scm, Role::Join],
            _ => &[Role::Om, Role::Scm],
        };
        require(&call, &self.identity, roles)?;
        let start = Instant::now();
        let request = call.into_inner();
        let mut response = ScmBlockLocationResponse {
            cmd_type: request.cmd_type,
            trace_id: request.trace_id.clone(),
            status: Status::Ok as i32,
            success: Some(true),
            ..ScmBlockLocationResponse::default()
        };
        let op = name(&request);
        let id = request.trace_id.clone();
        let user = request.user_info.clone().unwrap_or_default();
        let user = user.user_name.unwrap_or_default();
        let work = async {
            let outcome = self.dispatch(request).await;
            match &outcome {
                Ok(_) => tracing::debug!(user, "done"),
                Err(error) => tracing::debug!(user, %error, "refused"),
            }
            outcome
        };
        match proceed(("scm", op), id.as_deref(), work).await {
            Ok(body) => response.body = Some(body),
            Err(error) => {
                response.success = Some(false);
                response.status = error.status() as i32;
                response.message = Some(error.to_string());
                if matches!(error, ScmError::NotLeader) {
                    response.leader_scm_node_id = self.log.leader_hint();
                }
            }
        }
        response.epoch_start_ms = Some(self.store.model().epoch().started_ms);
        let labels = [
            ("op", op),
            (
                "ok",
                if response.body.is_some() {
                    "true"
                } else {
                    "false"
                },
            ),
        ];
        metrics::histogram!(metric::SCM_REQUEST_SECONDS, &labels).record(start.elapsed());
        Ok(GrpcResponse::new(response))
    }
}

fn name(request: &ScmBlockLocationRequest) -> &'static str {
    match request.body {
        Some(Request::AllocateScmBlockRequest(_)) => "AllocateScmBlock",
        Some(Request::DeleteScmKeyBlocksRequest(_)) => "DeleteScmKeyBlocks",
        Some(Request::GetScmInfoRequest(_)) => "GetScmInfo",
        Some(Request::GetContainerLocationsRequest(_)) => "GetContainerLocations",
        Some(Request::TrimBlocksRequest(_)) => "TrimBlocks",
        Some(Request::WitnessOmRequest(_)) => "WitnessOm",
        None => "none",
    }
}

impl BlockService {
    #[expect(clippy::too_many_arguments, reason = "names each dependency")]
    pub(crate) fn new(
        identity: &Arc<Identity>,
        clock: &Arc<dyn Clock>,
        store: &Arc<Store>,
        log: &Arc<Log>,
        nodes: &Arc<Nodes>,
        invitations: &Arc<Invitations>,
        replicas: &Arc<Replicas>,
        cluster: &Arc<ClusterMap>,
        epochs: &Arc<Epochs>,
        safemode: &Arc<SafeMode>,
        deletions: &Arc<Deletions>,
        allocator: &Arc<Allocator>,
    ) -> Self {
        Self {
            identity: identity.clone(),
            clock: clock.clone(),
            store: store.clone(),
            log: log.clone(),
            nodes: nodes.clone(),
            invitations: invitations.clone(),
            replicas: replicas.clone(),
            cluster: cluster.clone(),
            epochs: epochs.clone(),
            safemode: safemode.clone(),
            deletions: deletions.clone(),
            allocator: allocator.clone(),
            started_ns: clock.wall_ns(),
        }
    }

    async fn dispatch(&self, request: ScmBlockLocationRequest) -> Result<Response, ScmError> {
        self.check_cluster(&request)?;
        if !matches!(request.body, Some(Request::GetScmInfoRequest(_))) {
            self.epochs.require_current()?;
        }
        match request.body {
            Some(Request::AllocateScmBlockRequest(body)) => self
                .allocate(body)
                .await
                .map(Response::AllocateScmBlockResponse),
            Some(Request::DeleteScmKeyBlocksRequest(body)) => self
                .delete(body)
                .await
                .map(Response::DeleteScmKeyBlocksResponse),
            Some(Request::TrimBlocksRequest(body)) => {
                self.deletions.trim_blocks(body.blocks).await?;
                Ok(Response::TrimBlocksResponse(TrimBlocksResponse {}))
            }
            Some(Request::GetScmInfoRequest(_)) => Ok(Response::GetScmInfoResponse(self.info())),
            Some(Request::GetContainerLocationsRequest(mut body)) => {
                if let Some(first) = body.list_from {
                    body.container_i_ds = self.container_page(ContainerId(first));
                }
                let mut found = self.locations(&body).await?;
                if let Some(ip) = body.client_ip {
                    found.client_rack = self.cluster.client_rack(ip).await;
                }
                Ok(Response::GetContainerLocationsResponse(found))
            }
            Some(Request::WitnessOmRequest(body)) => {
                self.witness_om(body).await.map(Response::WitnessOmResponse)
            }
            None => Err(ScmError::BadRequest(format!(
                "no body for command {}",
                request.cmd_type
            ))),
        }
    }

    async fn allocate(
        &self,
        body: AllocateScmBlockRequestProto,
    ) -> Result<AllocateScmBlockResponseProto, ScmError> {
        let factor = body.factor.unwrap_or_default();
        let replication =
            Redundancy::from_config(body.r#type, factor, body.ec_replication_config.as_ref());
        let replication = replication.ok_or_else(|| ScmError::Unsupported {
            requested: format!("type {} factor {factor}", body.r#type),
        })?;
        let excluded = body.exclude_list.as_ref().map(ExcludeList::from_proto);
        let request = BlockRequest {
            size: body.size,
            is_staged: body.staged() && replication == Redundancy::THREE,
            purpose: body.purpose(),
            count: u64::from(body.num_blocks),
            replication: replication.max(self.cluster.min_replication()),
            class: DiskClass::from_ssd(body.ssd == Some(true) && self.log.layout() >= MAP_LAYOUT),
            owner: body.owner,
            excluded: excluded.unwrap_or_default(),
        };
        let blocks = self.allocator.allocate(&request).await?;
        let blocks = blocks.iter().map(|block| self.block_to_wire(block));
        Ok(AllocateScmBlockResponseProto {
            blocks: blocks.collect(),
        })
    }

    fn block_to_wire(&self, block: &AllocatedBlock) -> AllocateBlockResponse {
        AllocateBlockResponse {
            container_block_id: Some(hdds::ContainerBlockId {
                container_id: id_to_wire(block.id.container),
                local_id: block.id.local.get().cast_signed(),
            }),
            pipeline: Some(self.cluster.pipeline_to_wire(&block.pipeline)),
        }
    }

    async fn delete(
        &self,
        body: DeleteScmKeyBlocksRequestProto,
    ) -> Result<DeleteScmKeyBlocksResponseProto, ScmError> {
        let blocks = body.key_blocks.iter().flat_map(|key| &key.blocks);
        self.deletions.delete_blocks(blocks).await?;
        let success = delete_scm_block_result::Result::Success as i32;
        let results = body
            .key_blocks
            .into_iter()
            .map(|key| DeleteKeyBlocksResultProto {
                object_key: key.key,
                block_results: key
                    .blocks
                    .into_iter()
                    .map(|block_id| DeleteScmBlockResult {
                        result: success,
                        block_id,
                    })
                    .collect(),
            });
        Ok(DeleteScmKeyBlocksResponseProto {
            results: results.collect(),
        })
    }

    async fn witness_om(&self, request: WitnessOmRequest) -> Result<WitnessOmResponse, ScmError> {
        self.log.require_leader()?;
        if let Some(record) = request.record {
            let command = Command::WitnessOm(WitnessOm {
                record,
                expected: request.expected,
                at_ms: self.clock.wall_ms(),
            });
            // The command clears `outdated`, which the OM must have seen first.
            self.epochs
                .propose_in_epoch(request.scm_epoch.unwrap_or_default(), command)
                .await?;
        }
        let model = self.store.model();
        Ok(WitnessOmResponse {
            record: model.om_witness().record.clone(),
            outdated: model.om_witness().scm_epoch != model.epoch().number,
            started_ns: self.started_ns,
            suspends_deletion: Some(model.suspension().is_some()),
            scm_epoch: Some(model.epoch().number),
        })
    }

    /// Refuses servers of another cluster. They may be misconfigured, or this SCM may have taken over their SCM's
    /// address.
    fn check_cluster(&self, request: &ScmBlockLocationRequest) -> Result<(), ScmError> {
        let ours = &self.identity.cluster_id;
        match &request.cluster_id {
            Some(theirs) if theirs != ours => Err(ScmError::OtherCluster {
                theirs: theirs.clone(),
                ours: ours.clone(),
            }),
            _ => Ok(()),
        }
    }

    fn info(&self) -> GetScmInfoResponseProto {
        let holds_data = Some(self.store.model().holds_data());
        let role = |member: ozone_raft::Member| {
            format!(
                "{}:{}:{}",
                member.info.address,
                member.role.as_str(),
                member.id
            )
        };
        GetScmInfoResponseProto {
            holds_data,
            cluster_id: self.identity.cluster_id.clone(),
            scm_id: self.identity.scm_id.to_string(),
            recovered: Some(self.epochs.was_recovered()),
            peer_roles: self.log.group().members().into_iter().map(role).collect(),
            c_time: Some(self.identity.c_time_wire()),
            safe_mode: Some(self.safemode.is_on()),
        }
    }

    fn container_page(&self, first: ContainerId) -> Vec<i64> {
        let model = self.store.model();
        model
            .containers_from(first)
            .take(CONTAINER_PAGE)
            .map(|it| id_to_wire(it.id))
            .collect()
    }

    fn awaits_reports(&self) -> bool {
        let now = self.clock.monotonic();
        self.invitations.expects_more(self.nodes.uptime(now), now)
    }

    async fn locations(
        &self,
        body: &GetContainerLocationsRequest,
    ) -> Result<GetContainerLocationsResponse, ScmError> {
        self.log.require_leader()?;
        let space = {
            let model = self.store.model();
            let is_leaving = |id| {
                model
                    .datanode(id)
                    .is_some_and(|node| is_decommission(node.state()))
            };
            self.nodes.space(|id| !is_leaving(id))
        };
        let locate = |absent: &[NodeView]| {
            Vec::from_iter(body.container_i_ds.iter().map(|wire_id| {
                let id = id_from_wire(*wire_id);
                let pipeline = id.and_then(|id| self.location(id, absent));
                let is_lost = pipeline.is_none() && id.is_none_or(|id| self.is_lost(id, absent));
                ContainerLocation {
                    container_id: *wire_id,
                    pipeline,
                    lost: Some(is_lost),
                }
            }))
        };
        let locations = with_absent(|| self.absent_datanodes(), locate);
        let awaiting_reports = Some(self.awaits_reports());
        Ok(GetContainerLocationsResponse {
            locations,
            client_rack: None,
            usable: if body.with_usable() {
                self.cluster.map().all_usable()
            } else {
                Vec::new()
            },
            awaiting_reports,
            datanodes: u32::try_from(self.cluster.staying_datanodes()).ok(),
            capacity: Some(space.capacity),
            used: Some(space.used),
            remaining: Some(space.remaining),
            any_datanodes: body
                .any_datanodes
                .map(|count| self.any_datanodes(count))
                .unwrap_or_default(),
        })
    }

    /// Returns the datanodes that may have replicas beyond the known ones.
    fn absent_datanodes(&self) -> Vec<NodeView> {
        let mut nodes = self.cluster.node_views();
        nodes.retain(|it| it.may_return() || (it.is_usable() && !self.nodes.has_all_disks(it.id)));
        nodes
    }

    fn any_datanodes(&self, count: u32) -> Vec<hdds::DatanodeDetailsProto> {
        let healthy = self
            .nodes
            .views()
            .into_iter()
            .filter(|node| node.is_usable());
        healthy
            .filter_map(|node| self.cluster.details(node.id))
            .take(count as usize)
            .collect()
    }

    /// Returns the pipeline of an open container, or else the datanodes that report a replica. Returns `None` if the
    /// container is unknown or has no reported replica.
    fn location(&self, id: ContainerId, absent: &[NodeView]) -> Option<hdds::Pipeline> {
        let (container, pipeline) = {
            let model = self.store.model();
            let container = model.container(id)?;
            let pipeline = model.pipeline(container.pipeline).cloned();
            (container, pipeline)
        };
        let writable = container.state == LifeCycleState::Open;
        if let Some(pipeline) = pipeline.filter(|pipeline| writable && pipeline.is_open()) {
            let reported = self.replicas.of(&container);
            return Some(hdds::Pipeline {
                absent_holders: has_absent_holders(&container, &reported, absent).then_some(true),
                ..self.cluster.pipeline_to_wire(&pipeline)
            });
        }
        self.replica_pipeline(&container, absent)
    }

    /// Whether a container without a location will never have one.
    fn is_lost(&self, id: ContainerId, absent: &[NodeView]) -> bool {
        let container = self.store.model().container(id);
        !self.awaits_reports()
            && match container {
                Some(it) => !it.awaits_first_commit() && !has_absent_holders(&it, &[], absent),
                // A restored SCM adopts the containers that datanodes report.
                None => absent.is_empty() && self.replicas.reported(id).is_empty(),
            }
    }

    /// Builds a read pipeline from a container's replicas, with healthy and up-to-date replicas first.
    fn replica_pipeline(
        &self,
        container: &Container,
        absent: &[NodeView],
    ) -> Option<hdds::Pipeline> {
        let mut replicas = self.replicas.of(container);
        replicas.sort_by_cached_key(|replica| {
            let behind = replica.sequence_id < container.sequence_id;
            let is_damaged_unit =
                replica.unit.is_some() && replica.state == ReplicaState::ReplicaUnhealthy;
            (
                replica.unit,
                self.cluster.is_silent(replica.node),
                behind || is_damaged_unit,
                replica.node,
            )
        });
        replicas.retain(|it| it.unit.is_some() == container.is_striped());
        let (members, units): (Vec<_>, Vec<_>) = replicas
            .iter()
            .filter_map(|r| Some((self.cluster.details(r.node)?, r.unit)))
            .unzip();
        let awaits_units = container.distinct(&replicas) < container.replication.min_readable()
            && self.awaits_reports();
        if members.is_empty() || awaits_units {
            return None;
        }
        Some(hdds::Pipeline {
            member_orders: (0..).take(members.len()).collect(),
            members,
            state: Some(PipelineState::PipelineClosed as i32),
            r#type: Some(
                container
                    .replication
                    .scheme()
                    .map_or(ReplicationType::StandAlone, |_| ReplicationType::Ec)
                    .into(),
            ),
            ec_replication_config: container.replication.ec_config(),
            member_replica_indexes: units.into_iter().flatten().map(UnitIndex::get).collect(),
            factor: Some(container.replication.factor() as i32),
            id: wire::pipeline_id(container.pipeline),
            absent_holders: has_absent_holders(container, &replicas, absent).then_some(true),
            ..hdds::Pipeline::default()
        })
    }
}

/// Runs `locate` with all datanodes that are absent before or after it. The replicas of a disk that returns or fails
/// meanwhile may be unlisted, and must not count as lost. `list_absent` sorts by id.
fn with_absent<T>(list_absent: impl Fn() -> Vec<NodeView>, locate: impl Fn(&[NodeView]) -> T) -> T {
    let mut absent = list_absent();
    loop {
        let located = locate(&absent);
        let mut further = list_absent();
        further.retain(|node| NodeView::find(&absent, node.id).is_none());
        if further.is_empty() {
            return located;
        }
        absent.extend(further);
        absent.sort_by_key(|node| node.id);
    }
}

/// Whether an `absent` datanode may have a replica beside the `listed` ones. That of an abandoned container is void.
fn has_absent_holders(container: &Container, listed: &[Replica], absent: &[NodeView]) -> bool {
    let may_hold = |id| container.may_be_on(id) && listed.iter().all(|it| it.node != id);
    !matches!(
        container.state,
        LifeCycleState::Deleting | LifeCycleState::Deleted
    ) && absent.iter().any(|node| may_hold(node.id))
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;
    use crate::node::{Health, OperationalState};
    use crate::testing::node_id;

    #[test]
    fn datanodes_that_leave_or_return_during_a_lookup_count_as_absent() {
        let view = |n| NodeView {
            id: node_id(n),
            health: Health::Healthy,
            registered: true,
            remaining: 0,
            state: OperationalState::InService,
            place: Default::default(),
            has_room: [false; 2],
        };
        let away = Cell::new(2);
        let locate = |absent: &[NodeView]| {
            away.set(1);
            absent.to_vec()
        };
        let absent = with_absent(|| vec![view(away.get())], locate);
        assert_eq!(absent, [view(1), view(2)]);
    }
}
