//! Exchanges a Kerberos ticket for a client certificate, and repeats that before the certificate expires (docs/operations/security.md).

use std::sync::{Arc, Weak, mpsc};
use std::time::Duration;

use ozone_common::clock::{Clock, SystemClock};
use ozone_common::net::TcpNet;
use ozone_common::rng::OsRng;
use ozone_common::supervisor;
use ozone_common::waiting::Wait;
use ozone_config::{Config, ConfigError, HostPort, scm_addresses};
use ozone_proto::scm::LoginRequest;
use ozone_proto::scm::scm_login_service_client::ScmLoginServiceClient;
use ozone_rpc::channel::{Channels, ClientIdentity};
use ozone_rpc::failover::{Failover, FailoverError, StatusError};
use tonic::{Code, Status};

use crate::credentials::{CredentialError, Credentials};
use crate::enrol::renewal_due;
use crate::identity::Subject;
use crate::kerberos::Initiated;
use crate::live::LiveCredentials;
use crate::signer::{SignError, Signer, scm_policy};
use crate::trust::Follower;

/// Configuration key of the address at which SCM takes tickets.
pub const ADDRESS: &str = "ozone.scm.kerberos.address";
/// Configuration key of the principal of SCM.
pub const PRINCIPAL: &str = "hdds.scm.kerberos.principal";
const DEADLINE: Duration = Duration::from_secs(30);
/// Time allowed for a ticket. The library gives each KDC a second before it also tries the next one.
const KDC_DEADLINE: Duration = Duration::from_secs(10);
/// The code of a refusal that no other SCM would avoid.
const KDC_SILENT: Code = Code::FailedPrecondition;
/// Minimum interval between logins. A ticket that nothing has renewed gives no later expiry.
const MIN_INTERVAL: Duration = Duration::from_secs(10);

/// A login has failed.
#[derive(Debug, thiserror::Error)]
pub enum LoginError {
    /// There is no ticket, or SCM has refused it.
    #[error("Client cannot authenticate via:[KERBEROS]: {}", .0.0.message())]
    Refused(StatusError),
    /// No SCM has replied in time.
    #[error("Kerberos login at SCM ({ADDRESS}) failed: {0}")]
    Unavailable(FailoverError<StatusError>),
    /// The reply is invalid.
    #[error(transparent)]
    Credentials(#[from] CredentialError),
    /// The thread of the login could not run.
    #[error("cannot start the Kerberos login: {0}")]
    Thread(#[from] std::io::Error),
}

/// The SCMs that take tickets.
#[derive(Debug, Clone)]
pub(crate) struct Login {
    scms: Vec<String>,
    /// `_HOST` stands for the host of each SCM.
    principal: String,
}

/// Returns whether users authenticate with Kerberos while security is on.
pub fn is_enabled(config: &Config) -> bool {
    config
        .get("hadoop.security.authentication")
        .is_some_and(|kind| kind.eq_ignore_ascii_case("kerberos"))
}

impl Login {
    pub(crate) fn from_config(config: &Config) -> Result<Self, ConfigError> {
        Ok(Self {
            scms: scm_addresses(config, ADDRESS)?,
            principal: config.get_str(PRINCIPAL)?.to_owned(),
        })
    }

    /// Logs in, and keeps the result valid as long as the user's ticket is. Blocks. The work has its own thread, because
    /// the library blocks too.
    pub(crate) fn start(self, signer: Signer) -> Result<Arc<LiveCredentials>, LoginError> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let (sender, first) = mpsc::channel();
        let work = async move {
            let live = self
                .once()
                .await
                .and_then(|issued| Ok(LiveCredentials::new(issued)?));
            let watched = live.as_ref().map(Arc::downgrade).unwrap_or_default();
            let follower = live.as_ref().ok().map(|live| Follower::new(live, &signer));
            let _ = sender.send(live);
            if let Some(Ok(follower)) = follower {
                self.renew(&watched, follower).await;
            }
        };
        supervisor::spawn_thread("kerberos", move || runtime.block_on(work))?;
        first.recv().map_err(std::io::Error::other)?
    }

    /// Ends when the credentials are dropped.
    async fn renew(&self, watched: &Weak<LiveCredentials>, mut follower: Follower) {
        let user = |credentials: &Credentials| {
            Subject::of_certificate(credentials.certificate()).map(|it| it.id)
        };
        while let Some(current) = watched.upgrade().map(|live| live.credentials()) {
            // Short waits notice the end of a suspension.
            tokio::time::sleep(MIN_INTERVAL).await;
            // SCM refuses a certificate whose sub-CA or root is no longer trusted.
            let is_refused = matches!(follower.poll().await, Err(SignError::Refused(_)));
            let is_outdated = watched
                .upgrade()
                .is_some_and(|live| matches!(live.is_outdated(), Ok(true)));
            if !is_refused
                && !is_outdated
                && renewal_due(&current, Duration::MAX, SystemClock::new().wall_ms())
                    .is_ok_and(|due| !due.is_zero())
            {
                continue;
            }
            let outcome = match (self.once().await, watched.upgrade()) {
                (Ok(issued), _) if user(&issued) != user(&current) => {
                    Err("the ticket is that of another user".to_owned())
                }
                (Ok(issued), live) => live
                    .map_or(Ok(()), |live| live.replace(issued))
                    .map_err(|e| e.to_string()),
                (Err(error), _) => Err(error.to_string()),
            };
            if let Err(error) = outcome {
                tracing::warn!(
                    error,
                    "cannot renew the Kerberos login: run kinit before it expires"
                );
            }
        }
    }

    /// A refusal may stem from the keytab or the clock of one SCM, so each gets its turn to be asked first.
    async fn once(&self) -> Result<Credentials, LoginError> {
        let mut scms = self.scms.clone();
        for _ in 1..scms.len() {
            match self.at_any(scms.clone()).await {
                Err(LoginError::Refused(refusal)) if refusal.0.code() != KDC_SILENT => {
                    scms.rotate_left(1)
                }
                outcome => return outcome,
            }
        }
        self.at_any(scms).await
    }

    async fn at_any(&self, scms: Vec<String>) -> Result<Credentials, LoginError> {
        let channels = Arc::new(Channels::new(TcpNet::shared(), ClientIdentity::Plaintext));
        let (clock, rng) = (Arc::new(SystemClock::new()), Arc::new(OsRng));
        let _wait = Wait::begin(|| format!("SCM at {}", scms.join(", ")));
        let failover =
            Failover::new(scms, clock, rng, scm_policy(DEADLINE)).with_liveness(channels.clone());
        match failover
            .call(|server: String| self.exchange(&channels, server))
            .await
        {
            Ok(bundle) => Ok(Credentials::from_bundle(&bundle)
                .map_err(|reason| CredentialError::crypto("use SCM's reply", reason))?),
            Err(FailoverError::Refused(refusal)) => Err(LoginError::Refused(refusal)),
            Err(error) => Err(LoginError::Unavailable(error)),
        }
    }

    async fn exchange(&self, channels: &Channels, server: String) -> Result<String, StatusError> {
        let address =
            HostPort::parse_with(&server, 0).map_err(|error| refused(error.to_string()))?;
        let principal = self
            .principal
            .replace("_HOST", &address.host.to_ascii_lowercase());
        let (context, request) = ticket_for(&principal).await?;
        let channel = channels
            .get(&server)
            .map_err(|error| refused(error.to_string()))?;
        let response = ScmLoginServiceClient::new(channel)
            .login(request)
            .await
            .map_err(StatusError)?;
        context
            .finish(response.get_ref())
            .map_err(|error| refused(format!("{server} is not {principal}: {error}")))
    }
}

fn refused(reason: String) -> StatusError {
    StatusError(Status::permission_denied(reason))
}

/// The library cannot be interrupted: after the deadline its thread runs on until the library's own timeouts.
async fn ticket_for(principal: &str) -> Result<(Initiated, LoginRequest), StatusError> {
    let name = principal.to_owned();
    let work = supervisor::spawn_blocking(move || Initiated::new(&name));
    let Ok(joined) = tokio::time::timeout(KDC_DEADLINE, work).await else {
        let message = format!(
            "no KDC has issued a ticket for {principal} within {KDC_DEADLINE:?}: check the KDCs in krb5.conf"
        );
        return Err(StatusError(Status::new(KDC_SILENT, message)));
    };
    let ticket = joined.map_err(|error| refused(error.to_string()))?;
    ticket.map_err(|error| {
        refused(format!(
            "no ticket for {principal} ({PRINCIPAL}): run kinit ({error})"
        ))
    })
}
