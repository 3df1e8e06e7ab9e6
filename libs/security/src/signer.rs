//! The client of SCM's certificate authority.

use std::sync::Arc;
use std::time::Duration;

use ozone_common::clock::{Clock, SystemClock};
use ozone_common::net::{Net, TcpNet};
use ozone_common::rng::{OsRng, Rng};
use ozone_common::waiting::Wait;
use ozone_proto::scm::scm_security_service_client::ScmSecurityServiceClient;
use ozone_proto::scm::{RenewCertificateRequest, SignCertificateRequest, SignCertificateResponse};
use ozone_rpc::channel::{ChannelError, Channels, ClientIdentity};
use ozone_rpc::failover::{Failover, FailoverError, FailoverPolicy, StatusError};
use tonic::transport::Channel;
use tonic::{Response, Status};

use crate::ca::{IssuedChain, KeyRequest};
use crate::credentials::{CredentialError, Credentials, from_pem};
use crate::hosts::certified_hosts;
use crate::identity::{Role, Subject};
use crate::settings::local_hostname;

/// A connection to SCM's security service.
pub type SecurityClient = ScmSecurityServiceClient<Channel>;

/// Deadline of a signing request, including failover between SCMs.
const DEADLINE: Duration = Duration::from_secs(30);
/// Longest pause between rounds through the SCMs. Short, so that a call resumes soon after an election.
const MAX_BACKOFF: Duration = Duration::from_millis(200);
/// Pacing.
const POLLING_BACKOFF: Duration = Duration::from_secs(1);

/// Returns the retry policy for calls to SCM that give up after `deadline`.
pub fn scm_policy(deadline: Duration) -> FailoverPolicy {
    FailoverPolicy {
        deadline,
        max_backoff: MAX_BACKOFF,
        ..FailoverPolicy::default()
    }
}

/// Like [`scm_policy`], for a call that every process repeats in the background.
///
/// Quick retries would send an SCM without a leader a hundred times its usual requests, and so delay the election.
pub fn polling_policy(deadline: Duration) -> FailoverPolicy {
    FailoverPolicy {
        initial_backoff: POLLING_BACKOFF,
        max_backoff: POLLING_BACKOFF,
        ..scm_policy(deadline)
    }
}

/// The parameters of a certificate request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateSpec {
    /// The owner's role.
    pub role: Role,
    /// The owner's id.
    pub id: String,
    /// The owner's host names and addresses. The first, or else the name of this host, goes into the subject.
    pub hosts: Vec<String>,
    /// Upper bound on the lifetime. `None` selects SCM's default.
    pub valid: Option<Duration>,
}

/// A signing request failed.
#[derive(Debug, thiserror::Error)]
pub enum SignError {
    /// No SCM responded before the deadline.
    #[error("certificate request failed: {0}")]
    Unavailable(FailoverError<StatusError>),
    /// SCM refused the request.
    #[error("SCM refused to issue a certificate: {0}")]
    Refused(StatusError),
    /// The request could not be built, or the response is invalid.
    #[error("certificate request failed: {0}")]
    Credentials(#[from] CredentialError),
}

/// Requests certificates from SCM.
#[derive(Debug, Clone)]
pub struct Signer {
    /// `host:port` of each SCM's security service.
    pub scm: Vec<String>,
    pub net: Arc<dyn Net>,
    pub clock: Arc<dyn Clock>,
    pub rng: Arc<dyn Rng>,
}

impl Signer {
    /// Uses the real network, clock and random generator.
    pub fn new(scm: Vec<String>) -> Self {
        Self {
            scm,
            net: TcpNet::shared(),
            clock: Arc::new(SystemClock::new()),
            rng: Arc::new(OsRng),
        }
    }

    /// Requests the successor of a client's `current` certificate, which `identity` presents.
    pub(crate) async fn renew(
        &self,
        current: &Credentials,
        identity: ClientIdentity,
    ) -> Result<Credentials, SignError> {
        let Subject { role, id, .. } = current.summary()?.subject;
        let hosts = certified_hosts(current.certificate())?
            .into_iter()
            .collect();
        let wanted = CertificateSpec {
            role,
            id,
            hosts,
            valid: None,
        };
        let send = |mut client: SecurityClient, request: SignCertificateRequest| async move {
            let csr_pem = request.csr_pem;
            client
                .renew_certificate(RenewCertificateRequest { csr_pem })
                .await
        };
        self.sign_by(&wanted, "", identity, send).await
    }

    /// Generates a key and requests a certificate for it, authenticating as `identity`.
    pub async fn sign(
        &self,
        wanted: &CertificateSpec,
        identity: ClientIdentity,
    ) -> Result<Credentials, SignError> {
        self.sign_at(wanted, "", identity).await
    }

    /// Like [`Self::sign`], for the sub-CA of a new SCM with this Raft address.
    pub async fn sign_at(
        &self,
        wanted: &CertificateSpec,
        raft_address: &str,
        identity: ClientIdentity,
    ) -> Result<Credentials, SignError> {
        let send = |mut client: SecurityClient, request: SignCertificateRequest| async move {
            client.sign_certificate(request).await
        };
        self.sign_by(wanted, raft_address, identity, send).await
    }

    /// Like [`Self::sign_at`], with the call `send`.
    pub(crate) async fn sign_by<F>(
        &self,
        wanted: &CertificateSpec,
        raft_address: &str,
        identity: ClientIdentity,
        send: impl Fn(SecurityClient, SignCertificateRequest) -> F,
    ) -> Result<Credentials, SignError>
    where
        F: Future<Output = Result<Response<SignCertificateResponse>, Status>>,
    {
        let host = wanted.hosts.first().cloned().unwrap_or_else(local_hostname);
        let subject = Subject {
            role: wanted.role,
            host: host.clone(),
            id: wanted.id.clone(),
            // SCM fills in the cluster id.
            cluster_id: String::new(),
        };
        let key = KeyRequest::generate(&subject, &wanted.hosts)?;
        let valid = wanted.valid.map_or(0, |valid| valid.as_millis());
        let request = SignCertificateRequest {
            csr_pem: key.pem(),
            node_type: wanted.role.node_type().to_owned(),
            node_uuid: wanted.id.clone(),
            host,
            valid_ms: u64::try_from(valid).unwrap_or(u64::MAX),
            raft_address: raft_address.to_owned(),
        };
        let response = self
            .call(identity, |client| send(client, request.clone()))
            .await?;
        let authorities = response.ca_chain_pem.iter().map(|pem| from_pem(pem));
        let issued = IssuedChain {
            certificate: from_pem(&response.certificate_pem)?,
            authorities: authorities.collect::<Result<_, _>>()?,
        };
        Ok(key.into_credentials(issued)?)
    }

    /// Makes a call to the security service of SCM's leader.
    pub async fn call<T, F>(
        &self,
        identity: ClientIdentity,
        send: impl Fn(SecurityClient) -> F,
    ) -> Result<T, SignError>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        self.connect(identity, scm_policy(DEADLINE))
            .call(send)
            .await
    }

    /// Returns a lazy connection.
    pub(crate) fn connect(&self, identity: ClientIdentity, policy: FailoverPolicy) -> Connection {
        let channels = Arc::new(Channels::new(self.net.clone(), identity).to(Role::Scm));
        let (clock, rng) = (self.clock.clone(), self.rng.clone());
        let failover =
            Failover::new(self.scm.clone(), clock, rng, policy).with_liveness(channels.clone());
        Connection { channels, failover }
    }
}

/// Channels to the SCMs' security service, which remember the leader.
pub(crate) struct Connection {
    channels: Arc<Channels>,
    failover: Failover,
}

impl Connection {
    pub(crate) async fn call<T, F>(
        &self,
        send: impl Fn(SecurityClient) -> F,
    ) -> Result<T, SignError>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let Self { channels, failover } = self;
        let wait = &Wait::begin(|| format!("SCM at {}", failover.servers().join(", ")));
        let attempt = |server: String| {
            let sent = channels.get(&server).map(SecurityClient::new).map(&send);
            async move {
                let bad = |e: ChannelError| StatusError(Status::invalid_argument(e.to_string()));
                let reply = sent.map_err(bad)?.await.map_err(StatusError);
                reply.inspect_err(|error| wait.because(error))
            }
        };
        match failover.call(attempt).await {
            Ok(response) => Ok(response.into_inner()),
            Err(FailoverError::Refused(refused)) => Err(SignError::Refused(refused)),
            Err(error) => Err(SignError::Unavailable(error)),
        }
    }
}
