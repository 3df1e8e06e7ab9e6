//! A small JSON file with state that outlasts the process.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use ozone_common::supervisor;
use ozone_disk::{RealDisk, replace_file};
use serde::Serialize;
use serde::de::DeserializeOwned;

#[derive(Clone)]
pub(crate) struct StateFile {
    dir: PathBuf,
    name: &'static str,
}

impl StateFile {
    /// Names a file in a private directory below `recon_dir`.
    pub(crate) fn new(recon_dir: &Path, name: &'static str) -> Self {
        let dir = recon_dir.join("state");
        Self { dir, name }
    }

    /// Returns the default if the file is missing or damaged. Blocks.
    pub(crate) fn load<T: DeserializeOwned + Default>(&self) -> T {
        let path = self.dir.join(self.name);
        let parse = |bytes: Vec<u8>| serde_json::from_slice::<T>(&bytes).map_err(io::Error::from);
        fs::read(&path).and_then(parse).unwrap_or_else(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                tracing::warn!(%error, path = %path.display(), "ignoring an unreadable file");
            }
            T::default()
        })
    }

    /// Replaces the file atomically and durably. Calls must not overlap.
    pub(crate) async fn save<T: Serialize + Send + 'static>(&self, value: T) -> io::Result<()> {
        let Self { dir, name } = self.clone();
        let write = move || -> io::Result<()> {
            DirBuilder::new().recursive(true).mode(0o700).create(&dir)?;
            replace_file(&RealDisk, &dir.join(name), &serde_json::to_vec(&value)?)
        };
        supervisor::spawn_blocking(write).await?
    }
}
