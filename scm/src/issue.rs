//! Issues client and join certificates for an operator on an SCM host.
//!
//! Read access to the CA key authorizes any certificate. The request still goes to the running SCM, which assigns the
//! serial number and stores the certificate.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use ozone_kv::blocking;
use ozone_rpc::channel::ClientIdentity;
use ozone_security::credentials::Credentials;
use ozone_security::identity::Role;
use ozone_security::live::LiveCredentials;
use ozone_security::settings::{SecuritySettings, local_hostname};
use ozone_security::signer::{CertificateSpec, Signer};
use ozone_security::tls::client_config;

use crate::authority::{Authority, CertificatePolicy};
use crate::error::StartError;
use crate::members::Members;
use crate::server::ScmOptions;
use crate::storage_dirs::Layout;
use crate::transport::OwnCertificate;

/// The recipient of a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CertificateFor {
    /// A user of the cluster.
    User(String),
    /// Servers that will join the cluster, by node type: `OM`, `DATANODE`, `SCM`.
    Servers(Vec<String>),
}

/// Requests a certificate from the running SCM and writes the bundle to `file`. `valid` caps the lifetime.
pub fn issue<'a>(
    options: &'a ScmOptions,
    recipient: CertificateFor,
    valid: Option<Duration>,
    file: &'a Path,
) -> BoxFuture<'a, Result<(), StartError>> {
    Box::pin(async move {
        let (role, id) = match recipient {
            CertificateFor::User(user) => (Role::Client, user),
            CertificateFor::Servers(kinds) => (Role::Join, kinds.join(",")),
        };
        let wanted = CertificateSpec {
            role,
            id,
            hosts: vec![local_hostname()],
            valid,
        };
        let issued = sign(options, &wanted).await?;
        let file = file.to_owned();
        let saved = blocking(move || issued.save_bundle(&file)).await;
        let saved = saved.map_err(|e| StartError::Tls(e.to_string()))?;
        saved.map_err(|e| StartError::Tls(e.to_string()))
    })
}

async fn sign(options: &ScmOptions, wanted: &CertificateSpec) -> Result<Credentials, StartError> {
    let tls = |error: String| StartError::Tls(error);
    let settings = SecuritySettings::from_config(&options.config)?;
    if !settings.tls {
        let text = "security is off (ozone.security.enabled): no certificate is needed";
        return Err(tls(text.to_owned()));
    }
    let reading = options.clone();
    let live = blocking(move || own(&reading)).await;
    let live = live.map_err(|e| tls(e.to_string()))??;
    let identity = ClientIdentity::Tls(client_config(&live).map_err(|e| tls(e.to_string()))?);
    let signer = Signer {
        scm: settings.scm,
        net: options.net.clone(),
        clock: options.clock.clone(),
        rng: options.rng.clone(),
    };
    let signed = signer.sign(wanted, identity).await;
    signed.map_err(|error| tls(error.to_string()))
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
