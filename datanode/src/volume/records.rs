//! `volumes.json`, next to `datanode.id`: the disk that each data directory last held. An absent disk cannot tell that
//! itself.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use ozone_disk::{Disk, create_dir_durably, replace_file};
use serde_json::{Value, json};

use crate::error::StartError;

const FILE_NAME: &str = "volumes.json";

/// The adoption of an empty disk by a datanode that had run before.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Adoption {
    /// Milliseconds since the Unix epoch; 0 for an original disk.
    pub(super) at_ms: u64,
    /// The storage id of the directory's previous disk; empty for an additional disk.
    pub(super) replaces: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Record {
    /// Empty once the directory has left the configuration.
    pub(super) storage_id: String,
    pub(super) mount_point: PathBuf,
    pub(super) adoption: Adoption,
}

pub(super) struct Records {
    path: PathBuf,
    by_dir: BTreeMap<PathBuf, Record>,
}

impl Records {
    /// A missing file has no records. Blocking.
    pub(super) fn read(disk: &dyn Disk, id_dir: &Path) -> Result<Self, StartError> {
        let path = id_dir.join(FILE_NAME);
        let by_dir = match disk.read(&path) {
            Ok(bytes) => decode(&bytes).ok_or_else(|| StartError::BadFile {
                path: path.clone(),
                reason: "the file is damaged: mount all data disks, then remove it".to_owned(),
            })?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => BTreeMap::new(),
            Err(error) => return Err(StartError::io("read", &path)(error)),
        };
        Ok(Self { path, by_dir })
    }

    /// Whether the datanode has run without this file. A new datanode creates the file here, before it has an identity.
    /// Blocking.
    pub(super) fn are_lost(&self, disk: &dyn Disk, id_dir: &Path) -> Result<bool, StartError> {
        let exists = |path: &Path| disk.exists(path).map_err(StartError::io("read", path));
        if exists(&self.path)? {
            return Ok(false);
        }
        if exists(&id_dir.join(crate::identity::FILE_NAME))? {
            return Ok(true);
        }
        create_dir_durably(disk, id_dir)
            .and_then(|()| replace_file(disk, &self.path, b"[]\n"))
            .map_err(StartError::io("write", &self.path))?;
        Ok(false)
    }

    pub(super) fn all(&self) -> &BTreeMap<PathBuf, Record> {
        &self.by_dir
    }

    /// Stores a record durably, if it has changed. Blocking.
    pub(super) fn set(
        &mut self,
        disk: &dyn Disk,
        dir: &Path,
        record: Record,
    ) -> Result<(), StartError> {
        let mut next = self.by_dir.clone();
        next.insert(dir.to_owned(), record);
        if next != self.by_dir {
            let text = format!("{:#}\n", next.iter().map(encode).collect::<Value>());
            replace_file(disk, &self.path, text.as_bytes())
                .map_err(StartError::io("write", &self.path))?;
            self.by_dir = next;
        }
        Ok(())
    }
}

fn encode((dir, record): (&PathBuf, &Record)) -> Value {
    json!({
        "dir": dir.to_string_lossy(),
        "storageID": record.storage_id,
        "mountPoint": record.mount_point.to_string_lossy(),
        "adoptedMs": record.adoption.at_ms,
        "replaces": record.adoption.replaces,
    })
}

fn decode(bytes: &[u8]) -> Option<BTreeMap<PathBuf, Record>> {
    let entry = |entry: &Value| {
        let record = Record {
            storage_id: entry["storageID"].as_str()?.to_owned(),
            mount_point: entry["mountPoint"].as_str()?.into(),
            adoption: Adoption {
                at_ms: entry["adoptedMs"].as_u64()?,
                replaces: entry["replaces"].as_str()?.to_owned(),
            },
        };
        Some((PathBuf::from(entry["dir"].as_str()?), record))
    };
    let entries: Vec<Value> = serde_json::from_slice(bytes).ok()?;
    entries.iter().map(entry).collect()
}
