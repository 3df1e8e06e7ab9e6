//! Puts a backup into the directories of a stopped server.

use std::path::{Path, PathBuf};

use ozone_disk::version_file::{FILE_NAME, VersionError, VersionFile};
use ozone_disk::{Disk, RealDisk, set_aside};

use crate::error::{BackupError, Result, at};
use crate::series::{Backup, Series};
use crate::source::{DB, KEYS, ServerDirs, VERSION};

/// The plan of a restore. All calls block.
pub struct Restore {
    series: Series,
    backup: Backup,
    log: PathBuf,
    /// Folders of the backup, and their places on the host.
    folders: Vec<(String, PathBuf)>,
}

fn staging(dir: &Path) -> PathBuf {
    dir.with_extension("restoring")
}

/// Finalizes the copy of a backup from before the oldest layout that servers open.
fn raise_layout(dir: &Path) -> std::result::Result<(), VersionError> {
    VersionFile::read(&RealDisk, dir)?.map_or(Ok(()), |file| {
        VersionFile::raise_layout(&RealDisk, dir, file.node_type.oldest_layout())
    })
}

impl Restore {
    /// A server that still has its id and keys keeps them, because they may be newer. `log` is its Raft log's directory.
    pub fn plan(series: Series, backup: Backup, dirs: &ServerDirs, log: PathBuf) -> Self {
        let keys =
            ServerDirs::KEY_FOLDERS.map(|name| (format!("{KEYS}/{name}"), dirs.keys.join(name)));
        let has_identity =
            dirs.version.join(FILE_NAME).exists() && keys.iter().any(|(_, dir)| dir.exists());
        let identity = keys
            .into_iter()
            .chain([(VERSION.to_owned(), dirs.version.clone())]);
        let mut folders = vec![(DB.to_owned(), dirs.db.clone())];
        folders.extend(
            identity.filter(|(folder, dir)| {
                backup.has_folder(folder) && !(has_identity && dir.exists())
            }),
        );
        Self {
            series,
            backup,
            log,
            folders,
        }
    }

    /// Returns the directories that it writes.
    pub fn written(&self) -> impl Iterator<Item = &PathBuf> {
        self.folders.iter().map(|(_, dir)| dir)
    }

    /// Returns the directories that it sets aside.
    pub fn replaced(&self) -> impl Iterator<Item = &PathBuf> {
        self.written().chain([&self.log]).filter(|dir| dir.exists())
    }

    /// Downloads and verifies all files beside their places. `progress` receives bytes. A failure leaves none behind.
    pub fn download(&self, progress: &dyn Fn(u64)) -> Result<()> {
        self.clear_staging()?;
        let extract = |(folder, dir): &(String, PathBuf)| {
            self.series
                .extract(&self.backup, folder, &staging(dir), progress)?;
            if folder == VERSION {
                raise_layout(&staging(dir))
                    .map_err(|error| BackupError::Invalid(error.to_string()))?;
            }
            Ok(())
        };
        self.folders
            .iter()
            .try_for_each(extract)
            .or_else(|error| self.clear_staging().and(Err(error)))
    }

    fn clear_staging(&self) -> Result<()> {
        self.written()
            .try_for_each(|dir| RealDisk.remove_dir_all(&staging(dir)).map_err(at(dir)))
    }

    /// Moves the download into place. The log goes first: without it, a server does not start on half a restore.
    pub fn install(&self, now_ms: u64) -> Result<()> {
        set_aside(&RealDisk, &self.log, now_ms).map_err(at(&self.log))?;
        for dir in self.written() {
            set_aside(&RealDisk, dir, now_ms)
                .and_then(|_| RealDisk.rename(&staging(dir), dir))
                .and_then(|()| RealDisk.sync_dir(dir.parent().unwrap_or(dir)))
                .map_err(at(dir))?;
        }
        Ok(())
    }
}
