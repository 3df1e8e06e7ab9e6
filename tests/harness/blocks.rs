//! Locates the data of a key on the datanodes' disks.

use std::fs::File;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::Cluster;
use crate::corrupt::find;
use crate::wait::wait_for;

/// A byte range of a block that holds part of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BlockLocation {
    /// The id of the container.
    pub container: i64,
    /// The id within the container.
    pub local: i64,
    /// The first byte in the block.
    pub offset: u64,
    /// The number of bytes.
    pub length: u64,
}

impl BlockLocation {
    /// Parses the output of `ozone sh key info`.
    pub fn parse_all(key_info: &str) -> Vec<Self> {
        let info: serde_json::Value = serde_json::from_str(key_info).expect("JSON");
        let locations = info["ozoneKeyLocations"].as_array().expect("locations");
        let number = |location: &serde_json::Value, name: &str| {
            location[name]
                .as_i64()
                .unwrap_or_else(|| panic!("no {name}: {info}"))
        };
        locations
            .iter()
            .map(|location| Self {
                container: number(location, "containerID"),
                local: number(location, "localID"),
                offset: number(location, "offset").cast_unsigned(),
                length: number(location, "length").cast_unsigned(),
            })
            .collect()
    }

    /// The end of the block file's path, from the container's directory on.
    pub fn path(&self) -> PathBuf {
        format!("{}/chunks/{}.block", self.container, self.local).into()
    }

    /// Finds the block file under a datanode's data directory.
    pub fn file(&self, data: &Path) -> Option<PathBuf> {
        let end = self.path();
        find(data, &|path| path.ends_with(&end)).pop()
    }

    /// Waits until `count` datanodes under `dir` have a file of the block with at least `length` bytes, and returns those.
    pub fn await_files(&self, dir: &Path, count: usize, length: u64) -> Vec<PathBuf> {
        let end = self.path();
        let is_copy = |path: &Path| {
            path.ends_with(&end) && path.metadata().is_ok_and(|it| it.len() >= length)
        };
        wait_for(Duration::from_secs(120), || match find(dir, &is_copy) {
            files if files.len() == count => Ok(files),
            files => Err(format!("the copies are {files:?}")),
        })
    }

    /// Reads this range from a datanode's data directory. Returns `None` if the replica is missing or too short.
    pub fn read(&self, data: &Path) -> Option<Vec<u8>> {
        self.read_file(&self.file(data)?)
    }

    /// Like [`read`](Self::read), from a block file.
    pub fn read_file(&self, path: &Path) -> Option<Vec<u8>> {
        let file = File::open(path).ok()?;
        let length = usize::try_from(self.length).expect("a length");
        let mut content = vec![0; length];
        file.read_exact_at(&mut content, self.offset).ok()?;
        Some(content)
    }
}

/// Returns the bytes allocated to block files under a datanode's data directory.
pub fn used(data: &Path) -> u64 {
    let is_block = |path: &Path| path.extension().is_some_and(|end| end == "block");
    let files = find(data, &is_block);
    // A file may be deleted between the listing and the stat.
    files
        .iter()
        .filter_map(|file| Some(file.metadata().ok()?.blocks() * 512))
        .sum()
}

/// Returns how many bytes of the key are stored in blocks.
pub fn in_blocks(cluster: &Cluster, key: &str) -> u64 {
    let locations = BlockLocation::parse_all(&cluster.succeed(&["sh", "key", "info", key]));
    locations.iter().map(|location| location.length).sum()
}
