//! The unwrapped keys of encryption at rest, which exist only in memory (docs/design/security.md).

pub(crate) mod extents;
mod master;
pub(crate) mod shared_windows;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ozone_common::worker::{Next, WorkError, Worker};
use ozone_config::Config;
use ozone_kv::Keys;
use ozone_macros::boxed_async;
use ozone_om_schema::NamedKeyId;
use ozone_proto::encryption::{KeyStatus, MasterKeySource, NamedKey, WrappingKey};
use ozone_proto::om::Status;
use parking_lot::RwLock;
use tokio_util::sync::CancellationToken;

use self::master::{MasterKeys, refusal};
use crate::error::{OmError, Result};
use crate::replica::Replica;
use crate::store::rows::Rows;
use crate::tables;

/// Named keys in a cluster.
pub(crate) const MAX_KEYS: usize = 1000;
/// After this time a key is unwrapped again, so that the withdrawal of a master key takes effect.
const MAX_AGE: Duration = Duration::from_secs(60);
/// For this time after a failure of the KMS, only [`KeyCheck`] calls it again, and requests fail at once.
const FAILURE_AGE: Duration = Duration::from_secs(30);
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) struct Keyring {
    master: MasterKeys,
    default_name: String,
    /// By check value: after a restore, a name can stand for another key.
    attempts: RwLock<BTreeMap<u64, Attempt>>,
}

/// The last attempt to unwrap a key.
#[derive(Default)]
struct Attempt {
    at: Duration,
    /// Outlasts a transient failure.
    key: Option<WrappingKey>,
    is_local: bool,
    status: KeyStatus,
}

fn describe(row: &NamedKey) -> KeyStatus {
    let master_key = match (&row.envelope, row.source()) {
        (Some(envelope), _) => format!("KMS {}", envelope.version),
        (None, MasterKeySource::File) => "file".to_owned(),
        (None, _) => "cluster".to_owned(),
    };
    KeyStatus {
        name: row.name.clone(),
        master_key,
        wrapped_ms: row.wrapped_ms,
        problem: String::new(),
        users: row.users.clone(),
    }
}

impl Keyring {
    pub(crate) fn from_config(config: &Config) -> Result<Self> {
        Ok(Self {
            master: MasterKeys::from_config(config)?,
            default_name: config
                .get("ozone.om.encryption.default.key")
                .unwrap_or_default()
                .to_owned(),
            attempts: RwLock::default(),
        })
    }

    /// Fails if a file of master keys is configured but unusable.
    pub(crate) async fn check_file(&self) -> Result<()> {
        self.master.check_file().await
    }

    pub(crate) fn name_or_default<'a>(&'a self, name: &'a str) -> &'a str {
        if name.is_empty() {
            &self.default_name
        } else {
            name
        }
    }

    pub(crate) fn creates_on_demand(&self, name: &str) -> bool {
        name == self.default_name || self.master.source() == MasterKeySource::Kms
    }

    pub(crate) fn status(&self, row: &NamedKey) -> KeyStatus {
        let attempts = self.attempts.read();
        let last = attempts
            .get(&row.check)
            .filter(|it| it.status.wrapped_ms == row.wrapped_ms);
        last.map_or_else(
            || describe(row),
            |it| KeyStatus {
                users: row.users.clone(),
                ..it.status.clone()
            },
        )
    }

    pub(crate) fn unavailable(&self) -> Vec<KeyStatus> {
        let attempts = self.attempts.read();
        attempts
            .values()
            .map(|it| &it.status)
            .filter(|it| !it.problem.is_empty())
            .cloned()
            .collect()
    }

    /// Counts the keys whose master key the cluster stores itself.
    pub(crate) fn locally_wrapped(&self) -> u64 {
        self.attempts
            .read()
            .values()
            .filter(|it| it.is_local)
            .count() as u64
    }

    fn cached(&self, row: &NamedKey, now: Duration) -> Option<Result<WrappingKey>> {
        let attempts = self.attempts.read();
        let Attempt {
            at, key, status, ..
        } = attempts.get(&row.check)?;
        let is_failing = row.source() == MasterKeySource::Kms
            && status.wrapped_ms == row.wrapped_ms
            && now < *at + FAILURE_AGE;
        match key {
            Some(key) => Some(Ok(*key)),
            None if is_failing => Some(Err(refusal(
                Status::MasterKeyUnavailable,
                &row.name,
                &status.problem,
            ))),
            None => None,
        }
    }

    fn is_fresh(&self, row: &NamedKey, now: Duration) -> bool {
        let attempts = self.attempts.read();
        attempts
            .get(&row.check)
            .is_some_and(|it| now < it.at + MAX_AGE && it.status == describe(row))
    }
}

pub(crate) fn stored_keys(rows: &impl Rows) -> Result<Vec<NamedKey>> {
    let found = tables::NAMED_KEY.scan(rows, &Keys::all(), MAX_KEYS)?;
    Ok(found.into_iter().map(|(_, row)| row).collect())
}

impl Replica {
    pub(crate) async fn named_keys(&self) -> Result<Vec<NamedKey>> {
        self.read(|store| stored_keys(&store.view())).await
    }

    /// Returns a named key, if it exists. Fails with `MASTER_KEY_UNAVAILABLE`.
    pub(crate) async fn find_key(&self, id: u64) -> Result<Option<WrappingKey>> {
        let row = self.read_cached(move |rows| tables::NAMED_KEY.get(rows, &NamedKeyId::new(id)));
        let Some(row) = row.await? else {
            return Ok(None);
        };
        match self.keyring.cached(&row, self.now()) {
            Some(outcome) => outcome.map(Some),
            None => Box::pin(self.load_key(&row)).await.map(Some),
        }
    }

    /// Like [`find_key`](Self::find_key), for a key that must exist.
    pub(crate) async fn wrapping_key(&self, id: u64) -> Result<WrappingKey> {
        let unknown = || {
            OmError::refused(
                Status::BucketEncryptionKeyNotFound,
                format!("no encryption key has the id {id:x}"),
            )
        };
        self.find_key(id).await?.ok_or_else(unknown)
    }

    /// Returns those of the keys that this OM can unwrap.
    pub(crate) async fn available_keys(&self, ids: &BTreeSet<u64>) -> BTreeMap<u64, WrappingKey> {
        let mut keys = BTreeMap::new();
        for &id in ids {
            if let Ok(Some(key)) = self.find_key(id).await {
                keys.insert(id, key);
            }
        }
        keys
    }

    /// Whether the cluster stores all master keys itself, so that none can be withdrawn.
    pub(crate) async fn owns_master_keys(&self) -> Result<bool> {
        let is_local = |row: &NamedKey| row.source() == MasterKeySource::Cluster;
        Ok(self.keyring.master.source() == MasterKeySource::Cluster
            && self.keyring.unavailable().is_empty()
            && self.named_keys().await?.iter().all(is_local))
    }

    async fn load_key(&self, row: &NamedKey) -> Result<WrappingKey> {
        let outcome = self.unwrap_key(row).await;
        let mut attempts = self.keyring.attempts.write();
        let attempt = attempts.entry(row.check).or_default();
        (attempt.at, attempt.status) = (self.now(), describe(row));
        attempt.is_local = row.source() == MasterKeySource::Cluster;
        match outcome {
            Ok(key) => Ok(*attempt.key.insert(key)),
            Err(error) => {
                attempt.key.take_if(|_| !error.is_transient());
                attempt.status.problem = error.to_string();
                Err(refusal(error.status(), &row.name, &error))
            }
        }
    }
}

/// Unwraps all keys on every member, so that the doctor knows of a missing master key before a failover needs it.
pub(crate) struct KeyCheck(pub(crate) Arc<Replica>);

impl KeyCheck {
    async fn check_all(&self) -> Result<()> {
        let (replica, rows) = (&self.0, self.0.named_keys().await?);
        let keyring = &replica.keyring;
        keyring
            .attempts
            .write()
            .retain(|check, _| rows.iter().any(|row| row.check == *check));
        for row in &rows {
            if !keyring.is_fresh(row, replica.now())
                && let Err(error) = replica.load_key(row).await
            {
                tracing::debug!(%error, "will retry");
            }
        }
        Ok(())
    }
}

#[boxed_async]
impl Worker for KeyCheck {
    fn name(&self) -> String {
        "encryption-keys".to_owned()
    }

    async fn work(&mut self, gate: &CancellationToken) -> Result<Next, WorkError> {
        if let Some(Err(error)) = gate.run_until_cancelled(self.check_all()).await {
            tracing::debug!(%error, "cannot list the encryption keys: will retry");
        }
        Ok(Next::After(CHECK_INTERVAL))
    }
}
