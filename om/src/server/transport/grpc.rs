//! The gRPC services: `submitRequest` for clients, and `readIndex` and `hostView` for other OMs.

use std::sync::Arc;

use futures::future::BoxFuture;
use ozone_proto::identity::{HostView, HostViewRequest};
use ozone_proto::om::ozone_manager_peer_service_server::OzoneManagerPeerService;
use ozone_proto::om::ozone_manager_service_server::{OzoneManagerService, SERVICE_NAME};
use ozone_proto::om::{self, OmRequest, OmResponse, ReadIndexRequest, ReadIndexResponse};
use ozone_rpc::server::{Charge, PeerInfo};
use ozone_rpc::{CLUSTER_ID_HEADER, MEMBERS_HEADER, OM_PATH, unary};
use ozone_security::guard::Guard;
use ozone_security::identity::Role;
use tonic::metadata::AsciiMetadataValue;
use tonic::metadata::errors::InvalidMetadataValue;
use tonic::{Request, Response, Status};

use crate::ops::operation::Kind;
use crate::ops::{self, special};
use crate::replica::Replica;
use crate::replica::identities::Host;
use crate::replica::members::ClientAddresses;
use crate::request::checks::check_release;
use crate::request::handler::Handler;
use crate::request::peer::Peer;
use crate::request::serving::Serving;
use crate::state::message::build_response;

/// The gRPC service for clients.
pub(crate) struct OmService {
    handler: Arc<Handler>,
    replica: Arc<Replica>,
    members: ClientAddresses,
    /// Checks the role and cluster in the peer's certificate.
    guard: Guard,
    cluster_id: AsciiMetadataValue,
}

impl unary::Method for OmService {
    const SERVICE: &'static str = SERVICE_NAME;
    const PATH: &'static str = OM_PATH;
    type Request = OmRequest;
    type Reply = OmResponse;

    fn call(
        &self,
        request: Request<Box<OmRequest>>,
    ) -> BoxFuture<'_, Result<Response<OmResponse>, Status>> {
        Box::pin(async move {
            self.check_cluster(&request)?;
            let peer = peer_of(&self.guard, &request)?;
            let charge = request.extensions().get::<Arc<Charge>>().cloned();
            let connection = request.extensions().get::<PeerInfo>();
            let certificates = connection.and_then(|it| it.certificates.clone());
            // Taken before any check, so that a user who is disabled meanwhile gets no token that outlasts the revocation.
            let began_ms = self.replica.clock.wall_ms();
            let mut response = self.submit(peer, request.into_inner(), charge).await?;
            if let Some(own) = certificates.as_ref().and_then(|it| it.first())
                && let Some(map) = response
                    .get_mut()
                    .body
                    .as_mut()
                    .and_then(special::extent_map)
                && let Some(holder) = self.guard.holder(own, began_ms)
            {
                for location in &mut map.locations {
                    self.replica.blocks.tokens.bind(location, &holder);
                }
            }
            Ok(response)
        })
    }
}

/// The service for clients in the OM's own process. No listener may serve it.
pub(crate) struct InProcessService(pub(crate) Arc<OmService>);

#[ozone_macros::boxed_async]
impl OzoneManagerService for InProcessService {
    async fn submit_request(
        &self,
        request: Request<OmRequest>,
    ) -> Result<Response<OmResponse>, Status> {
        self.0.check_cluster(&request)?;
        self.0
            .submit(Peer::InProcess, Box::new(request.into_inner()), None)
            .await
    }
}

impl OmService {
    pub(crate) fn new(
        handler: Arc<Handler>,
        replica: Arc<Replica>,
        cluster_id: &str,
    ) -> Result<Self, InvalidMetadataValue> {
        Ok(Self {
            handler,
            replica,
            members: ClientAddresses::default(),
            guard: Guard::new(
                cluster_id,
                &[
                    Role::Client,
                    Role::Token,
                    Role::Mount,
                    Role::Gateway,
                    Role::Recon,
                ],
            ),
            cluster_id: cluster_id.parse()?,
        })
    }

    async fn submit(
        &self,
        peer: Peer,
        request: Box<OmRequest>,
        charge: Option<Arc<Charge>>,
    ) -> Result<Response<OmResponse>, Status> {
        let failed = |e| Status::internal(format!("the request handler failed: {e}"));
        let is_remote_read =
            charge.is_some() && request.body.as_ref().map(ops::kind) == Some(Kind::Read);
        let reader = request.user_info.as_ref().filter(|_| is_remote_read);
        let reader = reader.map(|it| it.user_name().to_owned());
        let large = charge.as_ref().filter(|it| it.is_large()).cloned();
        let reply = match check_release(&request) {
            Ok(()) => self
                .handler
                .handle(peer, request, large)
                .await
                .map_err(failed)?,
            Err(refusal) => build_response(&request, Err(refusal)),
        };
        // A refusal may be that of a false user name.
        if let Some((charge, user)) = charge.zip(reader)
            && reply.status() == om::Status::Ok
        {
            charge.set_reader(&self.handler.pools.replies, user);
        }
        let mut response = Response::new(reply);
        let metadata = response.metadata_mut();
        metadata.insert(CLUSTER_ID_HEADER, self.cluster_id.clone());
        if let Some(members) = self.members.get(&self.replica) {
            metadata.insert(MEMBERS_HEADER, members);
        }
        Ok(response)
    }

    fn check_cluster<T>(&self, request: &Request<T>) -> Result<(), Status> {
        let expected = request.metadata().get(CLUSTER_ID_HEADER);
        if expected.is_some_and(|expected| *expected != self.cluster_id) {
            return Err(self.other_cluster());
        }
        Ok(())
    }

    /// The client's session and object ids mean something else here. It retries, because its own OM may return.
    fn other_cluster(&self) -> Status {
        let mut status = Status::unavailable(
            "the OM at this address belongs to another cluster: start the original OM again, or restart this client",
        );
        let metadata = status.metadata_mut();
        metadata.insert(CLUSTER_ID_HEADER, self.cluster_id.clone());
        status
    }
}

/// Returns how the listener has authenticated the request's connection.
fn peer_of<T>(guard: &Guard, request: &Request<T>) -> Result<Peer, Status> {
    let Some(connection) = request.extensions().get::<PeerInfo>() else {
        return Err(Status::unauthenticated("the request has no connection"));
    };
    let address = connection.address.ip();
    Ok(match guard.admit(request)? {
        Some(subject) => Peer::Certificate { subject, address },
        None => Peer::Loopback(address),
    })
}

/// The gRPC service for other OMs.
pub(crate) struct PeerService(pub(crate) Serving, pub(crate) Arc<Host>);

#[ozone_macros::boxed_async]
impl OzoneManagerPeerService for PeerService {
    async fn host_view(
        &self,
        request: Request<HostViewRequest>,
    ) -> Result<Response<HostView>, Status> {
        Ok(Response::new(self.1.view(request.get_ref()).await))
    }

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_plaintext_connection_needs_no_certificate() {
        let guard = Guard::new("CID-1", &[Role::Client]);
        let connected = |certificates| {
            let mut request = Request::new(());
            let address = "127.0.0.1:1".parse().unwrap();
            request.extensions_mut().insert(PeerInfo {
                probation: None,
                connection: None,
                address,
                certificates,
            });
            peer_of(&guard, &request)
        };
        assert!(matches!(connected(None), Ok(Peer::Loopback(_))));
        connected(Some(Arc::default())).unwrap_err();
        peer_of(&guard, &Request::new(())).unwrap_err();
    }
}
