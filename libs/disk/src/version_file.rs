//! The `VERSION` file: which server of which cluster a directory belongs to.
//!
//! A Java properties file, written once when a server is formatted and checked at every start, so
//! that a server never works on another cluster's data or on data of an unsupported layout.

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::Arc;

use parking_lot::Mutex;
use uuid::Uuid;

use crate::properties::{parse, print};
use crate::{Disk, replace_file};

pub const FILE_NAME: &str = "VERSION";

/// The kind of server that owns a directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeType {
    /// An Ozone Manager.
    Om,
    /// A Storage Container Manager.
    Scm,
    Datanode,
}

impl NodeType {
    /// The oldest layout that this software opens: that of release 0.5.0 (docs/design/raft.md).
    pub const fn oldest_layout(self) -> u32 {
        match self {
            Self::Om => 17,
            Self::Scm => 9,
            Self::Datanode => 1,
        }
    }

    /// The oldest layout of a backup that this software restores: that of release 0.4.0. A backup has no log, and a
    /// finalization converts no row, so its restore only raises the layout.
    pub const fn oldest_backup_layout(self) -> u32 {
        match self {
            Self::Om => 16,
            Self::Scm => 8,
            Self::Datanode => 1,
        }
    }

    /// The property that holds the server's uuid.
    pub fn uuid_key(self) -> &'static str {
        match self {
            Self::Om => "omUuid",
            Self::Scm => "scmUuid",
            Self::Datanode => "datanodeUuid",
        }
    }
}

impl fmt::Display for NodeType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Om => "OM",
            Self::Scm => "SCM",
            Self::Datanode => "DATANODE",
        })
    }
}

impl FromStr for NodeType {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        match text {
            "OM" => Ok(Self::Om),
            "SCM" => Ok(Self::Scm),
            "DATANODE" => Ok(Self::Datanode),
            _ => Err(()),
        }
    }
}

/// The content of a `VERSION` file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VersionFile {
    pub node_type: NodeType,
    /// `CID-<uuid>`, the same on all servers of a cluster.
    pub cluster_id: String,
    /// The server's id.
    pub uuid: Uuid,
    /// Time of formatting, in milliseconds since 1970.
    pub c_time: u64,
    /// Version of the directory's data layout. Increases with each incompatible change.
    pub layout_version: u32,
    /// All other properties, preserved unchanged.
    pub extra: BTreeMap<String, String>,
}

/// An unusable `VERSION` file.
#[derive(Debug, thiserror::Error)]
pub enum VersionError {
    /// The file cannot be read or written.
    #[error("{}: {source}", path.display())]
    Io { path: PathBuf, source: io::Error },
    /// A property is missing or invalid.
    #[error(
        "{}: {property} should be {expected}, {}", path.display(),
        found.as_ref().map_or("is missing".to_owned(), |found| format!("is {found:?}"))
    )]
    Property {
        path: PathBuf,
        property: &'static str,
        expected: &'static str,
        /// `None` if the property is missing.
        found: Option<String>,
    },
    /// `nodeType` contradicts the file's UUID property.
    #[error(
        "{}: nodeType is {node_type}, but there is no {}: with {} it should be {likely}", path.display(),
        node_type.uuid_key(), likely.uuid_key()
    )]
    InconsistentNodeType {
        path: PathBuf,
        /// The declared type.
        node_type: NodeType,
        /// The type that the UUID property suggests.
        likely: NodeType,
    },
    /// The directory belongs to another kind of server, cluster or server.
    #[error("{}: {property} is {found}, but this server has {expected}", path.display())]
    Foreign {
        path: PathBuf,
        /// The property that differs.
        property: &'static str,
        /// The value in the file.
        found: String,
        /// This server's value.
        expected: String,
    },
    /// The data layout is older than this release supports.
    #[error(
        "{}: layoutVersion is {found}, but this release needs layout {oldest} or later: start release 0.5.0 on the \
         data, and run its `ozone admin upgrade finalize` (\"Older data\" in docs/operations/upgrades.md)", path.display()
    )]
    OlderLayout {
        path: PathBuf,
        found: u32,
        oldest: u32,
    },
    /// The data layout is newer than this release supports.
    #[error(
        "{}: data has layout version {found}, this software supports up to {supported}: \
         start a newer version", path.display()
    )]
    NewerLayout {
        path: PathBuf,
        found: u32,
        supported: u32,
    },
}

impl VersionFile {
    /// Reads `<dir>/VERSION`, or returns `None` if it does not exist. Blocks.
    pub fn read(disk: &dyn Disk, dir: &Path) -> Result<Option<Self>, VersionError> {
        let path = dir.join(FILE_NAME);
        match disk.read(&path) {
            Ok(bytes) => Self::parse(&path, &bytes).map(Some),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(source) => Err(VersionError::Io { path, source }),
        }
    }

    /// Parses the content of the file at `path`.
    pub fn parse(path: &Path, content: &[u8]) -> Result<Self, VersionError> {
        Self::from_properties(path, parse(&String::from_utf8_lossy(content)))
    }

    /// Writes `<dir>/VERSION` atomically and durably, creating `dir` if needed. Blocks.
    pub fn write(&self, disk: &dyn Disk, dir: &Path) -> Result<(), VersionError> {
        let path = dir.join(FILE_NAME);
        let text = print(self.c_time, &self.properties());
        create_dirs(disk, dir)
            .and_then(|()| replace_file(disk, &path, text.as_bytes()))
            .map_err(|source| VersionError::Io { path, source })
    }

    /// Sets an extra property in `<dir>/VERSION`. Writes only if the value changes. Blocks.
    pub fn set_extra(
        disk: &dyn Disk,
        dir: &Path,
        property: &str,
        value: &str,
    ) -> Result<(), VersionError> {
        Self::update(disk, dir, |file| {
            file.extra.insert(property.to_owned(), value.to_owned());
        })
    }

    /// Raises the layout in `<dir>/VERSION`, unless it is that high already. Blocks.
    pub fn raise_layout(disk: &dyn Disk, dir: &Path, layout: u32) -> Result<(), VersionError> {
        Self::update(disk, dir, |file| {
            file.layout_version = file.layout_version.max(layout)
        })
    }

    fn update(
        disk: &dyn Disk,
        dir: &Path,
        change: impl FnOnce(&mut Self),
    ) -> Result<(), VersionError> {
        // Servers may share a process, and the fsync of one must not hold up the others.
        static LOCKS: Mutex<BTreeMap<PathBuf, Arc<Mutex<()>>>> = Mutex::new(BTreeMap::new());
        let lock = LOCKS.lock().entry(dir.to_owned()).or_default().clone();
        let _updating = lock.lock();
        let path = dir.join(FILE_NAME);
        let mut file = Self::read(disk, dir)?.ok_or_else(|| VersionError::Io {
            path,
            source: io::ErrorKind::NotFound.into(),
        })?;
        let old = file.clone();
        change(&mut file);
        match file == old {
            true => Ok(()),
            false => file.write(disk, dir),
        }
    }

    /// Checks that the node type and cluster id match and that the layout is supported, up to `layout`. An empty
    /// `cluster_id` means that the server has not joined a cluster yet.
    pub fn check(
        &self,
        dir: &Path,
        node_type: NodeType,
        cluster_id: &str,
        layout: u32,
    ) -> Result<(), VersionError> {
        let path = dir.join(FILE_NAME);
        let foreign = |property, found: &dyn fmt::Display, expected: &dyn fmt::Display| {
            Err(VersionError::Foreign {
                path: path.clone(),
                property,
                found: found.to_string(),
                expected: expected.to_string(),
            })
        };
        if self.node_type != node_type {
            return foreign("nodeType", &self.node_type, &node_type);
        }
        if !cluster_id.is_empty() && self.cluster_id != cluster_id {
            return foreign("clusterID", &self.cluster_id, &cluster_id);
        }
        if self.layout_version > layout {
            return Err(VersionError::NewerLayout {
                path,
                found: self.layout_version,
                supported: layout,
            });
        }
        self.check_not_older(dir)
    }

    /// Refuses a layout below [`NodeType::oldest_layout`]. The file is that of `dir`.
    pub fn check_not_older(&self, dir: &Path) -> Result<(), VersionError> {
        let (found, oldest) = (self.layout_version, self.node_type.oldest_layout());
        if found >= oldest {
            return Ok(());
        }
        let path = dir.join(FILE_NAME);
        Err(VersionError::OlderLayout {
            path,
            found,
            oldest,
        })
    }

    fn properties(&self) -> BTreeMap<String, String> {
        let mut all = self.extra.clone();
        let own = [
            ("nodeType", self.node_type.to_string()),
            ("clusterID", self.cluster_id.clone()),
            (self.node_type.uuid_key(), self.uuid.to_string()),
            ("cTime", self.c_time.to_string()),
            ("layoutVersion", self.layout_version.to_string()),
        ];
        all.extend(own.map(|(key, value)| (key.to_owned(), value)));
        all
    }

    fn from_properties(
        path: &Path,
        mut all: BTreeMap<String, String>,
    ) -> Result<Self, VersionError> {
        let node_type = take(path, &mut all, "nodeType", "OM, SCM or DATANODE", |v| {
            v.parse().ok()
        })?;
        if let Some(likely) = likely_type(node_type, &all) {
            return Err(VersionError::InconsistentNodeType {
                path: path.to_owned(),
                node_type,
                likely,
            });
        }
        let text = |v: &str| Some(v.to_owned()).filter(|v| !v.is_empty());
        Ok(Self {
            node_type,
            cluster_id: take(path, &mut all, "clusterID", "CID-<uuid>", text)?,
            uuid: take(path, &mut all, node_type.uuid_key(), "a UUID", |v| {
                v.parse().ok()
            })?,
            c_time: take(path, &mut all, "cTime", "milliseconds since 1970", |v| {
                v.parse().ok()
            })?,
            layout_version: take(path, &mut all, "layoutVersion", "a whole number", |v| {
                v.parse().ok()
            })?,
            extra: all,
        })
    }
}

/// Infers the node type from the UUID properties if the declared type's UUID is missing. SCM is tried last, because
/// other servers also record an SCM's UUID.
fn likely_type(declared: NodeType, all: &BTreeMap<String, String>) -> Option<NodeType> {
    if all.contains_key(declared.uuid_key()) {
        return None;
    }
    let kinds = [NodeType::Datanode, NodeType::Om, NodeType::Scm];
    kinds
        .into_iter()
        .find(|kind| all.contains_key(kind.uuid_key()))
}

/// Durably creates `dir` and its ancestors.
fn create_dirs(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    let mut changed = Vec::new();
    for pair in dir.ancestors().zip(dir.ancestors().skip(1)) {
        if disk.exists(pair.0)? {
            break;
        }
        changed.push(pair.1);
    }
    disk.create_dir_all(dir)?;
    changed
        .into_iter()
        .try_for_each(|parent| disk.sync_dir(parent))
}

fn take<T>(
    path: &Path,
    all: &mut BTreeMap<String, String>,
    property: &'static str,
    expected: &'static str,
    parse: impl Fn(&str) -> Option<T>,
) -> Result<T, VersionError> {
    let found = all.remove(property);
    let parsed = found.as_deref().and_then(parse);
    parsed.ok_or_else(|| VersionError::Property {
        path: path.to_owned(),
        property,
        expected,
        found,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::RealDisk;

    fn sample() -> VersionFile {
        VersionFile {
            node_type: NodeType::Scm,
            cluster_id: "CID-2a3f36e8-506f-40eb-986e-bb79d188fd55".to_owned(),
            uuid: "fa1376f0-23ad-4cda-93d6-0c9fd79c7ae3".parse().unwrap(),
            c_time: 1_771_013_425_196,
            layout_version: 9,
            extra: BTreeMap::from([("primaryScmNodeId".to_owned(), "scm 1=ä:\\".to_owned())]),
        }
    }

    #[test]
    fn a_version_file_round_trips() {
        let dir = tempfile::tempdir().unwrap();
        let home = dir.path().join("scm/current");
        assert!(VersionFile::read(&RealDisk, &home).unwrap().is_none());
        sample().write(&RealDisk, &home).unwrap();
        assert_eq!(
            VersionFile::read(&RealDisk, &home).unwrap().unwrap(),
            sample()
        );
        let text = std::fs::read_to_string(home.join(FILE_NAME)).unwrap();
        assert!(
            text.starts_with("#Fri Feb 13 20:10:25 UTC 2026\n"),
            "{text}"
        );
        assert!(text.contains("\nscmUuid=fa1376f0-"), "{text}");
        assert!(text.contains("scm 1\\=\\u00E4\\:\\\\\n"), "{text}");
    }

    #[test]
    fn files_written_by_java_are_read() {
        let dir = tempfile::tempdir().unwrap();
        let text = "#Fri Feb 13 10:58:02 PDT 2020\nnodeType=SCM\n\
            scmUuid=fa1376f0-23ad-4cda-93d6-0c9fd79c7ae3\n\
            clusterID : CID-2a3f36e8-506f-40eb-\\\n   986e-bb79d188fd55\n\
            cTime=1771013425196\nlayoutVersion=0\n";
        std::fs::write(dir.path().join(FILE_NAME), text).unwrap();
        let read = VersionFile::read(&RealDisk, dir.path()).unwrap().unwrap();
        assert_eq!(read.cluster_id, sample().cluster_id);
        assert_eq!(read.uuid, sample().uuid);
    }

    #[test]
    fn foreign_and_newer_data_is_refused_with_both_values() {
        let (dir, file) = (Path::new("/d"), sample());
        let id = file.cluster_id.clone();
        file.check(dir, NodeType::Scm, &id, 9).unwrap();
        file.check(dir, NodeType::Scm, "", 10).unwrap();
        let text = file.check(dir, NodeType::Scm, "CID-x", 0).unwrap_err();
        let text = text.to_string();
        assert!(text.contains(&id) && text.contains("CID-x"), "{text}");
        assert!(file.check(dir, NodeType::Om, &id, 9).is_err());
        let newer = VersionFile {
            layout_version: 10,
            ..file
        };
        let text = newer.check(dir, NodeType::Scm, &id, 4).unwrap_err();
        let text = text.to_string();
        assert!(text.contains("10") && text.contains('4'), "{text}");
    }

    #[test]
    fn older_data_is_refused_with_the_release_that_upgrades_it() {
        let older = VersionFile {
            layout_version: 8,
            ..sample()
        };
        let refused = older.check(Path::new("/d"), NodeType::Scm, "", 9);
        let text = refused.unwrap_err().to_string();
        for words in ["/d/VERSION", "is 8", "layout 9", "release 0.5.0"] {
            assert!(text.contains(words), "{text}");
        }
    }

    #[test]
    fn set_extra_preserves_other_properties() {
        let dir = tempfile::tempdir().unwrap();
        let set = |value| VersionFile::set_extra(&RealDisk, dir.path(), "omCertSerialId", value);
        assert!(set("3").is_err());
        sample().write(&RealDisk, dir.path()).unwrap();
        set("3").unwrap();
        set("4").unwrap();
        let mut expected = sample();
        expected
            .extra
            .insert("omCertSerialId".to_owned(), "4".to_owned());
        let read = VersionFile::read(&RealDisk, dir.path()).unwrap();
        assert_eq!(read, Some(expected));
    }

    #[test]
    fn an_inconsistent_node_type_is_reported() {
        let dir = tempfile::tempdir().unwrap();
        let refused = |text: &str| {
            std::fs::write(dir.path().join(FILE_NAME), text).unwrap();
            let refused = VersionFile::read(&RealDisk, dir.path());
            refused.unwrap_err().to_string()
        };
        let text = refused("nodeType=OM\nscmUuid=1\n");
        assert!(text.contains("nodeType is OM"), "{text}");
        assert!(text.contains("scmUuid it should be SCM"), "{text}");
        let text = refused("nodeType=DATANODE\nomUuid=1\nscmUuid=1\n");
        assert!(text.contains("it should be OM"), "{text}");
        let text = refused("nodeType=OM\nclusterID=CID-1\n");
        assert!(text.contains("omUuid should be a UUID"), "{text}");
    }

    #[test]
    fn a_missing_property_is_named() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join(FILE_NAME), "nodeType=OM\n").unwrap();
        let text = VersionFile::read(&RealDisk, dir.path())
            .unwrap_err()
            .to_string();
        assert!(
            text.contains("clusterID should be CID-<uuid>, is missing"),
            "{text}"
        );
        std::fs::write(dir.path().join(FILE_NAME), "nodeType=OZ\n").unwrap();
        let text = VersionFile::read(&RealDisk, dir.path()).unwrap_err();
        assert!(text.to_string().contains("is \"OZ\""), "{text}");
    }
}
