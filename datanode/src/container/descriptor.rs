//! The `.container` file, which holds the metadata of a container.
//!
//! The file is a flat YAML mapping that includes its own SHA-256. It is replaced atomically, so a checksum mismatch
//! always means corruption.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io;
use std::path::Path;

use ozone_disk::{Disk, replace_file};
use ozone_model::Redundancy;
use sha2::{Digest, Sha256};

use super::State;
use crate::unit::Unit;

const TAG: &str = "!<KeyValueContainerData>";
/// Placeholder for the checksum field while the checksum is computed.
const NO_CHECKSUM: &str = "\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0";
/// `layOutVersion` of a container with one file per block.
pub const FILE_PER_BLOCK: u32 = 2;

/// The content of a `.container` file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Descriptor {
    pub id: i64,
    /// Block layout version; see [`FILE_PER_BLOCK`].
    pub layout: u32,
    pub state: State,
    /// Target size in bytes.
    pub max_size: u64,
    /// The pipeline that wrote the container.
    pub pipeline_id: String,
    /// The datanode that created the container.
    pub origin_node_id: String,
    /// Time of the last clean data scan, in milliseconds since the Unix epoch.
    pub data_scan_ms: Option<u64>,
    /// `None` for a whole replica.
    pub unit: Option<Unit>,
}

/// Why a descriptor could not be loaded.
#[derive(Debug, thiserror::Error)]
pub enum DescriptorError {
    #[error("cannot be read: {0}")]
    Io(#[from] io::Error),
    /// The file is malformed or fails its checksum.
    #[error("{0}")]
    Damaged(String),
}

impl Descriptor {
    /// Reads and verifies a descriptor file. Blocking.
    pub fn read(disk: &dyn Disk, path: &Path) -> Result<Self, DescriptorError> {
        Self::parse(&disk.read(path)?)
    }

    /// Atomically replaces a descriptor file. Blocking.
    pub fn write(&self, disk: &dyn Disk, path: &Path) -> io::Result<()> {
        replace_file(disk, path, self.render().as_bytes())
    }

    /// Returns the file content, including the checksum.
    pub fn render(&self) -> String {
        self.render_with(&checksum(&self.render_with(NO_CHECKSUM)))
    }

    fn render_with(&self, checksum: &str) -> String {
        let mut text = format!("{TAG}\n");
        // Writing to a String cannot fail.
        let _ = write!(
            text,
            "checksum: {checksum}\ncontainerDBType: RocksDB\ncontainerID: {}\n\
             containerType: KeyValueContainer\n",
            self.id
        );
        if let Some(ms) = self.data_scan_ms {
            let _ = writeln!(text, "dataScanTimestamp: {ms}");
        }
        let _ = write!(
            text,
            "layOutVersion: {}\nmaxSize: {}\nmetadata: {{}}\noriginNodeId: {}\n\
             originPipelineId: {}\nschemaVersion: '3'\nstate: {}\n",
            self.layout,
            self.max_size,
            self.origin_node_id,
            self.pipeline_id,
            self.state.name(),
        );
        if let Some(Unit { scheme, index }) = self.unit {
            let _ = writeln!(text, "replicaIndex: {index}\nreplication: {scheme}");
        }
        text
    }

    /// Parses the file content and verifies its checksum.
    pub fn parse(bytes: &[u8]) -> Result<Self, DescriptorError> {
        let damaged = |reason: String| DescriptorError::Damaged(reason);
        let text = std::str::from_utf8(bytes).map_err(|_| damaged("is not text".into()))?;
        let body = text
            .strip_prefix(TAG)
            .ok_or_else(|| damaged(format!("has no tag {TAG}")))?;
        let fields: BTreeMap<&str, &str> = body
            .lines()
            .filter_map(|line| line.split_once(": "))
            .collect();
        let get = |key: &str| {
            fields
                .get(key)
                .copied()
                .ok_or_else(|| damaged(format!("field {key} is missing")))
        };
        let number = |key: &str| {
            let value = get(key)?;
            value
                .parse::<u64>()
                .map_err(|_| damaged(format!("{key} is {value:?}, expected a number")))
        };
        let state = get("state")?;
        let unit = |name: &&str| {
            let scheme = name.parse().ok().and_then(Redundancy::ec_config);
            let index = u32::try_from(number("replicaIndex")?).unwrap_or(0);
            Unit::parse(scheme.as_ref(), index).map_err(|error| damaged(error.message))
        };
        let descriptor = Self {
            unit: fields.get("replication").map(unit).transpose()?,
            id: i64::try_from(number("containerID")?).unwrap_or(i64::MAX),
            layout: u32::try_from(number("layOutVersion")?).unwrap_or(u32::MAX),
            state: State::from_name(state)
                .ok_or_else(|| damaged(format!("unknown state {state:?}")))?,
            max_size: number("maxSize")?,
            pipeline_id: get("originPipelineId")?.to_owned(),
            origin_node_id: get("originNodeId")?.to_owned(),
            data_scan_ms: match fields.contains_key("dataScanTimestamp") {
                true => Some(number("dataScanTimestamp")?),
                false => None,
            },
        };
        let (stored, own) = (
            get("checksum")?,
            checksum(&descriptor.render_with(NO_CHECKSUM)),
        );
        if stored != own {
            return Err(damaged(format!(
                "checksum mismatch: computed {own}, stored {stored}"
            )));
        }
        Ok(descriptor)
    }
}

fn checksum(text: &str) -> String {
    hex::encode(Sha256::digest(text.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample() -> Descriptor {
        Descriptor {
            id: 7,
            layout: FILE_PER_BLOCK,
            state: State::Closed,
            max_size: 5 << 30,
            pipeline_id: "p".into(),
            origin_node_id: "n".into(),
            data_scan_ms: Some(12),
            unit: None,
        }
    }

    #[test]
    fn the_file_round_trips() {
        assert_eq!(
            Descriptor::parse(sample().render().as_bytes()).unwrap(),
            sample()
        );
        let fresh = Descriptor {
            data_scan_ms: None,
            state: State::Open,
            ..sample()
        };
        assert_eq!(Descriptor::parse(fresh.render().as_bytes()).unwrap(), fresh);
    }

    #[test]
    fn any_modification_is_detected() {
        let text = sample().render();
        for (from, to) in [
            ("CLOSED", "OPEN"),
            ("containerID: 7", "containerID: 8"),
            ("!<", "!!<"),
        ] {
            let changed = text.replace(from, to);
            assert!(
                Descriptor::parse(changed.as_bytes()).is_err(),
                "{from} -> {to}"
            );
        }
        assert!(Descriptor::parse(&text.as_bytes()[..text.len() / 2]).is_err());
        assert!(Descriptor::parse(&[0xff; 40]).is_err());
    }
}
