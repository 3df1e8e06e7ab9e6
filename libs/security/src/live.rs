//! TLS credentials that can be replaced at runtime, without recreating listeners or channels. Open connections are not
//! affected.

use std::fmt;
use std::sync::Arc;

use parking_lot::RwLock;
use rustls::client::ResolvesClientCert;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{RootCertStore, SignatureScheme};

use crate::credentials::{CredentialError, Credentials};
use crate::tls::provider;

/// The current credentials of a process.
pub struct LiveCredentials {
    current: RwLock<Current>,
}

#[derive(Clone)]
struct Current {
    credentials: Arc<Credentials>,
    key: Arc<CertifiedKey>,
}

impl fmt::Debug for LiveCredentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Live({:?})", self.credentials())
    }
}

impl LiveCredentials {
    /// Wraps the initial credentials.
    pub fn new(credentials: Credentials) -> Result<Arc<Self>, CredentialError> {
        let current = RwLock::new(certified(credentials)?);
        Ok(Arc::new(Self { current }))
    }

    /// Uses `credentials` for all new connections. They must chain to the same root.
    pub fn replace(&self, credentials: Credentials) -> Result<(), CredentialError> {
        *self.current.write() = certified(credentials)?;
        Ok(())
    }

    /// Returns the current credentials.
    pub fn credentials(&self) -> Arc<Credentials> {
        self.current.read().credentials.clone()
    }

    /// Returns the trust store for verifying peers.
    pub(crate) fn roots(&self) -> Result<Arc<RootCertStore>, CredentialError> {
        let mut store = RootCertStore::empty();
        let added = store.add(self.credentials().root().clone());
        added.map_err(|e| CredentialError::crypto("trust root certificate", e))?;
        Ok(Arc::new(store))
    }

    fn key(&self) -> Arc<CertifiedKey> {
        self.current.read().key.clone()
    }
}

fn certified(credentials: Credentials) -> Result<Current, CredentialError> {
    let fail = |e: rustls::Error| CredentialError::crypto("use private key", e);
    let private = credentials.private_key()?;
    let signer = provider().key_provider.load_private_key(private);
    // Omit the root, which the peer must already have.
    let issuers = credentials.authorities();
    let issuers = &issuers[..issuers.len().saturating_sub(1)];
    let chain = std::iter::once(credentials.certificate()).chain(issuers);
    let key = CertifiedKey::new(chain.cloned().collect(), signer.map_err(fail)?);
    Ok(Current {
        credentials: Arc::new(credentials),
        key: Arc::new(key),
    })
}

impl ResolvesServerCert for LiveCredentials {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.key())
    }
}

impl ResolvesClientCert for LiveCredentials {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.key())
    }

    fn has_certs(&self) -> bool {
        true
    }
}
