//! `ScmAdminService`: status, container, safe mode and membership commands for operators.

use std::sync::Arc;

use ozone_common::ids::ContainerId;
use ozone_proto::scm::scm_admin_service_server::ScmAdminService;
use ozone_proto::scm::{
    CloseContainerRequest, CloseContainerResponse, CompareReplicasRequest, CompareReplicasResponse,
    DatanodeUsage, DecommissionScmRequest, DecommissionScmResponse, GetRolesRequest,
    GetRolesResponse, GetSafeModeRequest, GetSafeModeResponse, ListContainersRequest,
    ListContainersResponse, SetSafeModeRequest, SetSafeModeResponse, StatusRequest, StatusResponse,
    TransferLeadershipRequest, TransferLeadershipResponse,
};
use ozone_security::identity::Role;
use tonic::{Request, Response, Status};

use super::status;
use crate::container::{Container, LifeCycleState, id_from_wire};
use crate::error::ScmError;
use crate::ops::{Command, SetSafeMode};
use crate::scm::Scm;
use crate::transport::require;

/// Maximum number of containers per response.
const PAGE_SIZE: usize = 10_000;

#[derive(Clone)]
pub(crate) struct AdminService(pub(crate) Arc<Scm>);

#[tonic::async_trait]
impl ScmAdminService for AdminService {
    async fn status(
        &self,
        request: Request<StatusRequest>,
    ) -> Result<Response<StatusResponse>, Status> {
        self.admit(&request)?;
        Ok(Response::new(self.summary()))
    }

    async fn list_containers(
        &self,
        request: Request<ListContainersRequest>,
    ) -> Result<Response<ListContainersResponse>, Status> {
        self.admit(&request)?;
        let request = request.into_inner();
        let start = ContainerId(u64::try_from(request.start).unwrap_or(0));
        let count = usize::try_from(request.count).map_or(PAGE_SIZE, |count| count.min(PAGE_SIZE));
        let containers: Vec<Arc<Container>> = {
            let model = self.0.store.model();
            model.containers_from(start).take(count).cloned().collect()
        };
        let containers = containers.iter().map(|container| {
            let mut info = container.to_proto();
            info.used_bytes = info.used_bytes.max(self.0.replicas.used_bytes(container));
            info
        });
        Ok(Response::new(ListContainersResponse {
            containers: containers.collect(),
        }))
    }

    async fn close_container(
        &self,
        request: Request<CloseContainerRequest>,
    ) -> Result<Response<CloseContainerResponse>, Status> {
        self.admit_administrator(&request)?;
        let closed = self.close(request.into_inner().container_id).await;
        closed.map_err(|error| status(&self.0, &error))?;
        Ok(Response::new(CloseContainerResponse {}))
    }

    async fn get_safe_mode(
        &self,
        request: Request<GetSafeModeRequest>,
    ) -> Result<Response<GetSafeModeResponse>, Status> {
        self.admit_administrator(&request)?;
        self.reply(self.safe_mode(request.get_ref().local))
    }

    async fn set_safe_mode(
        &self,
        request: Request<SetSafeModeRequest>,
    ) -> Result<Response<SetSafeModeResponse>, Status> {
        self.admit_administrator(&request)?;
        let changed = self.change_safe_mode(request.get_ref().on).await;
        self.reply(changed.map(|()| SetSafeModeResponse {}))
    }

    async fn get_roles(
        &self,
        request: Request<GetRolesRequest>,
    ) -> Result<Response<GetRolesResponse>, Status> {
        self.admit_administrator(&request)?;
        self.reply(self.0.roles().map(|members| GetRolesResponse { members }))
    }

    async fn transfer_leadership(
        &self,
        request: Request<TransferLeadershipRequest>,
    ) -> Result<Response<TransferLeadershipResponse>, Status> {
        self.admit_administrator(&request)?;
        let done = self.0.transfer_leadership(&request.get_ref().scm).await;
        self.reply(done.map(|()| TransferLeadershipResponse {}))
    }

    async fn decommission_scm(
        &self,
        request: Request<DecommissionScmRequest>,
    ) -> Result<Response<DecommissionScmResponse>, Status> {
        self.admit_administrator(&request)?;
        let done = self.0.decommission(&request.get_ref().scm).await;
        self.reply(done.map(|()| DecommissionScmResponse {}))
    }

    async fn compare_replicas(
        &self,
        request: Request<CompareReplicasRequest>,
    ) -> Result<Response<CompareReplicasResponse>, Status> {
        self.admit_administrator(&request)?;
        self.reply(self.0.compare_replicas().await)
    }
}

/// The roles that may call this service.
const ROLES: &[Role] = &[Role::Client, Role::Om, Role::Scm];

impl AdminService {
    fn admit<T>(&self, request: &Request<T>) -> Result<(), Status> {
        require(request, &self.0.identity, ROLES).map(|_| ())
    }

    /// Authorizes a call for which clients must be administrators.
    fn admit_administrator<T>(&self, request: &Request<T>) -> Result<(), Status> {
        let caller = require(request, &self.0.identity, ROLES)?;
        let administrators = &self.0.settings.administrators;
        match caller {
            Some(caller) if caller.role == Role::Client && !administrators.contains(&caller.id) => {
                Err(Status::permission_denied(format!(
                    "{caller} is not an administrator (ozone.administrators)"
                )))
            }
            _ => Ok(()),
        }
    }

    fn reply<T>(&self, outcome: Result<T, ScmError>) -> Result<Response<T>, Status> {
        outcome
            .map(Response::new)
            .map_err(|error| status(&self.0, &error))
    }

    fn safe_mode(&self, local: bool) -> Result<GetSafeModeResponse, ScmError> {
        if !local {
            self.0.log.require_leader()?;
        }
        Ok(GetSafeModeResponse {
            on: self.0.in_safe_mode(),
            rules: self.0.safe_mode_rules(),
        })
    }

    async fn change_safe_mode(&self, on: bool) -> Result<(), ScmError> {
        self.0
            .log
            .propose(Command::SetSafeMode(SetSafeMode { on }))
            .await?;
        tracing::warn!(on, "an administrator has set safe mode");
        if !on {
            self.0.safemode.force_exit();
            self.0.resume_workers();
        }
        Ok(())
    }

    async fn close(&self, id: i64) -> Result<(), ScmError> {
        self.0.log.require_leader()?;
        let unknown = || ScmError::NotFound(format!("container {id} does not exist"));
        let id = id_from_wire(id).ok_or_else(unknown)?;
        if self.0.store.model().container(id).is_none() {
            return Err(unknown());
        }
        self.0.work_queue.request_close(id);
        self.0.wait_for_pass().await;
        Ok(())
    }

    fn summary(&self) -> StatusResponse {
        let scm = &self.0;
        let (mut open, mut closed) = (0, 0);
        let (pipelines, pending): (Vec<_>, _) = {
            let model = scm.store.model();
            for container in model.containers_from(ContainerId(0)) {
                match container.state {
                    LifeCycleState::Open => open += 1,
                    LifeCycleState::Closed | LifeCycleState::QuasiClosed => closed += 1,
                    _ => {}
                }
            }
            (model.pipelines().cloned().collect(), model.deleted().blocks)
        };
        let datanodes = scm
            .nodes
            .status()
            .into_iter()
            .map(|(id, node)| DatanodeUsage {
                datanode: Some(node.details.as_ref().clone()),
                health: node.health.to_string(),
                storage: node.storage,
                container_count: u32::try_from(scm.replicas.count_of(id)).unwrap_or(u32::MAX),
            });
        StatusResponse {
            leader: scm.log.serving_term().is_some(),
            safe_mode: scm.in_safe_mode(),
            safe_mode_reason: scm.safe_mode_reason().unwrap_or_default(),
            cluster_id: scm.identity.cluster_id.clone(),
            datanodes: datanodes.collect(),
            pipelines: pipelines.iter().map(|p| scm.pipeline_to_wire(p)).collect(),
            pending_deleted_blocks: pending,
            open_containers: open,
            closed_containers: closed,
        }
    }
}
