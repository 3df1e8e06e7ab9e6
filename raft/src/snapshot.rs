//! Raft snapshots: checkpoints of a state machine, sent to members that are too far behind for the log.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ozone_common::disk::{Disk, create_dir_durably};
use uuid::Uuid;

/// The directory of one snapshot. Dropping the last handle removes it.
#[derive(Debug, Clone)]
pub(crate) struct SnapshotFiles(Arc<Owned>);

#[derive(Debug)]
struct Owned {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
}

impl Drop for Owned {
    fn drop(&mut self) {
        if let Err(cause) = self.disk.remove_dir_all(&self.dir) {
            tracing::warn!(dir = %self.dir.display(), %cause, "cannot remove Raft snapshot directory");
        }
    }
}

impl SnapshotFiles {
    pub(crate) fn dir(&self) -> &Path {
        &self.0.dir
    }
}

/// `<group>/snapshot/`: holds snapshots while they are sent or received. Emptied at every start.
#[derive(Debug, Clone)]
pub(crate) struct SnapshotDir {
    pub(crate) disk: Arc<dyn Disk>,
    dir: PathBuf,
}

impl SnapshotDir {
    /// Empties `dir`, or creates it.
    pub(crate) fn open(disk: Arc<dyn Disk>, dir: PathBuf) -> io::Result<Self> {
        create_dir_durably(&*disk, &dir)?;
        for entry in disk.list(&dir)? {
            match entry.info.is_dir {
                true => disk.remove_dir_all(&entry.path)?,
                false => disk.remove_file(&entry.path)?,
            }
        }
        Ok(Self { disk, dir })
    }

    /// Creates an empty directory for one snapshot.
    pub(crate) fn create(&self, purpose: &str) -> io::Result<SnapshotFiles> {
        let dir = self.dir.join(format!("{purpose}-{}", Uuid::new_v4()));
        self.disk.create_dir_all(&dir)?;
        Ok(SnapshotFiles(Arc::new(Owned {
            disk: self.disk.clone(),
            dir,
        })))
    }
}
