//! The files of a server that a backup holds.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use ozone_disk::version_file::FILE_NAME;
use ozone_disk::{Disk, RealDisk, TMP_SUFFIX};
use ozone_raft::{Checkpoint, ListedFile};
use ring::digest::{Context, SHA256};

use crate::error::{Result, at};

/// The folders of a backup.
pub(crate) const DB: &str = "db";
pub(crate) const VERSION: &str = "current";
pub(crate) const KEYS: &str = "keys";
/// How often the keys are read before they count as unreadable.
const KEY_READS: usize = 20;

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
    pub(crate) content: Content,
    pub(crate) length: u64,
    /// Equal for equal immutable files, and empty for all others.
    pub(crate) fingerprint: Bytes,
}

pub(crate) enum Content {
    /// With the checkpoint that must still be intact after the open.
    File(PathBuf, Option<Checkpoint>),
    Memory(Vec<u8>),
}

/// The key files of one moment, by their names in a backup.
#[derive(Default, PartialEq)]
pub(crate) struct Keys(BTreeMap<String, Vec<u8>>);

impl Keys {
    /// Also covers the keys that the database holds.
    pub(crate) fn digest(&self, wrapped: &[String]) -> String {
        let mut digest = Context::new(&SHA256);
        for key in wrapped {
            digest.update(key.as_bytes());
        }
        for (name, content) in &self.0 {
            digest.update(name.as_bytes());
            digest.update(content);
        }
        hex::encode(digest.finish())
    }

    fn add_tree(&mut self, path: &Path, name: String) -> io::Result<()> {
        let info = std::fs::metadata(path)?;
        if info.is_file() {
            self.0.insert(name, std::fs::read(path)?);
        } else if info.is_dir() {
            for entry in RealDisk.list(path)? {
                if !entry.name.ends_with(TMP_SUFFIX) {
                    self.add_tree(&entry.path, format!("{name}/{}", entry.name))?;
                }
            }
        }
        Ok(())
    }
}

impl ServerDirs {
    /// Other folders of `keys` may be configured to hold anything, even the backups.
    pub const KEY_FOLDERS: [&str; 4] = ["keys", "certs", "ca", "sub-ca"];

    /// Reads the keys until two passes agree: during a renewal, one pass may pair a key with another's certificate. Blocks.
    pub(crate) fn stable_keys(&self) -> Result<Keys> {
        let mut last = self.read_keys();
        for _ in 1..KEY_READS {
            last = match (last, self.read_keys()) {
                (Ok(before), Ok(keys)) if before == keys => return Ok(keys),
                (_, next) => next,
            };
        }
        last?;
        Err(at(&self.keys)(io::Error::other("the keys keep changing")))
    }

    fn read_keys(&self) -> Result<Keys> {
        let mut keys = Keys::default();
        for folder in Self::KEY_FOLDERS {
            let dir = self.keys.join(folder);
            if dir.try_exists().map_err(at(&dir))? {
                keys.add_tree(&dir, format!("{KEYS}/{folder}"))
                    .map_err(at(&dir))?;
            }
        }
        Ok(keys)
    }

    /// Lists the identity of the server, and the database in `checkpoint`. Blocks.
    pub(crate) fn files(&self, keys: Keys, checkpoint: &Checkpoint) -> Result<Vec<SourceFile>> {
        let (mut identity, version) = (keys, self.version.join(FILE_NAME));
        identity
            .add_tree(&version, format!("{VERSION}/{FILE_NAME}"))
            .map_err(at(&version))?;
        let in_memory = identity.0.into_iter().map(|(name, content)| SourceFile {
            name,
            length: content.len() as u64,
            content: Content::Memory(content),
            fingerprint: Bytes::new(),
        });
        let mut files: Vec<_> = in_memory.collect();
        let listed = checkpoint.files().map_err(at(checkpoint.dir()))?;
        for ListedFile { about: file, path } in listed {
            // A checkpoint has one folder, which is the database.
            let name = file
                .name
                .split_once('/')
                .map_or(file.name.as_str(), |(_, rest)| rest);
            files.push(SourceFile {
                name: format!("{DB}/{name}"),
                content: Content::File(path, Some(checkpoint.clone())),
                length: file.length,
                fingerprint: file.fingerprint,
            });
        }
        Ok(files)
    }
}

/// Returns the bytes of files, given as fingerprint and length. Equal immutable files count once.
pub(crate) fn total_bytes<'a>(files: impl Iterator<Item = (&'a Bytes, u64)>) -> u64 {
    let mut seen = std::collections::HashSet::<&[u8]>::new();
    let distinct =
        files.filter(|&(fingerprint, _)| fingerprint.is_empty() || seen.insert(fingerprint));
    distinct.map(|(_, length)| length).sum()
}
