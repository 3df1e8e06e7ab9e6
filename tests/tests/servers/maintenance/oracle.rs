//! Counts the copies of acknowledged data by reading the disks. It asks neither SCM nor a datanode.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use ozone_tests::Daemons;
use ozone_tests::blocks::BlockLocation;
use serde_json::{Deserializer, Value};

use super::fleet::Fleet;
use super::writers::{BUCKET, Ledger};

/// Acknowledged bytes, from the start of `location` on.
pub(super) struct Range {
    pub(super) location: BlockLocation,
    content: Vec<u8>,
}

#[derive(Default)]
pub(super) struct Oracle {
    /// By key.
    ranges: BTreeMap<String, Vec<Range>>,
}

/// Returns the directories of a disk that hold containers.
pub(super) fn container_dirs(disk: &Path) -> Vec<PathBuf> {
    let children = |dir: PathBuf| {
        fs::read_dir(dir)
            .into_iter()
            .flatten()
            .flatten()
            .map(|entry| entry.path())
    };
    children(disk.join("hdds"))
        .flat_map(|cluster| children(cluster.join("current")))
        .collect()
}

impl Oracle {
    /// Looks up the blocks of the keys in `ledger`, and forgets all other keys.
    pub(super) fn expect(&mut self, daemons: &Daemons, mut ledger: Ledger) {
        self.ranges.retain(|key, ranges| {
            ledger.get(key).map(|content| content.len())
                == Some(ranges.iter().map(|range| range.content.len()).sum())
        });
        ledger.retain(|key, _| !self.ranges.contains_key(key));
        if ledger.is_empty() {
            return;
        }
        let lines: Vec<_> = ledger
            .keys()
            .map(|key| format!("--execute=key info s3v/{BUCKET}/{key}"))
            .collect();
        let args: Vec<_> = ["sh"]
            .into_iter()
            .chain(lines.iter().map(String::as_str))
            .collect();
        let infos = daemons.succeed(&args);
        for ((key, content), info) in ledger
            .into_iter()
            .zip(Deserializer::from_str(&infos).into_iter::<Value>())
        {
            let info = info.unwrap();
            let locations = BlockLocation::parse_all(&info.to_string());
            // Inline data is in the OM's log. A later step finds it packed.
            if info["dataSize"]
                != locations
                    .iter()
                    .map(|location| location.length)
                    .sum::<u64>()
            {
                continue;
            }
            let mut rest = &content[..];
            let ranges = locations.into_iter().filter_map(|mut location| {
                location.length = location.length.min(rest.len() as u64);
                let content = rest.split_off(..location.length as usize)?.to_vec();
                (location.length > 0).then_some(Range { location, content })
            });
            self.ranges.insert(key, ranges.collect());
            assert!(rest.is_empty(), "acknowledged bytes are missing: {info}");
        }
        assert!(!self.ranges.is_empty(), "no data is in blocks");
    }

    pub(super) fn ranges(&self) -> impl Iterator<Item = &Range> {
        self.ranges.values().flatten()
    }

    /// Describes the ranges that have good copies on fewer than three datanodes.
    pub(super) fn faults(&self, fleet: &Fleet) -> Vec<String> {
        let mut dirs = Vec::new();
        for (node, disks) in &fleet.disks {
            let mounted = disks.iter().filter_map(|disk| disk.mountpoint());
            dirs.extend(mounted.flat_map(container_dirs).map(|dir| (node, dir)));
        }
        let fault = |Range { location, content }: &Range| {
            let has_copy = |dir: &Path| {
                location.read_file(&dir.join(location.path())).as_ref() == Some(content)
            };
            let mut holders: Vec<_> = dirs
                .iter()
                .filter(|(_, dir)| has_copy(dir))
                .map(|(node, _)| node)
                .collect();
            holders.dedup();
            (holders.len() < 3).then(|| format!("{location:?} is on the datanodes {holders:?}"))
        };
        self.ranges().filter_map(fault).collect()
    }
}
