//! Partitions of the [`OBSERVED`](crate::OBSERVED) tables, which spare a [comparison](crate::comparison) the rows that
//! cannot have changed.
//!
//! A partition is one table's rows of a bucket, or of 256 containers, or else the whole table. Its hash selects one of
//! [`SLOTS`] slots, and the OM notes when each slot last changed. That hash is part of the protocol.

use ozone_common::checksum::crc32c;
use ozone_kv::{KeyCodec, Row, RowSource, TableSpec};

use crate::{
    BLOCK_REF, BlockKey, DIRECTORY, DIRECTORY_ID, FILE, INODE, KEY, META, OwnerKey, SNAPSHOT_BLOCK,
};

pub const SLOTS: usize = 1 << 16;
/// The bytes of a block id that 256 containers share.
const CONTAINERS_BYTES: usize = 7;

/// Returns the prefix that the keys of a partition share, or `None` for a key of an unexpected form.
fn partition<'a>(table: &str, key: &'a [u8]) -> Option<&'a [u8]> {
    let by_path = [
        FILE.name(),
        KEY.name(),
        DIRECTORY.name(),
        DIRECTORY_ID.name(),
        INODE.name(),
    ];
    let length = if by_path.contains(&table) {
        let mut slashes = key.iter().enumerate().filter(|(_, it)| **it == b'/');
        slashes.nth(2)?.0 + 1
    } else if table == BLOCK_REF.name() {
        CONTAINERS_BYTES
    } else if table == SNAPSHOT_BLOCK.name() {
        size_of::<u64>()
    } else if table != META.name {
        0
    } else if key.starts_with(BlockKey::TAG) {
        BlockKey::TAG.len() + CONTAINERS_BYTES
    } else {
        key.starts_with(OwnerKey::TAG)
            .then_some(OwnerKey::TAG.len())?
    };
    key.get(..length)
}

fn slot_of(table: &str, partition: &[u8]) -> usize {
    (crc32c(table.as_bytes()) ^ crc32c(partition)) as usize % SLOTS
}

/// Returns the slot of a row, or `None` if every comparison covers it.
pub fn slot(table: &str, key: &[u8]) -> Option<usize> {
    partition(table, key).map(|partition| slot_of(table, partition))
}

/// Returns the bitmap of these slots.
pub fn bitmap(slots: impl Iterator<Item = usize>) -> Vec<u8> {
    let mut bits = vec![0; SLOTS / 8];
    slots.for_each(|slot| bits[slot / 8] |= 1 << (slot % 8));
    bits
}

/// The rows of `source` in the slots of a [`bitmap`]. Without one, all rows. It serves only forward scans.
pub(crate) struct Changed<'a, S> {
    pub(crate) source: &'a S,
    pub(crate) bitmap: Option<&'a [u8]>,
}

impl<S: RowSource> Changed<'_, S> {
    /// Returns the partition of a row that is left out.
    fn skipped<'k>(&self, table: &str, key: &'k [u8]) -> Option<&'k [u8]> {
        let (bits, partition) = (self.bitmap?, partition(table, key)?);
        let slot = slot_of(table, partition);
        (bits.get(slot / 8)? & 1 << (slot % 8) == 0).then_some(partition)
    }

    /// Like [`RowSource::scan_raw`]. Each partition that it skips costs one seek, and it skips none beyond `last`.
    pub(crate) fn scan(
        &self,
        (table, prefix): (TableSpec, &[u8]),
        (after, last): (Option<&[u8]>, Option<&[u8]>),
        limit: usize,
    ) -> Result<Vec<Row>, S::Error> {
        let (mut rows, mut after, mut wanted) = (Vec::new(), after.map(<[u8]>::to_vec), limit);
        loop {
            let mut page = self
                .source
                .scan_raw(table, prefix, after.as_deref(), wanted)?;
            let is_last = page.len() < wanted;
            let skipped = page
                .iter()
                .enumerate()
                .find_map(|(at, (key, _))| Some((at, successor(self.skipped(table.name, key)?))));
            page.truncate(skipped.as_ref().map_or(wanted, |it| it.0));
            rows.append(&mut page);
            (after, wanted) = match skipped {
                Some((_, Some(next))) if last.is_none_or(|last| &next[..] <= last) => {
                    (Some(next), 1)
                }
                None if !is_last && rows.len() < limit => {
                    (rows.last().map(|it| it.0.clone()), limit - rows.len())
                }
                _ => return Ok(rows),
            };
        }
    }
}

/// Returns the first byte string after all that begin with `prefix`. It is too short for a key of the next partition.
fn successor(prefix: &[u8]) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|byte| *byte != u8::MAX)?;
    Some([&prefix[..last], &[prefix[last] + 1]].concat())
}
