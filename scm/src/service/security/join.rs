//! Authorizes, forwards and audits the requests about join tokens.

use std::net::IpAddr;

use ozone_proto::scm::{CreateJoinTokenRequest, RedeemJoinTokenRequest, SignCertificateResponse};
use ozone_security::digest;
use ozone_security::identity::{Role, Subject};
use ozone_security::join::{bound_host, token_name};
use ozone_security::signer::SecurityClient;
use ozone_telemetry::audit::{AuditLog, Event, shortened};
use serde_json::json;
use tonic::{Code, Request, Status};

use super::SecurityService;
use super::certificates::peer_address;
use crate::error::ScmError;
use crate::service::{require, status};

/// Returns the address of the admitted `caller`, if it has a join bundle from a token.
pub(super) fn bound_address<T>(caller: &Subject, request: &Request<T>) -> Option<IpAddr> {
    peer_address(request).filter(|ip| caller.role == Role::Join && caller.host == bound_host(*ip))
}

fn record(audit: Option<&AuditLog>, event: Event, error: Option<&ScmError>) {
    if let Some(log) = audit.filter(|_| !matches!(error, Some(ScmError::NotLeader))) {
        log.begin(event).finish(error.map(ToString::to_string));
    }
}

impl SecurityService {
    /// Only a reader of the CA's key may create a token, because one for an SCM yields a sub-CA.
    pub(super) async fn create_token(
        &self,
        request: &Request<CreateJoinTokenRequest>,
    ) -> Result<(), Status> {
        let caller = require(request, &self.identity, &[Role::Scm])?;
        let caller = caller.ok_or_else(|| {
            Status::failed_precondition("join tokens need ozone.security.enabled")
        })?;
        let terms = request.get_ref();
        let outcome = self.tokens.create_join_token(terms).await;
        let event = Event {
            user: caller.common_name(),
            ip: peer_address(request),
            op: "CREATE_JOIN_TOKEN".to_owned(),
            params: json!({
                "token": token_name(&terms.digest),
                "roles": terms.roles,
                "subtree": terms.subtree,
                "address": terms.address,
                "validMs": terms.valid_ms,
                "uses": terms.uses,
            }),
            failure: None,
        };
        record(self.audit.as_ref(), event, outcome.as_ref().err());
        outcome.map_err(|error| status(&self.log, &error))
    }

    /// A new host knows one SCM, and the leader's client port would refuse it. So a follower forwards the request.
    pub(super) async fn redeem_token(
        &self,
        request: Request<RedeemJoinTokenRequest>,
    ) -> Result<SignCertificateResponse, Status> {
        let is_forwarded = !request.get_ref().source.is_empty();
        let source = if is_forwarded {
            require(&request, &self.identity, &[Role::Scm])?;
            request.get_ref().source.parse().ok()
        } else {
            peer_address(&request)
        };
        let source = source.ok_or_else(|| Status::invalid_argument("the request has no source"))?;
        let mut redemption = request.into_inner();
        if let Some(leader) = self.log.leader_hint().filter(|_| !is_forwarded) {
            redemption.source = source.to_string();
            return self.forward(&leader, redemption).await;
        }
        self.log.require_leader().map_err(|error| error.grpc())?;
        let outcome = self.tokens.redeem_join_token(&redemption, source).await;
        let wanted = redemption.request.unwrap_or_default();
        let event = Event {
            user: String::new(),
            ip: Some(source),
            op: "JOIN".to_owned(),
            params: json!({
                "token": token_name(&digest(redemption.token.as_bytes())),
                "host": shortened(&wanted.host),
                "role": shortened(&wanted.node_type),
                "serial": outcome.as_ref().ok().map(|issued| &issued.serial),
            }),
            failure: None,
        };
        record(self.audit.as_ref(), event, outcome.as_ref().err());
        outcome.map_err(|error| error.grpc())
    }

    async fn forward(
        &self,
        leader: &str,
        request: RedeemJoinTokenRequest,
    ) -> Result<SignCertificateResponse, Status> {
        let channel = self.channels.get(leader);
        let channel = channel.map_err(|error| Status::unavailable(error.to_string()))?;
        match SecurityClient::new(channel)
            .redeem_join_token(request)
            .await
        {
            Ok(response) => Ok(response.into_inner()),
            Err(refusal)
                if matches!(
                    refusal.code(),
                    Code::FailedPrecondition | Code::InvalidArgument
                ) =>
            {
                Err(refusal)
            }
            Err(failure) => Err(Status::unavailable(failure.message())),
        }
    }
}
