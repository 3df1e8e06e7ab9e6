//! The files of a server that a backup holds.

use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use ozone_common::disk::{Disk, RealDisk, TMP_SUFFIX};
use ozone_common::version_file::FILE_NAME;
use ozone_raft::Checkpoint;

use crate::error::{Result, at};

/// The folders of a backup.
pub(crate) const DB: &str = "db";
pub(crate) const VERSION: &str = "current";
pub(crate) const KEYS: &str = "keys";

/// The directories of an OM or SCM.
#[derive(Debug, Clone)]
pub struct ServerDirs {
    /// The database.
    pub db: PathBuf,
    /// Holds the `VERSION` file. It may lie in `keys`.
    pub version: PathBuf,
    /// Holds keys and certificates, in the folders [`KEY_FOLDERS`](Self::KEY_FOLDERS).
    pub keys: PathBuf,
}

/// A file to back up.
pub(crate) struct SourceFile {
    /// Its name in the backup.
    pub(crate) name: String,
    pub(crate) path: PathBuf,
    pub(crate) length: u64,
    /// Equal for equal immutable files, and empty for all others.
    pub(crate) fingerprint: Bytes,
}

impl ServerDirs {
    /// Other folders of `keys` may be configured to hold anything, even the backups.
    pub const KEY_FOLDERS: [&str; 4] = ["keys", "certs", "ca", "sub-ca"];

    /// Lists the identity of the server, and the database in `checkpoint`. Blocks.
    pub(crate) fn files(&self, checkpoint: &Checkpoint) -> Result<Vec<SourceFile>> {
        let mut files = Vec::new();
        let version = self.version.join(FILE_NAME);
        add_tree(&version, format!("{VERSION}/{FILE_NAME}"), &mut files).map_err(at(&version))?;
        for folder in Self::KEY_FOLDERS {
            let dir = self.keys.join(folder);
            if dir.try_exists().map_err(at(&dir))? {
                add_tree(&dir, format!("{KEYS}/{folder}"), &mut files).map_err(at(&dir))?;
            }
        }
        for file in checkpoint.files().map_err(at(checkpoint.dir()))? {
            // A checkpoint has one folder, which is the database.
            let name = file
                .name
                .split_once('/')
                .map_or(file.name.as_str(), |(_, rest)| rest);
            files.push(SourceFile {
                name: format!("{DB}/{name}"),
                path: checkpoint.dir().join(&file.name),
                length: file.length,
                fingerprint: file.fingerprint,
            });
        }
        Ok(files)
    }
}

fn add_tree(path: &Path, name: String, files: &mut Vec<SourceFile>) -> io::Result<()> {
    let info = std::fs::metadata(path)?;
    if info.is_file() {
        files.push(SourceFile {
            name,
            path: path.to_owned(),
            length: info.len(),
            fingerprint: Bytes::new(),
        });
    } else if info.is_dir() {
        for entry in RealDisk.list(path)? {
            if !entry.name.ends_with(TMP_SUFFIX) {
                add_tree(&entry.path, format!("{name}/{}", entry.name), files)?;
            }
        }
    }
    Ok(())
}

/// Returns the bytes of files, given as fingerprint and length. Equal immutable files count once.
pub(crate) fn total_bytes<'a>(files: impl Iterator<Item = (&'a Bytes, u64)>) -> u64 {
    let mut seen = std::collections::HashSet::<&[u8]>::new();
    let distinct =
        files.filter(|&(fingerprint, _)| fingerprint.is_empty() || seen.insert(fingerprint));
    distinct.map(|(_, length)| length).sum()
}
