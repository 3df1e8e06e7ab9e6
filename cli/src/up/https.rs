//! The HTTPS certificate of an embedded cluster.

use std::path::Path;

use anyhow::Result;
use ozone_client::ClientConfig;
use ozone_config::Config;
use ozone_config::public::{has_web_tls, web_listeners};
use ozone_scm::{CertificateFor, ScmOptions};
use ozone_security::https::CERTIFICATE_FILE;
use ozone_security::settings::{CLIENT_FILE, host_names, tls_enabled};

use crate::daemon::blocking;

/// Keeps the certificate valid: a client's identity renews its file for as long as it exists.
pub(super) struct Renewal {
    _client: ClientConfig,
}

/// Issues a certificate if HTTPS needs one of the cluster's CA, and names it in `config`.
pub(super) async fn certify(
    dir: &Path,
    scm: &ScmOptions,
    config: &mut Config,
) -> Result<Option<Renewal>> {
    if !has_web_tls(config)? || !tls_enabled(config)? || config.is_set(CERTIFICATE_FILE) {
        return Ok(None);
    }
    let listeners = web_listeners(config)?;
    let mut hosts = blocking(move || host_names(&listeners)).await?;
    hosts.push("localhost".to_owned());
    let file = dir.join("https.pem");
    ozone_scm::renew_or_issue(scm, CertificateFor::Gateway(hosts), &file).await?;
    let file = file.display().to_string();
    let own = config.with([(CLIENT_FILE, file.clone())])?;
    *config = config.with([(CERTIFICATE_FILE, file)])?;
    let _client = blocking(move || ClientConfig::from_config(&own)).await??;
    Ok(Some(Renewal { _client }))
}
