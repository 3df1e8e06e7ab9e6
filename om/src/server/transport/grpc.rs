//! The gRPC services: `submitRequest` for clients, and `readIndex` for other OMs.

use std::sync::Arc;

use ozone_common::admission::{Admission, Busy};
use ozone_proto::ADMISSION_CLIENT_VERSION;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::ozone_manager_peer_service_server::OzoneManagerPeerService;
use ozone_proto::om::ozone_manager_service_server::OzoneManagerService;
use ozone_proto::om::{self, OmRequest, OmResponse, ReadIndexRequest, ReadIndexResponse};
use ozone_rpc::server::{Charge, PeerInfo};
use ozone_rpc::{CLUSTER_ID_HEADER, MEMBERS_HEADER};
use ozone_security::guard::Guard;
use ozone_security::identity::Role;
use prost::Message;
use tonic::metadata::AsciiMetadataValue;
use tonic::metadata::errors::InvalidMetadataValue;
use tonic::{Request, Response, Status};

use crate::ops;
use crate::ops::operation::{Kind, Operation};
use crate::replica::Replica;
use crate::replica::members::ClientAddresses;
use crate::request::checks::check_release;
use crate::request::handler::Handler;
use crate::request::peer::Peer;
use crate::request::serving::Serving;
use crate::state::message::{build_response, client_predates};

/// A smaller reply needs no permit, so a client that has stopped reading blocks only the large reads of its user.
const LARGE_REPLY: usize = 16 << 10;

/// The gRPC service for clients.
pub(crate) struct OmService {
    handler: Arc<Handler>,
    replica: Arc<Replica>,
    members: ClientAddresses,
    /// Checks the role and cluster in the peer's certificate.
    guard: Guard,
    cluster_id: AsciiMetadataValue,
}

#[tonic::async_trait]
impl OzoneManagerService for OmService {
    async fn submit_request(
        &self,
        request: Request<OmRequest>,
    ) -> Result<Response<OmResponse>, Status> {
        self.check_cluster(&request)?;
        let peer = peer_of(&self.guard, &request)?;
        let charge = request.extensions().get::<Arc<Charge>>();
        let charge = charge.filter(|it| it.is_large()).cloned();
        self.submit(peer, Box::new(request.into_inner()), charge)
            .await
    }
}

/// The service for clients in the OM's own process. No listener may serve it.
pub(crate) struct InProcessService(pub(crate) Arc<OmService>);

#[tonic::async_trait]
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
        let is_older = client_predates(&request, ADMISSION_CLIENT_VERSION);
        let is_remote_read = !matches!(peer, Peer::InProcess)
            && request.body.as_ref().map(ops::kind) == Some(Kind::Read);
        let reader = request.user_info.as_ref().filter(|_| is_remote_read);
        let reader = reader.map(|it| it.user_name().to_owned());
        let is_cancellable = request.body.as_ref().is_some_and(Body::is_cancellable);
        let mut response = Response::new(match check_release(&request) {
            // The request goes on after its client has cancelled the call, so its memory must count until it ends.
            Ok(()) if charge.is_some() && !is_cancellable => {
                let handler = self.handler.clone();
                let handled = tokio::spawn(async move {
                    let _charge = charge;
                    handler.handle(peer, request).await
                });
                handled.await.and_then(|it| it).map_err(failed)?
            }
            Ok(()) => self.handler.handle(peer, request).await.map_err(failed)?,
            Err(refusal) => build_response(&request, Err(refusal)),
        });
        if let Some(user) = reader {
            charge_reply(&self.handler.pools.replies, &user, &mut response).await;
        }
        if is_older && response.get_ref().status() == om::Status::Busy {
            // For release 0.4.0, this status also means that the attempt had no effect and is to be repeated.
            response.get_mut().set_status(om::Status::OmNotInitialized);
        }
        let metadata = response.metadata_mut();
        metadata.insert(CLUSTER_ID_HEADER, self.cluster_id.clone());
        if let Some(members) = self.members.get(&self.replica) {
            metadata.insert(MEMBERS_HEADER, members);
        }
        Ok(response)
    }

    fn check_cluster(&self, request: &Request<OmRequest>) -> Result<(), Status> {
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

/// Counts a large reply to a read until it is sent, or replaces it by `BUSY`.
async fn charge_reply(replies: &Admission, user: &str, response: &mut Response<OmResponse>) {
    let size = response.get_ref().encoded_len();
    // A refusal may be that of a false user name.
    if size < LARGE_REPLY || response.get_ref().status() != om::Status::Ok {
        return;
    }
    if let Ok(permit) = replies.acquire(user, size).await {
        ozone_rpc::server::hold_until_sent(response, permit);
    } else {
        let reply = response.get_mut();
        reply.set_status(om::Status::Busy);
        (reply.body, reply.success, reply.message) = (None, Some(false), Some(Busy.to_string()));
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

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn unsent_replies_make_the_om_busy_only_for_their_user() {
        let replies = crate::replica::admission::Pools::new(1).replies.clone();
        let _unsent = replies.try_acquire("bob", replies.share() - LARGE_REPLY * 3 / 2);
        let mut kept = Vec::new();
        for user in ["bob", "bob", "ann"] {
            let mut response = Response::new(OmResponse {
                status: om::Status::Ok.into(),
                message: Some("x".repeat(LARGE_REPLY)),
                ..Default::default()
            });
            charge_reply(&replies, user, &mut response).await;
            kept.push(response);
        }
        let statuses: Vec<_> = kept.iter().map(|it| it.get_ref().status()).collect();
        assert_eq!(statuses, [om::Status::Ok, om::Status::Busy, om::Status::Ok]);
    }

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
