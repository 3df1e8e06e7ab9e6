//! A process's private key and certificates, and their on-disk layout.
//!
//! ```text
//! <dir>/keys/private.pem      mode 0600
//! <dir>/keys/public.pem
//! <dir>/certs/<serial>.crt    the owner's certificate; certificate.crt for the root CA
//! <dir>/certs/CA-<serial>.crt the CA chain; the first root's serial is 1
//! ```
//!
//! The private key is written last and atomically, and loading picks the certificate that matches it. A crash during
//! renewal therefore leaves either the old or the new credentials.
//!
//! Credentials for a user or another machine are a *bundle*: one PEM file with the key, the certificate and the CA
//! chain.

use std::fmt;
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, fchown};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::Duration;

use ozone_common::rng::{OsRng, Rng};
use ozone_common::supervisor;
use ozone_proto::monitor::CertificateReport;
use rcgen::{KeyPair, PublicKeyData};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::ca::{CLOCK_SKEW, TrustLevel};
use crate::chain::{order_chain, parse, serial};
use crate::identity::Subject;
use crate::oids::Oids;
use crate::summary::Summary;

/// File name of the root CA's own certificate.
const ROOT_FILE: &str = "certificate.crt";
/// File name prefix of the certificates in the CA chain.
const AUTHORITY_PREFIX: &str = "CA-";

/// An error in handling keys or certificates.
#[derive(Debug, thiserror::Error)]
pub enum CredentialError {
    /// A file cannot be read or written.
    #[error("{}: {source}", path.display())]
    Io { path: PathBuf, source: io::Error },
    /// A file holds no valid key or certificate.
    #[error("{}: {reason}", path.display())]
    Malformed { path: PathBuf, reason: String },
    /// A certificate, signing request or key cannot be created or parsed.
    #[error("cannot {operation}: {reason}")]
    Crypto {
        /// The failed operation.
        operation: &'static str,
        reason: String,
    },
    /// A certificate does not chain to a trusted root.
    #[error("certificate of {subject} is not trusted: {reason}")]
    Untrusted {
        /// The certificate's subject.
        subject: String,
        /// The check that failed.
        reason: String,
    },
}

impl CredentialError {
    pub(crate) fn crypto(operation: &'static str, reason: impl ToString) -> Self {
        Self::Crypto {
            operation,
            reason: reason.to_string(),
        }
    }
}

/// Why a text is not a bundle of credentials.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BundleError {
    #[error("private key: {0}")]
    Key(rcgen::Error),
    #[error("certificate: {0}")]
    Certificate(rustls::pki_types::pem::Error),
    #[error("the bundle contains no certificate")]
    NoCertificate,
    #[error(transparent)]
    Credentials(#[from] CredentialError),
}

/// The kind of owner, which determines the certificate's file name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Owner {
    /// The root CA.
    Root,
    /// A sub-CA, server or client.
    Other,
}

/// A private key, its certificate, and the CA chain up to the root.
pub struct Credentials {
    pub(crate) key: KeyPair,
    pub(crate) certificate: CertificateDer<'static>,
    pub(crate) authorities: Vec<CertificateDer<'static>>,
    /// Each heartbeat carries it, and it takes a dozen passes of the parser.
    report: OnceLock<CertificateReport>,
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let subject = Subject::of_certificate(&self.certificate);
        write!(f, "Credentials({subject:?})")
    }
}

pub(crate) fn end_ms(certificate: &CertificateDer<'_>) -> Result<u64, CredentialError> {
    let seconds = parse(certificate)?.validity().not_after.timestamp();
    Ok(u64::try_from(seconds).unwrap_or(0).saturating_mul(1000))
}

impl Credentials {
    /// Combines a key, its certificate and the CA certificates in any order. Fails if the key does not match or the
    /// chain is incomplete.
    pub fn new(
        key: KeyPair,
        certificate: CertificateDer<'static>,
        authorities: Vec<CertificateDer<'static>>,
    ) -> Result<Self, CredentialError> {
        if !issued_for(&certificate, &key)? {
            return Err(CredentialError::crypto(
                "use certificate",
                "it was issued for another key",
            ));
        }
        let authorities = order_chain(&certificate, authorities)?;
        Ok(Self {
            key,
            certificate,
            authorities,
            report: OnceLock::new(),
        })
    }

    /// Returns the owner's certificate.
    pub fn certificate(&self) -> &CertificateDer<'static> {
        &self.certificate
    }

    /// Returns the CA chain, from the issuer to the root. Empty for the root CA.
    pub fn authorities(&self) -> &[CertificateDer<'static>] {
        &self.authorities
    }

    /// Returns the root certificate.
    pub fn root(&self) -> &CertificateDer<'static> {
        self.authorities.last().unwrap_or(&self.certificate)
    }

    /// Parses the owner's certificate.
    pub fn summary(&self) -> Result<Summary, CredentialError> {
        Summary::of(&self.certificate)
    }

    /// Whether all certificates of the chain have short OIDs.
    pub fn has_short_oids(&self) -> bool {
        let mut chain = std::iter::once(&self.certificate).chain(&self.authorities);
        chain.all(|it| Summary::of(it).is_ok_and(|it| it.oids == Oids::Short))
    }

    /// Returns a copy whose chain ends at the self-signed `root`, in place of that root's cross-signed certificate.
    pub fn with_root(&self, root: &CertificateDer<'static>) -> Result<Self, CredentialError> {
        let key = KeyPair::from_pem(&self.key.serialize_pem());
        let key = key.map_err(|e| CredentialError::crypto("use private key", e))?;
        let own = if issued_for(root, &key)? {
            root
        } else {
            &self.certificate
        };
        let authorities = std::iter::once(root).chain(&self.authorities);
        Self::new(key, own.clone(), authorities.cloned().collect())
    }

    /// Returns the private key in the format of rustls.
    pub(crate) fn private_key(&self) -> Result<PrivateKeyDer<'static>, CredentialError> {
        PrivateKeyDer::try_from(self.key.serialize_der())
            .map_err(|reason| CredentialError::crypto("use private key", reason))
    }

    /// Returns the certificate's expiry time in ms since the epoch.
    pub fn expires_ms(&self) -> Result<u64, CredentialError> {
        end_ms(&self.certificate)
    }

    /// Describes when the certificate and its authorities expire.
    pub(crate) fn report(&self) -> Result<CertificateReport, CredentialError> {
        if let Some(known) = self.report.get() {
            return Ok(*known);
        }
        let above: Result<Vec<_>, _> = self.authorities().iter().map(end_ms).collect();
        let root_ms = self.summary()?.root_ms;
        let is_rotating = Summary::of(self.root())?.root_ms < root_ms;
        let report = CertificateReport {
            rotation_started_ms: if is_rotating { root_ms } else { 0 },
            expires_ms: self.expires_ms()?,
            lifetime_ms: u64::try_from(self.lifetime()?.as_millis()).unwrap_or(u64::MAX),
            has_long_oids: !self.has_short_oids(),
            authority_expires_ms: above?.into_iter().min().unwrap_or(u64::MAX),
            ..Default::default()
        };
        Ok(*self.report.get_or_init(|| report))
    }

    /// Returns the certificate's validity period, without the allowance for clock skew.
    pub fn lifetime(&self) -> Result<Duration, CredentialError> {
        let certificate = parse(&self.certificate)?;
        let validity = certificate.validity();
        let seconds = validity.not_after.timestamp() - validity.not_before.timestamp();
        let seconds = u64::try_from(seconds).unwrap_or(0);
        Ok(Duration::from_secs(seconds).saturating_sub(CLOCK_SKEW))
    }

    /// Returns whether the certificate was issued to an authenticated requester.
    pub fn trust_level(&self) -> Result<TrustLevel, CredentialError> {
        let certificate = parse(&self.certificate)?;
        let uses = certificate.extended_key_usage();
        let uses = uses.map_err(|e| CredentialError::crypto("read certificate", e))?;
        // The CA grants no other private usage.
        let marked = uses.is_some_and(|uses| !uses.value.other.is_empty());
        Ok(if marked {
            TrustLevel::Unauthenticated
        } else {
            TrustLevel::Authenticated
        })
    }

    /// Encodes the key, the certificate and the CA chain as a PEM bundle.
    pub fn to_bundle(&self) -> String {
        let chain = std::iter::once(&self.certificate).chain(&self.authorities);
        let certificates: String = chain.map(to_pem).collect();
        self.key.serialize_pem() + &certificates
    }

    /// Reads a file in the format of [`Self::to_bundle`]. Blocking.
    pub fn load_bundle(path: &Path) -> Result<Self, CredentialError> {
        let text = fs::read_to_string(path).map_err(|source| CredentialError::Io {
            path: path.to_owned(),
            source,
        })?;
        Self::from_bundle(&text).map_err(|error| CredentialError::Malformed {
            path: path.to_owned(),
            reason: error.to_string(),
        })
    }

    /// Parses the format of [`Self::to_bundle`].
    pub(crate) fn from_bundle(text: &str) -> Result<Self, BundleError> {
        let key = KeyPair::from_pem(text).map_err(BundleError::Key)?;
        let mut certificates = Vec::new();
        for found in CertificateDer::pem_slice_iter(text.as_bytes()) {
            certificates.push(found.map_err(BundleError::Certificate)?);
        }
        if certificates.is_empty() {
            return Err(BundleError::NoCertificate);
        }
        let own = certificates.remove(0);
        Ok(Self::new(key, own, certificates)?)
    }

    /// Writes a bundle with mode 0600, atomically and durably. Blocking.
    pub fn save_bundle(&self, path: &Path) -> Result<(), CredentialError> {
        let dir = match path.parent() {
            Some(dir) if !dir.as_os_str().is_empty() => dir,
            _ => Path::new("."),
        };
        let name = path.file_name().and_then(|name| name.to_str());
        let name = name.ok_or_else(|| CredentialError::Malformed {
            path: path.to_owned(),
            reason: "not a valid file name".to_owned(),
        })?;
        write_file(dir, name, self.to_bundle().as_bytes(), 0o600)
    }

    /// Replaces an existing bundle atomically, and keeps its owner, its mode and the symbolic links to it. Several
    /// processes may do so at once. Blocking.
    pub(crate) fn replace_bundle(&self, path: &Path) -> Result<(), CredentialError> {
        let failed = |source| CredentialError::Io {
            path: path.to_owned(),
            source,
        };
        let target = path.canonicalize().map_err(failed)?;
        let tmp = target.with_extension(format!("{:x}.tmp", OsRng.u64()));
        let replace = || -> io::Result<()> {
            let old = fs::metadata(&target)?;
            let mut file = OpenOptions::new()
                .write(true)
                .create_new(true)
                .mode(0o600)
                .open(&tmp)?;
            // The owner need not be a member of a group that has no access.
            let group = (old.mode() & 0o070 != 0).then_some(old.gid());
            fchown(&file, Some(old.uid()), group)?;
            file.set_permissions(old.permissions())?;
            file.write_all(self.to_bundle().as_bytes())?;
            file.sync_all()?;
            fs::rename(&tmp, &target)?;
            File::open(target.parent().unwrap_or(&target))?.sync_all()
        };
        replace()
            .inspect_err(|_| drop(fs::remove_file(&tmp)))
            .map_err(failed)
    }

    /// Durably writes the credentials under `dir`, and removes the certificates of earlier keys. Blocking.
    pub fn save(&self, dir: &Path, owner: Owner) -> Result<(), CredentialError> {
        let (keys, certs) = (dir.join("keys"), dir.join("certs"));
        create_private_dir(&keys)?;
        create_private_dir(&certs)?;
        for authority in &self.authorities {
            let name = format!("{AUTHORITY_PREFIX}{}.crt", serial(authority)?);
            write_file(&certs, &name, to_pem(authority).as_bytes(), 0o644)?;
        }
        let own = match owner {
            Owner::Root => ROOT_FILE.to_owned(),
            Owner::Other => format!("{}.crt", serial(&self.certificate)?),
        };
        write_file(&certs, &own, to_pem(&self.certificate).as_bytes(), 0o644)?;
        let public = self.key.public_key_pem();
        write_file(&keys, "public.pem", public.as_bytes(), 0o644)?;
        // Writing the private key is the commit point: it determines which certificate is loaded.
        let private = self.key.serialize_pem();
        write_file(&keys, "private.pem", private.as_bytes(), 0o600)?;
        self.remove_superseded(&certs)
    }

    fn remove_superseded(&self, certs: &Path) -> Result<(), CredentialError> {
        let (own, _) = read_certificates(certs)?;
        for (path, certificate) in own {
            if !issued_for(&certificate, &self.key)? {
                fs::remove_file(&path).map_err(|source| CredentialError::Io { path, source })?;
            }
        }
        Ok(())
    }

    /// Reads credentials written by [`Self::save`]. Returns `None` if there is no private key. If several certificates
    /// match the key, uses the last to expire. Blocking.
    pub fn load(dir: &Path) -> Result<Option<Self>, CredentialError> {
        let private = dir.join("keys/private.pem");
        let text = match fs::read_to_string(&private) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(source) => {
                return Err(CredentialError::Io {
                    path: private,
                    source,
                });
            }
        };
        let key = KeyPair::from_pem(&text).map_err(|error| CredentialError::Malformed {
            path: private.clone(),
            reason: error.to_string(),
        })?;
        let (own, authorities) = read_certificates(&dir.join("certs"))?;
        let mut newest: Option<(i64, CertificateDer<'static>)> = None;
        for (_, certificate) in own {
            let until = parse(&certificate)?.validity().not_after.timestamp();
            let newer = newest.as_ref().is_none_or(|(best, _)| until > *best);
            if newer && issued_for(&certificate, &key)? {
                newest = Some((until, certificate));
            }
        }
        let Some((_, certificate)) = newest else {
            return Err(CredentialError::Malformed {
                path: private,
                reason: "no certificate matches this key: remove the key and its certificates to request new ones"
                    .to_owned(),
            });
        };
        let authorities = authorities.into_iter().map(|(_, found)| found).collect();
        Self::new(key, certificate, authorities).map(Some)
    }
}

/// Whether the certificate matches the key.
fn issued_for(certificate: &CertificateDer<'_>, key: &KeyPair) -> Result<bool, CredentialError> {
    Ok(parse(certificate)?.public_key().raw == key.subject_public_key_info())
}

type Certificates = Vec<(PathBuf, CertificateDer<'static>)>;

/// Returns the owner's certificates and the CA certificates, each with its path.
fn read_certificates(dir: &Path) -> Result<(Certificates, Certificates), CredentialError> {
    let io = |source| CredentialError::Io {
        path: dir.to_owned(),
        source,
    };
    let (mut own, mut authorities) = (Vec::new(), Vec::new());
    for entry in fs::read_dir(dir).map_err(io)? {
        let path = entry.map_err(io)?.path();
        let name = path.file_name().and_then(|name| name.to_str());
        let Some(name) = name.filter(|name| name.ends_with(".crt")) else {
            continue;
        };
        let text = fs::read(&path).map_err(|source| CredentialError::Io {
            path: path.clone(),
            source,
        })?;
        let certificate =
            CertificateDer::from_pem_slice(&text).map_err(|e| CredentialError::Malformed {
                path: path.clone(),
                reason: format!("no PEM certificate: {e}"),
            })?;
        match name.starts_with(AUTHORITY_PREFIX) {
            true => authorities.push((path.clone(), certificate)),
            false => own.push((path.clone(), certificate)),
        }
    }
    Ok((own, authorities))
}

/// Encodes a certificate as PEM.
pub fn to_pem(certificate: &CertificateDer<'_>) -> String {
    block_pem("CERTIFICATE", certificate)
}

/// Encodes bytes as a PEM block.
pub(crate) fn block_pem(label: &str, content: &[u8]) -> String {
    use base64::Engine;
    let body = base64::engine::general_purpose::STANDARD.encode(content);
    let lines: Vec<&str> = body
        .as_bytes()
        .chunks(64)
        .filter_map(|line| std::str::from_utf8(line).ok())
        .collect();
    let body = lines.join("\n");
    format!("-----BEGIN {label}-----\n{body}\n-----END {label}-----\n")
}

/// Parses a PEM certificate.
pub fn from_pem(text: &str) -> Result<CertificateDer<'static>, CredentialError> {
    CertificateDer::from_pem_slice(text.as_bytes())
        .map_err(|error| CredentialError::crypto("read certificate", format!("{error:?}")))
}

pub(crate) fn create_private_dir(dir: &Path) -> Result<(), CredentialError> {
    let created = DirBuilder::new().recursive(true).mode(0o700).create(dir);
    created.map_err(|source| CredentialError::Io {
        path: dir.to_owned(),
        source,
    })
}

/// Runs file operations on a thread that may block.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, CredentialError> + Send + 'static,
) -> Result<T, CredentialError> {
    let done = supervisor::spawn_blocking(work).await;
    done.map_err(|error| CredentialError::crypto("access the credentials", error))?
}

/// Reads a file. Returns `None` if it does not exist.
pub(crate) fn read_optional(path: PathBuf) -> Result<Option<Vec<u8>>, CredentialError> {
    match fs::read(&path) {
        Ok(content) => Ok(Some(content)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(CredentialError::Io { path, source }),
    }
}

/// Writes a file atomically and durably.
pub(crate) fn write_file(
    dir: &Path,
    name: &str,
    content: &[u8],
    mode: u32,
) -> Result<(), CredentialError> {
    let (path, tmp) = (dir.join(name), dir.join(format!("{name}.tmp")));
    let written = (|| {
        let mut options = OpenOptions::new();
        options.write(true).create(true).truncate(true).mode(mode);
        let mut file = options.open(&tmp)?;
        file.write_all(content)?;
        file.sync_all()?;
        fs::rename(&tmp, &path)?;
        File::open(dir)?.sync_all()
    })();
    written.map_err(|source| CredentialError::Io { path, source })
}
