//! The file by which a restore, a recovery or a rebuild asks an OM or SCM for a new epoch.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ozone_common::supervisor;
use ozone_disk::{Disk, create_dir_durably, replace_file};

use crate::error::{Result, at};

/// Lies beside `VERSION`, and holds the reason. It stays, empty, once the epoch has begun.
const FILE_NAME: &str = "NEW_EPOCH";

/// The request file of a running server.
pub struct EpochRequest {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    content: Option<String>,
    is_fulfilled: AtomicBool,
}

impl EpochRequest {
    /// Makes the stopped server whose `VERSION` is in `dir` begin an epoch. `reason` is a clause for operators. Fails
    /// if `dir` cannot be written. Blocks.
    pub fn write(disk: &dyn Disk, dir: &Path, reason: &str) -> Result<()> {
        let path = dir.join(FILE_NAME);
        create_dir_durably(disk, dir)
            .and_then(|()| replace_file(disk, &path, format!("{reason}\n").as_bytes()))
            .map_err(at(&path))
    }

    /// Fails if the file exists in `dir` but cannot be read. Blocks.
    pub fn read(disk: Arc<dyn Disk>, dir: &Path) -> Result<Self> {
        let path = dir.join(FILE_NAME);
        let content = match disk.read(&path) {
            Ok(bytes) => Some(String::from_utf8_lossy(&bytes).into_owned()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(at(&path)(error)),
        };
        Ok(Self {
            disk,
            path,
            content,
            is_fulfilled: AtomicBool::new(false),
        })
    }

    /// Whether an epoch has ever been requested in this directory.
    pub fn was_made(&self) -> bool {
        self.content.is_some()
    }

    /// Returns the reason of a request that is not fulfilled yet.
    pub fn pending(&self) -> Option<String> {
        let content = self.content.as_ref().filter(|it| !it.is_empty())?;
        (!self.is_fulfilled.load(Ordering::Acquire)).then(|| content.trim().to_owned())
    }

    /// Records that the epoch has begun.
    pub async fn fulfil(&self) {
        if self.pending().is_none() {
            return;
        }
        let (disk, path) = (self.disk.clone(), self.path.clone());
        let emptied = supervisor::spawn_blocking(move || replace_file(&*disk, &path, b""));
        if let Ok(Err(error)) = emptied.await {
            tracing::warn!(%error, file = %self.path.display(), "cannot empty the file: it will begin another epoch");
        }
        self.is_fulfilled.store(true, Ordering::Release);
    }
}
