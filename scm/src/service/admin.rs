//! `ScmAdminService`: status, container, safe mode and membership commands for operators.

use std::fmt::Debug;
use std::sync::Arc;

use futures::TryFutureExt;
use ozone_proto::backup::CreateRequest;
use ozone_proto::fsck::{BlockPage, ContainerList, ListQueued};
use ozone_proto::monitor::InspectRequest;
use ozone_proto::scm::scm_admin_service_server::ScmAdminService;
use ozone_proto::scm::{
    self as wire, CloseContainerRequest, CloseContainerResponse, CompareReplicasRequest,
    CompareReplicasResponse, DecommissionScmRequest, DecommissionScmResponse,
    FinalizeLayoutRequest, FinalizeLayoutResponse, GetRolesRequest, GetRolesResponse,
    GetSafeModeRequest, GetSafeModeResponse, ListContainersRequest, ListContainersResponse,
    SetSafeModeRequest, SetSafeModeResponse, StatusRequest, StatusResponse,
    TransferLeadershipRequest, TransferLeadershipResponse,
};
use ozone_rpc::server::PeerInfo;
use ozone_security::identity::Role;
use ozone_telemetry::audit::{AuditLog, Event, Pending, shortened};
use tonic::{Request, Response, Status};

use super::{require, status};
use crate::admin::{
    Catalog, ContainerAdmin, DatanodeAdmin, Hosts, Membership, Reporter, SettingsAdmin,
};
use crate::authority::{CertificateRecords, Revocations, RootRotation};
use crate::balancer::Balancer;
use crate::config::storage_dirs::Identity;
use crate::deleted_blocks::Deletions;
use crate::error::ScmError;
use crate::log::Log;
use crate::replication::detailed_health_of;
use crate::safemode::SafeMode;
use crate::survey::Surveys;

/// Authorizes and audits the calls of administrators.
pub(crate) struct AdminService {
    identity: Arc<Identity>,
    log: Arc<Log>,
    records: Arc<CertificateRecords>,
    revocations: Arc<Revocations>,
    rotation: Arc<RootRotation>,
    safemode: Arc<SafeMode>,
    deletions: Arc<Deletions>,
    surveys: Arc<Surveys>,
    balancer: Arc<Balancer>,
    catalog: Arc<Catalog>,
    containers: Arc<ContainerAdmin>,
    datanodes: Arc<DatanodeAdmin>,
    membership: Arc<Membership>,
    hosts: Arc<Hosts>,
    reporter: Arc<Reporter>,
    cluster_settings: SettingsAdmin,
    audit: Option<AuditLog>,
}

#[ozone_macros::boxed_async]
impl ScmAdminService for AdminService {
    async fn list_certificates(
        &self,
        request: Request<wire::ListCertificatesRequest>,
    ) -> Result<Response<wire::CertificateList>, Status> {
        self.admit_as_leader(&request)?;
        self.reply(self.records.list_certificates(request.get_ref().all).await)
    }

    async fn revoke_certificates(
        &self,
        request: Request<wire::RevokeCertificatesRequest>,
    ) -> Result<Response<wire::CertificateList>, Status> {
        let work = self.revocations.revoke_certificates(request.get_ref());
        self.change("REVOKE_CERTIFICATES", &request, work).await
    }

    async fn rotate_root(
        &self,
        request: Request<wire::RotateRootRequest>,
    ) -> Result<Response<wire::CertificateList>, Status> {
        let work = self.rotation.rotate_root(request.get_ref());
        self.change("ROTATE_ROOT", &request, work).await
    }

    async fn inspect(
        &self,
        request: Request<InspectRequest>,
    ) -> Result<Response<wire::ScmReport>, Status> {
        self.admit_administrator(&request)?;
        let mut report = self.reporter.report().await;
        if report.status.is_some() {
            report.hosts = self.hosts.list();
        }
        self.reply(Ok(report))
    }

    async fn order_service(
        &self,
        request: Request<wire::ServiceOrder>,
    ) -> Result<Response<wire::AdminDone>, Status> {
        let work = async { self.hosts.order(request.get_ref()) };
        self.change("ORDER_SERVICE", &request, work).await
    }

    async fn remove_host(
        &self,
        request: Request<wire::RemoveHostRequest>,
    ) -> Result<Response<wire::AdminDone>, Status> {
        let work = self.hosts.remove(request.get_ref());
        self.change("REMOVE_HOST", &request, work).await
    }

    async fn run_survey(
        &self,
        request: Request<wire::SurveyRequest>,
    ) -> Result<Response<wire::Survey>, Status> {
        // One check for all roles, because each refusal is logged and counted.
        let roles = &[
            Role::Client,
            Role::Recon,
            Role::Om,
            Role::Scm,
            Role::Datanode,
        ];
        let caller = require(&request, &self.identity, roles)?;
        match caller.filter(|it| it.role == Role::Datanode) {
            Some(own) if request.get_ref().stopping == [own.id.as_str()] => {
                self.reply(self.log.require_leader())?;
            }
            _ => self.admit_as_leader(&request)?,
        }
        self.reply(self.surveys.survey(request.get_ref()).await)
    }

    async fn describe_containers(
        &self,
        request: Request<wire::DescribeContainersRequest>,
    ) -> Result<Response<wire::DescribeContainersResponse>, Status> {
        self.admit_as_leader(&request)?;
        self.reply(Ok(self
            .catalog
            .describe_containers(request.get_ref())
            .await))
    }

    async fn status(
        &self,
        request: Request<StatusRequest>,
    ) -> Result<Response<StatusResponse>, Status> {
        self.admit(&request)?;
        if request.get_ref().leader_only {
            self.reply(self.log.require_leader())?;
        }
        let mut status = self.reporter.status().await;
        // Every user may ask for the status, and the load names other users.
        for report in status
            .datanodes
            .iter_mut()
            .filter_map(|it| it.report.as_mut())
        {
            report.load = None;
        }
        Ok(Response::new(status))
    }

    async fn list_containers(
        &self,
        request: Request<ListContainersRequest>,
    ) -> Result<Response<ListContainersResponse>, Status> {
        self.admit(&request)?;
        self.reply(self.log.require_leader())?;
        Ok(Response::new(
            self.catalog.list_containers(request.get_ref()),
        ))
    }

    async fn get_containers(
        &self,
        request: Request<ContainerList>,
    ) -> Result<Response<wire::DescribeContainersResponse>, Status> {
        self.admit_as_leader(&request)?;
        self.reply(self.catalog.describe_known(&request.get_ref().containers))
    }

    async fn list_deleted_blocks(
        &self,
        request: Request<ListQueued>,
    ) -> Result<Response<BlockPage>, Status> {
        self.admit_as_leader(&request)?;
        self.reply(
            self.catalog
                .list_deleted_blocks(&request.get_ref().after)
                .await,
        )
    }

    async fn close_container(
        &self,
        request: Request<CloseContainerRequest>,
    ) -> Result<Response<CloseContainerResponse>, Status> {
        self.change(
            "CLOSE_CONTAINER",
            &request,
            self.containers
                .close_container(request.get_ref().container_id)
                .map_ok(|()| CloseContainerResponse {}),
        )
        .await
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
        self.change(
            "SET_SAFE_MODE",
            &request,
            self.safemode
                .set(request.get_ref().on)
                .map_ok(|()| SetSafeModeResponse {}),
        )
        .await
    }

    async fn get_roles(
        &self,
        request: Request<GetRolesRequest>,
    ) -> Result<Response<GetRolesResponse>, Status> {
        self.admit_administrator(&request)?;
        self.reply(
            self.membership
                .roles()
                .map(|members| GetRolesResponse { members }),
        )
    }

    async fn finalize_layout(
        &self,
        request: Request<FinalizeLayoutRequest>,
    ) -> Result<Response<FinalizeLayoutResponse>, Status> {
        let finalized = self
            .membership
            .finalize()
            .map_ok(|()| FinalizeLayoutResponse {});
        self.change("FINALIZE_LAYOUT", &request, finalized).await
    }

    async fn transfer_leadership(
        &self,
        request: Request<TransferLeadershipRequest>,
    ) -> Result<Response<TransferLeadershipResponse>, Status> {
        self.change(
            "TRANSFER_LEADERSHIP",
            &request,
            self.membership
                .transfer_leadership(&request.get_ref().scm)
                .map_ok(|()| TransferLeadershipResponse {}),
        )
        .await
    }

    async fn decommission_scm(
        &self,
        request: Request<DecommissionScmRequest>,
    ) -> Result<Response<DecommissionScmResponse>, Status> {
        self.change(
            "DECOMMISSION_SCM",
            &request,
            self.membership
                .decommission(&request.get_ref().scm)
                .map_ok(|()| DecommissionScmResponse {}),
        )
        .await
    }

    async fn compare_replicas(
        &self,
        request: Request<CompareReplicasRequest>,
    ) -> Result<Response<CompareReplicasResponse>, Status> {
        self.admit_administrator(&request)?;
        self.reply(self.membership.compare_replicas().await)
    }

    async fn set_operational_state(
        &self,
        request: Request<wire::SetOperationalStateRequest>,
    ) -> Result<Response<wire::DrainProgressResponse>, Status> {
        self.change(
            "SET_OPERATIONAL_STATE",
            &request,
            self.datanodes.set_operational_state(request.get_ref()),
        )
        .await
    }

    async fn drain_disk(
        &self,
        request: Request<wire::DrainDiskRequest>,
    ) -> Result<Response<wire::StorageReport>, Status> {
        let drain = async { self.datanodes.drain_disk(request.get_ref()) };
        if request.get_ref().dry_run {
            self.admit_as_leader(&request)?;
            return self.reply(drain.await);
        }
        self.change("DRAIN_DISK", &request, drain).await
    }

    async fn get_drain_progress(
        &self,
        request: Request<wire::GetDrainProgressRequest>,
    ) -> Result<Response<wire::DrainProgressResponse>, Status> {
        self.admit_as_leader(&request)?;
        self.reply(Ok(self.datanodes.all_drain_progress().await))
    }

    async fn get_container(
        &self,
        request: Request<wire::GetContainerRequest>,
    ) -> Result<Response<wire::GetContainerResponse>, Status> {
        self.admit_as_leader(&request)?;
        self.reply(
            self.catalog
                .describe_container(request.get_ref().container_id),
        )
    }

    async fn get_container_report(
        &self,
        request: Request<wire::GetContainerReportRequest>,
    ) -> Result<Response<wire::ContainerReport>, Status> {
        self.admit_as_leader(&request)?;
        self.reply(Ok(self.catalog.container_report(detailed_health_of).await))
    }

    async fn create_container(
        &self,
        request: Request<wire::CreateContainerRequest>,
    ) -> Result<Response<wire::GetContainerResponse>, Status> {
        self.change(
            "CREATE_CONTAINER",
            &request,
            self.containers
                .create_requested_container(request.get_ref()),
        )
        .await
    }

    async fn abandon_container(
        &self,
        request: Request<wire::AbandonContainerRequest>,
    ) -> Result<Response<wire::AdminDone>, Status> {
        let work = self
            .containers
            .abandon_container(request.get_ref().container_id);
        self.change("ABANDON_CONTAINER", &request, work).await
    }

    async fn resume_deletion(
        &self,
        request: Request<wire::ResumeDeletionRequest>,
    ) -> Result<Response<wire::AdminDone>, Status> {
        let work = self.deletions.resume_deletion(request.get_ref().id);
        self.change("RESUME_DELETION", &request, work).await
    }

    async fn create_pipeline(
        &self,
        request: Request<wire::CreatePipelineRequest>,
    ) -> Result<Response<ozone_proto::hdds::Pipeline>, Status> {
        self.change(
            "CREATE_PIPELINE",
            &request,
            self.containers.create_pipeline(request.get_ref()),
        )
        .await
    }

    async fn set_pipeline_state(
        &self,
        request: Request<wire::SetPipelineStateRequest>,
    ) -> Result<Response<wire::AdminDone>, Status> {
        self.change(
            "SET_PIPELINE_STATE",
            &request,
            self.containers.set_pipeline_state(request.get_ref()),
        )
        .await
    }

    async fn set_replication_manager(
        &self,
        request: Request<wire::SetReplicationManagerRequest>,
    ) -> Result<Response<wire::AdminDone>, Status> {
        self.change(
            "SET_REPLICATION_MANAGER",
            &request,
            self.containers
                .set_replication_manager(request.get_ref().stopped),
        )
        .await
    }

    async fn start_balancer(
        &self,
        request: Request<wire::StartBalancerRequest>,
    ) -> Result<Response<wire::BalancerStatus>, Status> {
        self.change(
            "START_BALANCER",
            &request,
            self.balancer.start_balancer(request.get_ref().clone()),
        )
        .await
    }

    async fn stop_balancer(
        &self,
        request: Request<wire::StopBalancerRequest>,
    ) -> Result<Response<wire::AdminDone>, Status> {
        self.change(
            "STOP_BALANCER",
            &request,
            self.balancer.stop_balancer(request.get_ref().pause),
        )
        .await
    }

    async fn get_settings(
        &self,
        request: Request<wire::GetSettingsRequest>,
    ) -> Result<Response<wire::ClusterSettings>, Status> {
        self.admit_as_leader(&request)?;
        self.reply(self.cluster_settings.describe().await)
    }

    async fn change_settings(
        &self,
        request: Request<wire::ChangeSettingsRequest>,
    ) -> Result<Response<wire::ClusterSettings>, Status> {
        // `change` refuses and audits a caller with another role.
        let caller = require(&request, &self.identity, ROLES).ok().flatten();
        let work = self.cluster_settings.change(request.get_ref(), caller);
        self.change("CHANGE_SETTINGS", &request, work).await
    }

    async fn get_balancer(
        &self,
        request: Request<wire::GetBalancerRequest>,
    ) -> Result<Response<wire::BalancerStatus>, Status> {
        self.admit_as_leader(&request)?;
        self.reply(Ok(self.balancer.balancer_status()))
    }
}

/// The roles that may call this service.
const ROLES: &[Role] = &[Role::Client, Role::Recon, Role::Om, Role::Scm];
/// The changes that the console offers. Recon may make no others.
const CONSOLE_CHANGES: &[&str] = &[
    "CHANGE_SETTINGS",
    "SET_OPERATIONAL_STATE",
    "SET_REPLICATION_MANAGER",
    "SET_SAFE_MODE",
    "STOP_BALANCER",
];

#[ozone_macros::boxed_async]
impl ozone_backup::Admission for AdminService {
    fn audit_backup(&self, op: &str, request: &Request<CreateRequest>) -> Option<Pending> {
        self.audit(op, request)
    }

    async fn admit_to_backups(&self, request: &Request<()>) -> Result<(), Status> {
        require(request, &self.identity, &[Role::Client])?;
        self.admit_administrator(request)
    }
}

impl AdminService {
    #[expect(clippy::too_many_arguments, reason = "names each dependency")]
    pub(crate) fn new(
        identity: &Arc<Identity>,
        log: &Arc<Log>,
        records: &Arc<CertificateRecords>,
        revocations: &Arc<Revocations>,
        rotation: &Arc<RootRotation>,
        safemode: &Arc<SafeMode>,
        deletions: &Arc<Deletions>,
        surveys: &Arc<Surveys>,
        balancer: &Arc<Balancer>,
        catalog: &Arc<Catalog>,
        containers: &Arc<ContainerAdmin>,
        datanodes: &Arc<DatanodeAdmin>,
        membership: &Arc<Membership>,
        hosts: &Arc<Hosts>,
        reporter: &Arc<Reporter>,
        cluster_settings: SettingsAdmin,
        audit: Option<AuditLog>,
    ) -> Self {
        Self {
            identity: identity.clone(),
            log: log.clone(),
            records: records.clone(),
            revocations: revocations.clone(),
            rotation: rotation.clone(),
            safemode: safemode.clone(),
            deletions: deletions.clone(),
            surveys: surveys.clone(),
            balancer: balancer.clone(),
            catalog: catalog.clone(),
            containers: containers.clone(),
            datanodes: datanodes.clone(),
            membership: membership.clone(),
            hosts: hosts.clone(),
            reporter: reporter.clone(),
            cluster_settings,
            audit,
        }
    }

    fn admit<T>(&self, request: &Request<T>) -> Result<(), Status> {
        require(request, &self.identity, ROLES).map(|_| ())
    }

    /// Authorizes a call for which clients must be administrators.
    fn admit_administrator<T>(&self, request: &Request<T>) -> Result<(), Status> {
        let caller = require(request, &self.identity, ROLES)?;
        match caller {
            Some(caller)
                if caller.role == Role::Client
                    && !self.cluster_settings.is_administrator(&caller.id) =>
            {
                Err(Status::permission_denied(format!(
                    "{caller} is not an administrator (ozone.administrators)"
                )))
            }
            _ => Ok(()),
        }
    }

    /// Authorizes an administrator's call that only the leader answers.
    fn admit_as_leader<T>(&self, request: &Request<T>) -> Result<(), Status> {
        self.admit_administrator(request)?;
        self.reply(self.log.require_leader()).map(drop)
    }

    fn audit<T: Debug>(&self, op: &str, request: &Request<T>) -> Option<Pending> {
        self.audit.as_ref().map(|log| {
            let caller = require(request, &self.identity, ROLES).ok().flatten();
            log.begin(Event {
                user: caller.map(|caller| if caller.role.is_service() { caller.common_name() } else { caller.id }).unwrap_or_default(),
                ip: request.extensions().get::<PeerInfo>().map(|peer| peer.address.ip()),
                op: op.to_owned(),
                params: serde_json::json!({ "request": shortened(&format!("{:?}", request.get_ref())) }),
                failure: None,
            })
        })
    }

    /// Runs an administrator's change at the leader, and writes it to the audit log.
    async fn change<T: Debug + Sync, R>(
        &self,
        op: &str,
        request: &Request<T>,
        work: impl Future<Output = Result<R, ScmError>>,
    ) -> Result<Response<R>, Status> {
        let line = self.audit(op, request);
        let roles: &[Role] = match CONSOLE_CHANGES.contains(&op) {
            true => ROLES,
            false => &[Role::Client, Role::Om, Role::Scm],
        };
        let admitted = require(request, &self.identity, roles);
        let outcome = match admitted.and_then(|_| self.admit_as_leader(request)) {
            Ok(()) => self.reply(work.await),
            Err(refusal) => Err(refusal),
        };
        if let Some(line) = line {
            line.finish(
                outcome
                    .as_ref()
                    .err()
                    .map(|status| status.message().to_owned()),
            );
        }
        outcome
    }

    fn reply<T>(&self, outcome: Result<T, ScmError>) -> Result<Response<T>, Status> {
        outcome
            .map(Response::new)
            .map_err(|error| status(&self.log, &error))
    }

    fn safe_mode(&self, local: bool) -> Result<GetSafeModeResponse, ScmError> {
        if !local {
            self.log.require_leader()?;
        }
        Ok(GetSafeModeResponse {
            on: self.safemode.is_on(),
            rules: self.safemode.rules(),
        })
    }
}
