//! The configured data directories, and the volume that each holds at present.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use ozone_model::DiskClass;
use ozone_proto::hdds::datanode::Result as Code;
use ozone_proto::scm::StorageReport;
use ozone_proto::space::Room;
use parking_lot::Mutex;

use super::Volume;
use crate::error::{OpError, OpResult};

/// One entry of `hdds.datanode.dir`.
#[derive(Debug)]
pub(crate) struct Slot {
    dir: PathBuf,
    /// The volume, or the reason why there is none.
    content: Mutex<Result<Arc<Volume>, String>>,
}

impl Slot {
    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    pub(crate) fn volume(&self) -> Option<Arc<Volume>> {
        self.content.lock().as_ref().ok().cloned()
    }

    pub(crate) fn set_volume(&self, volume: Arc<Volume>) {
        *self.content.lock() = Ok(volume);
    }

    /// Empties the slot. Returns whether the reason is new.
    pub(crate) fn set_failure(&self, reason: String) -> bool {
        let before = std::mem::replace(&mut *self.content.lock(), Err(reason.clone()));
        let is_new = before.err().as_ref() != Some(&reason);
        if is_new {
            tracing::error!(volume = %self.dir.display(), reason, "data directory is out of service");
        }
        is_new
    }

    fn content(&self) -> Result<Arc<Volume>, String> {
        self.content.lock().clone()
    }
}

/// All data directories.
#[derive(Debug)]
pub struct VolumeSet {
    slots: Vec<Arc<Slot>>,
}

impl VolumeSet {
    /// Returns a set of empty slots.
    pub(crate) fn new(dirs: &[PathBuf]) -> Self {
        let slot = |dir: &PathBuf| Slot {
            dir: dir.clone(),
            content: Mutex::new(Err("it has not been opened yet".to_owned())),
        };
        Self {
            slots: dirs.iter().map(slot).map(Arc::new).collect(),
        }
    }

    pub(crate) fn slots(&self) -> &[Arc<Slot>] {
        &self.slots
    }

    /// Iterates over the open volumes, including those that have only just failed.
    pub fn iter(&self) -> impl Iterator<Item = Arc<Volume>> {
        self.slots.iter().filter_map(|slot| slot.volume())
    }

    /// Picks the healthy volume with the most free space, which must be at least `bytes`. A stalled volume is the last
    /// resort.
    pub fn choose(&self, bytes: u64) -> OpResult<Arc<Volume>> {
        self.choose_among(bytes, |_| true)
    }

    /// Like [`Self::choose_among`]. A volume of another class is chosen only if none of `class` has room.
    pub(crate) fn choose_for(
        &self,
        class: DiskClass,
        bytes: u64,
        eligible: impl Fn(&Volume) -> bool,
    ) -> OpResult<Arc<Volume>> {
        let is_own = |it: &Volume| {
            eligible(it)
                && it.class() == class
                && !it.is_stalled()
                && Room::of(&it.report(0)) != Room::Full
        };
        self.choose_among(bytes, is_own)
            .or_else(|_| self.choose_among(bytes, &eligible))
    }

    /// Like [`Self::choose`], among the volumes that are `eligible`.
    pub(crate) fn choose_among(
        &self,
        bytes: u64,
        eligible: impl Fn(&Volume) -> bool,
    ) -> OpResult<Arc<Volume>> {
        let healthy = self
            .iter()
            .filter(|v| v.failure().is_none() && !v.is_draining() && eligible(v));
        let (stalled, working): (Vec<_>, Vec<_>) = healthy.partition(|v| v.is_stalled());
        let best = working.into_iter().max_by_key(|v| v.free_space());
        let best = best.or(stalled.first().cloned());
        let best = best.ok_or_else(|| {
            OpError::new(
                Code::IoException,
                "every data volume of this datanode failed or is drained",
            )
        })?;
        best.check_free_space(bytes)?;
        Ok(best)
    }

    /// Returns the data directories that are out of service, with the reasons.
    pub fn failures(&self) -> Vec<(PathBuf, String)> {
        let failure = |slot: &Arc<Slot>| {
            let reason = slot
                .content()
                .map_or_else(Some, |volume| volume.failure())?;
            Some((slot.dir.clone(), reason))
        };
        self.slots.iter().filter_map(failure).collect()
    }

    /// Returns a report of each directory. `describe` reports an open volume. Blocking.
    pub fn reports(&self, describe: impl Fn(&Arc<Volume>) -> StorageReport) -> Vec<StorageReport> {
        let report = |slot: &Arc<Slot>| match slot.content() {
            Ok(volume) => describe(&volume),
            Err(failure) => StorageReport {
                failure,
                location: slot.dir.display().to_string(),
                failed: true,
                ..StorageReport::default()
            },
        };
        self.slots.iter().map(report).collect()
    }
}
