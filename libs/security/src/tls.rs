//! Server and client configuration for mutual TLS.
//!
//! A server requires a client certificate that chains to the cluster's root. A client verifies the server's certificate
//! and host name. The application protocol is gRPC (ALPN `h2`). Session resumption is disabled, so every new connection
//! needs a currently valid certificate.

use std::sync::Arc;

use ozone_proto::monitor::{CertificateReport, ServerReport};
use ozone_proto::scm::TokenHolder;
use ozone_proto::scm::TrustList;
use ozone_rpc::channel::ClientIdentity;
use ozone_rpc::server::ListenerIdentity;
use ozone_rpc::tls::Tls;
use rustls::client::Resumption;
use rustls::crypto::CryptoProvider;
use rustls::server::NoServerSessionStorage;
use rustls::{ClientConfig, ServerConfig};

use crate::credentials::CredentialError;
use crate::identity::Subject;
use crate::live::LiveCredentials;

/// HTTP/2, for gRPC.
pub(crate) const ALPN: &[u8] = b"h2";

/// A server's identities for incoming and outgoing connections.
#[derive(Debug, Clone)]
pub struct Transport {
    /// For incoming connections.
    pub listener: ListenerIdentity,
    /// For outgoing connections.
    pub client: ClientIdentity,
    /// The cluster id in the certificate. Empty for plaintext.
    pub cluster_id: String,
    live: Option<Arc<LiveCredentials>>,
}

impl Transport {
    /// Returns an unencrypted transport, for loopback only.
    pub fn plaintext() -> Self {
        Self {
            listener: ListenerIdentity::Plaintext,
            client: ClientIdentity::Plaintext,
            cluster_id: String::new(),
            live: None,
        }
    }

    /// Whether SCM has revoked the block tokens of `holder`.
    pub fn is_revoked(&self, holder: &TokenHolder) -> bool {
        self.live.as_ref().is_some_and(|it| it.is_revoked(holder))
    }

    /// Returns a mutual TLS transport.
    pub fn tls(live: &Arc<LiveCredentials>) -> Result<Self, CredentialError> {
        let own = live.credentials();
        let owner = Subject::of_certificate(own.certificate()).ok_or_else(|| {
            CredentialError::crypto("set up TLS", "the certificate has no valid Ozone subject")
        })?;
        Ok(Self {
            listener: ListenerIdentity::Tls(server_config(live)?),
            client: ClientIdentity::Tls(client_config(live)?),
            cluster_id: owner.cluster_id,
            live: Some(live.clone()),
        })
    }

    /// Returns the identity of a listener that also accepts clients without a certificate. Each of its services needs a
    /// [`Guard`](crate::guard::Guard), or must authorize every request itself.
    pub fn listener_for_anonymous(&self) -> Result<ListenerIdentity, CredentialError> {
        let Some(live) = &self.live else {
            return Ok(ListenerIdentity::Plaintext);
        };
        listener_config(live, true).map(ListenerIdentity::Tls)
    }

    /// Applies a trust list, as [`LiveCredentials::learn`] does. Has no effect on plaintext.
    pub fn learn(&self, list: TrustList, now_ms: u64) -> Result<(), CredentialError> {
        self.live
            .as_ref()
            .map_or(Ok(()), |live| live.learn(list, now_ms))
    }

    /// Returns the root certificates of the cluster as PEM, or none for plaintext.
    pub fn roots_pem(&self) -> Vec<String> {
        self.live.iter().flat_map(|live| live.roots_pem()).collect()
    }

    /// Describes the server that has this transport, at its time `wall_ms`.
    pub fn report(&self, wall_ms: u64) -> ServerReport {
        ServerReport {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            wall_ms,
            certificate: self.live.as_ref().and_then(|live| {
                let newest = live
                    .checks()
                    .list
                    .revocations
                    .iter()
                    .map(|it| it.at_ms)
                    .max();
                Some(CertificateReport {
                    last_revocation_ms: newest.unwrap_or(0),
                    ..live.credentials().report().ok()?
                })
            }),
        }
    }
}

/// Returns a listener configuration that requires a client certificate of the cluster.
pub fn server_config(live: &Arc<LiveCredentials>) -> Result<Tls<ServerConfig>, CredentialError> {
    listener_config(live, false)
}

fn listener_config(
    live: &Arc<LiveCredentials>,
    allows_anonymous: bool,
) -> Result<Tls<ServerConfig>, CredentialError> {
    let fail = |reason: String| CredentialError::crypto("set up TLS listener", reason);
    let verifier = live.verifier(allows_anonymous);
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(|e| fail(e.to_string()))?
        .with_client_cert_verifier(verifier.clone())
        .with_cert_resolver(live.clone());
    config.alpn_protocols = vec![ALPN.to_vec()];
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(Tls {
        config: Arc::new(config),
        watch: Some(verifier),
    })
}

/// Returns a client configuration that requires a certificate of the cluster for the server's name.
pub fn client_config(live: &Arc<LiveCredentials>) -> Result<Tls<ClientConfig>, CredentialError> {
    let fail = |reason: String| CredentialError::crypto("set up TLS client", reason);
    let verifier = live.verifier(false);
    let mut config = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(|e| fail(e.to_string()))?
        .dangerous()
        .with_custom_certificate_verifier(verifier.clone())
        .with_client_cert_resolver(live.clone());
    config.alpn_protocols = vec![ALPN.to_vec()];
    config.resumption = Resumption::disabled();
    Ok(Tls {
        config: Arc::new(config),
        watch: Some(verifier),
    })
}

#[expect(
    deprecated,
    reason = "docs/design/architecture.md explains the choice of ring"
)]
pub(crate) fn provider() -> Arc<CryptoProvider> {
    let mut provider = rustls::crypto::ring::default_provider();
    // AES-128 has 10 rounds instead of 14, and is as strong as the key exchange.
    let is_slower = |it: &rustls::SupportedCipherSuite| {
        it.suite() != rustls::CipherSuite::TLS13_AES_128_GCM_SHA256
    };
    provider.cipher_suites.sort_by_key(is_slower);
    Arc::new(provider)
}

#[cfg(test)]
mod tests {
    use ozone_common::clock::{Clock, SystemClock};
    use rustls::pki_types::ServerName;
    use tokio_rustls::{TlsAcceptor, TlsConnector};

    use super::*;
    use crate::ca::TrustLevel;
    use crate::ca::tests::{Cluster, grant};
    use crate::identity::Role;

    fn live(cluster: &Cluster, role: Role, serial: u64, now: u64) -> Arc<LiveCredentials> {
        LiveCredentials::new(cluster.issue(role, serial, now)).unwrap()
    }

    /// Runs a handshake and returns the client's subject as seen by the server.
    async fn handshake(
        server: &Arc<LiveCredentials>,
        client: Tls<ClientConfig>,
        name: &str,
    ) -> std::io::Result<Option<Subject>> {
        let (a, b) = tokio::io::duplex(64 << 10);
        let acceptor = TlsAcceptor::from(server_config(server).unwrap().config);
        let name = ServerName::try_from(name.to_owned()).unwrap();
        let connector = TlsConnector::from(client.config);
        let (accepted, connected) = tokio::join!(acceptor.accept(a), connector.connect(name, b));
        connected?;
        let accepted = accepted?;
        let certificates = accepted.get_ref().1.peer_certificates().unwrap();
        Ok(Subject::of_certificate(&certificates[0]))
    }

    #[tokio::test]
    async fn cluster_members_authenticate_each_other() {
        let now = SystemClock::new().wall_ms();
        let cluster = Cluster::new(now);
        let om = live(&cluster, Role::Om, 3, now);
        let datanode = live(&cluster, Role::Datanode, 4, now);
        let client = client_config(&datanode).unwrap();
        for name in ["localhost", "127.0.0.1"] {
            let seen = handshake(&om, client.clone(), name).await.unwrap().unwrap();
            assert_eq!(seen.role, Role::Datanode);
            assert_eq!(seen.id, "id-4");
        }
        assert!(handshake(&om, client, "elsewhere.example").await.is_err());
    }

    #[tokio::test]
    async fn foreign_and_anonymous_clients_are_refused() {
        let now = SystemClock::new().wall_ms();
        let (ours, theirs) = (Cluster::new(now), Cluster::new(now));
        let om = live(&ours, Role::Om, 3, now);
        let foreign = client_config(&live(&theirs, Role::Om, 3, now)).unwrap();
        assert!(handshake(&om, foreign, "localhost").await.is_err());
        let anonymous = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .unwrap()
            .dangerous()
            .with_custom_certificate_verifier(om.verifier(false))
            .with_no_client_auth();
        assert!(
            handshake(&om, Arc::new(anonymous).into(), "localhost")
                .await
                .is_err()
        );
    }

    #[tokio::test]
    async fn expired_credentials_are_refused() {
        let now = SystemClock::new().wall_ms();
        let cluster = Cluster::new(now);
        let om = live(&cluster, Role::Om, 3, now);
        let two_years = 2 * 365 * 86_400_000;
        let expired = live(&cluster, Role::Datanode, 4, now - two_years);
        let client = client_config(&expired).unwrap();
        assert!(handshake(&om, client, "localhost").await.is_err());
    }

    #[tokio::test]
    async fn new_connections_use_renewed_credentials_at_both_ends() {
        let now = SystemClock::new().wall_ms();
        let cluster = Cluster::new(now);
        let server = live(&cluster, Role::Om, 3, now - 2 * 365 * 86_400_000);
        let caller = live(&cluster, Role::Datanode, 4, now);
        let client = client_config(&caller).unwrap();
        assert!(
            handshake(&server, client.clone(), "localhost")
                .await
                .is_err()
        );
        server.replace(cluster.issue(Role::Om, 5, now)).unwrap();
        caller
            .replace(cluster.issue(Role::Datanode, 6, now))
            .unwrap();
        let seen = handshake(&server, client, "localhost")
            .await
            .unwrap()
            .unwrap();
        assert_eq!(seen.id, "id-6");
    }

    #[tokio::test]
    async fn unauthenticated_certificates_and_clients_acting_as_servers_are_refused() {
        let now = SystemClock::new().wall_ms();
        let cluster = Cluster::new(now);
        let om = live(&cluster, Role::Om, 3, now);
        let mut unauthenticated = grant(Role::Datanode, 7, now);
        unauthenticated.trust_level = TrustLevel::Unauthenticated;
        let unauthenticated = cluster.issue_as(&unauthenticated);
        assert_eq!(
            unauthenticated.trust_level().unwrap(),
            TrustLevel::Unauthenticated
        );
        let unauthenticated = LiveCredentials::new(unauthenticated).unwrap();
        let client = client_config(&unauthenticated).unwrap();
        assert!(handshake(&om, client, "localhost").await.is_err());
        let caller = client_config(&om).unwrap();
        assert!(
            handshake(&unauthenticated, caller.clone(), "localhost")
                .await
                .is_err()
        );
        let client = live(&cluster, Role::Client, 8, now);
        assert!(handshake(&client, caller, "localhost").await.is_err());
        let served = handshake(&om, client_config(&client).unwrap(), "localhost").await;
        assert_eq!(served.unwrap().unwrap().role, Role::Client);
    }
}
