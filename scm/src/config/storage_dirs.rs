//! SCM's directory layout and formatting.
//!
//! ```text
//! <ozone.scm.db.dirs>/scm.db                        the replicated state
//! <ozone.scm.db.dirs>/scm/current/VERSION           SCM id and cluster id
//! <ozone.scm.db.dirs>/db.checkpoints, snapshot      database checkpoints
//! <ozone.scm.ratis.storage.dir>/<group>/current     the Raft log; <group> is the cluster's UUID
//! <hdds.scm.ca.location>/scm/{ca,sub-ca}            keys and certificates
//! ```

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use ozone_common::clock::Clock;
use ozone_common::rng::Rng;
use ozone_config::Config;
use ozone_disk::version_file::{NodeType, VersionFile};
use ozone_disk::{Disk, replace_file};
use ozone_raft::{CORRUPT_MARK, DIVERGED_MARK};
use uuid::Uuid;

use crate::config::members::Members;
use crate::error::StartError;

/// The newest layout of SCM and datanodes that this software supports.
pub const LAYOUT_VERSION: u32 = crate::state::ops::COMMAND_VERSION;

/// The property of `VERSION` with the id of the SCM that created the cluster.
const PRIMARY_PROPERTY: &str = "primaryScmNodeId";
/// The property of `VERSION` that an SCM sets once it has a Raft log, if it is one of several.
const MEMBER_PROPERTY: &str = "raftMember";

/// The identity of an SCM, from its `VERSION` file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    /// `CID-<uuid>`, the same on all servers of the cluster.
    pub cluster_id: String,
    /// This SCM's id, also used in the Raft group.
    pub scm_id: Uuid,
    /// Id of the SCM Raft group: the UUID part of the cluster id.
    pub group: Uuid,
    /// Creation time of the cluster, in ms since the epoch.
    pub c_time: u64,
    /// Whether this SCM created the cluster. It founds the Raft group, which the others join.
    pub is_primary: bool,
}

impl Identity {
    fn from_file(file: &VersionFile) -> Result<Self, StartError> {
        Ok(Self {
            cluster_id: file.cluster_id.clone(),
            scm_id: file.uuid,
            group: group_of(&file.cluster_id)?,
            c_time: file.c_time,
            is_primary: file
                .extra
                .get(PRIMARY_PROPERTY)
                .is_none_or(|id| *id == file.uuid.to_string()),
        })
    }

    /// Returns `c_time` in its signed protobuf form.
    pub(crate) fn c_time_wire(&self) -> i64 {
        i64::try_from(self.c_time).unwrap_or(i64::MAX)
    }
}

/// Parses the UUID part of a cluster id.
pub(crate) fn group_of(cluster_id: &str) -> Result<Uuid, StartError> {
    let uuid = cluster_id
        .strip_prefix("CID-")
        .and_then(|text| text.parse().ok());
    uuid.ok_or_else(|| StartError::ClusterId {
        found: cluster_id.to_owned(),
    })
}

/// Configuration keys of SCM's directories.
const DIRS: [&str; 3] = [
    "ozone.scm.db.dirs",
    "ozone.scm.ratis.storage.dir",
    "hdds.scm.ca.location",
];

const CHECKPOINTS: &str = "db.checkpoints";
/// Replaces [`CHECKPOINTS`] beside an OM, which keeps its own transfers and marks of damage there.
const SEPARATE_CHECKPOINTS: &str = "scm.checkpoints";

/// The directories of one SCM.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Layout {
    /// The replicated state.
    pub db: PathBuf,
    /// Holds `VERSION`.
    pub version: PathBuf,
    /// Holds the database and its checkpoints.
    data: PathBuf,
    /// Whether the configuration puts an OM into `data` too.
    is_shared: bool,
    /// Snapshots under construction.
    pub snapshots: PathBuf,
    /// Holds the directory of the Raft group.
    pub ratis: PathBuf,
    /// Holds `scm/ca` and `scm/sub-ca`.
    pub authority: PathBuf,
}

impl Layout {
    pub(crate) fn new(config: &Config, members: &Members) -> Result<Self, StartError> {
        let dir = |key: &str| config.get_dir(&members.key(config, key));
        let data = dir("ozone.scm.db.dirs")?;
        let is_shared = config
            .get_dir("ozone.om.db.dirs")
            .is_ok_and(|om| om == data);
        Ok(Self {
            db: data.join("scm.db"),
            version: data.join("scm").join("current"),
            snapshots: data.join("snapshot"),
            ratis: dir("ozone.scm.ratis.storage.dir")?,
            authority: dir("hdds.scm.ca.location")?,
            data,
            is_shared,
        })
    }

    /// Returns the directory of the database's checkpoints and marks of damage. Blocking.
    pub(crate) fn checkpoints(&self, disk: &dyn Disk) -> Result<PathBuf, StartError> {
        let has = |name| {
            disk.exists(&self.data.join(name))
                .map_err(failed_at(&self.data))
        };
        let is_separate = self.is_shared || has(SEPARATE_CHECKPOINTS)? || has("om.db")?;
        Ok(self.data.join(if is_separate {
            SEPARATE_CHECKPOINTS
        } else {
            CHECKPOINTS
        }))
    }

    /// Atomically creates `dir` with the `marks` that a database has from the time when it shared [`CHECKPOINTS`]. They may be
    /// those of the OM, so they also stay there.
    fn inherit_marks(&self, disk: &dyn Disk, dir: &Path, marks: &[&str]) -> io::Result<()> {
        if disk.exists(dir)? || !disk.exists(&self.db)? {
            return Ok(());
        }
        let new = dir.with_extension("checkpoints.new");
        disk.create_dir_all(&new)?;
        for mark in marks {
            let old = self.data.join(CHECKPOINTS).join(mark);
            if disk.exists(&old)? {
                replace_file(disk, &new.join(mark), &disk.read(&old)?)?;
            }
        }
        disk.rename(&new, dir)?;
        disk.sync_dir(&self.data)
    }

    /// Reads and validates the `VERSION` file. Blocking.
    pub(crate) fn identity(&self, disk: &dyn Disk) -> Result<Identity, StartError> {
        let Some(file) = VersionFile::read(disk, &self.version)? else {
            return Err(StartError::NotFormatted {
                dir: self.version.clone(),
            });
        };
        file.check(&self.version, NodeType::Scm, "", LAYOUT_VERSION)?;
        Identity::from_file(&file)
    }

    /// Like [`Self::identity`], but returns `None` if the directories are not formatted.
    pub(crate) fn find_identity(&self, disk: &dyn Disk) -> Result<Option<Identity>, StartError> {
        match self.identity(disk) {
            Err(StartError::NotFormatted { .. }) => Ok(None),
            found => found.map(Some),
        }
    }

    /// Returns the database or the Raft log of this cluster, if one of them exists. Blocking.
    fn find_state(&self, cluster_id: &str) -> Result<Option<PathBuf>, StartError> {
        let log = self.ratis.join(group_of(cluster_id)?.to_string());
        Ok([self.db.clone(), log].into_iter().find(|dir| dir.exists()))
    }

    /// Fails if this SCM was one of several, and has lost both its database and its log. Blocking.
    pub(crate) fn check_state(
        &self,
        disk: &dyn Disk,
        identity: &Identity,
    ) -> Result<(), StartError> {
        match self.was_member(disk)? && self.find_state(&identity.cluster_id)?.is_none() {
            true => Err(StartError::StateLost {
                dir: self.version.clone(),
            }),
            false => Ok(()),
        }
    }

    /// Fails if the directories belong to another cluster, or hold the state of an SCM without its id. Blocking.
    pub(crate) fn check_may_join(
        &self,
        disk: &dyn Disk,
        cluster_id: &str,
    ) -> Result<(), StartError> {
        if let Some(file) = VersionFile::read(disk, &self.version)? {
            return Ok(file.check(&self.version, NodeType::Scm, cluster_id, LAYOUT_VERSION)?);
        }
        self.find_state(cluster_id)?
            .map_or(Ok(()), |path| Err(StartError::Leftover { path }))
    }

    /// Whether this SCM has run as one of several. Blocking.
    pub(crate) fn was_member(&self, disk: &dyn Disk) -> Result<bool, StartError> {
        let file = VersionFile::read(disk, &self.version)?;
        Ok(file.is_some_and(|file| file.extra.contains_key(MEMBER_PROPERTY)))
    }

    /// Records that this SCM has a log in a group of several. Blocking.
    pub(crate) fn mark_member(&self, disk: &dyn Disk) -> Result<(), StartError> {
        Ok(VersionFile::set_extra(
            disk,
            &self.version,
            MEMBER_PROPERTY,
            "true",
        )?)
    }

    /// Creates the directories that no component creates by itself. Blocking.
    pub(crate) fn create_dirs(&self, disk: &dyn Disk) -> Result<(), StartError> {
        let checkpoints = self.checkpoints(disk)?;
        let mut marks = vec![CORRUPT_MARK];
        // A single SCM has no majority to differ from.
        marks.extend(self.was_member(disk)?.then_some(DIVERGED_MARK));
        self.inherit_marks(disk, &checkpoints, &marks)
            .map_err(failed_at(&checkpoints))?;
        for dir in [&checkpoints, &self.snapshots, &self.ratis] {
            disk.create_dir_all(dir).map_err(failed_at(dir))?;
        }
        Ok(())
    }
}

fn failed_at(path: &Path) -> impl FnOnce(io::Error) -> StartError {
    move |source| StartError::Io {
        path: path.to_owned(),
        source,
    }
}

/// The injectable interfaces that formatting uses.
pub(crate) struct Environment<'a> {
    pub(crate) disk: &'a dyn Disk,
    pub(crate) clock: &'a dyn Clock,
    pub(crate) rng: &'a dyn Rng,
}

/// Creates the configured directories. Blocking.
pub(crate) fn prepare(config: &Config, members: &Members) -> Result<Layout, StartError> {
    let layout = Layout::new(config, members)?;
    config.create_dirs(&DIRS.map(|key| members.key(config, key)))?;
    Ok(layout)
}

/// The content of a new `VERSION` file.
pub(crate) struct NewScm {
    pub(crate) cluster_id: String,
    /// Creation time of the cluster, in ms since the epoch.
    pub(crate) c_time: u64,
    pub(crate) scm_id: Uuid,
    /// The id of the SCM that created the cluster.
    pub(crate) primary: String,
}

impl NewScm {
    /// Blocking.
    pub(crate) fn write(self, layout: &Layout, disk: &dyn Disk) -> Result<Identity, StartError> {
        let file = VersionFile {
            node_type: NodeType::Scm,
            cluster_id: self.cluster_id,
            uuid: self.scm_id,
            c_time: self.c_time,
            layout_version: LAYOUT_VERSION,
            extra: BTreeMap::from([(PRIMARY_PROPERTY.to_owned(), self.primary)]),
        };
        let identity = Identity::from_file(&file)?;
        layout.create_dirs(disk)?;
        file.write(disk, &layout.version)?;
        Ok(identity)
    }
}

/// Writes the `VERSION` file of a primary SCM. Idempotent: an existing file is kept, but must belong to `cluster_id`.
pub(crate) fn format(
    config: &Config,
    cluster_id: Option<&str>,
    env: &Environment<'_>,
) -> Result<(Layout, Identity), StartError> {
    let members = Members::find(config)?;
    // Data of an unsupported layout stays untouched.
    Layout::new(config, &members)?.find_identity(env.disk)?;
    let layout = prepare(config, &members)?;
    if let Some(file) = VersionFile::read(env.disk, &layout.version)? {
        let wanted = cluster_id.unwrap_or("");
        file.check(&layout.version, NodeType::Scm, wanted, LAYOUT_VERSION)?;
        layout.create_dirs(env.disk)?;
        let identity = Identity::from_file(&file)?;
        return Ok((layout, identity));
    }
    let cluster_id = cluster_id.map_or_else(|| format!("CID-{}", env.rng.uuid()), str::to_owned);
    let scm_id = env.rng.uuid();
    let new = NewScm {
        cluster_id,
        c_time: env.clock.wall_ms(),
        scm_id,
        primary: scm_id.to_string(),
    };
    let identity = new.write(&layout, env.disk)?;
    Ok((layout, identity))
}

#[cfg(test)]
mod tests {
    use ozone_common::clock::ManualClock;
    use ozone_common::rng::SeededRng;
    use ozone_disk::RealDisk;

    use super::*;

    fn config(dir: &Path) -> Config {
        let base = dir.to_str().unwrap();
        Config::from_pairs([
            ("ozone.metadata.dirs", base.to_owned()),
            ("ozone.scm.db.dirs", format!("{base}/data")),
        ])
        .unwrap()
    }

    fn run(dir: &Path, cluster: Option<&str>, seed: u64) -> Result<(Layout, Identity), StartError> {
        let env = Environment {
            disk: &RealDisk,
            clock: &ManualClock::new(1_000 + seed),
            rng: &SeededRng::new(seed),
        };
        format(&config(dir), cluster, &env)
    }

    #[test]
    fn format_creates_the_documented_layout() {
        let dir = tempfile::tempdir().unwrap();
        let (layout, _) = run(dir.path(), None, 1).unwrap();
        let base = dir.path();
        assert_eq!(layout.db, base.join("data/scm.db"));
        assert!(base.join("data/scm/current/VERSION").is_file());
        assert!(base.join("data/db.checkpoints").is_dir());
        assert!(base.join("data/snapshot").is_dir());
        assert_eq!(layout.ratis, base.join("scm-ha"));
        assert_eq!(layout.authority, base);
    }

    #[test]
    fn formatting_leaves_data_of_an_unsupported_layout_untouched() {
        let dir = tempfile::tempdir().unwrap();
        let (layout, _) = run(dir.path(), None, 1).unwrap();
        std::fs::remove_dir(&layout.ratis).unwrap();
        let mut file = VersionFile::read(&RealDisk, &layout.version)
            .unwrap()
            .unwrap();
        for unsupported in [7, LAYOUT_VERSION + 1] {
            file.layout_version = unsupported;
            file.write(&RealDisk, &layout.version).unwrap();
            let text = run(dir.path(), None, 2).unwrap_err().to_string();
            assert!(text.contains("layout"), "{text}");
            assert!(!layout.ratis.exists());
        }
    }

    #[test]
    fn formatting_again_keeps_every_id() {
        let dir = tempfile::tempdir().unwrap();
        let (_, first) = run(dir.path(), None, 1).unwrap();
        let (layout, again) = run(dir.path(), None, 2).unwrap();
        assert_eq!(first, again);
        assert_eq!(layout.identity(&RealDisk).unwrap(), first);
        assert_eq!(first.c_time, 1_001);
        assert_eq!(first.cluster_id, format!("CID-{}", first.group));
    }

    #[test]
    fn unformatted_directories_and_wrong_cluster_ids_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        let members = Members::find(&config(dir.path())).unwrap();
        let layout = Layout::new(&config(dir.path()), &members).unwrap();
        let text = layout.identity(&RealDisk).unwrap_err().to_string();
        assert!(text.contains("scm --init"), "{text}");
        let ours = format!("CID-{}", Uuid::from_u128(1));
        let theirs = format!("CID-{}", Uuid::from_u128(2));
        assert_eq!(run(dir.path(), Some(&ours), 1).unwrap().1.cluster_id, ours);
        let text = run(dir.path(), Some(&theirs), 1).unwrap_err().to_string();
        assert!(text.contains(&ours) && text.contains(&theirs), "{text}");
        let other = tempfile::tempdir().unwrap();
        assert!(matches!(
            run(other.path(), Some("nonsense"), 1),
            Err(StartError::ClusterId { .. })
        ));
        assert!(!other.path().join("data/scm/current/VERSION").exists());
    }

    #[test]
    fn marks_of_damage_are_copied_once_from_the_directory_of_an_om() {
        let dir = tempfile::tempdir().unwrap();
        let (layout, _) = run(dir.path(), None, 1).unwrap();
        let old = layout.checkpoints(&RealDisk).unwrap().join(CORRUPT_MARK);
        std::fs::write(&old, "cause").unwrap();
        for db in ["om.db", "scm.db"] {
            std::fs::create_dir(layout.data.join(db)).unwrap();
        }
        layout.create_dirs(&RealDisk).unwrap();
        let new = layout.checkpoints(&RealDisk).unwrap().join(CORRUPT_MARK);
        assert_eq!(std::fs::read(&new).unwrap(), b"cause");
        std::fs::remove_file(&new).unwrap();
        layout.create_dirs(&RealDisk).unwrap();
        assert!(old.exists() && !new.exists());
    }
}
