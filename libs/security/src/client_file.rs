//! Renews the certificate in a client's bundle, and reloads the file when another process has replaced it.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};
use std::time::{Duration, SystemTime};

use nix::unistd::{AccessFlags, access};
use ozone_common::supervisor;
use ozone_rpc::channel::ClientIdentity;
use rustls::pki_types::CertificateDer;

use crate::credentials::{CredentialError, Credentials, blocking};
use crate::enrol::renewal_due;
use crate::live::LiveCredentials;
use crate::signer::{SignError, Signer};
use crate::tls::client_config;
use crate::trust::{Follower, UpgradeTurn};

/// Pause between the checks of a running client.
const INTERVAL: Duration = Duration::from_secs(3);
/// A client checks before its first request if the file was neither written nor checked for this long.
const MAX_UNCHECKED: Duration = Duration::from_secs(3600);
/// How long the first request waits for that check.
const MAX_START_DELAY: Duration = Duration::from_secs(3);

/// Replaces the key and the certificate in the bundle at `path`, and returns the new ones.
pub async fn renew(path: PathBuf, signer: &Signer) -> Result<Credentials, SignError> {
    let reading = path.clone();
    let live = blocking(move || LiveCredentials::new(Credentials::load_bundle(&reading)?)).await?;
    let renewed = request(&live, signer).await?;
    Ok(blocking(move || renewed.replace_bundle(&path).map(|()| renewed)).await?)
}

async fn request(live: &Arc<LiveCredentials>, signer: &Signer) -> Result<Credentials, SignError> {
    let identity = ClientIdentity::Tls(client_config(live)?);
    signer.renew(&live.credentials(), identity).await
}

/// Loads a bundle, and keeps the result current until it is dropped. `grace`: how long before its expiry the
/// certificate is renewed. Blocking.
pub fn open(
    path: &Path,
    signer: Signer,
    grace: Duration,
) -> Result<Arc<LiveCredentials>, CredentialError> {
    let failed = |source| CredentialError::Io {
        path: path.to_owned(),
        source,
    };
    let live = LiveCredentials::new(Credentials::load_bundle(path)?)?;
    let mut file = ClientFile {
        path: std::path::absolute(path).map_err(failed)?,
        stored: live.credentials().certificate().clone(),
        follower: Follower::new(&live, &signer)?,
        live: live.for_upkeep(),
        signer,
        grace,
        turn: UpgradeTurn::default(),
        has_failed: false,
    };
    // A short command ends before the first periodic check.
    let checks_first = is_replaceable(path) && (file.is_due()? || claim_check(path));
    let (used, (checking, checked)) = (Arc::downgrade(&live), mpsc::channel::<()>());
    let work = async move {
        if checks_first {
            file.turn = UpgradeTurn::AT_ONCE;
            file.check().await;
        }
        drop(checking);
        loop {
            tokio::time::sleep(INTERVAL).await;
            if used.strong_count() == 0 {
                return;
            }
            file.check().await;
        }
    };
    // The caller may have no runtime, or may be blocking its only thread.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(failed)?;
    supervisor::spawn_thread("certificate", move || runtime.block_on(work)).map_err(failed)?;
    if checks_first {
        let _ = checked.recv_timeout(MAX_START_DELAY);
    }
    Ok(live)
}

fn is_replaceable(path: &Path) -> bool {
    path.canonicalize().is_ok_and(|path| {
        path.parent()
            .is_some_and(|dir| access(dir, AccessFlags::W_OK).is_ok())
    })
}

/// Returns whether a check is overdue, and records it in the file's modification time.
fn claim_check(path: &Path) -> bool {
    let claim = || -> std::io::Result<bool> {
        let file = File::open(path)?;
        let age = file.metadata()?.modified()?.elapsed().unwrap_or_default();
        Ok(age > MAX_UNCHECKED && file.set_modified(SystemTime::now()).is_ok())
    };
    claim().unwrap_or(false)
}

/// It has a thread of its own, so it may block.
struct ClientFile {
    path: PathBuf,
    /// The certificate that was last seen in the file.
    stored: CertificateDer<'static>,
    live: Arc<LiveCredentials>,
    follower: Follower,
    signer: Signer,
    grace: Duration,
    turn: UpgradeTurn,
    has_failed: bool,
}

impl ClientFile {
    async fn check(&mut self) {
        // A host that reaches only OMs and datanodes works until its certificate is due.
        if let Err(error) = self.follower.poll().await {
            tracing::debug!(%error, "cannot update the list of revoked certificates");
        }
        let reloaded = self.reload().map_err(SignError::from);
        let outcome = self.renew_if_due(reloaded.is_ok()).await.and(reloaded);
        if let (Err(error), false) = (&outcome, self.has_failed) {
            tracing::warn!(%error, file = %self.path.display(), "cannot keep the certificate file current: replace it before it expires");
        }
        self.has_failed = outcome.is_err();
    }

    fn is_due(&mut self) -> Result<bool, CredentialError> {
        let (own, now_ms) = (self.live.credentials(), self.signer.clock.wall_ms());
        let is_ending =
            own.summary()?.is_extensible() && renewal_due(&own, self.grace, now_ms)?.is_zero();
        let Signer { clock, rng, .. } = &self.signer;
        let has_turn = self.turn.has_come(&self.live, clock.monotonic(), &**rng);
        Ok(own.expires_ms()? > now_ms && (is_ending || has_turn || self.live.is_outdated()?))
    }

    fn reload(&mut self) -> Result<(), CredentialError> {
        let found = Credentials::load_bundle(&self.path)?;
        if *found.certificate() == self.stored {
            return Ok(());
        }
        let (old, new) = (
            self.live.credentials().summary()?.subject,
            found.summary()?.subject,
        );
        if (old.role, &old.id, &old.cluster_id) != (new.role, &new.id, &new.cluster_id) {
            let reason = format!("it names {new} instead of {old}, which needs a restart");
            return Err(CredentialError::crypto("reload the file", reason));
        }
        self.stored = found.certificate().clone();
        self.live.replace(found)
    }

    /// Writes the file only if it `is_own`: an operator may have removed it, or given it to another identity.
    async fn renew_if_due(&mut self, is_own: bool) -> Result<(), SignError> {
        if !self.is_due()? {
            return Ok(());
        }
        self.live
            .replace(request(&self.live, &self.signer).await?)?;
        let renewed = self.live.credentials();
        if is_own && *Credentials::load_bundle(&self.path)?.certificate() == self.stored {
            renewed.replace_bundle(&self.path)?;
            self.stored = renewed.certificate().clone();
        }
        Ok(())
    }
}
