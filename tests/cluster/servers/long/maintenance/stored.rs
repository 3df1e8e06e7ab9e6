//! The block files on the disks. The layout and the parity of RS 3-2 are computed without the code under test.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use ozone_tests::blocks::BlockLocation;

use super::fleet::Fleet;

const CELL: usize = 1 << 20;
pub(super) const STRIPE: usize = 3 * CELL;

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

/// Returns the number of the unit that `dir` has of a container.
fn unit_in(dir: &Path, container: i64) -> Option<u8> {
    let descriptor = dir.join(format!("{container}/metadata/{container}.container"));
    let text = fs::read_to_string(descriptor).ok()?;
    text.lines()
        .find_map(|line| line.strip_prefix("replicaIndex: ")?.parse().ok())
}

/// Returns bytes of the block file in `dir` that `location` needs: its own, or a cell of its first stripe.
pub(super) fn stored_part(dir: &Path, location: &BlockLocation) -> Option<BlockLocation> {
    let (mut part, size) = (
        location.clone(),
        dir.join(location.path()).metadata().ok()?.len(),
    );
    if unit_in(dir, part.container).is_some() {
        part.offset = part.offset / STRIPE as u64 * CELL as u64;
        part.length = size.saturating_sub(part.offset).clamp(1, CELL as u64);
    }
    (part.offset + part.length <= size).then_some(part)
}

/// A replica or a unit of a block.
struct BlockFile {
    node: usize,
    unit: Option<u8>,
    bytes: Vec<u8>,
}

/// Some blocks at one moment, by [`BlockLocation::path`].
pub(super) struct Stored {
    files: BTreeMap<PathBuf, Vec<BlockFile>>,
    /// The results of [`whole_stripe`].
    stripes: BTreeMap<(PathBuf, usize), Vec<u8>>,
}

impl Stored {
    pub(super) fn read<'a>(
        fleet: &Fleet,
        locations: impl Iterator<Item = &'a BlockLocation>,
    ) -> Self {
        let mut dirs = Vec::new();
        for (node, disks) in &fleet.disks {
            let mounted = disks.iter().filter_map(|disk| disk.mountpoint());
            dirs.extend(mounted.flat_map(container_dirs).map(|dir| (*node, dir)));
        }
        let mut files = BTreeMap::new();
        for location in locations {
            let read = |(node, dir): &(usize, PathBuf)| BlockFile {
                node: *node,
                unit: unit_in(dir, location.container),
                // A unit needs no file for an empty cell.
                bytes: fs::read(dir.join(location.path())).unwrap_or_default(),
            };
            files
                .entry(location.path())
                .or_insert_with(|| dirs.iter().map(read).collect());
        }
        Self {
            files,
            stripes: BTreeMap::new(),
        }
    }

    pub(super) fn checked_stripes(&self) -> usize {
        self.stripes.len()
    }

    /// Describes the lack, unless `content` has three good copies or five good units on different datanodes.
    pub(super) fn fault(&mut self, location: &BlockLocation, content: &[u8]) -> Option<String> {
        let (files, mut at) = (&self.files[&location.path()], location.offset as usize);
        if files.iter().all(|it| it.unit.is_none()) {
            let good = files
                .iter()
                .filter(|it| it.bytes.get(at..at + content.len()) == Some(content));
            let holders = BTreeSet::from_iter(good.map(|it| it.node));
            return (holders.len() < 3).then(|| format!("is on the datanodes {holders:?}"));
        }
        let mut rest = content;
        while !rest.is_empty() {
            let (stripe, start) = (at / STRIPE, at % STRIPE);
            let part = rest.split_off(..rest.len().min(STRIPE - start)).unwrap();
            let data = self
                .stripes
                .entry((location.path(), stripe))
                .or_insert_with(|| whole_stripe(files, stripe, &[]).unwrap_or_default());
            if data.get(start..start + part.len()) != Some(part) {
                let units = Vec::from_iter(
                    files
                        .iter()
                        .filter_map(|it| Some((it.unit?, it.node, it.bytes.len()))),
                );
                return Some(format!(
                    "lacks a good cell in stripe {stripe}; (unit, datanode, bytes): {units:?}"
                ));
            }
            at += part.len();
        }
        None
    }
}

/// Returns the data of a stripe, if five datanodes have cells with the right parity. Their first units are `chosen`.
fn whole_stripe(files: &[BlockFile], stripe: usize, chosen: &[&BlockFile]) -> Option<Vec<u8>> {
    if chosen.len() == 5 {
        let cells = Vec::from_iter(
            chosen
                .iter()
                .map(|it| it.bytes.chunks(CELL).nth(stripe).unwrap_or_default()),
        );
        let data = &cells[..3];
        return (parity(3, data) == cells[3] && parity(4, data) == cells[4]).then(|| data.concat());
    }
    let is_next = |file: &&BlockFile| {
        file.unit == Some(chosen.len() as u8 + 1) && chosen.iter().all(|it| it.node != file.node)
    };
    files
        .iter()
        .filter(is_next)
        .find_map(|file| whole_stripe(files, stripe, &[chosen, &[file]].concat()))
}

/// Applies a row of the Cauchy matrix: the sum of each cell divided by `row ^ column`.
fn parity(row: u8, data: &[&[u8]]) -> Vec<u8> {
    let mut sum = vec![0; data.iter().map(|cell| cell.len()).max().unwrap()];
    for (column, cell) in (0u8..).zip(data) {
        let mut quotients = [0u8; 256];
        for quotient in 0..=255 {
            quotients[multiply(quotient, row ^ column) as usize] = quotient;
        }
        for (sum, byte) in sum.iter_mut().zip(*cell) {
            *sum ^= quotients[*byte as usize];
        }
    }
    sum
}

/// Multiplies in GF(2^8) with the polynomial 0x11D.
fn multiply(a: u8, b: u8) -> u8 {
    (0..8).rev().fold(0u8, |product, bit| {
        (product << 1) ^ ((product >> 7) * 0x1d) ^ (((b >> bit) & 1) * a)
    })
}

#[test]
fn the_oracle_accepts_a_stripe_of_apache_ozone_only_with_five_good_units() {
    let data = Vec::from_iter((0..24u32).map(|n| (11 + 37 * n) as u8));
    let parity = [0x3ebc_2646_77d5_13b4, 0xa586_f4c0_2052_fd6d]
        .map(u64::to_be_bytes)
        .concat();
    let units = || {
        let cells = (1u8..).zip(data.chunks(8).chain(parity.chunks(8)));
        Vec::from_iter(cells.map(|(n, cell)| BlockFile {
            node: n.into(),
            unit: Some(n),
            bytes: cell.to_vec(),
        }))
    };
    assert_eq!(whole_stripe(&units(), 0, &[]).as_ref(), Some(&data));
    let faults: [fn(&mut BlockFile); 4] = [
        |it| it.bytes[7] ^= 1,
        |it| it.bytes.clear(),
        |it| it.unit = None,
        |it| it.node = it.node % 5 + 1,
    ];
    for fault in faults {
        for position in 0..5 {
            let mut files = units();
            fault(&mut files[position]);
            assert_eq!(whole_stripe(&files, 0, &[]), None);
        }
    }
}
