//! HTTP and HTTPS requests to services outside the cluster.

use std::error::Error;
use std::io;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, StatusCode};
use http_body_util::{BodyExt, Full, Limited};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, RootCertStore};

/// The system's authorities on Debian, Red Hat and SUSE.
const SYSTEM_ROOTS: [&str; 3] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
];

/// Maximum size of a reply to [`fetch`].
const MAX_REPLY_BYTES: usize = 1 << 20;

/// A pool of connections.
pub type WebClient = Client<HttpsConnector<HttpConnector>, Full<Bytes>>;

/// Returns the status and the body of the reply. Follows no redirect. The error lists all causes.
pub async fn fetch(
    client: &WebClient,
    request: Request<Bytes>,
    deadline: Duration,
) -> io::Result<(StatusCode, Bytes)> {
    let exchange = async {
        let (head, body) = client.request(request.map(Full::new)).await?.into_parts();
        let body = Limited::new(body, MAX_REPLY_BYTES).collect().await?;
        Ok::<_, Box<dyn Error + Send + Sync>>((head.status, body.to_bytes()))
    };
    let outcome = tokio::time::timeout(deadline, exchange).await?;
    outcome.map_err(|error| {
        let first: &(dyn Error + 'static) = &*error;
        let causes = std::iter::successors(Some(first), |&it| it.source());
        io::Error::other(Vec::from_iter(causes.map(ToString::to_string)).join(": "))
    })
}

/// Creates a client that trusts the PEM file `authorities`, or else the system's. Blocking.
pub fn new(authorities: Option<&Path>) -> io::Result<WebClient> {
    let system = SYSTEM_ROOTS
        .into_iter()
        .map(Path::new)
        .find(|path| path.exists());
    let read = |path: &Path| {
        std::fs::read(path)
            .map_err(|error| io::Error::other(format!("{}: {error}", path.display())))
    };
    trusting(
        &authorities
            .or(system)
            .map(read)
            .transpose()?
            .unwrap_or_default(),
    )
}

/// Creates a client that trusts the certificates in `pem`, or those of the system if it is empty.
pub(crate) async fn for_authority(pem: &str) -> io::Result<WebClient> {
    match pem.is_empty() {
        true => tokio::task::spawn_blocking(|| new(None)).await?,
        false => trusting(pem.as_bytes()),
    }
}

/// Creates a client that trusts the certificates in `pem`.
pub(crate) fn trusting(pem: &[u8]) -> io::Result<WebClient> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(CertificateDer::pem_slice_iter(pem).map_while(Result::ok));
    let tls = ClientConfig::builder_with_provider(crate::tls::provider())
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)?
        .with_root_certificates(roots)
        .with_no_client_auth();
    let connector = HttpsConnectorBuilder::new()
        .with_tls_config(tls)
        .https_or_http()
        .enable_http1()
        .build();
    Ok(Client::builder(TokioExecutor::new()).build(connector))
}
