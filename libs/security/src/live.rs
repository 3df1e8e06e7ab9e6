//! TLS credentials and a trust list that can be replaced at runtime, without recreating listeners or channels.

use std::fmt;
use std::sync::Arc;

use ozone_proto::scm::{TokenHolder, TrustList};
use parking_lot::RwLock;
use rustls::SignatureScheme;
use rustls::client::ResolvesClientCert;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use tokio::sync::watch;

use crate::credentials::{CredentialError, Credentials, to_pem};
use crate::tls::provider;
use crate::trust::{self, Checks, Verifier};

/// The current credentials of a process.
pub struct LiveCredentials {
    current: Arc<RwLock<Current>>,
    /// Changed only under the write lock of `current`.
    checks: watch::Sender<Arc<Checks>>,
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
        let checks = watch::Sender::new(Arc::new(Checks::new(TrustList::default(), &credentials)?));
        let current = Arc::new(RwLock::new(certified(credentials)?));
        Ok(Arc::new(Self { current, checks }))
    }

    /// Returns a handle with a reference count of its own, so that a task that renews the credentials is not their user.
    pub(crate) fn for_upkeep(&self) -> Arc<Self> {
        Arc::new(Self {
            current: self.current.clone(),
            checks: self.checks.clone(),
        })
    }

    /// Uses `credentials` for all new connections, and trusts the roots in their chain.
    pub fn replace(&self, credentials: Credentials) -> Result<(), CredentialError> {
        let mut current = self.current.write();
        let checks = Checks::new(self.checks().list.clone(), &credentials)?;
        *current = certified(credentials)?;
        if checks.roots != self.checks().roots {
            self.checks.send_replace(Arc::new(checks));
        }
        Ok(())
    }

    /// Adds a trust list from SCM, and ends the connections that it no longer allows.
    pub fn learn(&self, list: TrustList, now_ms: u64) -> Result<(), CredentialError> {
        let current = self.current.write();
        let list = trust::merge(&self.checks().list, list, now_ms);
        if list != self.checks().list {
            self.checks
                .send_replace(Arc::new(Checks::new(list, &current.credentials)?));
        }
        Ok(())
    }

    /// Whether the trust list calls for a new certificate.
    pub fn is_outdated(&self) -> Result<bool, CredentialError> {
        trust::is_outdated(&self.checks().list, &self.credentials())
    }

    /// Whether the trust list has ended the block tokens of `holder`.
    pub fn is_revoked(&self, holder: &TokenHolder) -> bool {
        let checks = self.checks();
        let mut revocations = checks.list.revocations.iter();
        revocations.any(|it| trust::covers_tokens(it, holder))
    }

    /// Returns the current credentials.
    pub fn credentials(&self) -> Arc<Credentials> {
        self.current.read().credentials.clone()
    }

    /// Returns the trusted roots as PEM: one, or more during a rotation.
    pub fn roots_pem(&self) -> Vec<String> {
        self.checks().roots.iter().map(to_pem).collect()
    }

    pub(crate) fn checks(&self) -> Arc<Checks> {
        self.checks.borrow().clone()
    }

    pub(crate) fn verifier(&self, allows_anonymous: bool) -> Arc<Verifier> {
        Arc::new(Verifier {
            checks: self.checks.subscribe(),
            allows_anonymous,
        })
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
