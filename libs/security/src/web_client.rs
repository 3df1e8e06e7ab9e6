//! HTTP and HTTPS requests to services outside the cluster.

use std::io;
use std::path::Path;

use bytes::Bytes;
use http_body_util::Full;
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

/// A pool of connections.
pub(crate) type WebClient = Client<HttpsConnector<HttpConnector>, Full<Bytes>>;

/// Creates a client that trusts the PEM file `authorities`, or else the system's. Blocking.
pub(crate) fn new(authorities: Option<&Path>) -> io::Result<WebClient> {
    let system = SYSTEM_ROOTS
        .into_iter()
        .map(Path::new)
        .find(|path| path.exists());
    let mut roots = RootCertStore::empty();
    if let Some(path) = authorities.or(system) {
        let pem = std::fs::read(path)
            .map_err(|error| io::Error::other(format!("{}: {error}", path.display())))?;
        roots.add_parsable_certificates(CertificateDer::pem_slice_iter(&pem).map_while(Result::ok));
    }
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
