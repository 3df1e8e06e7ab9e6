//! SCM's certificate authority (CA).
//!
//! The SCM that formats a cluster creates the root CA (`scm/ca`). Every SCM has a sub-CA (`scm/sub-ca`), and the
//! leader's signs the certificates of OMs, datanodes and clients. The root signs only sub-CAs.

mod current;
mod join;
mod records;
mod revocation;
mod rotation;
mod signing;
pub(crate) mod transport;
mod upkeep;

use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::Duration;

use ozone_config::Config;
use ozone_disk::Disk;
use ozone_disk::version_file::VersionFile;
use ozone_security::ca::{CertificateAuthority, Grant, TrustLevel};
use ozone_security::chain::serial;
use ozone_security::credentials::{CredentialError, Credentials, Owner, to_pem};
use ozone_security::identity::{Role, Subject};
use ozone_security::oids::Oids;
use ozone_security::settings::{local_hostname, tls_enabled};
use ozone_security::summary::Summary;

pub(crate) use self::current::Authorities;
pub(crate) use self::join::JoinTokens;
pub(crate) use self::records::CertificateRecords;
pub(crate) use self::revocation::Revocations;
pub(crate) use self::rotation::RootRotation;
pub(crate) use self::signing::{Issuer, request_der};
pub(crate) use self::upkeep::AuthorityUpkeep;
use crate::config::storage_dirs::{Identity, Layout};
use crate::error::StartError;

/// Serial number of the first SCM's sub-CA.
const FIRST_SUB_SERIAL: u64 = ozone_security::ca::ROOT_SERIAL + 1;
/// The time in which running clients follow a rotation, or reload a replaced file.
const FOLLOW_MS: u64 = 15_000;
/// The first layout whose servers read [`Oids::Short`].
const SHORT_OIDS_LAYOUT: u32 = 10;

/// Returns the OIDs for a new CA, if `layout` is finalized.
fn allowed_oids(layout: u32) -> Oids {
    match layout >= SHORT_OIDS_LAYOUT {
        true => Oids::Short,
        false => Oids::Long,
    }
}

/// Lifetimes and trust level of issued certificates.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CertificatePolicy {
    /// Lifetime of CA certificates.
    authority: Duration,
    /// Lifetime of server and client certificates.
    server: Duration,
    /// Trust level of requested certificates. Requesters are authenticated only when TLS is on.
    trust_level: TrustLevel,
    /// Those of the sub-CA of a new cluster.
    first_oids: Oids,
}

impl CertificatePolicy {
    pub(crate) fn from_config(config: &Config) -> Result<Self, StartError> {
        let trust_level = match tls_enabled(config)? {
            true => TrustLevel::Authenticated,
            false => TrustLevel::Unauthenticated,
        };
        Ok(Self {
            authority: config.get_duration("hdds.x509.max.duration")?,
            server: config.get_duration("hdds.x509.default.duration")?,
            trust_level,
            first_oids: match u32::try_from(config.get_int("hdds.scm.init.default.layout.version")?)
            {
                Ok(layout @ 1..) => allowed_oids(layout),
                _ => Oids::Short,
            },
        })
    }
}

/// The CAs that this SCM holds keys for.
#[derive(Debug)]
pub(crate) struct Authority {
    sub: CertificateAuthority,
    /// Caches [`Self::root_times`]. A rotation replaces the whole `Authority`.
    root_times: OnceLock<(u64, u64)>,
    /// Whether the whole chain of the sub-CA has short OIDs.
    has_short_oids: bool,
    /// Present only on the SCM that formatted the cluster, or has led its last rotation.
    root: Option<CertificateAuthority>,
    base: PathBuf,
    policy: CertificatePolicy,
}

/// Directories of the CA keys and certificates.
struct Dirs {
    root: PathBuf,
    next_root: PathBuf,
    sub: PathBuf,
}

impl Dirs {
    fn below(base: &Path) -> Self {
        let scm = base.join("scm");
        Self {
            root: scm.join("ca"),
            next_root: scm.join("ca-next"),
            sub: scm.join("sub-ca"),
        }
    }
}

fn fail(dir: &Path) -> impl Fn(CredentialError) -> StartError + '_ {
    move |error| StartError::Authority {
        dir: dir.to_owned(),
        reason: error.to_string(),
    }
}

impl Authority {
    /// Creates the root CA and the sub-CA under `base` unless they exist. Blocking.
    pub(crate) fn create(
        base: &Path,
        identity: &Identity,
        policy: CertificatePolicy,
        now_ms: u64,
    ) -> Result<(), StartError> {
        let dirs = Dirs::below(base);
        let grant = |role, serial| Grant {
            subject: subject(
                role,
                local_hostname(),
                identity.scm_id.to_string(),
                identity,
            ),
            serial,
            now_ms,
            lifetime: policy.authority,
            trust_level: TrustLevel::Authenticated,
        };
        let root = match load(&dirs.root)? {
            Some(root) => root,
            None => {
                let grant = grant(Role::Scm, ozone_security::ca::ROOT_SERIAL);
                let root = CertificateAuthority::create_root(&grant).map_err(fail(&dirs.root))?;
                let saved = root.credentials().save(&dirs.root, Owner::Root);
                saved.map_err(fail(&dirs.root))?;
                root
            }
        };
        if load(&dirs.sub)?.is_none() {
            let sub = root.create_sub(&grant(Role::ScmSub, FIRST_SUB_SERIAL), policy.first_oids);
            let sub = sub.map_err(fail(&dirs.sub))?;
            sub.credentials()
                .save(&dirs.sub, Owner::Other)
                .map_err(fail(&dirs.sub))?;
        }
        Ok(())
    }

    /// Loads the CAs under `base`. Returns `None` if this SCM has no sub-CA. Blocking.
    pub(crate) fn load(base: &Path, policy: CertificatePolicy) -> Result<Option<Self>, StartError> {
        let dirs = Dirs::below(base);
        let root = load(&dirs.root)?;
        Ok(load(&dirs.sub)?.map(|sub| {
            let root = root.filter(|root| is_current(root.credentials(), sub.credentials()));
            Self {
                has_short_oids: sub.credentials().has_short_oids(),
                sub,
                root_times: OnceLock::new(),
                root,
                base: base.to_owned(),
                policy,
            }
        }))
    }

    /// Returns when the signing root and the oldest trusted root were created, in ms since the epoch.
    fn root_times(&self) -> Result<(u64, u64), CredentialError> {
        if let Some(times) = self.root_times.get() {
            return Ok(*times);
        }
        let own = self.sub.credentials();
        let times = (own.summary()?.root_ms, Summary::of(own.root())?.root_ms);
        Ok(*self.root_times.get_or_init(|| times))
    }

    /// Returns the directory and the cluster id of each CA under `base`. Blocking.
    pub(crate) fn clusters(base: &Path) -> Result<Vec<(PathBuf, String)>, StartError> {
        let (dirs, mut found) = (Dirs::below(base), Vec::new());
        for dir in [dirs.root, dirs.sub] {
            let subject =
                load(&dir)?.and_then(|ca| Subject::of_certificate(ca.credentials().certificate()));
            found.extend(subject.map(|subject| (dir, subject.cluster_id)));
        }
        Ok(found)
    }

    /// Returns the serial number of the sub-CA certificate.
    pub(crate) fn serial(&self) -> Result<String, StartError> {
        let own = self.sub.credentials().certificate();
        serial(own).map_err(|error| StartError::Tls(error.to_string()))
    }

    /// Returns the sub-CA and root certificates as PEM.
    pub(crate) fn chain(&self) -> Vec<String> {
        let own = self.sub.credentials();
        let all = std::iter::once(own.certificate()).chain(own.authorities());
        all.map(to_pem).collect()
    }

    /// Whether `credentials` have the present chain of the sub-CA.
    pub(crate) fn has_issued(&self, credentials: &Credentials) -> bool {
        let own = self.sub.credentials();
        credentials.authorities().split_first() == Some((own.certificate(), own.authorities()))
    }

    /// Issues a key and a certificate for this SCM's own listeners.
    pub(crate) fn own_credentials(
        &self,
        identity: &Identity,
        hosts: &[String],
        serial: u64,
        now_ms: u64,
    ) -> Result<Credentials, CredentialError> {
        let host = hosts.first().cloned().unwrap_or_default();
        let subject = subject(Role::Scm, host, identity.scm_id.to_string(), identity);
        let grant = Grant {
            subject,
            serial,
            now_ms,
            lifetime: self.policy.server,
            trust_level: TrustLevel::Authenticated,
        };
        self.sub.issue(&grant, hosts)
    }

    /// Stores the sub-CA of a new SCM under `base`, and returns the id of the primary SCM. Blocking.
    pub(crate) fn save_sub(base: &Path, sub: &Credentials) -> Result<String, StartError> {
        let dir = Dirs::below(base).sub;
        sub.save(&dir, Owner::Other).map_err(fail(&dir))?;
        Ok(primary_of(sub))
    }

    /// Whether the sub-CA was issued to an authenticated SCM, so that TLS accepts its certificates.
    pub(crate) fn is_authenticated(&self) -> bool {
        matches!(
            self.sub.credentials().trust_level(),
            Ok(TrustLevel::Authenticated)
        )
    }
}

/// Whether `root` is that of `sub`, or its successor. An earlier `--init` or a rotation may have left another.
fn is_current(root: &Credentials, sub: &Credentials) -> bool {
    let (Ok(above), Ok(below)) = (root.summary(), sub.summary()) else {
        return false;
    };
    let is_rotated = above.root_ms > 0 && above.subject.cluster_id == below.subject.cluster_id;
    above.root_ms >= below.root_ms && (is_rotated || root.root() == sub.root())
}

/// Returns the id of the SCM that created the newest root CA.
fn primary_of(credentials: &Credentials) -> String {
    let mut above = credentials
        .authorities()
        .iter()
        .filter_map(|it| Summary::of(it).ok());
    above
        .find(|it| it.is_root)
        .map(|root| root.subject.id)
        .unwrap_or_default()
}

fn load(dir: &Path) -> Result<Option<CertificateAuthority>, StartError> {
    let loaded = Credentials::load(dir).map_err(fail(dir))?;
    loaded
        .map(CertificateAuthority::from_credentials)
        .transpose()
        .map_err(fail(dir))
}

fn subject(role: Role, host: String, id: String, identity: &Identity) -> Subject {
    Subject {
        role,
        host,
        id,
        cluster_id: identity.cluster_id.clone(),
    }
}

/// Writes the serial number of the sub-CA to `VERSION`. Blocking.
pub(crate) fn record_serial(
    layout: &Layout,
    policy: CertificatePolicy,
    disk: &dyn Disk,
) -> Result<(), StartError> {
    if let Some(authority) = Authority::load(&layout.authority, policy)? {
        VersionFile::set_extra(
            disk,
            &layout.version,
            "scmCertSerialId",
            &authority.serial()?,
        )?;
    }
    Ok(())
}
