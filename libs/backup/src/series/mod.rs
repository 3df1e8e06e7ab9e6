//! The backups of one member. Each is a manifest that lists its files as chunks, which are named by their content.
//!
//! Invariant: a manifest is written after its chunks and deleted before them, so a crash leaves only unused chunks.

mod databases;
mod read;
#[cfg(test)]
mod tests;
mod write;

use std::cmp::Ordering;
use std::collections::HashSet;
use std::path::Path;
use std::sync::Arc;

use ozone_disk::TMP_SUFFIX;
use ozone_proto::backup::{BackupFile, BackupInfo, Manifest};
use prost::Message;
use tokio_util::sync::CancellationToken;

pub use self::databases::Inspection;
use crate::cipher::Cipher;
use crate::error::{BackupError, Result};
use crate::store::Store;

const MANIFESTS: &str = "manifests";
const CHUNKS: &str = "chunks";
/// Has an object for each chunk that has failed a verification. The next backup that needs the chunk writes it again.
const CORRUPT: &str = "corrupt";
/// An object with the cluster id and the time of the last backup. It is not encrypted, because it outlives the key.
const LABEL: &str = "label";

/// One stored backup.
#[derive(Debug, Clone)]
pub struct Backup {
    pub info: BackupInfo,
    sequence: u64,
    files: Vec<BackupFile>,
    /// The chunks that have just failed a verification.
    corrupt: Vec<String>,
    /// The id of a later backup with a revocation that this one lacks. Only [`Location::select`](crate::Location::select) sets it.
    revoked_in: Option<String>,
}

impl Backup {
    /// Returns the intact backup with the most changes in the last epoch before its own. The step back in time has
    /// lost those changes, so no later backup replaces it.
    pub(crate) fn before_epoch<'a>(
        &self,
        all: impl IntoIterator<Item = &'a Self>,
    ) -> Option<&'a Self> {
        all.into_iter()
            .filter(|it| it.info.damage.is_empty() && it.info.epoch < self.info.epoch)
            .max_by_key(|it| it.recency())
    }

    /// Orders the backups of a service. Time comes last: clocks differ, and an abandoned member may still take backups.
    pub(crate) fn recency(&self) -> (u64, u64, u64) {
        (self.info.epoch, self.info.index, self.info.created_ms)
    }

    /// Looks for a later revocation among `all` backups of a place, including the damaged ones.
    pub(crate) fn compare_revocations(&mut self, all: &[BackupInfo]) {
        let own = &self.info;
        let has_later = |other: &&BackupInfo| {
            let is_later = match other.epoch.cmp(&own.epoch) {
                Ordering::Less => false,
                Ordering::Equal => other.revoked_index > own.index,
                // The indexes of two epochs have no order.
                Ordering::Greater => ![0, own.revoked_index].contains(&other.revoked_index),
            };
            is_later && (&other.service, &other.cluster_id) == (&own.service, &own.cluster_id)
        };
        let newest = all.iter().filter(has_later);
        let newest = newest.max_by_key(|it| (it.epoch, it.index));
        self.revoked_in = newest.map(|it| it.id.clone());
    }

    /// Refuses a selected backup whose restore is known to give someone a revoked access back.
    pub fn check_revocations(&self) -> Result<()> {
        let Some(later) = &self.revoked_in else {
            return Ok(());
        };
        Err(BackupError::Invalid(format!(
            "backup {} lacks revocations that backup {later} has, so deleted access keys, disabled users or removed \
             permissions, issuers or webhooks would work again: restore that backup, or add --undo-revocations and repeat \
             them from the audit log before clients reconnect",
            self.info.id
        )))
    }

    fn chunks(&self) -> impl Iterator<Item = &String> {
        self.files.iter().flat_map(|file| &file.chunks)
    }

    /// Whether it has a file below `folder`.
    pub(crate) fn has_folder(&self, folder: &str) -> bool {
        self.files_in(folder).next().is_some()
    }

    /// Returns the files below `folder`, with their paths in it.
    fn files_in(&self, folder: &str) -> impl Iterator<Item = (&Path, &BackupFile)> {
        let files = self.files.iter();
        files.filter_map(move |it| Some((Path::new(&it.name).strip_prefix(folder).ok()?, it)))
    }
}

/// The backups of one member under one key. All calls block.
#[derive(Clone)]
pub struct Series {
    name: String,
    store: Arc<dyn Store>,
    cipher: Arc<Cipher>,
    stop: CancellationToken,
}

impl Series {
    pub(crate) fn new(
        name: String,
        store: Arc<dyn Store>,
        cipher: Arc<Cipher>,
        stop: CancellationToken,
    ) -> Self {
        Self {
            name,
            store,
            cipher,
            stop,
        }
    }

    /// Returns `om` or `scm`.
    pub fn service(&self) -> &str {
        self.name.split('_').next().unwrap_or_default()
    }

    /// Returns the backups, oldest first, with the damage that shows without reading chunks.
    pub fn list(&self) -> Result<Vec<Backup>> {
        let mut backups = Vec::new();
        for id in self.names(MANIFESTS)? {
            if !id.ends_with(TMP_SUFFIX) {
                backups.push(self.manifest(id)?);
            }
        }
        backups.sort_by_key(|backup| backup.sequence);
        let usable = self.usable_chunks()?;
        self.note_damage(&mut backups, |chunk| !usable.contains(chunk));
        Ok(backups)
    }

    /// Returns the time of the last backup in ms, if the label is readable and names this cluster.
    pub(crate) fn last_written_by(&self, cluster_id: &str) -> Option<u64> {
        let label = self.store.get(&format!("{}/{LABEL}", self.name)).ok()??;
        let (cluster, time_ms) = std::str::from_utf8(&label).ok()?.rsplit_once(' ')?;
        time_ms.parse().ok().filter(|_| cluster == cluster_id)
    }

    fn note_damage(&self, backups: &mut [Backup], is_bad: impl Fn(&String) -> bool) {
        for backup in backups {
            let bad = backup.chunks().find(|chunk| is_bad(chunk)).cloned();
            if let Some(chunk) = bad {
                backup.info.damage = self.damaged(CHUNKS, &chunk).to_string();
            }
        }
    }

    fn manifest(&self, id: String) -> Result<Backup> {
        let stored = self.get(MANIFESTS, &id)?;
        let manifest = stored
            .and_then(|bytes| Manifest::decode(&bytes[..]).ok())
            .unwrap_or_default();
        let info = manifest.info.unwrap_or_else(|| BackupInfo {
            service: self.service().to_owned(),
            damage: self.damaged(MANIFESTS, &id).to_string(),
            id,
            ..BackupInfo::default()
        });
        Ok(Backup {
            info,
            sequence: manifest.sequence,
            files: manifest.files,
            corrupt: Vec::new(),
            revoked_in: None,
        })
    }

    fn usable_chunks(&self) -> Result<HashSet<String>> {
        Ok(&self.names(CHUNKS)? - &self.names(CORRUPT)?)
    }

    fn object(&self, folder: &str, name: &str) -> String {
        format!("{}/{folder}/{name}", self.name)
    }

    fn damaged(&self, folder: &str, name: &str) -> BackupError {
        BackupError::Damaged(self.object(folder, name))
    }

    fn names(&self, folder: &str) -> Result<HashSet<String>> {
        Ok(self
            .store
            .list(&self.object(folder, ""))?
            .into_iter()
            .collect())
    }

    fn check_running(&self) -> Result<()> {
        match self.stop.is_cancelled() {
            true => Err(BackupError::Stopped),
            false => Ok(()),
        }
    }

    /// Returns `None` if the object is missing or corrupt.
    fn get(&self, folder: &str, name: &str) -> Result<Option<Vec<u8>>> {
        self.check_running()?;
        let object = self.object(folder, name);
        Ok(self
            .store
            .get(&object)?
            .and_then(|stored| self.cipher.open(&object, stored)))
    }

    fn put(&self, folder: &str, name: &str, content: Vec<u8>) -> Result<()> {
        let object = self.object(folder, name);
        self.store.put(&object, self.cipher.seal(&object, content)?)
    }
}
