//! On-disk storage of snapshot diffs, which can have millions of entries and even more intermediate rows. They use a
//! separate database, in the same directory as in Apache Ozone. A restart discards it.

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use ozone_common::checksum::crc32c_parts;
use ozone_disk::{Disk, RealDisk};
use ozone_kv::{
    Batch, BlockCache, Db, DbOptions, KeyRange, ReadView, Row, TableSpec, WriteTarget, key_after,
    prefix_end,
};
use parking_lot::Mutex;

use super::entry::DiffEntry;
use crate::error::{OmError, Result};

/// Directory of the database, relative to the parent of `om.db`.
const DIR: &str = "db.snapshots/diffState/db.snapdiff";
/// Size in bytes of the block cache, and separately of the memtables.
const MEMORY_BYTES: usize = 8 << 20;
/// Rows read or written at a time.
const PAGE: usize = 1000;

/// Lost and gained names: object, side, directory, name -> path and inode.
pub(crate) const MOVED: &str = "moved";
/// Entries in report order: entry -> empty.
pub(crate) const ENTRY: &str = "entries";
/// Entries by number: number -> checksum of all entries up to this one, entry.
const NUMBERED: &str = "numbered";

const TABLES: [&str; 3] = [MOVED, ENTRY, NUMBERED];

fn fault(error: impl Display) -> OmError {
    OmError::Storage(format!("snapshot diff: {error}"))
}

/// All reports of this process.
pub struct ReportStore {
    dir: PathBuf,
    /// Created for the first report.
    db: Mutex<Option<Arc<Db>>>,
    next: AtomicU64,
}

impl ReportStore {
    /// `data` is the OM's data directory. Removes the reports of the previous process.
    pub fn new(data: &Path) -> Result<Self> {
        let dir = data.join(DIR);
        if RealDisk.exists(&dir).map_err(fault)? {
            RealDisk.remove_dir_all(&dir).map_err(fault)?;
        }
        Ok(Self {
            dir,
            db: Mutex::default(),
            next: AtomicU64::new(1),
        })
    }

    fn db(&self) -> Result<Arc<Db>> {
        let mut open = self.db.lock();
        if let Some(db) = &*open {
            return Ok(db.clone());
        }
        let options = DbOptions {
            cache: BlockCache::new(MEMORY_BYTES),
            memtable_total: MEMORY_BYTES,
            ..DbOptions::without_wal()
        };
        let db = Db::open(&self.dir, &TABLES.map(TableSpec::lookup), options).map_err(fault)?;
        Ok(open.insert(Arc::new(db)).clone())
    }

    /// An empty report.
    pub fn begin(&self) -> Result<Report> {
        Ok(Report {
            db: self.db()?,
            number: self.next.fetch_add(1, Ordering::Relaxed),
            entries: 0,
        })
    }
}

/// The intermediate rows and final entries of one diff. Dropping the report deletes them.
pub struct Report {
    db: Arc<Db>,
    number: u64,
    entries: u64,
}

impl Report {
    /// Returns the number of entries of a completed report.
    pub fn len(&self) -> u64 {
        self.entries
    }

    pub fn is_empty(&self) -> bool {
        self.entries == 0
    }

    /// Returns up to `limit` entries, starting at number `from`.
    pub fn page(&self, from: u64, limit: usize) -> Result<Vec<DiffEntry>> {
        let prefix = self.number.to_be_bytes();
        let range = KeyRange {
            low: self.key(&from.to_be_bytes()),
            high: prefix_end(&prefix),
        };
        let rows = self.db.scan_range(NUMBERED, &range, false, limit);
        let entries = rows.map_err(fault)?.into_iter();
        entries
            .map(|(_, row)| row.get(size_of::<u32>()..).and_then(DiffEntry::decode))
            .map(|entry| entry.ok_or_else(|| fault("bad entry")))
            .collect()
    }

    /// Returns the checksum of the entries before number `end`, if there are any and the report has them all.
    pub fn checksum(&self, end: u64) -> Result<Option<u32>> {
        let key = self.key(&end.wrapping_sub(1).to_be_bytes());
        let row = self.db.get(NUMBERED, &key).map_err(fault)?;
        Ok(row.and_then(|row| row.first_chunk().copied().map(u32::from_be_bytes)))
    }

    /// The rows of a table, in pages.
    pub fn rows(&self, table: &'static str) -> RowPages<'_> {
        RowPages {
            report: self,
            table,
            after: None,
        }
    }

    pub fn writer(&self) -> Writer<'_> {
        Writer {
            report: self,
            batch: Batch::new(),
        }
    }

    /// Numbers the entries and deletes the intermediate rows.
    pub fn complete(&mut self) -> Result<()> {
        let (mut number, mut checksum) = (0_u64, [0_u8; 4]);
        let mut writer = self.writer();
        let mut entries = self.rows(ENTRY);
        while let Some(page) = entries.next()? {
            for (entry, _) in page {
                checksum = crc32c_parts(&[&checksum, &entry]).to_be_bytes();
                writer.put(
                    NUMBERED,
                    &number.to_be_bytes(),
                    [&checksum[..], &entry[..]].concat(),
                )?;
                number += 1;
            }
        }
        writer.finish()?;
        self.clear(&[MOVED, ENTRY])?;
        self.entries = number;
        Ok(())
    }

    fn clear(&self, tables: &[&'static str]) -> Result<()> {
        let low = self.number.to_be_bytes();
        let high = (self.number + 1).to_be_bytes();
        let mut batch = Batch::new();
        for table in tables {
            batch.delete_range(table, low.to_vec(), high.to_vec());
        }
        self.db.write(&batch, false).map_err(fault)
    }

    fn key(&self, key: &[u8]) -> Vec<u8> {
        [&self.number.to_be_bytes(), key].concat()
    }
}

impl Drop for Report {
    fn drop(&mut self) {
        if let Err(error) = self.clear(&TABLES) {
            tracing::warn!(%error, "cannot delete an unused snapshot diff: it stays on disk until the next restart");
        }
    }
}

/// A paged scan over one table of a report.
pub struct RowPages<'a> {
    report: &'a Report,
    table: &'static str,
    after: Option<Vec<u8>>,
}

impl RowPages<'_> {
    /// Returns the next page, or `None` at the end.
    pub(crate) fn next(&mut self) -> Result<Option<Vec<Row>>> {
        let prefix = self.report.number.to_be_bytes();
        let range = KeyRange {
            low: match self.after.take() {
                Some(last) => key_after(&last),
                None => prefix.to_vec(),
            },
            high: prefix_end(&prefix),
        };
        let rows = self.report.db.scan_range(self.table, &range, false, PAGE);
        let rows = rows.map_err(fault)?;
        self.after = rows.last().map(|(key, _)| key.clone());
        let bare = |(key, value): Row| (key[prefix.len()..].to_vec(), value);
        let rows: Vec<_> = rows.into_iter().map(bare).collect();
        Ok((!rows.is_empty()).then_some(rows))
    }
}

/// Buffers rows and writes them in batches.
pub struct Writer<'a> {
    report: &'a Report,
    batch: Batch,
}

impl Writer<'_> {
    pub(crate) fn put(&mut self, table: &'static str, key: &[u8], value: Vec<u8>) -> Result<()> {
        self.batch.put(table, self.report.key(key), value);
        match self.batch.ops().len() {
            ..PAGE => Ok(()),
            _ => self.write(),
        }
    }

    /// Writes the remaining buffered rows.
    pub(crate) fn finish(mut self) -> Result<()> {
        self.write()
    }

    fn write(&mut self) -> Result<()> {
        let batch = std::mem::take(&mut self.batch);
        self.report.db.write(&batch, false).map_err(fault)
    }
}
