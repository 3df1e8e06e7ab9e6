//! When each [slot](ozone_om_schema::partitions) of the observed rows has last changed. A reader that has missed changes
//! then compares only those slots.
//!
//! The stamps are not replicated. A member saves its own beside the database, and starts afresh if they lag behind that.

use std::io;
use std::path::Path;

use bytes::{Buf, BufMut};
use ozone_common::checksum::crc32c;
use ozone_disk::{Disk, RealDisk, replace_file};
use ozone_om_schema::partitions::{self, SLOTS};

/// In the directory of the database, so that it goes when that is replaced.
const FILE_NAME: &str = "FEED-STAMPS";
/// A slot and its index.
const ENTRY_BYTES: usize = 10;

pub(super) struct Stamps {
    /// They cover all changes after this log index.
    first: u64,
    /// By slot: an index at or after its last change.
    indexes: Vec<u64>,
}

impl Stamps {
    /// Returns the saved stamps of the database in `dir`, whose last command is `index`, or new ones.
    pub(super) fn load(dir: &Path, index: u64) -> Self {
        let saved = RealDisk.read(&dir.join(FILE_NAME)).ok();
        let saved = saved.and_then(|bytes| Self::decode(&bytes));
        match saved.filter(|(stamps, last)| (stamps.first..=*last).contains(&index)) {
            Some((stamps, _)) => stamps,
            None => Self::new(index),
        }
    }

    fn new(first: u64) -> Self {
        Self {
            first,
            indexes: vec![0; SLOTS],
        }
    }

    /// Records the change of a row by a command up to `index`.
    pub(super) fn note(&mut self, table: &str, key: &[u8], index: u64) {
        if let Some(slot) = partitions::slot(table, key) {
            self.indexes[slot] = self.indexes[slot].max(index);
        }
    }

    /// Returns the bitmap of the slots that may have changed after `position`, unless that is too long ago.
    pub(super) fn changed_after(&self, position: u64) -> Option<Vec<u8>> {
        let changed = (0..SLOTS).filter(|slot| self.indexes[*slot] > position);
        (self.first <= position).then(|| partitions::bitmap(changed))
    }

    /// Returns the content of the file: a CRC-32C of the rest, `first`, the `last` command, and the entries.
    pub(super) fn encode(&self, last: u64) -> Vec<u8> {
        let mut bytes = [self.first, last].map(u64::to_be_bytes).concat();
        for (slot, index) in (0..=u16::MAX).zip(&self.indexes).filter(|it| *it.1 > 0) {
            bytes.put_u16(slot);
            bytes.put_u64(*index);
        }
        [&crc32c(&bytes).to_be_bytes(), &bytes[..]].concat()
    }

    fn decode(mut bytes: &[u8]) -> Option<(Self, u64)> {
        bytes.try_get_u32().ok().filter(|it| *it == crc32c(bytes))?;
        let mut stamps = Self::new(bytes.try_get_u64().ok()?);
        let last = bytes.try_get_u64().ok()?;
        for entry in bytes.as_chunks::<ENTRY_BYTES>().0 {
            let mut entry = &entry[..];
            let slot = usize::from(entry.get_u16());
            stamps.indexes[slot] = entry.get_u64();
        }
        Some((stamps, last))
    }
}

/// Stores the result of [`Stamps::encode`] for the database in `dir`.
pub(super) fn save(dir: &Path, encoded: &[u8]) -> io::Result<()> {
    replace_file(&RealDisk, &dir.join(FILE_NAME), encoded)
}
