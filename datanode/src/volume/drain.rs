//! The mark of a volume that takes no containers, and whose containers move to the others.
//!
//! An operator pulls a disk as soon as it is reported as drained. So the report counts more than the containers in service: the
//! original of a move that a client still reads, a duplicate, and an import that began before the mark.

use std::sync::Arc;

use ozone_disk::replace_file;
use ozone_proto::scm::DiskDrain;

use super::Volume;
use crate::error::{OpError, OpResult};
use crate::storage_dirs::HDDS;

/// In [`HDDS`], so that the mark leaves with the disk.
pub(super) const DRAIN_FILE: &str = "draining";

/// Stands for one replica that is on a volume, or on its way there. The volume is not drained while one exists.
#[derive(Debug)]
pub(crate) struct Occupant {
    _counted: Arc<()>,
}

impl Volume {
    /// Counts a replica that is already on the disk.
    pub(crate) fn occupy(&self) -> Occupant {
        Occupant {
            _counted: self.occupants.clone(),
        }
    }

    /// Counts a new replica, before its first write. Returns `None` if the volume is draining.
    pub(crate) fn admit(&self) -> Option<Occupant> {
        let drain = self.drain.lock();
        drain.is_none().then(|| self.occupy())
    }

    /// Returns the progress of a drain. Does no I/O.
    pub(super) fn drain_report(&self) -> Option<DiskDrain> {
        let obstacle = self.drain.lock().clone()?;
        Some(DiskDrain {
            containers: Arc::strong_count(&self.occupants) as u64 - 1,
            obstacle,
        })
    }

    pub(crate) fn is_draining(&self) -> bool {
        self.drain.lock().is_some()
    }

    /// Sets or removes the mark durably. Blocking.
    pub(crate) fn set_draining(&self, on: bool) -> OpResult<()> {
        if on == self.is_draining() {
            return Ok(());
        }
        let dir = self.dir.join(HDDS);
        let path = dir.join(DRAIN_FILE);
        let written = match on {
            true => replace_file(&*self.disk, &path, b""),
            false => self
                .disk
                .remove_file(&path)
                .and_then(|()| self.disk.sync_dir(&dir)),
        };
        written.map_err(|error| OpError::io("change", &path, &error))?;
        *self.drain.lock() = on.then(String::new);
        Ok(())
    }

    /// Records why a container cannot leave, or with an empty text that nothing has failed.
    pub(crate) fn set_drain_obstacle(&self, text: String) {
        if let Some(obstacle) = &mut *self.drain.lock() {
            *obstacle = text;
        }
    }
}
