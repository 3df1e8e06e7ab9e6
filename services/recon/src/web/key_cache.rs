//! Salted digests of the administrators' keys, for a sign-in while no OM leads (docs/design/security.md).

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ozone_proto::monitor::{InspectRequest, KeyReport};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::api::{Result, within_deadline};
use crate::recon::Recon;
use crate::state_file::StateFile;

/// The OM scans its keys for a refresh, so the pause is a multiple of that time, within these limits.
const PAUSE_FACTOR: u32 = 50;
const MIN_PAUSE: Duration = Duration::from_secs(2);
const MAX_PAUSE: Duration = Duration::from_secs(60);

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct CachedKey {
    pub(super) user: String,
    /// The access id, so that all Recons have the same digest. Release 0.5.0 has stored a random one.
    pub(super) salt: String,
    pub(super) digest: String,
    pub(super) signed_out: Option<Vec<u64>>,
    /// Not stored, because it is an unsalted hash.
    #[serde(skip)]
    revision: Option<u64>,
}

pub(super) fn digest(salt: &str, secret: &str) -> String {
    STANDARD.encode(
        Sha256::new()
            .chain_update(salt)
            .chain_update(secret)
            .finalize(),
    )
}

async fn fetch(recon: &Recon, key: &KeyReport) -> Result<Option<CachedKey>> {
    let objects = recon.client().await?.objects();
    let found = objects.accounts().lookup_s3_secret(&key.access_id).await?;
    let salt = key.access_id.clone();
    let is_final = found.records_sign_outs();
    let secret = found.secret_key.filter(|_| found.policy.is_none());
    Ok(secret.map(|secret| CachedKey {
        user: found.user.unwrap_or_else(|| key.access_id.clone()),
        digest: digest(&salt, &secret),
        salt,
        signed_out: is_final.then_some(found.signed_out),
        // The finalization changes no revision.
        revision: is_final.then_some(key.revision),
    }))
}

pub(crate) struct KeyCache {
    file: StateFile,
    /// By access id.
    keys: Mutex<BTreeMap<String, CachedKey>>,
    /// The start of the last successful refresh.
    refreshed: Mutex<Option<Instant>>,
}

impl KeyCache {
    /// Blocks.
    pub(crate) fn open(dir: &Path) -> Self {
        let file = StateFile::new(dir, "administrators.json");
        let keys = Mutex::new(file.load());
        Self {
            file,
            keys,
            refreshed: Mutex::default(),
        }
    }

    /// Returns the key, if an administrator had it at the last refresh.
    pub(super) fn get(&self, access_id: &str) -> Option<CachedKey> {
        self.keys.lock().get(access_id).cloned()
    }

    /// Drops a key that the OM has just called unknown, or not that of an administrator.
    pub(super) fn forget(&self, access_id: &str) {
        self.keys.lock().remove(access_id);
    }

    /// Whether the cache has news of the keys from after `time`.
    pub(super) fn is_newer_than(&self, time: Instant) -> bool {
        self.refreshed.lock().is_some_and(|it| it > time)
    }

    /// Keeps the cache current. Never returns.
    pub(crate) async fn follow(&self, recon: &Recon) {
        let mut saved = self.keys.lock().clone();
        loop {
            let mut pause = self.refresh(recon).await.unwrap_or_else(|error| {
                tracing::debug!(%error, "cannot refresh the keys of administrators");
                MIN_PAUSE
            });
            let current = self.keys.lock().clone();
            if current != saved {
                match self.file.save(current.clone()).await {
                    Ok(()) => saved = current,
                    Err(error) => {
                        tracing::warn!(%error, "cannot store the digests of keys: check ozone.recon.db.dir");
                        pause = MAX_PAUSE;
                    }
                }
            }
            tokio::time::sleep(pause).await;
        }
    }

    /// Returns the time until the next refresh.
    async fn refresh(&self, recon: &Recon) -> Result<Duration> {
        let (mut om, started) = (recon.probe.om_leader(&recon.seen())?, Instant::now());
        let listed = within_deadline(om.list_administrator_keys(InspectRequest {})).await?;
        let pause = (started.elapsed() * PAUSE_FACTOR).clamp(MIN_PAUSE, MAX_PAUSE);
        let mut current = BTreeMap::new();
        for key in listed.keys {
            let known = self.keys.lock().get(&key.access_id).cloned();
            let cached = match known.filter(|it| it.revision == Some(key.revision)) {
                None => fetch(recon, &key).await?,
                unchanged => unchanged,
            };
            current.extend(cached.map(|cached| (key.access_id, cached)));
        }
        *self.keys.lock() = current;
        *self.refreshed.lock() = Some(started);
        Ok(pause)
    }
}
