//! Issues client and join certificates for an operator on an SCM host.
//!
//! Read access to the CA key authorizes any certificate. The request still goes to the running SCM, which assigns the
//! serial number and stores the certificate.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use ozone_kv::blocking;
use ozone_proto::scm::CreateJoinTokenRequest;
use ozone_rpc::channel::ClientIdentity;
use ozone_security::ca::KeyRequest;
use ozone_security::client_file;
use ozone_security::credentials::{CredentialError, Credentials};
use ozone_security::hosts::new_hosts;
use ozone_security::identity::Role;
use ozone_security::join::{JoinTerms, JoinToken};
use ozone_security::live::LiveCredentials;
use ozone_security::settings::{SecuritySettings, local_hostname};
use ozone_security::signer::{CertificateSpec, SecurityClient, Signer};
use ozone_security::subtree::{MountLimits, Subtree};
use ozone_security::tls::client_config;

use crate::authority::transport::OwnCertificate;
use crate::authority::{Authority, CertificatePolicy};
use crate::config::members::Members;
use crate::config::options::ScmOptions;
use crate::config::storage_dirs::Layout;
use crate::error::StartError;

/// A refused handshake, as with a revoked certificate, is retried like an outage.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(10);

/// The recipient of a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CertificateFor {
    /// A user of the cluster.
    User(String),
    /// Servers that will join the cluster, and the hosts that they may claim without a proof.
    Servers {
        /// Node types: `OM`, `DATANODE`, `SCM`.
        kinds: Vec<String>,
        /// Names and addresses, or `*` for all.
        hosts: Vec<String>,
    },
    /// A mount for all users of a host.
    Mount(MountLimits),
    /// A gateway that serves HTTPS under these names, or else under that of this host.
    Gateway(Vec<String>),
    /// Recon, with names as for a gateway.
    Recon(Vec<String>),
}

impl CertificateFor {
    fn into_spec(self, valid: Option<Duration>) -> CertificateSpec {
        let everything = Subtree::default().to_string();
        let (role, id, mut hosts) = match self {
            Self::User(user) => (Role::Client, user, Vec::new()),
            Self::Servers { kinds, hosts } => (Role::Join, kinds.join(","), hosts),
            Self::Mount(limits) => (Role::Mount, limits.to_string(), Vec::new()),
            Self::Gateway(hosts) => (Role::Gateway, everything, hosts),
            Self::Recon(hosts) => (Role::Recon, everything, hosts),
        };
        if hosts.is_empty() && role != Role::Join {
            hosts.push(local_hostname());
        }
        CertificateSpec {
            role,
            id,
            hosts,
            valid,
        }
    }
}

/// Requests a certificate from the running SCM and writes the bundle to `file`. `valid` caps the lifetime.
pub fn issue<'a>(
    options: &'a ScmOptions,
    recipient: CertificateFor,
    valid: Option<Duration>,
    file: &'a Path,
) -> BoxFuture<'a, Result<(), StartError>> {
    Box::pin(async move {
        let issued = sign(options, &recipient.into_spec(valid)).await?;
        let file = file.to_owned();
        let saved = blocking(move || issued.save_bundle(&file)).await;
        let saved = saved.map_err(|e| StartError::Tls(e.to_string()))?;
        saved.map_err(|e| StartError::Tls(e.to_string()))
    })
}

/// Like [`issue`], but renews a suitable certificate in `file`. An overwritten one would stay on record as a holder, and
/// hold up a rotation of the root.
pub fn renew_or_issue<'a>(
    options: &'a ScmOptions,
    recipient: CertificateFor,
    file: &'a Path,
) -> BoxFuture<'a, Result<(), StartError>> {
    Box::pin(async move {
        let (wanted, path) = (recipient.clone().into_spec(None), file.to_owned());
        let now_ms = options.clock.wall_ms();
        if let Ok(Ok(true)) = blocking(move || is_renewable(&path, &wanted, now_ms)).await {
            let (signer, _) = connect(options).await?;
            let is_renewed = tokio::select! {
                renewed = client_file::renew(file.to_owned(), &signer) => renewed.is_ok(),
                () = options.clock.sleep(RENEWAL_TIMEOUT) => false,
            };
            if is_renewed {
                return Ok(());
            }
            tracing::warn!(file = %file.display(), "cannot renew the certificate: issuing a new one");
        }
        issue(options, recipient, None, file).await
    })
}

/// Whether a renewal of the bundle in `file` would yield `wanted`. Blocking.
fn is_renewable(
    file: &Path,
    wanted: &CertificateSpec,
    now_ms: u64,
) -> Result<bool, CredentialError> {
    let held = Credentials::load_bundle(file)?;
    let summary = held.summary()?;
    let request = KeyRequest::generate(&summary.subject, &wanted.hosts)?;
    Ok(
        (summary.subject.role, &summary.subject.id) == (wanted.role, &wanted.id)
            && summary.expires_ms > now_ms
            && summary.is_extensible()
            && new_hosts(request.der(), held.certificate())?.is_empty(),
    )
}

/// Creates a join token at the running SCM.
pub fn create_join_token<'a>(
    options: &'a ScmOptions,
    terms: &'a JoinTerms,
) -> BoxFuture<'a, Result<JoinToken, StartError>> {
    Box::pin(async move {
        let (signer, live) = connect(options).await?;
        let token = JoinToken::generate(
            terms.roles.clone(),
            live.credentials().root(),
            &*options.rng,
        );
        let token = token.map_err(tls)?;
        let request = CreateJoinTokenRequest {
            digest: token.digest().into(),
            roles: terms.roles.iter().map(ToString::to_string).collect(),
            subtree: terms.limits.to_string(),
            valid_ms: u64::try_from(terms.valid.as_millis()).unwrap_or(u64::MAX),
            uses: terms.uses,
            address: terms.address.clone().unwrap_or_default(),
        };
        let send = |mut client: SecurityClient| {
            let request = request.clone();
            async move { client.create_join_token(request).await }
        };
        let identity = ClientIdentity::Tls(client_config(&live).map_err(tls)?);
        signer.call(identity, send).await?;
        Ok(token)
    })
}

fn tls(error: impl ToString) -> StartError {
    StartError::Tls(error.to_string())
}

async fn sign(options: &ScmOptions, wanted: &CertificateSpec) -> Result<Credentials, StartError> {
    let (signer, live) = connect(options).await?;
    let identity = ClientIdentity::Tls(client_config(&live).map_err(tls)?);
    signer.sign(wanted, identity).await.map_err(tls)
}

async fn connect(options: &ScmOptions) -> Result<(Signer, Arc<LiveCredentials>), StartError> {
    let settings = SecuritySettings::from_config(&options.config)?;
    if !settings.tls {
        return Err(tls(
            "security is off (ozone.security.enabled): no certificate is needed",
        ));
    }
    let reading = options.clone();
    let live = blocking(move || own(&reading)).await.map_err(tls)??;
    let signer = Signer {
        scm: settings.scm,
        net: options.net.clone(),
        clock: options.clock.clone(),
        rng: options.rng.clone(),
    };
    Ok((signer, live))
}

/// Issues SCM credentials from the local CA key, to authenticate the request.
fn own(options: &ScmOptions) -> Result<Arc<LiveCredentials>, StartError> {
    let layout = Layout::new(&options.config, &Members::find(&options.config)?)?;
    let identity = layout.identity(options.disk.as_ref())?;
    let authority = Authority::load(
        &layout.authority,
        CertificatePolicy::from_config(&options.config)?,
    )?;
    let own = OwnCertificate {
        hosts: vec![local_hostname()],
        clock: options.clock.clone(),
        rng: options.rng.clone(),
    };
    own.live(authority.as_ref(), &identity)
}
