//! The calls of `ScmSecurityService` on the life cycle of certificates.

use std::net::IpAddr;

use ozone_proto::scm::{
    CertificateList, GetTrustListRequest, GetTrustListResponse, RenewCertificateRequest,
    RevokeBlockTokensRequest, RevokeOmRequest, SignCertificateResponse,
};
use ozone_rpc::server::PeerInfo;
use ozone_security::credentials::from_pem;
use ozone_security::digest;
use ozone_security::hosts::new_hosts;
use ozone_security::identity::Role;
use ozone_security::summary::Summary;
use ozone_telemetry::audit::{AuditLog, Event, shortened};
use prost::Message;
use serde_json::{Value, json};
use tonic::{Code, Request, Status};

use super::SecurityService;
use crate::authority::request_der;
use crate::service::{require, status};
use crate::state::rows::Origin;

const CLIENTS: &[Role] = &[
    Role::Client,
    Role::Token,
    Role::Mount,
    Role::Gateway,
    Role::Recon,
];
const FOLLOWERS: &[Role] = &[
    Role::Om,
    Role::Datanode,
    Role::Client,
    Role::Token,
    Role::Mount,
    Role::Gateway,
    Role::Recon,
];

fn certificate_of<T>(request: &Request<T>) -> Option<&[u8]> {
    let peer = request.extensions().get::<PeerInfo>()?;
    Some(&peer.certificates.as_ref()?.first()?[..])
}

/// Returns the caller's certificate, if it has shown one.
pub(super) fn caller<T>(request: &Request<T>) -> Option<Summary> {
    Summary::of(&certificate_of(request)?.into()).ok()
}

pub(super) fn peer_address<T>(request: &Request<T>) -> Option<IpAddr> {
    let peer = request.extensions().get::<PeerInfo>()?;
    Some(peer.address.ip().to_canonical())
}

pub(super) fn origin<T>(request: &Request<T>) -> Origin {
    let scm = caller(request).filter(|it| it.subject.role == Role::Scm);
    Origin {
        address: peer_address(request)
            .map(|ip| ip.to_string())
            .unwrap_or_default(),
        scm_id: scm.map(|it| it.issuer_id).unwrap_or_default(),
        ..Origin::default()
    }
}

/// Describes an issued certificate for the audit log.
pub(crate) fn audit_params(issued: &Summary) -> Value {
    json!({
        "serial": issued.serial.to_string(),
        "subject": shortened(&issued.subject.to_string()),
        "expiresMs": issued.expires_ms,
    })
}

/// Writes the outcome of a signing request to the audit log.
pub(super) fn audit_issue<T>(
    log: Option<&AuditLog>,
    op: &str,
    request: &Request<T>,
    outcome: &Result<SignCertificateResponse, Status>,
) {
    let issued = outcome
        .as_ref()
        .ok()
        .and_then(|it| Summary::of(&from_pem(&it.certificate_pem).ok()?).ok());
    let params = issued.as_ref().map_or_else(|| json!({}), audit_params);
    audit(log, op, request, params, outcome.as_ref().err());
}

/// Omits the calls that the caller repeats at the leader.
fn audit<T>(
    log: Option<&AuditLog>,
    op: &str,
    request: &Request<T>,
    mut params: Value,
    error: Option<&Status>,
) {
    let Some(log) = log.filter(|_| error.is_none_or(|it| it.code() != Code::Unavailable)) else {
        return;
    };
    let caller = caller(request);
    params["callerSerial"] = json!(caller.as_ref().map(|it| it.serial.to_string()));
    let user = caller.map(|it| match it.subject.role {
        Role::Client | Role::Token => it.subject.id,
        _ => it.subject.common_name(),
    });
    let event = Event {
        user: user.unwrap_or_default(),
        ip: peer_address(request),
        op: op.to_owned(),
        params,
        failure: None,
    };
    log.begin(event)
        .finish(error.map(|it| it.message().to_owned()));
}

impl SecurityService {
    /// Only the leader replies: a follower that is cut off would hide a revocation.
    pub(super) async fn serve_trust_list(
        &self,
        request: &Request<GetTrustListRequest>,
    ) -> Result<GetTrustListResponse, Status> {
        let caller = require(request, &self.identity, FOLLOWERS)?;
        self.log
            .require_leader()
            .map_err(|error| status(&self.log, &error))?;
        if let Some(server) = caller.as_ref().filter(|it| it.role.is_server()) {
            self.issuer.confirm(&server.id).await;
        }
        if caller.is_some_and(|it| it.role == Role::Om)
            && let Err(error) = self
                .revocations
                .restore_revocations(&request.get_ref().lost)
                .await
        {
            tracing::warn!(%error, "cannot restore lost revocations");
        }
        let list = self
            .revocations
            .trust_list()
            .map_err(|error| error.grpc())?;
        let digest = digest(&list.encode_to_vec());
        let list = (request.get_ref().digest != digest).then_some(list);
        if let Some(list) = &list {
            // The leader enforces a list before any server sees it.
            let learned = self.transport.learn(list.clone(), self.clock.wall_ms());
            learned.map_err(|error| Status::internal(error.to_string()))?;
        }
        Ok(GetTrustListResponse {
            list,
            digest: digest.into(),
        })
    }

    pub(super) async fn renew(
        &self,
        request: &Request<RenewCertificateRequest>,
    ) -> Result<SignCertificateResponse, Status> {
        require(request, &self.identity, CLIENTS)?;
        let (Some(current), Some(summary)) = (certificate_of(request), caller(request)) else {
            return Err(Status::failed_precondition(
                "a renewal needs ozone.security.enabled",
            ));
        };
        let csr_pem = &request.get_ref().csr_pem;
        let csr = request_der(csr_pem).map_err(|error| error.grpc())?;
        let added = new_hosts(&csr, &current.into())
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        if let Some(host) = added.first() {
            return Err(Status::permission_denied(format!(
                "a renewal cannot add the host {host}"
            )));
        }
        let renewed = self
            .issuer
            .renew_certificate(csr_pem.clone(), &summary, origin(request))
            .await;
        renewed.map_err(|error| status(&self.log, &error))
    }

    pub(super) async fn serve_revoke_block_tokens(
        &self,
        request: &Request<RevokeBlockTokensRequest>,
    ) -> Result<(), Status> {
        require(request, &self.identity, &[Role::Om])?;
        let outcome = self.revocations.revoke_block_tokens(request.get_ref());
        outcome.await.map_err(|error| status(&self.log, &error))
    }

    pub(super) async fn serve_revoke_om(
        &self,
        request: &Request<RevokeOmRequest>,
    ) -> Result<CertificateList, Status> {
        require(request, &self.identity, &[Role::Om])?;
        self.log
            .require_leader()
            .map_err(|error| status(&self.log, &error))?;
        let uuid = &request.get_ref().uuid;
        let outcome = self
            .revocations
            .revoke_om(uuid)
            .await
            .map_err(|error| status(&self.log, &error));
        audit(
            self.audit.as_ref(),
            "REVOKE_CERTIFICATES",
            request,
            json!({ "id": shortened(uuid) }),
            outcome.as_ref().err(),
        );
        outcome
    }
}
