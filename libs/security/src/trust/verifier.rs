//! Verifies peers by the current trust list, at the handshake and after each change.

use std::sync::Arc;
use std::time::Duration;

use ozone_proto::scm::TrustList;
use ozone_rpc::tls::{Abort, PeerWatch};
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore,
    SignatureScheme,
};
use tokio::sync::watch;

use super::{roots, usable_authorities};
use crate::credentials::{CredentialError, Credentials, end_ms};
use crate::identity::{Role, Subject};
use crate::tls::provider;

/// The checks that follow from one trust list.
#[derive(Debug)]
pub(crate) struct Checks {
    pub(crate) list: TrustList,
    pub(crate) roots: Vec<CertificateDer<'static>>,
    of_clients: Arc<dyn ClientCertVerifier>,
    of_servers: Arc<WebPkiServerVerifier>,
}

impl Checks {
    pub(crate) fn new(list: TrustList, own: &Credentials) -> Result<Self, CredentialError> {
        const OPERATION: &str = "trust root certificate";
        let (roots, mut store) = (roots(&list, own)?, RootCertStore::empty());
        for root in &roots {
            store
                .add(root.clone())
                .map_err(|e| CredentialError::crypto(OPERATION, e))?;
        }
        let store = Arc::new(store);
        let of_clients =
            WebPkiClientVerifier::builder_with_provider(store.clone(), provider()).build();
        let of_servers = WebPkiServerVerifier::builder_with_provider(store, provider()).build();
        Ok(Self {
            list,
            roots,
            of_clients: of_clients.map_err(|e| CredentialError::crypto(OPERATION, e))?,
            of_servers: of_servers.map_err(|e| CredentialError::crypto(OPERATION, e))?,
        })
    }

    fn usable<'a>(
        &self,
        leaf: &CertificateDer<'_>,
        authorities: &[CertificateDer<'a>],
    ) -> Result<Vec<CertificateDer<'a>>, Error> {
        match usable_authorities(&self.list, leaf, authorities) {
            Ok(Some(usable)) => Ok(usable),
            Ok(None) => Err(CertificateError::Revoked.into()),
            Err(_) => Err(CertificateError::BadEncoding.into()),
        }
    }

    /// Verifies a certificate for use by a client, which those of servers allow too.
    pub(super) fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        authorities: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.of_clients
            .verify_client_cert(leaf, &self.usable(leaf, authorities)?, now)
    }
}

/// Applies the newest [`Checks`].
#[derive(Debug)]
pub(crate) struct Verifier {
    pub(crate) checks: watch::Receiver<Arc<Checks>>,
    pub(crate) allows_anonymous: bool,
}

impl Verifier {
    fn current(&self) -> Arc<Checks> {
        self.checks.borrow().clone()
    }
}

impl PeerWatch for Verifier {
    fn distrusted(&self, chain: Vec<CertificateDer<'static>>) -> Abort {
        // The connection of a service outlasts the expiry of its certificate, which it has usually renewed.
        let (mut checks, connected) = (self.checks.clone(), UnixTime::now());
        let expiry = chain.first().and_then(|leaf| end_of_access(leaf));
        // The copy has seen no change since the verifier was created, so one during the handshake counts too.
        let revoked = async move {
            while checks.changed().await.is_ok() {
                let current = checks.borrow_and_update().clone();
                if let Some((leaf, authorities)) = chain.split_first()
                    && let Err(error) = current.verify(leaf, authorities, connected)
                {
                    let peer = Subject::of_certificate(leaf).map(|it| it.to_string());
                    tracing::info!(peer, %error, "closing a connection: its certificate is no longer trusted");
                    return;
                }
            }
            std::future::pending::<()>().await;
        };
        Box::pin(async move {
            match expiry {
                Some(end) => {
                    let left = end.saturating_sub(Duration::from_secs(connected.as_secs()));
                    let _ = tokio::time::timeout(left, revoked).await;
                }
                None => revoked.await,
            }
        })
    }
}

/// Returns the end of a user's certificate, as the time since 1970. A user that has renewed it connects again.
fn end_of_access(leaf: &CertificateDer<'_>) -> Option<Duration> {
    Subject::of_certificate(leaf).filter(|it| it.role == Role::Client)?;
    end_ms(leaf).ok().map(Duration::from_millis)
}

impl ClientCertVerifier for Verifier {
    fn client_auth_mandatory(&self) -> bool {
        !self.allows_anonymous
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        authorities: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.current().verify(leaf, authorities, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.current()
            .of_clients
            .verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.current()
            .of_clients
            .verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.current().of_clients.supported_verify_schemes()
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        authorities: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let checks = self.current();
        checks.of_servers.verify_server_cert(
            leaf,
            &checks.usable(leaf, authorities)?,
            name,
            ocsp,
            now,
        )
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.current()
            .of_servers
            .verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.current()
            .of_servers
            .verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.current().of_servers.supported_verify_schemes()
    }
}
