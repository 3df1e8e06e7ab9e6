//! Sends sign-outs to the OM, where the other Recons find them. They wait on disk while no OM leads.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use ozone_model::sign_outs;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::cookie::SignedCookie;
use crate::api::Result;
use crate::recon::Recon;
use crate::state_file::StateFile;

/// Pacing.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct SignOuts {
    file: Arc<tokio::sync::Mutex<StateFile>>,
    /// The sessions whose end the OM has not acknowledged, by access id.
    unsent: Mutex<BTreeMap<String, Vec<u64>>>,
    added: Notify,
}

impl SignOuts {
    /// Blocks.
    pub(crate) fn open(dir: &Path) -> Self {
        let file = StateFile::new(dir, "sign-outs.json");
        Self {
            unsent: Mutex::new(file.load()),
            file: Arc::new(file.into()),
            added: Notify::new(),
        }
    }

    pub(super) fn is_unsent(&self, cookie: &SignedCookie<'_>) -> bool {
        let unsent = self.unsent.lock();
        let of_key = unsent.get(&cookie.access_key);
        of_key.is_some_and(|it| sign_outs::covers(it, cookie.session))
    }

    /// Ends the session of a verified cookie.
    pub(super) async fn add(&self, cookie: &SignedCookie<'_>) {
        let key = cookie.access_key.clone();
        sign_outs::add(self.unsent.lock().entry(key).or_default(), cookie.session);
        self.added.notify_one();
        self.save().await;
    }

    /// Sends the sign-outs as they arrive. Never returns.
    pub(crate) async fn deliver(&self, recon: &Recon) {
        loop {
            while let Err(error) = self.send(recon).await {
                tracing::debug!(%error, "cannot record a sign-out: will retry");
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
            self.added.notified().await;
        }
    }

    /// Returns once the OM has all earlier sign-outs.
    pub(super) async fn send(&self, recon: &Recon) -> Result<()> {
        let unsent = self.unsent.lock().clone();
        for (key, sessions) in unsent {
            let objects = recon.client().await?.objects();
            for session in &sessions {
                objects.accounts().sign_out(&key, *session).await?;
            }
            self.unsent
                .lock()
                .retain(|id, now| *id != key || *now != sessions);
            self.save().await;
        }
        Ok(())
    }

    async fn save(&self) {
        let file = self.file.clone().lock_owned().await;
        let unsent = self.unsent.lock().clone();
        // In its own task, so that a cancelled request keeps the lock until the write has ended.
        if let Ok(Err(error)) = tokio::spawn(async move { file.save(unsent).await }).await {
            tracing::warn!(%error, "cannot store the sign-outs: check ozone.recon.db.dir");
        }
    }
}
