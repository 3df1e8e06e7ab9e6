//! The file by which a restore, a recovery or a rebuild asks the next start for a new epoch.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use ozone_common::config::Config;
use ozone_common::disk::{Disk, RealDisk, create_dir_durably, replace_file};

use crate::error::StartError;
use crate::lock::Mutex;
use crate::members::Members;
use crate::storage_dirs::Layout;

/// Lies beside `VERSION`, and holds the reason. It stays, empty, once the epoch has begun.
const FILE_NAME: &str = "NEW_EPOCH";

/// Makes the stopped SCM begin a new epoch at its next start. `reason` is a clause for operators, such as "SCM was
/// restored from a backup". Fails if the directory of `VERSION` cannot be written. Blocking.
pub fn request_epoch(config: &Config, reason: &str) -> Result<(), StartError> {
    let dir = Layout::new(config, &Members::find(config)?)?.version;
    let path = dir.join(FILE_NAME);
    create_dir_durably(&RealDisk, &dir)
        .and_then(|()| replace_file(&RealDisk, &path, format!("{reason}\n").as_bytes()))
        .map_err(|source| StartError::Io { path, source })
}

/// The request file of a running SCM.
pub(crate) struct EpochRequest {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    content: Mutex<Option<String>>,
}

impl EpochRequest {
    /// Blocking.
    pub(crate) fn read(disk: Arc<dyn Disk>, layout: &Layout) -> Result<Self, StartError> {
        let path = layout.version.join(FILE_NAME);
        let content = match disk.read(&path) {
            Ok(bytes) => Some(String::from_utf8_lossy(&bytes).into_owned()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(source) => return Err(StartError::Io { path, source }),
        };
        Ok(Self {
            disk,
            path,
            content: Mutex::new(content),
        })
    }

    /// Whether an epoch has ever been requested in these directories.
    pub(super) fn was_made(&self) -> bool {
        self.content.lock().is_some()
    }

    /// Returns the reason of a request that is not fulfilled yet.
    pub(super) fn pending(&self) -> Option<String> {
        let content = self.content.lock().clone()?;
        (!content.is_empty()).then(|| content.trim().to_owned())
    }

    pub(super) async fn fulfil(&self) {
        if self.pending().is_none() {
            return;
        }
        let (disk, path) = (self.disk.clone(), self.path.clone());
        if let Ok(Err(error)) = ozone_kv::blocking(move || replace_file(&*disk, &path, b"")).await {
            tracing::warn!(%error, file = %self.path.display(), "cannot empty the file: the next start begins another epoch");
        }
        *self.content.lock() = Some(String::new());
    }
}
