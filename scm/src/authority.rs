//! SCM's certificate authority (CA).
//!
//! The SCM that formats a cluster creates the root CA (`scm/ca`) and a sub-CA (`scm/sub-ca`). The sub-CA signs the
//! certificates of OMs, datanodes and clients. The root signs only sub-CAs. Certificates issued on request take their
//! serial numbers from a replicated counter and are stored in the database.

use std::path::{Path, PathBuf};
use std::time::Duration;

use ozone_common::config::Config;
use ozone_proto::scm::{SignCertificateRequest, SignCertificateResponse};
use ozone_security::ca::{CertificateAuthority, Grant, IssuedChain, KeyRequest, TrustLevel};
use ozone_security::chain::serial;
use ozone_security::credentials::{CredentialError, Credentials, Owner, to_pem};
use ozone_security::identity::{Role, Subject};
use ozone_security::settings::{local_hostname, tls_enabled};

use crate::error::{ScmError, StartError};
use crate::layout::Identity;
use crate::ops::{Command, SequenceRange, StoreCertificate, sequence};
use crate::scm::Scm;

/// Serial number of the first SCM's sub-CA.
const FIRST_SUB_SERIAL: u64 = ozone_security::ca::ROOT_SERIAL + 1;

/// Lifetimes and trust level of issued certificates.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CertificatePolicy {
    /// Lifetime of CA certificates.
    authority: Duration,
    /// Lifetime of server and client certificates.
    server: Duration,
    /// Trust level of requested certificates. Requesters are authenticated only when TLS is on.
    trust_level: TrustLevel,
}

impl CertificatePolicy {
    pub(crate) fn from_config(config: &Config) -> Result<Self, StartError> {
        let trust_level = match tls_enabled(config)? {
            true => TrustLevel::Authenticated,
            false => TrustLevel::Unauthenticated,
        };
        Ok(Self {
            authority: config.get_duration("hdds.x509.max.duration")?,
            server: config.get_duration("hdds.x509.default.duration")?,
            trust_level,
        })
    }
}

/// The CAs that this SCM holds keys for.
#[derive(Debug)]
pub(crate) struct Authority {
    sub: CertificateAuthority,
    /// Present only on the SCM that formatted the cluster.
    root: Option<CertificateAuthority>,
    policy: CertificatePolicy,
}

/// Directories of the CA keys and certificates.
struct Dirs {
    root: PathBuf,
    sub: PathBuf,
}

impl Dirs {
    fn below(base: &Path) -> Self {
        let scm = base.join("scm");
        Self {
            root: scm.join("ca"),
            sub: scm.join("sub-ca"),
        }
    }
}

fn fail(dir: &Path) -> impl Fn(CredentialError) -> StartError + '_ {
    move |error| StartError::Authority {
        dir: dir.to_owned(),
        reason: error.to_string(),
    }
}

impl Authority {
    /// Creates the root CA and the sub-CA under `base` unless they exist. Blocking.
    pub(crate) fn create(
        base: &Path,
        identity: &Identity,
        policy: CertificatePolicy,
        now_ms: u64,
    ) -> Result<(), StartError> {
        let dirs = Dirs::below(base);
        let grant = |role, serial| Grant {
            subject: subject(
                role,
                local_hostname(),
                identity.scm_id.to_string(),
                identity,
            ),
            serial,
            now_ms,
            lifetime: policy.authority,
            trust_level: TrustLevel::Authenticated,
        };
        let root = match load(&dirs.root)? {
            Some(root) => root,
            None => {
                let grant = grant(Role::Scm, ozone_security::ca::ROOT_SERIAL);
                let root = CertificateAuthority::create_root(&grant).map_err(fail(&dirs.root))?;
                let saved = root.credentials().save(&dirs.root, Owner::Root);
                saved.map_err(fail(&dirs.root))?;
                root
            }
        };
        if load(&dirs.sub)?.is_none() {
            let sub = root.create_sub(&grant(Role::ScmSub, FIRST_SUB_SERIAL));
            let sub = sub.map_err(fail(&dirs.sub))?;
            sub.credentials()
                .save(&dirs.sub, Owner::Other)
                .map_err(fail(&dirs.sub))?;
        }
        Ok(())
    }

    /// Loads the CAs under `base`. Returns `None` if this SCM has no sub-CA. Blocking.
    pub(crate) fn load(base: &Path, policy: CertificatePolicy) -> Result<Option<Self>, StartError> {
        let dirs = Dirs::below(base);
        let root = load(&dirs.root)?;
        Ok(load(&dirs.sub)?.map(|sub| Self { sub, root, policy }))
    }

    /// Returns the serial number of the sub-CA certificate.
    pub(crate) fn serial(&self) -> Result<String, StartError> {
        let own = self.sub.credentials().certificate();
        serial(own).map_err(|error| StartError::Tls(error.to_string()))
    }

    /// Returns the sub-CA and root certificates as PEM.
    pub(crate) fn chain(&self) -> Vec<String> {
        let own = self.sub.credentials();
        let all = std::iter::once(own.certificate()).chain(own.authorities());
        all.map(to_pem).collect()
    }

    /// Issues a key and a certificate for this SCM's own listeners.
    pub(crate) fn own_credentials(
        &self,
        identity: &Identity,
        hosts: &[String],
        serial: u64,
        now_ms: u64,
    ) -> Result<Credentials, CredentialError> {
        let host = hosts.first().cloned().unwrap_or_default();
        let subject = subject(Role::Scm, host, identity.scm_id.to_string(), identity);
        let request = KeyRequest::generate(&subject, hosts)?;
        let grant = Grant {
            subject,
            serial,
            now_ms,
            lifetime: self.policy.server,
            trust_level: TrustLevel::Authenticated,
        };
        let issued = self.sub.sign_request(request.der(), &grant)?;
        request.into_credentials(issued)
    }

    fn sign(&self, request: &[u8], grant: Grant) -> Result<IssuedChain, ScmError> {
        let refuse = |error: CredentialError| ScmError::Authority(error.to_string());
        if grant.subject.role != Role::ScmSub {
            return self.sub.sign_request(request, &grant).map_err(refuse);
        }
        let root = self.root.as_ref().ok_or_else(|| {
            let reason =
                "only the SCM that formatted the cluster can issue certificates to other SCMs";
            ScmError::Authority(reason.to_owned())
        })?;
        root.sign_sub(request, &grant).map_err(refuse)
    }
}

fn load(dir: &Path) -> Result<Option<CertificateAuthority>, StartError> {
    let loaded = Credentials::load(dir).map_err(fail(dir))?;
    loaded
        .map(CertificateAuthority::from_credentials)
        .transpose()
        .map_err(fail(dir))
}

fn subject(role: Role, host: String, id: String, identity: &Identity) -> Subject {
    Subject {
        role,
        host,
        id,
        cluster_id: identity.cluster_id.clone(),
    }
}

/// Decodes a PEM certificate signing request to DER.
fn request_der(pem_text: &str) -> Result<Vec<u8>, ScmError> {
    let parsed = pem::parse(pem_text);
    let parsed = parsed.map_err(|e| ScmError::BadRequest(format!("signing request: {e}")))?;
    match parsed.tag() {
        "CERTIFICATE REQUEST" => Ok(parsed.into_contents()),
        other => Err(ScmError::BadRequest(format!(
            "expected a PEM block of type CERTIFICATE REQUEST, got {other}"
        ))),
    }
}

impl Scm {
    /// Issues a certificate and stores it through Raft.
    pub(crate) async fn sign_certificate(
        &self,
        request: SignCertificateRequest,
    ) -> Result<SignCertificateResponse, ScmError> {
        self.log.require_leader()?;
        let none = || ScmError::Authority("this SCM has no sub-CA: bootstrap it first".to_owned());
        let authority = self.authority.as_ref().ok_or_else(none)?;
        let role = Role::of_node_type(&request.node_type).ok_or_else(|| {
            let requested = &request.node_type;
            ScmError::BadRequest(format!(
                "invalid node type {requested:?}: expected OM, DATANODE, SCM, CLIENT or JOIN"
            ))
        })?;
        let csr = request_der(&request.csr_pem)?;
        let range = SequenceRange {
            name: sequence::CERTIFICATE_ID.to_owned(),
            count: 1,
        };
        let number = self.log.propose(Command::SequenceRange(range)).await?;
        let serial = FIRST_SUB_SERIAL + number;
        let now_ms = self.clock.wall_ms();
        let requested = Duration::from_millis(request.valid_ms);
        let default_lifetime = match role {
            // The operator chooses the lifetime of a join bundle, up to the CA lifetime.
            Role::ScmSub | Role::Join => authority.policy.authority,
            _ => authority.policy.server,
        };
        let lifetime = if requested.is_zero() {
            default_lifetime
        } else {
            default_lifetime.min(requested)
        };
        let grant = Grant {
            subject: subject(
                role,
                request.host,
                request.node_uuid.clone(),
                &self.identity,
            ),
            serial,
            now_ms,
            lifetime,
            trust_level: authority.policy.trust_level,
        };
        let issued = authority.sign(&csr, grant)?;
        let pem = to_pem(&issued.certificate);
        let store = Command::StoreCertificate(StoreCertificate {
            serial: serial.to_be_bytes().to_vec(),
            pem: pem.clone(),
            node_type: request.node_type,
            node_uuid: request.node_uuid,
            at_ms: now_ms,
        });
        self.log.propose(store).await?;
        Ok(SignCertificateResponse {
            certificate_pem: pem,
            ca_chain_pem: issued.authorities.iter().map(to_pem).collect(),
            serial: serial.to_string(),
        })
    }

    /// Returns the CA chain as PEM, or an empty list if this SCM has no CA.
    pub(crate) fn authority_certificates(&self) -> Vec<String> {
        self.authority
            .as_ref()
            .map(Authority::chain)
            .unwrap_or_default()
    }
}
