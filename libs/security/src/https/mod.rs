//! TLS for the S3 gateway, HttpFS and the console (docs/operations/security.md). Their clients need no certificate.

mod certificate;
mod public;
mod stream;

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use ozone_common::net::{BoxStream, Net, NetListener};
use ozone_config::public::TLS_KEY;
use ozone_config::public::has_web_tls;
use ozone_config::{Config, ConfigError};
use ozone_macros::boxed_async;
use rustls::ServerConfig;
use tokio_rustls::TlsAcceptor;

pub use self::certificate::Expiring;
use self::certificate::{Files, WatchedCertificate};
use self::public::ByName;
pub use self::public::{PUBLIC_FILE, public_bundle};
use self::stream::AcceptedStream;
use crate::credentials::CredentialError;
use crate::settings::{CLIENT_FILE, file};
use crate::tls::provider;

/// Configuration key of the operator's certificate chain.
pub const CERTIFICATE_FILE: &str = "ozone.web.tls.certificate.file";
const KEY_FILE: &str = "ozone.web.tls.key.file";

/// Why a server cannot offer HTTPS.
#[derive(Debug, thiserror::Error)]
pub enum HttpsError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The first key is set, and the second is not.
    #[error("{0} has no effect without {1}")]
    Incomplete(&'static str, &'static str),
    #[error(
        "HTTPS needs a certificate: set {CERTIFICATE_FILE}, or {CLIENT_FILE} for one of the cluster's CA. For plain HTTP, set {TLS_KEY}=false"
    )]
    NoCertificate,
    #[error("cannot serve HTTPS: {0}: see {CERTIFICATE_FILE} in docs/operations/security.md")]
    Unusable(CredentialError),
}

/// Returns the file with the operator's certificate, if one is configured.
pub fn certificate_file(config: &Config) -> Option<PathBuf> {
    file(config, PUBLIC_FILE).or_else(|| file(config, CERTIFICATE_FILE))
}

fn files(config: &Config) -> Result<Option<Files>, HttpsError> {
    let (chain, key) = (file(config, CERTIFICATE_FILE), file(config, KEY_FILE));
    let chain = match (has_web_tls(config)?, chain) {
        (_, None) if key.is_some() => {
            return Err(HttpsError::Incomplete(KEY_FILE, CERTIFICATE_FILE));
        }
        (false, Some(_)) => return Err(HttpsError::Incomplete(CERTIFICATE_FILE, TLS_KEY)),
        (false, None) => return Ok(None),
        (true, Some(chain)) => chain,
        (true, None) => file(config, CLIENT_FILE).ok_or(HttpsError::NoCertificate)?,
    };
    let key = key.unwrap_or_else(|| chain.clone());
    Ok(Some(Files { chain, key }))
}

/// Returns `net` with TLS on its listeners if the configuration asks for HTTPS, and otherwise unchanged. Fails if the
/// certificate is unusable. Later changes of its files take effect within seconds.
pub async fn web_net(config: &Config, net: Arc<dyn Net>) -> Result<Arc<dyn Net>, HttpsError> {
    let Some(files) = files(config)? else {
        return Ok(net);
    };
    let certificate = WatchedCertificate::start(files).await;
    let resolver = ByName::around(certificate.map_err(HttpsError::Unusable)?, config).await?;
    let mut tls = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(|error| HttpsError::Unusable(CredentialError::crypto("set up TLS", error)))?
        .with_no_client_auth()
        .with_cert_resolver(resolver);
    tls.alpn_protocols = vec![b"http/1.1".to_vec(), b"http/1.0".to_vec()];
    let tls = Arc::new(tls);
    Ok(Arc::new(TlsNet { net, tls }))
}

#[derive(Debug)]
struct TlsNet {
    net: Arc<dyn Net>,
    tls: Arc<ServerConfig>,
}

#[boxed_async]
impl Net for TlsNet {
    async fn connect(&self, address: &str) -> io::Result<BoxStream> {
        self.net.connect(address).await
    }

    async fn bind(&self, address: SocketAddr) -> io::Result<Box<dyn NetListener>> {
        let socket = self.net.bind(address).await?;
        let acceptor = TlsAcceptor::from(self.tls.clone());
        Ok(Box::new(TlsListener { socket, acceptor }))
    }
}

struct TlsListener {
    socket: Box<dyn NetListener>,
    acceptor: TlsAcceptor,
}

#[boxed_async]
impl NetListener for TlsListener {
    async fn accept(&self) -> io::Result<(BoxStream, SocketAddr)> {
        let (stream, peer) = self.socket.accept().await?;
        let stream: BoxStream = Box::new(AcceptedStream::new(self.acceptor.clone(), stream));
        Ok((stream, peer))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }
}
