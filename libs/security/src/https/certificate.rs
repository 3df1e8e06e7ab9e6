//! A server certificate that follows its files.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use ozone_common::supervisor;
use parking_lot::RwLock;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use x509_parser::time::ASN1Time;

use crate::chain::parse;
use crate::credentials::CredentialError;
use crate::hosts::certified_hosts;
use crate::tls::provider;

/// Polling also notices a symbolic link that has a new target.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

/// Shorter than the time that the cluster and ACME clients leave for a renewal: 28 days, or a third of the lifetime.
const NOTICE: Duration = Duration::from_secs(21 * 24 * 3600);
const NOTICE_DIVISOR: u32 = 4;
const WARNING_INTERVAL: Duration = Duration::from_secs(3600);

const UNSUPPORTED_KEY: &str = "the key is damaged or of an unsupported kind: use RSA with 2048, 3072 or 4096 bits, ECDSA with P-256 or P-384, or Ed25519";

/// Returns the remaining time of a certificate that should have been renewed by now. It is zero after the expiry.
fn overdue(certificate: &CertificateDer<'_>) -> Option<Duration> {
    let parsed = parse(certificate).ok()?;
    let validity = parsed.validity();
    let since = |start: ASN1Time| {
        let seconds = validity.not_after.timestamp() - start.timestamp();
        Duration::from_secs(seconds.try_into().unwrap_or(0))
    };
    let notice = NOTICE.min(since(validity.not_before) / NOTICE_DIVISOR);
    Some(since(ASN1Time::now())).filter(|left| *left <= notice)
}

/// An HTTPS certificate that has expired, or soon will.
#[derive(Debug, Clone)]
pub struct Expiring {
    /// The PEM file that begins with it.
    pub file: PathBuf,
    /// Zero after the expiry.
    pub left: Duration,
}

impl Expiring {
    /// Returns `None` if the certificate in `file` has enough time left, or cannot be read.
    pub async fn in_file(file: PathBuf) -> Option<Self> {
        let check = move || {
            let left = overdue(&CertificateDer::from_pem_slice(&read(&file).ok()?).ok()?)?;
            Some(Self { file, left })
        };
        supervisor::spawn_blocking(check).await.ok()?
    }
}

/// PEM files, which may be the same. The chain begins with the server's certificate.
#[derive(Clone)]
pub(super) struct Files {
    pub(super) chain: PathBuf,
    pub(super) key: PathBuf,
}

pub(super) fn read(path: &Path) -> Result<Vec<u8>, CredentialError> {
    std::fs::read(path).map_err(|source| CredentialError::Io {
        path: path.to_owned(),
        source,
    })
}

pub(super) fn malformed(path: &Path, reason: impl ToString) -> CredentialError {
    CredentialError::Malformed {
        path: path.to_owned(),
        reason: reason.to_string(),
    }
}

fn is_for_servers(certificate: &CertificateDer<'_>) -> Result<bool, CredentialError> {
    let parsed = parse(certificate)?;
    let usage = parsed.extended_key_usage().ok().flatten();
    let may_serve = usage.is_none_or(|usage| usage.value.server_auth || usage.value.any);
    Ok(may_serve && !certified_hosts(certificate)?.is_empty())
}

impl Files {
    pub(super) fn load_blocking(&self) -> Result<CertifiedKey, CredentialError> {
        let text = read(&self.chain)?;
        let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&text).collect();
        let mut chain = chain.map_err(|error| malformed(&self.chain, error))?;
        // The client has the root, perhaps in another form with the same serial number.
        if chain.len() > 1 {
            chain.pop_if(|last| parse(last).is_ok_and(|it| it.subject() == it.issuer()));
        }
        let Some(own) = chain.first() else {
            return Err(malformed(&self.chain, "no PEM certificate"));
        };
        if !is_for_servers(own)? {
            let reason = "the first certificate names no host, or is not for a server";
            return Err(malformed(&self.chain, reason));
        }
        let key = PrivateKeyDer::from_pem_slice(&read(&self.key)?)
            .map_err(|_| malformed(&self.key, "no unencrypted PEM private key"))?;
        CertifiedKey::from_der(chain, key, &provider()).map_err(|error| {
            let reason = match error {
                rustls::Error::General(_) => UNSUPPORTED_KEY.to_owned(),
                error => format!("the key does not fit the certificate ({error})"),
            };
            malformed(&self.key, reason)
        })
    }

    async fn load(&self) -> Result<CertifiedKey, CredentialError> {
        let files = self.clone();
        let loaded = supervisor::spawn_blocking(move || files.load_blocking()).await;
        loaded.map_err(|error| CredentialError::crypto("load certificate", error))?
    }
}

/// The last usable content of some [`Files`].
#[derive(Debug)]
pub(super) struct WatchedCertificate(RwLock<Arc<CertifiedKey>>);

impl WatchedCertificate {
    /// Loads the files, and reloads them until the result is dropped.
    pub(super) async fn start(files: Files) -> Result<Arc<Self>, CredentialError> {
        let first = files.load().await?;
        let this = Arc::new(Self(RwLock::new(Arc::new(first))));
        supervisor::spawn(
            "https-certificate",
            Self::watch(Arc::downgrade(&this), files),
        );
        Ok(this)
    }

    async fn watch(this: Weak<Self>, files: Files) {
        let (mut logged, mut warned) = (None, None::<Instant>);
        loop {
            tokio::time::sleep(RELOAD_INTERVAL).await;
            let Some(this) = this.upgrade() else { return };
            let replaced = files.load().await.map(|loaded| this.replace(loaded));
            let failure = replaced.err().map(|error| error.to_string());
            if let Some(error) = failure.as_ref().filter(|_| failure != logged) {
                tracing::warn!(%error, "cannot reload the HTTPS certificate: keeping the previous one");
            }
            logged = failure;
            let left = this.0.read().cert.first().and_then(overdue);
            if let Some(left) =
                left.filter(|_| warned.is_none_or(|at| at.elapsed() > WARNING_INTERVAL))
            {
                let (file, hours_left) = (files.chain.display(), left.as_secs() / 3600);
                tracing::warn!(%file, hours_left, "the HTTPS certificate is at the end of its life: replace the file");
                warned = Some(Instant::now());
            }
        }
    }

    fn replace(&self, loaded: CertifiedKey) {
        let mut current = self.0.write();
        if current.cert != loaded.cert {
            *current = Arc::new(loaded);
            tracing::info!("reloaded the HTTPS certificate");
        }
    }
}

impl ResolvesServerCert for WatchedCertificate {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.0.read().clone())
    }
}
