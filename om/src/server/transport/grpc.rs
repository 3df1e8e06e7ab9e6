//! The gRPC services: `submitRequest`, the entry point of all client requests, and `readIndex` for other OMs.

use std::sync::Arc;

use ozone_common::audit::AuditLog;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::ozone_manager_peer_service_server::OzoneManagerPeerService;
use ozone_proto::om::ozone_manager_service_server::OzoneManagerService;
use ozone_proto::om::{
    OmRequest, OmResponse, ReadIndexRequest, ReadIndexResponse, Status as OmStatus,
};
use ozone_rpc::server::PeerInfo;
use ozone_rpc::{CLUSTER_ID_HEADER, MEMBERS_HEADER};
use ozone_security::guard::Guard;
use ozone_security::identity::Role;
use tokio::task::JoinHandle;
use tonic::metadata::AsciiMetadataValue;
use tonic::{Request, Response, Status};

use crate::ops::credentials::delegation_tokens;
use crate::ops::operation::Operation;
use crate::replica::Replica;
use crate::replica::members::ClientAddresses;
use crate::request::audit::Entry;
use crate::request::callers::{Peer, SUPERUSER, authenticate};
use crate::request::follower::Follower;
use crate::request::runner::{Runner, observed};
use crate::request::state_machine::build_response;
use crate::server::tenures::Serving;

/// The gRPC service for clients.
pub struct OmService {
    pub(crate) replica: Arc<Replica>,
    pub(crate) serving: Serving,
    pub(crate) follower: Follower,
    pub(crate) members: ClientAddresses,
    /// Checks the role and cluster in the peer's certificate.
    pub guard: Guard,
    pub cluster_id: AsciiMetadataValue,
    pub(crate) audit: Option<AuditLog>,
}

#[tonic::async_trait]
impl OzoneManagerService for OmService {
    async fn submit_request(
        &self,
        request: Request<OmRequest>,
    ) -> Result<Response<OmResponse>, Status> {
        let expected = request.metadata().get(CLUSTER_ID_HEADER);
        if expected.is_some_and(|expected| *expected != self.cluster_id) {
            return Err(self.other_cluster());
        }
        let mut response = Response::new(self.serve(request.map(Box::new)).await?);
        // The client repeats the call at the next leader, whose retry cache has any effect of this attempt.
        if matches!(
            response.get_ref().status(),
            OmStatus::InternalError | OmStatus::NoSpace
        ) && Box::pin(self.replica.group.should_fail_over()).await
        {
            response.get_mut().set_status(OmStatus::RatisError);
        }
        let metadata = response.metadata_mut();
        metadata.insert(CLUSTER_ID_HEADER, self.cluster_id.clone());
        if let Some(members) = self.members.get(&self.replica) {
            metadata.insert(MEMBERS_HEADER, members);
        }
        Ok(response)
    }
}

impl OmService {
    /// The client's session and object ids mean something else here. It retries, because its own OM may return.
    fn other_cluster(&self) -> Status {
        let mut status = Status::unavailable(
            "the OM at this address belongs to another cluster: start the original OM again, or restart this client",
        );
        let metadata = status.metadata_mut();
        metadata.insert(CLUSTER_ID_HEADER, self.cluster_id.clone());
        status
    }

    async fn serve(&self, request: Request<Box<OmRequest>>) -> Result<OmResponse, Status> {
        let caller = self.guard.admit(&request)?;
        let ip = request
            .extensions()
            .get::<PeerInfo>()
            .map(|peer| peer.address.ip());
        let mut request = request.into_inner();
        let user = caller
            .as_ref()
            .map(|it| it.id.as_str())
            .filter(|id| *id != SUPERUSER);
        let entry = self
            .audit
            .as_ref()
            .map(|log| Entry::new(log, &request, user, ip))
            .unwrap_or_default();
        let peer = Peer {
            certificate: caller.as_ref(),
            address: ip,
        };
        let checked = authenticate(
            peer,
            &self.replica.admins,
            &self.replica.users,
            &mut request,
        );
        if let Err(error) = checked.await {
            return Ok(entry.finish(build_response(&request, Err(error))));
        }
        let runner = self.serving.runner_soon(&self.replica).await;
        if let Some(holder) = caller.as_ref().filter(|it| it.role == Role::Token) {
            let admitted = match &runner {
                Some(runner) => {
                    Box::pin(delegation_tokens::admit(&runner.leader, holder, &request)).await
                }
                None => Err(self.replica.not_leader()),
            };
            if let Err(error) = admitted {
                return Ok(entry.finish(build_response(&request, Err(error))));
            }
        }
        let Some(runner) = runner else {
            let response = Box::pin(observed(
                &self.replica,
                &request,
                self.follower.execute(&request),
            ));
            return Ok(entry.finish(response.await));
        };
        if request.body.as_ref().is_some_and(Body::is_cancellable) {
            return Ok(entry.finish(Box::pin(runner.run(request)).await));
        }
        // Use a separate task, so that a disconnecting client cannot cancel a write halfway.
        let response = spawn_run(runner, request, entry).await;
        response.map_err(|e| Status::internal(format!("the request handler failed: {e}")))
    }
}

/// A function of its own, so that the large future is no part of its caller's state.
fn spawn_run(runner: Arc<Runner>, request: Box<OmRequest>, entry: Entry) -> JoinHandle<OmResponse> {
    let work = async move { entry.finish(runner.run(request).await) };
    // The runtime moves a task several times before it runs.
    tokio::spawn(Box::pin(work))
}

/// The gRPC service for other OMs.
pub(crate) struct PeerService(pub(crate) Serving);

#[tonic::async_trait]
impl OzoneManagerPeerService for PeerService {
    async fn read_index(
        &self,
        request: Request<ReadIndexRequest>,
    ) -> Result<Response<ReadIndexResponse>, Status> {
        let runner = self
            .0
            .runner()
            .ok_or_else(|| ozone_rpc::failover::not_leader(None))?;
        let response = runner.read_index(request.get_ref()).await;
        response
            .map(Response::new)
            .map_err(|error| Status::unavailable(error.message()))
    }
}
