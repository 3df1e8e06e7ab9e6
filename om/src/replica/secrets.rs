//! Encrypts S3 secrets. SCM supplies the keys, and each OM keeps a copy beside its private key, so either can be lost.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ozone_common::worker::{Next, WorkError, Worker};
use ozone_macros::boxed_async;
use ozone_security::data_keys::{DataKeys, KEY_LEN, is_encrypted};
use parking_lot::RwLock;
use tokio::sync::Mutex;
use tokio_util::sync::CancellationToken;

use crate::error::{OmError, Result, refuse};
use crate::replica::Replica;
use crate::replica::scm_security::ScmSecurity;

/// Interval between exchanges with SCM, and between attempts until one succeeds.
const INTERVAL: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The data keys of this OM.
pub(crate) struct Secrets {
    scm: ScmSecurity,
    keys: RwLock<DataKeys>,
    /// Locked while the file is written.
    dir: Arc<Mutex<PathBuf>>,
}

fn storage(error: impl ToString) -> OmError {
    OmError::Storage(error.to_string())
}

impl Secrets {
    /// Reads the copy of the keys in `dir`.
    pub(crate) async fn open(dir: PathBuf, scm: ScmSecurity) -> Result<Self> {
        let home = dir.clone();
        let keys = ozone_kv::blocking(move || DataKeys::load(&home)).await;
        Ok(Self {
            scm,
            keys: RwLock::new(keys.map_err(storage)?.map_err(storage)?),
            dir: Arc::new(Mutex::new(dir)),
        })
    }

    /// Replaces a ciphertext with its secret. Leaves a secret of an earlier layout as it is.
    pub(crate) async fn decrypt(&self, text: &mut String) -> Result<()> {
        if is_encrypted(text) {
            *text = self.with_keys(|keys| keys.decrypt(text)).await?;
        }
        Ok(())
    }

    /// Calls SCM only if `work` fails with the known keys.
    pub(super) async fn with_keys(
        &self,
        work: impl Fn(&DataKeys) -> Option<String>,
    ) -> Result<String> {
        let attempt = || work(&self.keys.read());
        if let Some(text) = attempt() {
            return Ok(text);
        }
        Box::pin(self.exchange()).await?;
        attempt().ok_or_else(|| {
            refuse::invalid("the key of this S3 secret is lost: restore om/keys/data.keys, or replace the secret")
        })
    }

    async fn exchange(&self) -> Result<()> {
        self.add(None).await
    }

    /// Exchanges the keys with SCM, which appends `new` to them.
    pub(super) async fn add(&self, new: Option<[u8; KEY_LEN]>) -> Result<()> {
        let known = DataKeys::new(self.keys.read().keys().iter().chain(&new));
        let all = self.scm.exchange(&known).await?;
        let dir = self.dir.clone().lock_owned().await;
        if all.keys().len() > self.keys.read().keys().len() {
            let saving = ozone_kv::blocking(move || all.save(&dir).map(|()| (all, dir)));
            let (all, _locked) = saving.await.map_err(storage)?.map_err(storage)?;
            *self.keys.write() = all;
        }
        Ok(())
    }
}

impl Replica {
    pub(crate) fn scm_security(&self) -> &ScmSecurity {
        &self.secrets.scm
    }

    /// Replaces a secret with its ciphertext.
    pub(crate) async fn encrypt_secret(&self, secret: &mut String) -> Result<()> {
        *secret = self
            .secrets
            .with_keys(|keys| keys.encrypt(secret, &*self.rng))
            .await?;
        Ok(())
    }
}

/// Keeps the keys of this OM and of SCM equal.
pub(crate) struct KeyExchange(pub(crate) Arc<Replica>);

#[boxed_async]
impl Worker for KeyExchange {
    fn name(&self) -> String {
        "data-keys".to_owned()
    }

    async fn work(&mut self, gate: &CancellationToken) -> Result<Next, WorkError> {
        match gate.run_until_cancelled(self.0.secrets.exchange()).await {
            Some(Err(error)) => tracing::debug!(%error, "will retry"),
            _ => return Ok(Next::After(INTERVAL)),
        }
        Ok(Next::After(RETRY_INTERVAL))
    }
}
