//! The directory layout of a data volume, and the `VERSION` file that records its owner.
//!
//! ```text
//! <dir>/hdds/VERSION
//! <dir>/hdds/<clusterID>/current/containerDir<N>/<containerID>/{metadata,chunks}
//! <dir>/hdds/<clusterID>/<storageID>/container.db
//! <dir>/hdds/<clusterID>/tmp
//! ```

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use ozone_disk::{Disk, create_dir_durably, replace_file};

use crate::error::StartError;

/// The newest supported layout version of a data volume.
pub const LAYOUT_VERSION: u32 = 1;
/// The newest layout of SCM whose commands this software follows.
pub(crate) const MAX_SCM_LAYOUT: u32 = 10;
/// The top-level directory inside a data directory.
pub const HDDS: &str = "hdds";
/// A file with which the operator accepts a data directory that has failed or has lost its filesystem. It acts once.
pub(crate) const ACCEPT_FILE: &str = "accept-volume";
/// The directory of a container that holds its block files.
pub(crate) const CHUNKS: &str = "chunks";

/// The paths of one volume of one cluster.
#[derive(Debug, Clone)]
pub struct VolumeLayout {
    cluster: PathBuf,
    storage_id: String,
}

impl VolumeLayout {
    pub fn new(dir: &Path, cluster_id: &str, storage_id: &str) -> Self {
        let cluster = dir.join(HDDS).join(cluster_id);
        Self {
            cluster,
            storage_id: storage_id.to_owned(),
        }
    }

    /// The parent directory of all containers.
    pub fn current(&self) -> PathBuf {
        self.cluster.join("current")
    }

    /// The directory of a container. Runs of 512 consecutive ids share one of 256 parent directories.
    pub fn container(&self, id: i64) -> PathBuf {
        self.current()
            .join(format!("containerDir{}", (id >> 9) & 0xff))
            .join(id.to_string())
    }

    /// The database of block metadata.
    pub fn db(&self) -> PathBuf {
        self.cluster.join(&self.storage_id).join("container.db")
    }

    /// Holds partially created or removed data; emptied at startup, except for [`Self::imports`].
    pub fn tmp(&self) -> PathBuf {
        self.cluster.join("tmp")
    }

    /// The staging directory of a container import.
    pub fn incoming(&self, id: i64) -> PathBuf {
        self.imports().join(id.to_string())
    }

    /// Holds the imports that run, or were interrupted.
    pub fn imports(&self) -> PathBuf {
        self.tmp().join("container-copy")
    }

    /// The directory of a container during its removal.
    pub fn outgoing(&self, id: i64) -> PathBuf {
        self.tmp().join("deleted-containers").join(id.to_string())
    }
}

/// Returns the path of the descriptor in a container directory.
pub fn descriptor_path(container: &Path, id: i64) -> PathBuf {
    container.join("metadata").join(format!("{id}.container"))
}

/// Returns the directory of the block files in a container directory.
pub fn chunks_dir(container: &Path) -> PathBuf {
    container.join(CHUNKS)
}

/// Restricts a directory to its owner. Blocking.
pub(crate) fn make_private(dir: &Path) -> io::Result<()> {
    fs::set_permissions(dir, fs::Permissions::from_mode(0o700))
}

/// Content of `<dir>/hdds/VERSION`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeVersion {
    /// `DS-<uuid>`.
    pub storage_id: String,
    pub cluster_id: String,
    pub datanode_uuid: String,
    /// Creation time of the cluster, in milliseconds since the Unix epoch.
    pub c_time: u64,
    pub layout_version: u32,
}

impl VolumeVersion {
    pub(crate) fn path(dir: &Path) -> PathBuf {
        dir.join(HDDS).join("VERSION")
    }

    /// Reads the file of a data directory. Returns `None` if the directory is not formatted.
    pub fn read(disk: &dyn Disk, dir: &Path) -> Result<Option<Self>, StartError> {
        let path = Self::path(dir);
        let bytes = match disk.read(&path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(StartError::io("read", &path)(error)),
        };
        let text = String::from_utf8_lossy(&bytes);
        let properties: BTreeMap<&str, &str> = text
            .lines()
            .filter(|line| !line.starts_with('#'))
            .filter_map(|line| line.split_once('='))
            .map(|(key, value)| (key.trim(), value.trim()))
            .collect();
        let get = |key: &str| {
            let value = properties
                .get(key)
                .copied()
                .filter(|value| !value.is_empty());
            value.ok_or_else(|| bad(&path, format!("property {key} is missing")))
        };
        let number = |key: &str| {
            let value = get(key)?;
            let parsed = value.parse::<u64>();
            parsed.map_err(|_| bad(&path, format!("{key} should be a number, is {value:?}")))
        };
        Ok(Some(Self {
            storage_id: get("storageID")?.to_owned(),
            cluster_id: get("clusterID")?.to_owned(),
            datanode_uuid: get("datanodeUuid")?.to_owned(),
            c_time: number("ctime")?,
            layout_version: u32::try_from(number("layOutVersion")?).unwrap_or(u32::MAX),
        }))
    }

    /// Writes the file atomically and durably.
    pub fn write(&self, disk: &dyn Disk, dir: &Path) -> Result<(), StartError> {
        let path = Self::path(dir);
        let text = format!(
            "storageID={}\nclusterID={}\ndatanodeUuid={}\nctime={}\nlayOutVersion={}\n",
            self.storage_id, self.cluster_id, self.datanode_uuid, self.c_time, self.layout_version,
        );
        let home = dir.join(HDDS);
        create_dir_durably(disk, &home)
            .and_then(|()| make_private(&home))
            .and_then(|()| replace_file(disk, &path, text.as_bytes()))
            .map_err(StartError::io("write", &path))
    }

    /// Rejects data of another cluster or datanode, or with a newer layout. An empty `cluster_id` matches any cluster.
    pub fn check(&self, dir: &Path, cluster_id: &str, datanode: &str) -> Result<(), StartError> {
        let foreign = |property, found: &str, expected: &str| {
            let (found, expected) = (found.to_owned(), expected.to_owned());
            Err(StartError::Foreign {
                path: Self::path(dir),
                property,
                found,
                expected,
            })
        };
        if !cluster_id.is_empty() && self.cluster_id != cluster_id {
            return foreign("clusterID", &self.cluster_id, cluster_id);
        }
        if self.datanode_uuid != datanode {
            return foreign("datanodeUuid", &self.datanode_uuid, datanode);
        }
        if self.layout_version > LAYOUT_VERSION {
            let (found, known) = (self.layout_version.to_string(), LAYOUT_VERSION.to_string());
            return foreign("layOutVersion", &found, &known);
        }
        Ok(())
    }
}

fn bad(path: &Path, reason: String) -> StartError {
    StartError::BadFile {
        path: path.to_path_buf(),
        reason,
    }
}

#[cfg(test)]
mod tests {
    use ozone_disk::RealDisk;

    use super::*;

    fn version() -> VolumeVersion {
        VolumeVersion {
            storage_id: "DS-1".into(),
            cluster_id: "CID-1".into(),
            datanode_uuid: "dn-1".into(),
            c_time: 17,
            layout_version: LAYOUT_VERSION,
        }
    }

    #[test]
    fn the_file_round_trips() {
        let dir = tempfile::tempdir().unwrap();
        assert!(
            VolumeVersion::read(&RealDisk, dir.path())
                .unwrap()
                .is_none()
        );
        version().write(&RealDisk, dir.path()).unwrap();
        assert_eq!(
            VolumeVersion::read(&RealDisk, dir.path()).unwrap().unwrap(),
            version()
        );
    }

    #[test]
    fn a_volume_is_private_to_its_owner() {
        let dir = tempfile::tempdir().unwrap();
        version().write(&RealDisk, dir.path()).unwrap();
        let mode = fs::metadata(dir.path().join(HDDS)).unwrap().permissions();
        assert_eq!(mode.mode() & 0o777, 0o700);
    }

    #[test]
    fn foreign_and_newer_data_is_refused_with_both_values() {
        let check = |v: VolumeVersion| v.check(Path::new("/d"), "CID-1", "dn-1");
        check(version()).unwrap();
        let other = VolumeVersion {
            cluster_id: "CID-2".into(),
            ..version()
        };
        let text = check(other).unwrap_err().to_string();
        assert!(text.contains("CID-1") && text.contains("CID-2"), "{text}");
        let newer = VolumeVersion {
            layout_version: 99,
            ..version()
        };
        let text = check(newer).unwrap_err().to_string();
        assert!(
            text.contains("99") && text.contains(&LAYOUT_VERSION.to_string()),
            "{text}"
        );
        let moved = VolumeVersion {
            datanode_uuid: "dn-2".into(),
            ..version()
        };
        let text = check(moved).unwrap_err().to_string();
        assert!(
            text.contains("dn-2") && text.contains("datanode.id"),
            "{text}"
        );
    }

    #[test]
    fn containers_are_spread_over_256_directories() {
        let layout = VolumeLayout::new(Path::new("/d"), "CID-1", "DS-1");
        let base = "/d/hdds/CID-1/current";
        assert_eq!(
            layout.container(511),
            Path::new(&format!("{base}/containerDir0/511"))
        );
        assert_eq!(
            layout.container(512),
            Path::new(&format!("{base}/containerDir1/512"))
        );
        assert_eq!(
            layout.container(131_072),
            Path::new(&format!("{base}/containerDir0/131072"))
        );
    }
}
