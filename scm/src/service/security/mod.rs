//! `ScmSecurityService` and `ScmPeerService`: the keys that sign block tokens, and certificates.

pub(super) mod certificates;
mod data_keys;
mod join;

use std::sync::Arc;

use ozone_common::clock::Clock;
use ozone_common::rng::Rng;
use ozone_proto::scm::scm_peer_service_server::ScmPeerService;
use ozone_proto::scm::scm_security_service_server::ScmSecurityService;
use ozone_proto::scm::{
    CertificateList, CreateJoinTokenRequest, CreateJoinTokenResponse, DataKeyList,
    GetCaCertificatesRequest, GetCaCertificatesResponse, GetSecretKeysRequest,
    GetSecretKeysResponse, GetTrustListRequest, GetTrustListResponse, RedeemJoinTokenRequest,
    RenewCertificateRequest, RevokeBlockTokensRequest, RevokeOmRequest, SignCertificateRequest,
    SignCertificateResponse, SignWithRootRequest,
};
use ozone_rpc::channel::Channels;
use ozone_rpc::server::PeerInfo;
use ozone_security::hosts::{
    canonical, find_unlisted_host, find_unproven_host, new_hosts, requested_hosts,
};
use ozone_security::identity::{Role, Subject};
use ozone_security::settings::JOIN_FILE;
use ozone_security::tls::Transport;
use ozone_telemetry::audit::AuditLog;
use tonic::{Request, Response, Status};

use super::{require, status};
use crate::authority::{Authorities, Issuer, JoinTokens, Revocations, request_der};
use crate::config::storage_dirs::Identity;
use crate::log::Log;
use crate::state::machine::Store;

/// Authorizes and audits the calls for keys and certificates.
pub(crate) struct SecurityService {
    identity: Arc<Identity>,
    clock: Arc<dyn Clock>,
    rng: Arc<dyn Rng>,
    transport: Transport,
    channels: Arc<Channels>,
    store: Arc<Store>,
    log: Arc<Log>,
    authorities: Arc<Authorities>,
    revocations: Arc<Revocations>,
    issuer: Arc<Issuer>,
    tokens: Arc<JoinTokens>,
    audit: Option<AuditLog>,
}

#[ozone_macros::boxed_async]
impl ScmSecurityService for SecurityService {
    async fn get_trust_list(
        &self,
        request: Request<GetTrustListRequest>,
    ) -> Result<Response<GetTrustListResponse>, Status> {
        self.serve_trust_list(&request).await.map(Response::new)
    }

    async fn renew_certificate(
        &self,
        request: Request<RenewCertificateRequest>,
    ) -> Result<Response<SignCertificateResponse>, Status> {
        let outcome = self.renew(&request).await;
        certificates::audit_issue(self.audit.as_ref(), "RENEW_CERTIFICATE", &request, &outcome);
        outcome.map(Response::new)
    }

    async fn revoke_om(
        &self,
        request: Request<RevokeOmRequest>,
    ) -> Result<Response<CertificateList>, Status> {
        self.serve_revoke_om(&request).await.map(Response::new)
    }

    async fn revoke_block_tokens(
        &self,
        request: Request<RevokeBlockTokensRequest>,
    ) -> Result<Response<CertificateList>, Status> {
        self.serve_revoke_block_tokens(&request).await?;
        Ok(Response::new(CertificateList::default()))
    }

    async fn create_join_token(
        &self,
        request: Request<CreateJoinTokenRequest>,
    ) -> Result<Response<CreateJoinTokenResponse>, Status> {
        self.create_token(&request).await?;
        Ok(Response::new(CreateJoinTokenResponse {}))
    }

    async fn redeem_join_token(
        &self,
        request: Request<RedeemJoinTokenRequest>,
    ) -> Result<Response<SignCertificateResponse>, Status> {
        self.redeem_token(request).await.map(Response::new)
    }

    async fn exchange_data_keys(
        &self,
        request: Request<DataKeyList>,
    ) -> Result<Response<DataKeyList>, Status> {
        require(&request, &self.identity, &[Role::Om])?;
        self.check_cluster(&request)?;
        let all = self.exchange(request.into_inner()).await;
        all.map(Response::new)
            .map_err(|error| status(&self.log, &error))
    }

    async fn get_secret_keys(
        &self,
        request: Request<GetSecretKeysRequest>,
    ) -> Result<Response<GetSecretKeysResponse>, Status> {
        const ROLES: &[Role] = &[Role::Om, Role::Datanode, Role::Scm];
        require(&request, &self.identity, ROLES)?;
        self.check_cluster(&request)?;
        if self.log.group().is_damaged() {
            // Its keys may be old or missing.
            self.log.require_leader().map_err(|error| error.grpc())?;
        }
        let (keys, version) = self.store.secret_keys();
        Ok(Response::new(GetSecretKeysResponse { keys, version }))
    }

    async fn sign_certificate(
        &self,
        request: Request<SignCertificateRequest>,
    ) -> Result<Response<SignCertificateResponse>, Status> {
        let outcome = self.sign(&request).await;
        certificates::audit_issue(self.audit.as_ref(), "ISSUE_CERTIFICATE", &request, &outcome);
        outcome.map(Response::new)
    }

    async fn get_ca_certificates(
        &self,
        _: Request<GetCaCertificatesRequest>,
    ) -> Result<Response<GetCaCertificatesResponse>, Status> {
        let certificates_pem = self.authorities.authority_certificates();
        Ok(Response::new(GetCaCertificatesResponse {
            certificates_pem,
        }))
    }
}

#[ozone_macros::boxed_async]
impl ScmPeerService for SecurityService {
    async fn sign_with_root(
        &self,
        request: Request<SignWithRootRequest>,
    ) -> Result<Response<SignCertificateResponse>, Status> {
        require(&request, &self.identity, &[Role::Scm])?;
        let SignWithRootRequest { request, serial } = request.into_inner();
        let signed = self
            .issuer
            .sign_with_root(&request.unwrap_or_default(), serial);
        signed.map(Response::new).map_err(|error| error.grpc())
    }
}

impl SecurityService {
    #[expect(clippy::too_many_arguments, reason = "names each dependency")]
    pub(crate) fn new(
        identity: &Arc<Identity>,
        clock: &Arc<dyn Clock>,
        rng: &Arc<dyn Rng>,
        transport: &Transport,
        channels: &Arc<Channels>,
        store: &Arc<Store>,
        log: &Arc<Log>,
        authorities: &Arc<Authorities>,
        revocations: &Arc<Revocations>,
        issuer: &Arc<Issuer>,
        tokens: &Arc<JoinTokens>,
        audit: Option<AuditLog>,
    ) -> Self {
        Self {
            identity: identity.clone(),
            clock: clock.clone(),
            rng: rng.clone(),
            transport: transport.clone(),
            channels: channels.clone(),
            store: store.clone(),
            log: log.clone(),
            authorities: authorities.clone(),
            revocations: revocations.clone(),
            issuer: issuer.clone(),
            tokens: tokens.clone(),
            audit,
        }
    }

    async fn sign(
        &self,
        request: &Request<SignCertificateRequest>,
    ) -> Result<SignCertificateResponse, Status> {
        self.may_sign(request)?;
        check_hosts(request).await?;
        let requester = certificates::caller(request);
        let wanted = request.get_ref().clone();
        let signed = if let Some(bundle) = &requester
            && let Some(source) = join::bound_address(&bundle.subject, request)
        {
            self.tokens.enrol_by_token(wanted, bundle, source).await
        } else {
            if requester
                .as_ref()
                .is_some_and(|it| it.subject.role == Role::Join)
            {
                check_joining_hosts(request).await?;
            }
            let origin = certificates::origin(request);
            self.issuer
                .sign_certificate(wanted, requester.as_ref(), origin)
                .await
        };
        signed.map_err(|error| status(&self.log, &error))
    }

    fn check_cluster<T>(&self, request: &Request<T>) -> Result<(), Status> {
        let expected = request.metadata().get(ozone_rpc::CLUSTER_ID_HEADER);
        if expected.is_some_and(|id| *id != self.identity.cluster_id.as_str()) {
            return Err(Status::failed_precondition(
                "this SCM belongs to another cluster",
            ));
        }
        Ok(())
    }

    /// Authorizes a signing request. An SCM may request any certificate, a join bundle may request the node types that
    /// it lists, servers may only renew their own, and users get only those of their delegation tokens.
    fn may_sign(&self, request: &Request<SignCertificateRequest>) -> Result<(), Status> {
        const ROLES: &[Role] = &[
            Role::Om,
            Role::Datanode,
            Role::Client,
            Role::Join,
            Role::Scm,
        ];
        let Some(caller) = require(request, &self.identity, ROLES)? else {
            return Ok(());
        };
        let requested = request.get_ref();
        let may = match caller.role {
            Role::Scm => true,
            // A user renews by `RenewCertificate`, which keeps a chosen period. The OM limits that of a token.
            Role::Client => {
                requested.node_type == Role::Token.node_type()
                    && (requested.node_uuid == caller.id || caller.id == "root")
            }
            Role::Join => caller.id.split(',').any(|kind| kind == requested.node_type),
            role => role.node_type() == requested.node_type && requested.node_uuid == caller.id,
        };
        match may {
            true => Ok(()),
            false => Err(Status::permission_denied(format!(
                "{caller} may not request a certificate for {} {}: a new server needs a file from `ozone admin cert join --as ROLE`",
                requested.node_type, requested.node_uuid
            ))),
        }
    }
}

/// Keeps the holder of a join file from getting a certificate for another host. Clients of HTTPS and Hadoop check only that name.
async fn check_joining_hosts(request: &Request<SignCertificateRequest>) -> Result<(), Status> {
    let wanted = request.get_ref();
    let peer = request.extensions().get::<PeerInfo>();
    let bundle =
        peer.and_then(|it| Some((it.certificates.as_ref()?.first()?.clone(), it.address.ip())));
    // A sub-CA certifies any name itself.
    let Some((bundle, source)) = bundle.filter(|_| wanted.node_type != Role::ScmSub.node_type())
    else {
        return Ok(());
    };
    let csr = request_der(&wanted.csr_pem).map_err(|error| error.grpc())?;
    let host = canonical(&wanted.host);
    let found = ozone_kv::blocking(move || {
        let mut hosts = requested_hosts(&csr)?;
        if !hosts.contains(&host) {
            hosts.push(host);
        }
        find_unlisted_host(hosts, &bundle, source)
    })
    .await;
    match found.map_err(|error| Status::unavailable(error.to_string()))? {
        Ok(None) => Ok(()),
        Ok(Some(host)) => Err(Status::permission_denied(format!(
            "at SCM, the host {host} does not resolve to {source}, from which this server connects: correct the name, \
             or set {JOIN_FILE} to a file from `ozone admin cert join --host {host}`"
        ))),
        Err(error) => Err(Status::invalid_argument(error.to_string())),
    }
}

/// Keeps an OM or a datanode from renewing its certificate for the host of another server.
async fn check_hosts(request: &Request<SignCertificateRequest>) -> Result<(), Status> {
    let server = request.extensions().get::<PeerInfo>().and_then(|peer| {
        let current = peer.certificates.as_ref()?.first()?;
        let role = Subject::of_certificate(current)?.role;
        matches!(role, Role::Om | Role::Datanode).then(|| (current.clone(), peer.address.ip()))
    });
    let Some((current, source)) = server else {
        return Ok(());
    };
    let csr = request_der(&request.get_ref().csr_pem).map_err(|error| error.grpc())?;
    let found = ozone_kv::blocking(move || {
        new_hosts(&csr, &current).map(|new| find_unproven_host(new, &[source]))
    })
    .await;
    match found.map_err(|error| Status::unavailable(error.to_string()))? {
        Ok(None) => Ok(()),
        Ok(Some(host)) => Err(Status::permission_denied(format!(
            "the request for the new host {host} comes from another address, {source}: correct the name, \
             or set {JOIN_FILE} to a file from `ozone admin cert join --host {host}`"
        ))),
        Err(error) => Err(Status::invalid_argument(error.to_string())),
    }
}
