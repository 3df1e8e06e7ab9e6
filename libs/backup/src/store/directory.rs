//! Objects as files.

use std::fs::{self, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use ozone_common::units::rounded_size;
use ozone_disk::{Disk, RealDisk, create_dir_durably, replace_file};

use super::Store;
use crate::error::{BackupError, Result, at};

pub(crate) struct Directory {
    pub(crate) root: PathBuf,
    /// Bytes of the filesystem that writes leave free.
    pub(crate) reserve: u64,
}

/// Durably creates a directory that only its owner can enter.
pub(crate) fn create_private_dir(dir: &Path) -> Result<()> {
    create_dir_durably(&RealDisk, dir)
        .and_then(|()| fs::set_permissions(dir, Permissions::from_mode(0o700)))
        .map_err(at(dir))
}

fn if_exists<T>(path: &Path, outcome: io::Result<T>) -> Result<Option<T>> {
    match outcome {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        other => other.map(Some).map_err(at(path)),
    }
}

impl Store for Directory {
    fn put(&self, name: &str, content: Vec<u8>) -> Result<()> {
        let path = self.root.join(name);
        let dir = path.parent().unwrap_or(&self.root);
        create_private_dir(dir)?;
        if self.reserve > 0 && RealDisk.space(dir).map_err(at(dir))?.available < self.reserve {
            return Err(BackupError::NoSpace {
                dir: self.root.clone(),
                needed: rounded_size(self.reserve),
            });
        }
        replace_file(&RealDisk, &path, &content).map_err(at(&path))
    }

    fn get(&self, name: &str) -> Result<Option<Vec<u8>>> {
        let path = self.root.join(name);
        if_exists(&path, fs::read(&path))
    }

    fn delete(&self, name: &str) -> Result<()> {
        let path = self.root.join(name);
        if_exists(&path, fs::remove_file(&path)).map(drop)
    }

    fn delete_empty_folder(&self, folder: &str) {
        let _ = fs::remove_dir(self.root.join(folder));
    }

    fn list(&self, folder: &str) -> Result<Vec<String>> {
        let path = self.root.join(folder);
        let mut names = Vec::new();
        for entry in if_exists(&path, fs::read_dir(&path))?.into_iter().flatten() {
            names.extend(entry.map_err(at(&path))?.file_name().into_string());
        }
        Ok(names)
    }
}
