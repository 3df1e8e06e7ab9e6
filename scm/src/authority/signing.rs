//! Issues certificates on request. The leader takes the serial number from a replicated counter, and stores the
//! certificate through Raft.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use ozone_common::clock::Clock;
use ozone_common::rng::{OsRng, Rng};
use ozone_proto::scm::scm_peer_service_client::ScmPeerServiceClient;
use ozone_proto::scm::{SignCertificateRequest, SignCertificateResponse, SignWithRootRequest};
use ozone_rpc::channel::Channels;
use ozone_security::ca::{CertificateAuthority, Grant};
use ozone_security::credentials::Credentials;
use ozone_security::credentials::to_pem;
use ozone_security::identity::Role;
use ozone_security::kerberos::LOGIN_HOST;
use ozone_security::summary::{Lineage, Summary};

use super::{Authorities, FIRST_SUB_SERIAL, Revocations, allowed_oids, primary_of, subject};
use crate::config::settings::millis;
use crate::config::storage_dirs::Identity;
use crate::error::ScmError;
use crate::log::Log;
use crate::state::machine::Store;
use crate::state::ops::{Command, SequenceRange, StoreCertificate, sequence};
use crate::state::rows::Origin;

/// Maximum lifetime of the certificate for a Kerberos ticket.
const MAX_LOGIN: Duration = Duration::from_secs(24 * 3600);
/// How long the leader waits for the SCM that holds the root key.
const ROOT_TIMEOUT: Duration = Duration::from_secs(5);

/// Decodes a PEM certificate signing request to DER.
pub(crate) fn request_der(pem_text: &str) -> Result<Vec<u8>, ScmError> {
    let parsed = pem::parse(pem_text);
    let parsed = parsed.map_err(|e| ScmError::BadRequest(format!("signing request: {e}")))?;
    match parsed.tag() {
        "CERTIFICATE REQUEST" => Ok(parsed.into_contents()),
        other => Err(ScmError::BadRequest(format!(
            "expected a PEM block of type CERTIFICATE REQUEST, got {other}"
        ))),
    }
}

fn role_of(request: &SignCertificateRequest) -> Result<Role, ScmError> {
    Role::of_node_type(&request.node_type).ok_or_else(|| {
        let requested = &request.node_type;
        ScmError::BadRequest(format!(
            "invalid node type {requested:?}: expected OM, DATANODE, SCM, CLIENT, MOUNT, GATEWAY, RECON, TOKEN or JOIN"
        ))
    })
}

/// Returns a random serial number from a range that the counter never reaches.
fn unrecorded_serial() -> u64 {
    OsRng.u64() | 1 << 63
}

pub(super) fn is_unrecorded(serial: u64) -> bool {
    serial >> 63 == 1
}

/// Returns the lineage of a certificate that the holder of `requester` has asked for.
fn lineage_of(grant: &Grant, valid_ms: u64, requester: Option<&Summary>) -> Lineage {
    let ends_ms = Some(match valid_ms {
        0 => u64::MAX,
        _ => grant.now_ms.saturating_add(valid_ms),
    });
    let new = Lineage {
        ends_ms,
        ..Lineage::of(grant)
    };
    match requester {
        Some(it) if it.subject.role == grant.subject.role => it.lineage,
        // A token ends with the revocation of the certificate that has obtained it.
        Some(it) if grant.subject.role == Role::Token => Lineage {
            serial: it.lineage.serial,
            ..new
        },
        _ => new,
    }
}

/// Signs certificates.
pub(crate) struct Issuer {
    identity: Arc<Identity>,
    clock: Arc<dyn Clock>,
    channels: Arc<Channels>,
    store: Arc<Store>,
    log: Arc<Log>,
    authorities: Arc<Authorities>,
    revocations: Arc<Revocations>,
    /// The ids of the servers that have been silent since their renewal under a new root. They may not have saved it.
    unconfirmed: tokio::sync::Mutex<BTreeSet<String>>,
}

impl Issuer {
    pub(crate) fn new(
        identity: &Arc<Identity>,
        clock: &Arc<dyn Clock>,
        channels: &Arc<Channels>,
        store: &Arc<Store>,
        log: &Arc<Log>,
        authorities: &Arc<Authorities>,
        revocations: &Arc<Revocations>,
    ) -> Arc<Self> {
        Arc::new(Self {
            identity: identity.clone(),
            clock: clock.clone(),
            channels: channels.clone(),
            store: store.clone(),
            log: log.clone(),
            authorities: authorities.clone(),
            revocations: revocations.clone(),
            unconfirmed: tokio::sync::Mutex::default(),
        })
    }

    /// Issues a client's next certificate. One with a chosen period keeps its end.
    pub(crate) async fn renew_certificate(
        &self,
        csr_pem: String,
        current: &Summary,
        origin: Origin,
    ) -> Result<SignCertificateResponse, ScmError> {
        let mut current = current.clone();
        // Earlier releases did not record whether the period was chosen.
        let has_default_period = !is_unrecorded(current.serial)
            && current.expires_ms.saturating_sub(current.issued_ms)
                >= millis(self.authorities.current()?.policy.server);
        let assumed_ms = if has_default_period {
            u64::MAX
        } else {
            current.expires_ms
        };
        current.lineage.ends_ms.get_or_insert(assumed_ms);
        let request = SignCertificateRequest {
            csr_pem,
            node_type: current.subject.role.node_type().to_owned(),
            node_uuid: current.subject.id.clone(),
            host: current.subject.host.clone(),

            ..Default::default()
        };
        self.sign_certificate(request, Some(&current), origin).await
    }

    /// Records that the server `id` runs, and so completes or repeats its renewal.
    pub(crate) async fn confirm(&self, id: &str) {
        self.unconfirmed.lock().await.remove(id);
    }

    /// Returns the servers that may not have saved their certificate under the new root.
    pub(super) async fn unconfirmed_servers(&self) -> BTreeSet<String> {
        self.unconfirmed.lock().await.clone()
    }

    pub(super) async fn next_serial(&self) -> Result<u64, ScmError> {
        let range = SequenceRange {
            name: sequence::CERTIFICATE_ID.to_owned(),
            count: 1,
        };
        Ok(FIRST_SUB_SERIAL + self.log.propose(Command::SequenceRange(range)).await?)
    }

    /// Issues a certificate for the holder of `requester`, and stores it through Raft.
    pub(crate) async fn sign_certificate(
        &self,
        request: SignCertificateRequest,
        requester: Option<&Summary>,
        origin: Origin,
    ) -> Result<SignCertificateResponse, ScmError> {
        let role = role_of(&request)?;
        if let Some(requester) = requester {
            // The connection may be older than a revocation or the expiry.
            self.revocations.check_not_revoked(requester)?;
            self.revocations.check_issuer(requester)?;
            if requester.expires_ms < self.clock.wall_ms() {
                return Err(ScmError::Refused(
                    "the caller's certificate has expired: get a new one with `ozone admin cert`"
                        .to_owned(),
                ));
            }
        }
        if role == Role::Token {
            // The OM keeps the record, and removes it again.
            return self.sign(
                &self.authorities.current()?.sub,
                &request,
                unrecorded_serial(),
                requester,
                None,
            );
        }
        self.log.require_leader()?;
        let authority = self.authorities.current()?;
        // A malformed request uses no serial number.
        let csr = request_der(&request.csr_pem)?;
        let hosts = match requester.filter(|it| it.subject.role == role && role.serves_https()) {
            Some(current) => Some(self.revocations.hosts_after_renewal(current, &csr).await?),
            None => None,
        };
        let serial = self.next_serial().await?;
        let root = authority
            .root
            .as_ref()
            .filter(|root| self.is_under_newest_root(root));
        let response = match (role, root) {
            (Role::ScmSub, Some(root)) => self.sign(root, &request, serial, None, None)?,
            (Role::ScmSub, None) => self.sign_without_root(&request, serial).await?,
            _ => self.sign(&authority.sub, &request, serial, requester, hosts)?,
        };
        let root_ms = authority.sub.credentials().summary()?.root_ms;
        if matches!(role, Role::Om | Role::Datanode)
            && requester.is_some_and(|it| it.subject.role == role && it.root_ms < root_ms)
        {
            let mut unconfirmed = self.unconfirmed.lock().await;
            unconfirmed.insert(request.node_uuid.clone());
        }
        let store = Command::StoreCertificate(StoreCertificate {
            serial: serial.to_be_bytes().to_vec(),
            pem: response.certificate_pem.clone(),
            node_type: request.node_type,
            node_uuid: request.node_uuid,
            at_ms: self.clock.wall_ms(),
            origin: Some(origin),
        });
        self.log.propose(store).await?;
        if let Some(requester) = requester {
            // A revocation in the meantime has not seen this record.
            self.revocations.check_not_revoked(requester)?;
        }
        Ok(response)
    }

    /// Issues a key and a certificate for a user whose ticket has this `lifetime`.
    pub(crate) fn login_credentials(
        &self,
        user: &str,
        lifetime: Duration,
    ) -> Result<Credentials, ScmError> {
        let authority = self.authorities.current()?;
        let grant = Grant {
            subject: subject(
                Role::Client,
                LOGIN_HOST.to_owned(),
                user.to_owned(),
                &self.identity,
            ),
            serial: unrecorded_serial(),
            now_ms: self.clock.wall_ms(),
            lifetime: lifetime.min(MAX_LOGIN).min(authority.policy.server),
            trust_level: authority.policy.trust_level,
        };
        // The age of the ticket is unknown, so it counts as older than any revocation of the last day.
        let lineage = Lineage {
            since_ms: grant.now_ms.saturating_sub(millis(MAX_LOGIN)),
            ..Lineage::of(&grant)
        };
        let issued = authority.sub.issue_in(&grant, lineage, &[])?;
        self.revocations.check_not_revoked(&issued.summary()?)?;
        Ok(issued)
    }

    pub(super) fn is_under_newest_root(&self, authority: &CertificateAuthority) -> bool {
        let model = self.store.model();
        let newest_ms = model
            .trust()
            .next_root
            .as_ref()
            .map_or(0, |root| root.created_ms);
        authority
            .credentials()
            .summary()
            .is_ok_and(|it| it.root_ms >= newest_ms)
    }

    /// Signs a sub-CA for the leader, if this SCM holds the root key.
    pub(crate) fn sign_with_root(
        &self,
        request: &SignCertificateRequest,
        serial: u64,
    ) -> Result<SignCertificateResponse, ScmError> {
        if role_of(request)? != Role::ScmSub {
            return Err(ScmError::BadRequest(
                "the root CA signs only the sub-CAs of SCMs".to_owned(),
            ));
        }
        let authority = self.authorities.current()?;
        let root = authority
            .root
            .as_ref()
            .filter(|root| self.is_under_newest_root(root));
        let root = root
            .ok_or_else(|| ScmError::NotFound("this SCM does not hold the root key".to_owned()))?;
        self.sign(root, request, serial, None, None)
    }

    /// Has a sub-CA signed by the member that holds the root key. If the primary has left the group or is being
    /// replaced, the key is gone, and the leader's sub-CA signs instead.
    async fn sign_without_root(
        &self,
        request: &SignCertificateRequest,
        serial: u64,
    ) -> Result<SignCertificateResponse, ScmError> {
        let mut others = self.log.group().members();
        others.retain(|member| {
            member.id != self.identity.scm_id && member.info.address != request.raft_address
        });
        let forwarded = SignWithRootRequest {
            request: Some(request.clone()),
            serial,
        };
        let calls = others
            .iter()
            .map(|member| self.request_root(&member.info.client_address, forwarded.clone()));
        let mut calls: FuturesUnordered<_> = calls.collect();
        while let Some(reply) = calls.next().await {
            if let Some(response) = reply {
                return Ok(response);
            }
        }
        let authority = self.authorities.current()?;
        let sub = &authority.sub;
        if !self.is_under_newest_root(sub) {
            return Err(ScmError::Authority("no SCM has signed with the key of the new root: start the SCM that began the rotation, or begin again with `ozone admin cert rotate --force`".to_owned()));
        }
        let primary = primary_of(sub.credentials());
        if let Some(primary) = others
            .iter()
            .find(|member| member.id.to_string() == primary)
        {
            return Err(ScmError::Authority(format!(
                "the primary SCM at {} has not signed with the root key: start it, or decommission it if the key is lost",
                primary.info.address
            )));
        }
        tracing::warn!(
            serial,
            "no SCM holds the root key: this SCM's sub-CA signs the new sub-CA"
        );
        self.sign(sub, request, serial, None, None)
    }

    async fn request_root(
        &self,
        address: &str,
        request: SignWithRootRequest,
    ) -> Option<SignCertificateResponse> {
        let mut client = ScmPeerServiceClient::new(self.channels.get(address).ok()?);
        tokio::select! {
            reply = client.sign_with_root(request) => reply.ok().map(tonic::Response::into_inner),
            () = self.clock.sleep(ROOT_TIMEOUT) => None,
        }
    }

    fn sign(
        &self,
        issuer: &CertificateAuthority,
        request: &SignCertificateRequest,
        serial: u64,
        requester: Option<&Summary>,
        hosts: Option<Vec<String>>,
    ) -> Result<SignCertificateResponse, ScmError> {
        let (role, policy) = (role_of(request)?, self.authorities.current()?.policy);
        let longest = match role {
            // The operator chooses the lifetime of a join bundle, up to the CA lifetime.
            Role::ScmSub | Role::Join => policy.authority,
            _ => policy.server,
        };
        let mut grant = Grant {
            subject: subject(
                role,
                request.host.clone(),
                request.node_uuid.clone(),
                &self.identity,
            ),
            serial,
            now_ms: self.clock.wall_ms(),
            lifetime: longest,
            trust_level: policy.trust_level,
        };
        let lineage = lineage_of(&grant, request.valid_ms, requester);
        let left_ms = lineage
            .ends_ms
            .unwrap_or(u64::MAX)
            .saturating_sub(grant.now_ms);
        grant.lifetime = grant.lifetime.min(Duration::from_millis(left_ms));
        let csr = request_der(&request.csr_pem)?;
        let issued = match role {
            Role::ScmSub => issuer.sign_sub(&csr, &grant, allowed_oids(self.log.layout())),
            _ => issuer.sign_request(&csr, &grant, lineage, hosts),
        };
        let issued = issued.map_err(|error| ScmError::Authority(error.to_string()))?;
        Ok(SignCertificateResponse {
            certificate_pem: to_pem(&issued.certificate),
            ca_chain_pem: issued.authorities.iter().map(to_pem).collect(),
            serial: serial.to_string(),
        })
    }
}
