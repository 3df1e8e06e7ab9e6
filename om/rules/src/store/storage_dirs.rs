//! The OM's directories, as in the Ozone Manager disk layout: `om.db` and `om/current/VERSION` under
//! `ozone.om.db.dirs`, keys and certificates under `ozone.metadata.dirs`, Raft logs under
//! `ozone.om.ratis.storage.dir`.

use std::path::PathBuf;

use bytes::Bytes;
use ozone_backup::{EpochRequest, ServerDirs};
use ozone_config::Config;
use ozone_disk::Disk;
use ozone_disk::version_file::{FILE_NAME, NodeType, VersionFile};
use ozone_proto::om::OmRequest;
use prost::Message;
use uuid::Uuid;

use crate::error::{OmError, Result};
use crate::store::layout_version::LayoutVersion;

/// The property of the VERSION file that holds the id of the SCM.
pub const SCM_PROPERTY: &str = "scmUuid";

/// The directory under `ozone.om.db.dirs` for checkpoints that are sent or received.
pub const CHECKPOINTS: &str = "db.checkpoints";
/// The first file that a Raft log creates, relative to the group's directory.
const LOG_META: &str = "current/raft-meta";

/// The OM's configured directories.
#[derive(Debug, Clone)]
pub struct StorageDirs {
    /// `ozone.om.db.dirs`.
    pub data: PathBuf,
    /// `ozone.metadata.dirs`.
    pub metadata: PathBuf,
    /// `ozone.om.ratis.storage.dir`.
    pub raft: PathBuf,
}

/// The identity that SCM reports.
#[derive(Debug, Clone)]
pub struct ClusterIdentity {
    /// `CID-<uuid>`.
    pub cluster_id: String,
    /// Id of the SCM that replied.
    pub scm_id: String,
}

/// Returns the id of the cluster's OM Raft group, which is also the name of its log directory.
pub fn group_id(cluster_id: &str) -> Uuid {
    Uuid::new_v5(&Uuid::NAMESPACE_OID, format!("om/{cluster_id}").as_bytes())
}

fn start(error: impl std::fmt::Display) -> OmError {
    OmError::Start(error.to_string())
}

/// Returns the layout of a logged command if this software cannot apply it for its age.
fn older_layout(command: Bytes) -> Option<LayoutVersion> {
    let decided = OmRequest::decode(command).ok()?.leader_context;
    let layout = LayoutVersion(decided.unwrap_or_default().layout_version());
    (layout < LayoutVersion::FIRST).then_some(layout)
}

impl StorageDirs {
    pub fn from_config(config: &Config) -> Result<Self> {
        Ok(Self {
            data: config.get_dir("ozone.om.db.dirs").map_err(start)?,
            metadata: config.get_dir("ozone.metadata.dirs").map_err(start)?,
            raft: config
                .get_dir("ozone.om.ratis.storage.dir")
                .map_err(start)?,
        })
    }

    /// The directory of the VERSION file.
    pub fn current(&self) -> PathBuf {
        self.data.join("om").join("current")
    }

    /// Returns the path of the file whose existence shows that the group has a log.
    fn log(&self, group: Uuid) -> PathBuf {
        self.raft.join(group.to_string()).join(LOG_META)
    }

    /// Returns an error text if the Raft directory holds the log of a cluster other than `cluster_id`. Blocks.
    pub fn foreign_log_error(&self, disk: &dyn Disk, cluster_id: &str) -> Option<String> {
        let (own, logs) = (group_id(cluster_id), disk.list(&self.raft).ok()?);
        let mut groups = logs.iter().filter_map(|log| log.name.parse().ok());
        let has_log = |group| matches!(disk.exists(&self.log(group)), Ok(true));
        let other = groups.find(|group| *group != own && has_log(*group))?;
        Some(format!(
            "{}: clusterID is {cluster_id}, whose log is {own}, but {} (ozone.om.ratis.storage.dir) holds \
             {other}, the log of another cluster: restore the original VERSION file, or mount the disk of this \
             cluster's log",
            self.current().join(FILE_NAME).display(),
            self.raft.display()
        ))
    }

    /// Refuses to initialize an OM whose Raft log already exists, because its data directory must be missing.
    pub fn check_unused(&self, disk: &dyn Disk, cluster_id: &str) -> Result<()> {
        let log = self.log(group_id(cluster_id));
        let found = disk.exists(&log);
        match found.map_err(|e| OmError::Start(format!("{}: {e}", log.display())))? {
            false => Ok(()),
            true => Err(OmError::Start(format!(
                "{} (ozone.om.db.dirs) has no VERSION file, but {} belongs to an OM log of this cluster: \
                 mount the disk of ozone.om.db.dirs, or restore its previous value; from a backup, restore data \
                 and log together; if other OMs are running, empty both directories and run `ozone om --bootstrap`",
                self.data.display(),
                log.display()
            ))),
        }
    }

    /// Makes the OM begin an epoch before it next serves. Blocks.
    pub fn request_epoch(&self, disk: &dyn Disk, reason: &str) -> Result<()> {
        EpochRequest::write(disk, &self.current(), reason).map_err(start)
    }

    /// The directories that a backup holds.
    pub fn backed_up(&self) -> ServerDirs {
        ServerDirs {
            db: self.data.join(super::NAME),
            version: self.current(),
            keys: self.security(),
        }
    }

    /// The directories of keys and certificates.
    pub fn security(&self) -> PathBuf {
        self.metadata.join("om")
    }

    /// Refuses data of an older layout, and modifies nothing. Other faults of the VERSION file and of the log are left
    /// to the code that opens them. Blocks.
    ///
    /// Finalization leaves the earlier commands in the log. An OM that is killed soon afterwards replays them, and so
    /// does a new member, however much later. This software no longer has their rules, so the log must be free of them.
    pub fn check_not_older(&self, disk: &dyn Disk) -> Result<()> {
        let dir = self.current();
        let file = match VersionFile::read(disk, &dir) {
            Ok(Some(file)) if file.node_type == NodeType::Om => file,
            _ => return Ok(()),
        };
        file.check_not_older(&dir).map_err(start)?;
        if LayoutVersion(file.layout_version) > LayoutVersion::FIRST {
            // The log has passed this check before that layout was finalized.
            return Ok(());
        }
        let log = self.raft.join(group_id(&file.cluster_id).to_string());
        let Ok(Some(layout)) = ozone_raft::find_in_log(disk, &log, older_layout) else {
            return Ok(());
        };
        Err(OmError::Start(format!(
            "{}: the log has commands of layout {layout}, but this release needs layout {} or later: finalize with \
             release 0.5.0, restart that with ozone.om.ratis.log.max.size=1B and ozone.om.ratis.segment.size=1KB, make \
             any change, and wait ten seconds for their purge (\"Older data\" in docs/operations/upgrades.md)",
            log.display(),
            LayoutVersion::FIRST
        )))
    }

    /// Reads the VERSION file of an OM that was initialised.
    pub fn version(&self, disk: &dyn Disk) -> Result<VersionFile> {
        self.check_not_older(disk)?;
        let dir = self.current();
        let found = VersionFile::read(disk, &dir)
            .map_err(start)?
            .ok_or_else(|| {
                OmError::Start(format!(
                    "{} has no VERSION file: run `ozone om --init` first, or `ozone om --bootstrap` to join running OMs",
                    dir.display()
                ))
            })?;
        found
            .check(&dir, NodeType::Om, "", LayoutVersion::CURRENT.0)
            .map_err(start)?;
        Ok(found)
    }

    /// Initializes the directories for a cluster. Idempotent.
    pub fn init(
        &self,
        disk: &dyn Disk,
        cluster: &ClusterIdentity,
        now_ms: u64,
        uuid: Uuid,
    ) -> Result<VersionFile> {
        self.check_not_older(disk)?;
        let dir = self.current();
        let found = VersionFile::read(disk, &dir).map_err(start)?;
        if found.is_none() {
            self.check_unused(disk, &cluster.cluster_id)?;
        }
        for created in [
            &self.data,
            &self.data.join(CHECKPOINTS),
            &self.data.join("om.db").join("snapshots"),
            &self.raft,
        ] {
            disk.create_dir_all(created)
                .map_err(|e| OmError::Start(format!("{}: {e}", created.display())))?;
        }
        if let Some(found) = found {
            found
                .check(
                    &dir,
                    NodeType::Om,
                    &cluster.cluster_id,
                    LayoutVersion::CURRENT.0,
                )
                .map_err(start)?;
            return Ok(found);
        }
        let version = VersionFile {
            node_type: NodeType::Om,
            cluster_id: cluster.cluster_id.clone(),
            uuid,
            c_time: now_ms,
            layout_version: LayoutVersion::CURRENT.0,
            extra: [(SCM_PROPERTY.to_owned(), cluster.scm_id.clone())].into(),
        };
        version.write(disk, &dir).map_err(start)?;
        Ok(version)
    }
}

#[cfg(test)]
mod tests {
    use ozone_disk::RealDisk;

    use super::*;

    fn dirs(dir: &std::path::Path) -> StorageDirs {
        StorageDirs {
            data: dir.join("data"),
            metadata: dir.join("metadata"),
            raft: dir.join("ratis"),
        }
    }

    fn cluster(id: &str) -> ClusterIdentity {
        ClusterIdentity {
            cluster_id: id.to_owned(),
            scm_id: "scm".to_owned(),
        }
    }

    fn begin_log(dirs: &StorageDirs, cluster_id: &str) -> PathBuf {
        let log = dirs.log(group_id(cluster_id));
        std::fs::create_dir_all(log.parent().unwrap()).unwrap();
        std::fs::write(&log, b"").unwrap();
        log
    }

    #[test]
    fn init_is_refused_if_the_log_exists_without_the_data() {
        let dir = tempfile::tempdir().unwrap();
        let dirs = dirs(dir.path());
        let init = || dirs.init(&RealDisk, &cluster("CID-1"), 0, Uuid::from_u128(1));
        let created = init().unwrap();
        let log = begin_log(&dirs, "CID-1");
        assert_eq!(init().unwrap(), created);
        std::fs::remove_dir_all(&dirs.data).unwrap();
        let text = init().unwrap_err().to_string();
        for dir in [&dirs.data, &log] {
            assert!(text.contains(&dir.display().to_string()), "{text}");
        }
        assert!(!dirs.data.exists());
    }

    #[test]
    fn an_older_layout_is_refused_before_any_directory_is_created() {
        let dir = tempfile::tempdir().unwrap();
        let dirs = dirs(dir.path());
        let init = || dirs.init(&RealDisk, &cluster("CID-1"), 0, Uuid::from_u128(1));
        let mut version = init().unwrap();
        version.layout_version = 1;
        version.write(&RealDisk, &dirs.current()).unwrap();
        std::fs::remove_dir(&dirs.raft).unwrap();
        let expected = format!("needs layout {}", LayoutVersion::FIRST);
        for refused in [init(), dirs.version(&RealDisk)] {
            let text = refused.unwrap_err().to_string();
            for words in ["layoutVersion is 1", &expected, "release 0.5.0"] {
                assert!(text.contains(words), "{text}");
            }
        }
        assert!(!dirs.raft.exists());
    }

    #[test]
    fn the_error_for_a_foreign_log_names_both_groups() {
        let dir = tempfile::tempdir().unwrap();
        let dirs = dirs(dir.path());
        begin_log(&dirs, "CID-2");
        assert_eq!(dirs.foreign_log_error(&RealDisk, "CID-2"), None);
        let text = dirs.foreign_log_error(&RealDisk, "CID-1").unwrap();
        for words in [
            "CID-1",
            &group_id("CID-1").to_string(),
            &group_id("CID-2").to_string(),
        ] {
            assert!(text.contains(words), "{text}");
        }
    }
}
