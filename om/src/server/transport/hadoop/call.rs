//! One attempt of a call, through which a translator sends native requests in the name of the connection's user.

use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;
use ozone_hadoop::CallId;
use ozone_proto::monitor::LoadOrigin;
use ozone_proto::namespace::DirRef;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;
use ozone_proto::om::{CallContext, OmRequest, OmResponse, Status, UserInfo};
use uuid::Uuid;

use super::authentication::Authenticator;
use crate::error::{OmError, Result};
use crate::leader::Leader;
use crate::ops;
use crate::ops::operation::Kind;
use crate::replica::Replica;
use crate::request::handler::Handler;
use crate::request::peer::Peer;
use crate::request::runner::Runner;
use crate::state::message::HADOOP_CLIENT_VERSION;
use crate::state::retry_cache::unacknowledged;

/// The name of this interface in statistics and traces.
pub(super) const INTERFACE: &str = "hadoop";

/// Returns the message in the given variant of a native reply.
macro_rules! reply_of {
    ($reply:expr, $variant:ident) => {
        match $reply {
            ozone_proto::om::om_response::Body::$variant(reply) => Ok(reply),
            _ => Err($crate::error::refuse::invalid(
                "the call id belongs to another request",
            )),
        }
    };
}
pub(super) use reply_of;

pub(super) struct Call<'a> {
    handler: &'a Handler,
    authenticator: &'a Authenticator,
    runner: Arc<Runner>,
    peer: &'a Peer,
    user: &'a str,
    address: IpAddr,
    id: CallId,
    /// The wall time before any check of the caller.
    pub(super) began_ms: u64,
}

impl<'a> Call<'a> {
    /// Fails unless this OM leads.
    pub(super) async fn begin(
        handler: &'a Handler,
        authenticator: &'a Authenticator,
        peer: &'a Peer,
        id: CallId,
    ) -> Result<Self> {
        let Peer::Hadoop { user, address, .. } = peer else {
            return Err(OmError::refused(
                Status::PermissionDenied,
                "the connection has no Hadoop user",
            ));
        };
        let runner = handler.runner().await?;
        Ok(Self {
            began_ms: runner.leader.clock.wall_ms(),
            handler,
            authenticator,
            runner,
            peer,
            user,
            address: *address,
            id,
        })
    }

    pub(super) fn user(&self) -> &str {
        self.user
    }

    pub(super) fn address(&self) -> IpAddr {
        self.address
    }

    /// Describes the caller in a block token: the Java client does not name itself to datanodes.
    pub(super) fn origin(&self, bucket: Option<DirRef>) -> LoadOrigin {
        LoadOrigin {
            user: self.user.to_owned(),
            bucket,
            ..LoadOrigin::default()
        }
    }

    pub(super) fn peer(&self) -> &Peer {
        self.peer
    }

    pub(super) fn authenticator(&self) -> &Authenticator {
        self.authenticator
    }

    pub(super) fn replica(&self) -> &Replica {
        &self.runner.leader
    }

    pub(super) fn leader(&self) -> &Leader {
        &self.runner.leader
    }

    /// Sends a request that is no write.
    pub(super) async fn read(&self, body: Body) -> Result<Reply> {
        debug_assert!(ops::kind(&body) != Kind::Write, "a write needs a step");
        self.send(self.request(Some(body), CallContext::default()))
            .await
    }

    /// Sends the only write of the call.
    pub(super) async fn write(&self, body: Body) -> Result<Reply> {
        self.send(self.request(Some(body), self.context(0))).await
    }

    /// Sends one of several writes. Each needs its own `step`, and the same one in every attempt: the retry cache keeps
    /// one outcome for each step, also a refusal.
    pub(super) async fn write_step(&self, step: u16, body: Body) -> Result<Reply> {
        self.send(self.request(Some(body), self.context(step)))
            .await
    }

    /// Sends a write that is safe to repeat, and so needs no entry in the retry cache.
    pub(super) async fn write_unrecorded(&self, body: Body) -> Result<Reply> {
        self.send(self.request(Some(body), CallContext::default()))
            .await
    }

    /// Returns the outcome of `step` in an earlier attempt. A translator asks before a read that the write would change.
    pub(super) async fn replayed(&self, step: u16) -> Result<Option<Reply>> {
        if self.id.is_retry {
            self.runner.leader.tenure.read_barrier().await?;
        }
        let request = self.request(None, self.context(step));
        Box::pin(self.runner.replay(&request))
            .await?
            .map(outcome)
            .transpose()
    }

    /// Returns the key of a step in the retry cache.
    fn context(&self, step: u16) -> CallContext {
        // The hash keeps a client from the entries of other users, and from the sessions of native clients.
        let client =
            Uuid::new_v5(&Uuid::from_bytes(self.id.client), self.user.as_bytes()).into_bytes();
        let newest = self.replica().state.retry_cache().newest_call(&client);
        CallContext {
            client_id: Some(Bytes::copy_from_slice(&client)),
            call_id: Some(unacknowledged::call_id(newest, self.id.number, step)),
            ..Default::default()
        }
    }

    fn request(&self, body: Option<Body>, context: CallContext) -> Box<OmRequest> {
        Box::new(OmRequest {
            cmd_type: body.as_ref().map(Body::cmd_type).unwrap_or_default().into(),
            trace_id: ozone_telemetry::request::current_context(),
            user_info: Some(UserInfo {
                user_name: Some(self.user.to_owned()),
                ..Default::default()
            }),
            version: Some(HADOOP_CLIENT_VERSION),
            context: Some(CallContext {
                interface: Some(INTERFACE.to_owned()),
                ..context
            }),
            body,
            ..Default::default()
        })
    }

    async fn send(&self, request: Box<OmRequest>) -> Result<Reply> {
        match self.handler.handle(self.peer.clone(), request, None).await {
            Ok(response) => outcome(response),
            Err(error) if error.is_cancelled() => Err(ozone_raft::RaftError::ShuttingDown.into()),
            Err(error) => Err(OmError::refused(
                Status::InternalError,
                format!("the request handler failed: {error}"),
            )),
        }
    }
}

fn outcome(response: OmResponse) -> Result<Reply> {
    match (response.status(), response.body) {
        (Status::Ok, Some(reply)) => Ok(reply),
        (Status::Ok, None) => Err(OmError::refused(
            Status::InternalError,
            "the reply is empty",
        )),
        (status, _) => Err(OmError::refused(
            status,
            response.message.unwrap_or_default(),
        )),
    }
}
