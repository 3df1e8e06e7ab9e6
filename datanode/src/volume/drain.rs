//! The mark of a volume that takes no containers, and whose containers move to the others.

use ozone_common::disk::replace_file;

use super::Volume;
use crate::error::{OpError, OpResult};
use crate::storage_dirs::HDDS;

/// In [`HDDS`], so that the mark leaves with the disk.
pub(super) const DRAIN_FILE: &str = "draining";

impl Volume {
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
