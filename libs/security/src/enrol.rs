//! Certificate enrolment and renewal for servers.
//!
//! A server authenticates its first request with a join bundle (`ozone admin cert join`), and each renewal with its
//! current certificate. The private key never leaves the machine. Servers also request certificates while security is
//! off, so that the directory layout is the same. These certificates are marked as unauthenticated
//! ([`crate::ca::TrustLevel`]) and are replaced once security is on.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ozone_common::supervisor;
use ozone_common::worker::{Next, WorkError, Worker};
use ozone_macros::boxed_async;
use ozone_rpc::channel::ClientIdentity;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::ca::TrustLevel;
use crate::chain::{parse, serial};
use crate::credentials::{CredentialError, Credentials, Owner, blocking};
use crate::hosts::{canonical, certified_hosts};
use crate::identity::Subject;
use crate::live::LiveCredentials;
use crate::settings::{JOIN_FILE, SecuritySettings};
use crate::signer::{CertificateSpec, SignError, Signer};
use crate::summary::Summary;
use crate::tls::{Transport, client_config};
use crate::trust::{Follower, SERVER_INTERVAL, UpgradeTurn, load_copy};

/// Maximum interval between expiry checks.
const MAX_CHECK_INTERVAL: Duration = Duration::from_secs(24 * 3600);
/// The renewal grace period is at most the certificate's lifetime divided by this.
const RENEWAL_DIVISOR: u32 = 3;

/// A server could not obtain a certificate.
#[derive(Debug, thiserror::Error)]
pub enum EnrolError {
    /// Security is on, but the server has neither a valid certificate nor a join bundle.
    #[error(
        "security is on (ozone.security.enabled), {} holds no valid certificate for this server, and \
         {JOIN_FILE} is not set: set it to a file created by `ozone admin cert join` on an SCM \
         host", dir.display()
    )]
    NoCredentials {
        /// The credentials directory.
        dir: PathBuf,
    },
    /// The request to SCM failed.
    #[error(transparent)]
    Sign(#[from] SignError),
    /// The credentials cannot be read, written or used.
    #[error(transparent)]
    Credentials(#[from] CredentialError),
    /// The issued certificate chains to a root that this server does not trust.
    #[error("SCM issued a certificate with a different root CA than {proof}")]
    OtherRoot {
        /// The credentials that authenticated the request.
        proof: String,
    },
    /// The serial number could not be persisted.
    #[error("cannot record the certificate's serial number: {0}")]
    RecordSerial(WorkError),
    /// The process is shutting down.
    #[error("the process is shutting down")]
    ShuttingDown,
}

impl EnrolError {
    /// Whether a retry may succeed without operator action.
    pub fn is_transient(&self) -> bool {
        matches!(self, Self::Sign(SignError::Unavailable(_)))
    }
}

/// Callback that persists a certificate's serial number with the server's identity. May block.
pub type RecordSerial = Box<dyn Fn(&str) -> Result<(), WorkError> + Send + Sync>;

/// Obtains certificates for one server.
pub struct Enrolment {
    /// The security configuration.
    pub settings: SecuritySettings,
    /// The server's role, id and host names.
    pub wanted: CertificateSpec,
    /// Holds `keys` and `certs`.
    pub dir: PathBuf,
    /// The client of SCM's CA.
    pub signer: Signer,
    /// Called with each new certificate's serial number.
    pub record: RecordSerial,
}

impl Enrolment {
    /// Returns the server's transport and a renewal worker, which the caller must spawn. With security on, obtains a
    /// certificate first.
    pub async fn start(self) -> Result<(Transport, RenewalWorker), EnrolError> {
        let (enrolment, stop) = (Arc::new(self), CancellationToken::new());
        let _follower = stop.clone().drop_guard();
        if !enrolment.settings.tls {
            let live = None;
            return Ok((
                Transport::plaintext(),
                RenewalWorker {
                    enrolment,
                    live,
                    turn: UpgradeTurn::default(),
                    _follower,
                },
            ));
        }
        let live = LiveCredentials::new(enrolment.obtain().await?)?;
        let transport = Transport::tls(&live)?;
        let follower = Follower::new(&live, &enrolment.signer)?;
        let dir = enrolment.dir.clone();
        load_copy(&live, &dir, enrolment.signer.clock.wall_ms()).await?;
        supervisor::spawn(
            "trust-follower",
            stop.run_until_cancelled_owned(follower.run(dir)),
        );
        let live = Some(live);
        Ok((
            transport,
            RenewalWorker {
                enrolment,
                live,
                turn: UpgradeTurn::default(),
                _follower,
            },
        ))
    }

    /// Returns the stored credentials if they are usable and name this server's hosts, or else requests new ones.
    pub async fn obtain(self: &Arc<Self>) -> Result<Credentials, EnrolError> {
        let Some(found) = self.on_disk().await? else {
            return self.renew(None, &self.wanted).await;
        };
        if !self.has_moved(&found)? {
            return Ok(found);
        }
        match self.renew_moved(&LiveCredentials::new(found)?).await {
            Ok(renewed) => Ok(renewed),
            Err(error) => {
                // Callers may use only the names that have stayed. The renewal worker tries again.
                tracing::error!(%error, hosts = ?self.wanted.hosts, "the certificate lacks a host of this server");
                self.on_disk().await?.ok_or(error)
            }
        }
    }

    /// Whether the server has a host that its certificate lacks.
    fn has_moved(&self, current: &Credentials) -> Result<bool, EnrolError> {
        let held = certified_hosts(current.certificate())?;
        Ok(self.settings.tls
            && self
                .wanted
                .hosts
                .iter()
                .any(|host| !held.contains(&canonical(host))))
    }

    /// Obtains a certificate for new hosts. Those that SCM cannot verify need the join bundle.
    async fn renew_moved(
        self: &Arc<Self>,
        current: &Arc<LiveCredentials>,
    ) -> Result<Credentials, EnrolError> {
        match self.renew(Some(current), &self.wanted).await {
            Err(refusal @ EnrolError::Sign(SignError::Refused(_))) => {
                self.renew(None, &self.wanted).await.or(Err(refusal))
            }
            renewed => renewed,
        }
    }

    /// Returns the identity for calls to SCM: the stored certificate, or else the join bundle.
    pub async fn identity(self: &Arc<Self>) -> Result<ClientIdentity, EnrolError> {
        if !self.settings.tls {
            return Ok(ClientIdentity::Plaintext);
        }
        let live = match self.on_disk().await? {
            Some(found) => LiveCredentials::new(found)?,
            None => self.join().await?,
        };
        Ok(ClientIdentity::Tls(client_config(&live)?))
    }

    /// Loads the stored credentials, if they are usable.
    async fn on_disk(self: &Arc<Self>) -> Result<Option<Credentials>, EnrolError> {
        let enrolment = self.clone();
        let found = blocking(move || Credentials::load(&enrolment.dir)).await?;
        match found {
            Some(found) if self.is_usable(&found)? && !self.is_retired(&found).await? => {
                Ok(Some(found))
            }
            _ => Ok(None),
        }
    }

    /// Whether the join bundle shows that the cluster has finished a rotation since, as after a restore.
    async fn is_retired(self: &Arc<Self>, found: &Credentials) -> Result<bool, EnrolError> {
        let Ok(bundle) = self.join().await else {
            return Ok(false);
        };
        let (root, own) = (Summary::of(bundle.credentials().root())?, found.summary()?);
        Ok(root.subject.cluster_id == own.subject.cluster_id && root.root_ms > own.root_ms)
    }

    fn is_usable(&self, found: &Credentials) -> Result<bool, EnrolError> {
        let owner = Subject::of_certificate(found.certificate());
        let own =
            owner.is_some_and(|owner| owner.role == self.wanted.role && owner.id == self.wanted.id);
        let trusted = !self.settings.tls || found.trust_level()? == TrustLevel::Authenticated;
        let now_ms = self.signer.clock.wall_ms();
        Ok(own && trusted && found.expires_ms()? > now_ms)
    }

    /// Obtains and stores a new key and certificate. Authenticates with `current` or the join bundle.
    async fn renew(
        self: &Arc<Self>,
        current: Option<&Arc<LiveCredentials>>,
        wanted: &CertificateSpec,
    ) -> Result<Credentials, EnrolError> {
        let proof = match (self.settings.tls, current) {
            (false, _) => None,
            (true, Some(live)) if self.is_usable(&live.credentials())? => Some(live.clone()),
            (true, _) => Some(self.join().await?),
        };
        let identity = match &proof {
            Some(live) => ClientIdentity::Tls(client_config(live)?),
            None => ClientIdentity::Plaintext,
        };
        let issued = self.signer.sign(wanted, identity).await?;
        if let Some(proof) = proof.map(|proof| proof.credentials())
            && !shares_root(&issued, &proof)?
        {
            let proof = format!("{proof:?}");
            return Err(EnrolError::OtherRoot { proof });
        }
        let enrolment = self.clone();
        blocking(move || {
            issued.save(&enrolment.dir, Owner::Other)?;
            let serial = serial(issued.certificate())?;
            tracing::info!(serial, dir = %enrolment.dir.display(), "stored a new certificate");
            Ok((enrolment.record)(&serial).map(|()| issued))
        })
        .await?
        .map_err(EnrolError::RecordSerial)
    }

    /// Loads the join bundle.
    async fn join(&self) -> Result<Arc<LiveCredentials>, EnrolError> {
        let path = self.settings.join.clone();
        let path = path.ok_or_else(|| EnrolError::NoCredentials {
            dir: self.dir.clone(),
        })?;
        Ok(blocking(move || LiveCredentials::new(Credentials::load_bundle(&path)?)).await?)
    }
}

/// Whether the chains have the key of a CA in common. Their last certificates differ at the end of a rotation.
fn shares_root(one: &Credentials, other: &Credentials) -> Result<bool, CredentialError> {
    let keys = |of: &Credentials| -> Result<Vec<Vec<u8>>, CredentialError> {
        of.authorities()
            .iter()
            .map(|it| Ok(parse(it)?.public_key().raw.to_vec()))
            .collect()
    };
    let known = keys(other)?;
    Ok(keys(one)?.iter().any(|key| known.contains(key)))
}

/// Returns the time until `current` is due for renewal, capped at one day.
pub fn renewal_due(
    current: &Credentials,
    grace: Duration,
    now_ms: u64,
) -> Result<Duration, CredentialError> {
    let grace = grace.min(current.lifetime()? / RENEWAL_DIVISOR);
    let end = Duration::from_millis(current.expires_ms()?);
    let now = Duration::from_millis(now_ms);
    let due = end.saturating_sub(grace).saturating_sub(now);
    Ok(due.min(MAX_CHECK_INTERVAL))
}

/// The worker that renews a server's certificate before it expires or when it lacks a host, or obtains a missing one.
pub struct RenewalWorker {
    enrolment: Arc<Enrolment>,
    live: Option<Arc<LiveCredentials>>,
    turn: UpgradeTurn,
    /// Stops the task that polls the trust list, which a failing renewal must not delay.
    _follower: DropGuard,
}

impl RenewalWorker {
    async fn renew(&self, is_due: bool) -> Result<Credentials, EnrolError> {
        let mut wanted = self.enrolment.wanted.clone();
        if let Some(live) = &self.live
            && self.enrolment.has_moved(&live.credentials())?
        {
            let renewed = self.enrolment.renew_moved(live).await;
            if renewed.is_ok() || !is_due {
                return renewed;
            }
            // A refused host must not let the certificate expire.
            let held = certified_hosts(live.credentials().certificate())?;
            wanted.hosts = held.into_iter().collect();
        }
        self.enrolment.renew(self.live.as_ref(), &wanted).await
    }

    async fn current(&self) -> Result<Option<Arc<Credentials>>, EnrolError> {
        match &self.live {
            Some(live) => Ok(Some(live.credentials())),
            None => Ok(self.enrolment.on_disk().await?.map(Arc::new)),
        }
    }
}

#[boxed_async]
impl Worker for RenewalWorker {
    fn name(&self) -> String {
        "certificate".to_owned()
    }

    async fn work(&mut self, gate: &CancellationToken) -> Result<Next, WorkError> {
        let mut is_due = true;
        if let Some(current) = self.current().await? {
            let Enrolment {
                settings, signer, ..
            } = &*self.enrolment;
            let mut due = renewal_due(&current, settings.renew_grace, signer.clock.wall_ms())?;
            is_due = due.is_zero();
            if let Some(live) = &self.live {
                let now = signer.clock.monotonic();
                is_due |= live.is_outdated()? || self.turn.has_come(live, now, &*signer.rng);
                due = due.min(SERVER_INTERVAL);
            }
            if !is_due && !self.enrolment.has_moved(&current)? {
                return Ok(Next::After(due));
            }
        }
        let renewed = tokio::select! {
            // Shutdown must not wait for a slow or unreachable SCM.
            () = gate.cancelled() => return Ok(Next::Done),
            renewed = self.renew(is_due) => renewed?,
        };
        if let Some(live) = &self.live {
            live.replace(renewed)?;
        }
        Ok(Next::After(SERVER_INTERVAL))
    }
}
