//! Decides whether the content of a data directory may be used, at startup and whenever a disk is replaced.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use ozone_common::rng::Rng;
use ozone_disk::Disk;
use ozone_kv::BlockCache;
use parking_lot::Mutex;

use super::mount::Mount;
use super::records::{Adoption, Record, Records};
use super::stall::StallLimit;
use super::{Owner, Volume, VolumeSettings, probe};
use crate::error::StartError;
use crate::options::{DatanodeOptions, Settings};
use crate::storage_dirs::{ACCEPT_FILE, VolumeVersion};

/// The present content of a data directory.
pub(crate) struct Candidate {
    pub(crate) mount: Mount,
    /// `None` if the directory is not formatted.
    pub(crate) version: Option<VolumeVersion>,
    /// Whether the directory held this disk the last time.
    pub(crate) is_expected: bool,
    /// Whether the operator has created [`ACCEPT_FILE`].
    pub(crate) is_accepted: bool,
}

pub(crate) struct VolumeOpener {
    disk: Arc<dyn Disk>,
    rng: Arc<dyn Rng>,
    settings: VolumeSettings,
    records: Mutex<Records>,
    is_first_start: bool,
    /// The directory of each open volume, by storage id. RocksDB's lock does not stop one process from opening a
    /// database under two paths.
    claims: Mutex<HashMap<String, Weak<PathBuf>>>,
}

/// Without records, expects the empty directories to be mounted in the same way as a formatted one. If a datanode that
/// has run before has no formatted one, each may be a bare mount point. Returns whether it has run before. Blocking.
fn infer_records(
    disk: &dyn Disk,
    settings: &Settings,
    records: &mut Records,
) -> Result<bool, StartError> {
    let has_run = records.are_lost(disk, &settings.id_dir)?;
    tracing::info!(volumes = ?settings.data_dirs, "no disk is known yet, so the start waits for each");
    let (empty, formatted): (Vec<_>, Vec<_>) = settings
        .data_dirs
        .iter()
        .partition(|dir| matches!(VolumeVersion::read(disk, dir), Ok(None)));
    for dir in empty {
        let here = Mount::of(dir).point;
        let expected = formatted.iter().find_map(|sibling| {
            let own = Mount::of(sibling).point;
            let depth = sibling.strip_prefix(&own).ok()?.components().count();
            (own != here && own.starts_with(&here)).then_some(dir.ancestors().nth(depth)?)
        });
        let own = (has_run && formatted.is_empty()).then_some(dir.as_path());
        if let Some(mount_point) = expected.or(own) {
            records.set(
                disk,
                dir,
                Record {
                    mount_point: mount_point.to_owned(),
                    ..Record::default()
                },
            )?;
        }
    }
    Ok(has_run || !formatted.is_empty())
}

impl VolumeOpener {
    /// Blocking.
    pub(crate) fn new(
        options: &DatanodeOptions,
        settings: &Settings,
        cache: BlockCache,
    ) -> Result<Self, StartError> {
        let disk = &*options.disk;
        let mut records = Records::read(disk, &settings.id_dir)?;
        let is_first_start =
            records.all().is_empty() && !infer_records(disk, settings, &mut records)?;
        Ok(Self {
            disk: options.disk.clone(),
            rng: options.rng.clone(),
            settings: VolumeSettings {
                reserve: settings.reserve,
                ssd_dirs: settings.ssd_dirs.clone(),
                stall: StallLimit {
                    clock: options.clock.clone(),
                    after: options.stall_after,
                },
                cache,
            },
            is_first_start,
            records: Mutex::new(records),
            claims: Mutex::default(),
        })
    }

    fn record(&self, dir: &Path) -> Option<Record> {
        self.records.lock().all().get(dir).cloned()
    }

    /// Reads a data directory without changing it. Fails if it has lost its filesystem. Blocking.
    pub(crate) fn inspect(&self, dir: &Path) -> Result<Candidate, StartError> {
        let (mount, version) = loop {
            let (mount, version) = (Mount::of(dir), VolumeVersion::read(&*self.disk, dir)?);
            if mount == Mount::of(dir) {
                break (mount, version);
            }
        };
        let record = self.record(dir).unwrap_or_default();
        let is_expected = version
            .as_ref()
            .is_some_and(|version| version.storage_id == record.storage_id);
        let is_accepted = self.disk.exists(&dir.join(ACCEPT_FILE)).unwrap_or(false);
        // The mount point of a record without a disk may be a guess.
        let has_returned = is_expected || (version.is_some() && record.storage_id.is_empty());
        if !has_returned && !is_accepted && !mount.point.starts_with(&record.mount_point) {
            return Err(StartError::NotMounted {
                dir: dir.to_owned(),
                mount_point: record.mount_point,
                accept_file: dir.join(ACCEPT_FILE),
            });
        }
        Ok(Candidate {
            mount,
            version,
            is_expected,
            is_accepted,
        })
    }

    /// Like [`Self::inspect`], and checks that the directory is writable and not foreign. Blocking.
    pub(crate) fn admit(&self, dir: &Path, owner: &Owner) -> Result<Candidate, StartError> {
        let found = self.inspect(dir)?;
        if let Some(version) = &found.version {
            version.check(dir, &owner.cluster_id, &owner.datanode)?;
        }
        probe(&*self.disk, dir)?;
        Ok(found)
    }

    /// Like [`Self::admit`], and waits for the disk itself, because the page cache hides one that hangs. Blocking.
    pub(crate) fn reach(&self, dir: &Path, owner: &Owner) -> Result<Candidate, StartError> {
        let found = self.admit(dir, owner)?;
        let synced = self.disk.sync_dir(dir);
        synced.map_err(StartError::io("sync", dir))?;
        Ok(found)
    }

    /// Opens a data directory. An empty directory becomes a new volume. Blocking.
    pub(crate) fn open(&self, dir: &Path, owner: &Owner) -> Result<Volume, StartError> {
        let found = self.admit(dir, owner)?;
        let previous = self.record(dir);
        let is_adopted = found.version.is_none() && (previous.is_some() || !self.is_first_start);
        let previous = previous.unwrap_or_default();
        let version = match found.version {
            Some(version) => version,
            None => Volume::format(&*self.disk, dir, owner, self.rng.uuid())?,
        };
        let claim = self.claim(dir, &version.storage_id)?;
        let (volume, storage_id, before) =
            (dir.display(), &version.storage_id, &previous.storage_id);
        let adoption = if is_adopted {
            tracing::warn!(%volume, storage_id, replaces = before, "adopted an empty directory as a new disk");
            Adoption {
                at_ms: self.settings.stall.clock.wall_ms(),
                replaces: before.clone(),
            }
        } else if found.is_expected || before.is_empty() {
            previous.adoption
        } else {
            tracing::warn!(%volume, storage_id, before, "the directory now holds another disk of this datanode");
            Adoption::default()
        };
        let record = Record {
            storage_id: storage_id.clone(),
            mount_point: found.mount.point,
            adoption: adoption.clone(),
        };
        self.records.lock().set(&*self.disk, dir, record)?;
        if found.is_accepted {
            let path = dir.join(ACCEPT_FILE);
            let removed = self
                .disk
                .remove_file(&path)
                .and_then(|()| self.disk.sync_dir(dir));
            removed.map_err(StartError::io("remove", &path))?;
        }
        Volume::open(&self.disk, claim, version, adoption, &self.settings)
    }

    /// Reserves a storage id until the returned path is dropped.
    fn claim(&self, dir: &Path, storage_id: &str) -> Result<Arc<PathBuf>, StartError> {
        let mut claims = self.claims.lock();
        claims.retain(|_, claim| claim.strong_count() > 0);
        if let Some(other) = claims.get(storage_id).and_then(Weak::upgrade) {
            return Err(StartError::DuplicateVolume {
                dir: dir.to_owned(),
                storage_id: storage_id.to_owned(),
                other: other.to_path_buf(),
            });
        }
        let claim = Arc::new(dir.to_owned());
        claims.insert(storage_id.to_owned(), Arc::downgrade(&claim));
        Ok(claim)
    }

    /// Warns once of each disk that has left the configuration. Call it after opening the volumes. Blocking.
    pub(crate) fn retire_others(&self, configured: &[PathBuf]) -> Result<(), StartError> {
        let mut records = self.records.lock();
        for (dir, mut record) in records.all().clone() {
            let storage_id = std::mem::take(&mut record.storage_id);
            if configured.contains(&dir) || storage_id.is_empty() {
                continue;
            }
            if !self.claims.lock().contains_key(&storage_id) {
                tracing::warn!(volume = %dir.display(), storage_id, "a disk is no longer in hdds.datanode.dir: its replicas count as lost");
            }
            records.set(&*self.disk, &dir, record)?;
        }
        Ok(())
    }
}
