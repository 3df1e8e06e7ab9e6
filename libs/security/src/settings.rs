//! The security configuration of servers and clients.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use ozone_common::clock::{Clock, SystemClock};
use ozone_config::{Config, ConfigError, HostPort, scm_addresses};
use ozone_rpc::channel::ClientIdentity;

use crate::client_file;
use crate::credentials::CredentialError;
use crate::identity::Subject;
use crate::login::{self, Login, LoginError};
use crate::signer::Signer;
use crate::tls::client_config;

/// Configuration key of the bundle that authenticates a client.
pub const CLIENT_FILE: &str = "ozone.security.client.certificate.file";
/// Configuration key of the join bundle, which authenticates a server's first certificate request.
pub const JOIN_FILE: &str = "ozone.security.join.certificate.file";

/// The environment variable that names the file of a delegation token, as in Hadoop.
const TOKEN_VARIABLE: &str = "HADOOP_TOKEN_FILE_LOCATION";

/// Settings of a server.
#[derive(Debug, Clone)]
pub struct SecuritySettings {
    /// Whether connections use mutual TLS.
    pub tls: bool,
    /// How long before expiry a certificate is renewed.
    pub renew_grace: Duration,
    /// Path of the join bundle.
    pub join: Option<PathBuf>,
    /// `host:port` of each SCM's security service.
    pub scm: Vec<String>,
}

impl SecuritySettings {
    /// Reads the configuration.
    pub fn from_config(config: &Config) -> Result<Self, ConfigError> {
        Ok(Self {
            tls: tls_enabled(config)?,
            renew_grace: config.get_duration("hdds.x509.renew.grace.duration")?,
            join: file(config, JOIN_FILE),
            scm: scm_addresses(config, "ozone.scm.security.service.address")?,
        })
    }
}

/// Whether connections use mutual TLS. Both security and gRPC TLS must be enabled.
pub fn tls_enabled(config: &Config) -> Result<bool, ConfigError> {
    Ok(config.get_bool("ozone.security.enabled")? && config.get_bool("hdds.grpc.tls.enabled")?)
}

/// A client's credentials could not be loaded.
#[derive(Debug, thiserror::Error)]
pub enum ClientIdentityError {
    /// The configuration is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// Security is on, but no client bundle is configured.
    #[error(
        "security is on (ozone.security.enabled) and {CLIENT_FILE} is not set: set it to the file \
         created for you by `ozone admin cert client` on an SCM host"
    )]
    Missing,
    /// Kerberos has failed.
    #[error(transparent)]
    Login(#[from] LoginError),
    /// The token file is unreadable or invalid.
    #[error("{TOKEN_VARIABLE}: {0}")]
    Token(CredentialError),
    /// The token has reached its maximum lifetime.
    #[error(
        "{TOKEN_VARIABLE}: the delegation token has expired: get a new one with `ozone sh token get`"
    )]
    TokenExpired,
    /// The bundle is unreadable or invalid.
    #[error("{CLIENT_FILE}: {0}")]
    Credentials(#[from] CredentialError),
}

/// Loads the credentials and trust root from a token file, or else from the client file, or else gets them by Kerberos.
/// Also returns their subject. Blocking.
pub fn client_identity(
    config: &Config,
) -> Result<(ClientIdentity, Option<Subject>), ClientIdentityError> {
    if !tls_enabled(config)? {
        return Ok((ClientIdentity::Plaintext, None));
    }
    let settings = SecuritySettings::from_config(config)?;
    let signer = Signer::new(settings.scm);
    let load = |path: PathBuf| client_file::open(&path, signer.clone(), settings.renew_grace);
    let token = std::env::var_os(TOKEN_VARIABLE).filter(|path| !path.is_empty());
    let live = match (token, file(config, CLIENT_FILE)) {
        (Some(path), _) => {
            let live = load(path.into()).map_err(ClientIdentityError::Token)?;
            let expired = live.credentials().expires_ms()? <= SystemClock::new().wall_ms();
            (!expired)
                .then_some(live)
                .ok_or(ClientIdentityError::TokenExpired)?
        }
        (None, Some(path)) => load(path)?,
        (None, None) if login::is_enabled(config) => {
            Login::from_config(config)?.start(signer.clone())?
        }
        (None, None) => return Err(ClientIdentityError::Missing),
    };
    let subject = Subject::of_certificate(live.credentials().certificate());
    Ok((ClientIdentity::Tls(client_config(&live)?), subject))
}

pub(crate) fn file(config: &Config, key: &str) -> Option<PathBuf> {
    let path = config.get(key).filter(|path| !path.is_empty());
    path.map(PathBuf::from)
}

/// Returns the host names and addresses that a certificate for these listeners must cover. Blocks on name resolution.
pub fn host_names<'a>(listeners: impl IntoIterator<Item = &'a HostPort>) -> Vec<String> {
    let mut hosts = BTreeSet::new();
    for listener in listeners {
        match listener.resolve() {
            Ok(address) if address.ip().is_unspecified() => {
                hosts.insert(local_hostname());
            }
            Ok(address) => {
                hosts.insert(listener.host.clone());
                hosts.insert(address.ip().to_string());
            }
            Err(_) => {
                hosts.insert(listener.host.clone());
            }
        }
    }
    hosts.into_iter().filter(|host| !host.is_empty()).collect()
}

/// Returns the host name, or `localhost` if it is unavailable.
pub fn local_hostname() -> String {
    let name = nix::unistd::gethostname().ok();
    name.and_then(|name| name.into_string().ok())
        .unwrap_or_else(|| "localhost".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ca::tests::{Cluster, NOW};
    use crate::credentials::Credentials;
    use crate::identity::Role;

    #[test]
    fn client_errors_name_the_missing_key_or_the_invalid_file() {
        let plain = client_identity(&Config::default()).unwrap().0;
        assert!(matches!(plain, ClientIdentity::Plaintext));
        let secure = Config::from_pairs([("ozone.security.enabled", "true")]).unwrap();
        let text = client_identity(&secure).unwrap_err().to_string();
        assert!(
            text.contains(CLIENT_FILE) && text.contains("ozone admin cert"),
            "{text}"
        );
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("me.pem");
        let named = secure
            .with([(CLIENT_FILE, path.to_str().unwrap())])
            .unwrap();
        std::fs::write(&path, "nonsense").unwrap();
        let text = client_identity(&named).unwrap_err().to_string();
        assert!(text.contains("me.pem"), "{text}");
        let me = Cluster::new(NOW).issue(Role::Client, 3, NOW);
        me.save_bundle(&path).unwrap();
        assert!(matches!(
            client_identity(&named).unwrap().0,
            ClientIdentity::Tls(_)
        ));
        assert_eq!(
            Credentials::load_bundle(&path).unwrap().certificate(),
            me.certificate()
        );
        let unencrypted = named.with([("hdds.grpc.tls.enabled", "false")]).unwrap();
        assert!(matches!(
            client_identity(&unencrypted).unwrap().0,
            ClientIdentity::Plaintext
        ));
    }

    #[test]
    fn host_names_cover_the_listener_addresses() {
        let hosts = |text: &str| host_names([&HostPort::parse_with(text, 1).unwrap()]);
        assert_eq!(hosts("127.0.0.1"), ["127.0.0.1"]);
        assert_eq!(hosts("0.0.0.0"), [local_hostname()]);
        assert!(hosts("localhost").contains(&"localhost".to_owned()));
    }
}
