//! Reads checkpoints to make RocksDB verify their block checksums.

use std::collections::HashSet;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rocksdb::ReadOptions;

use super::Db;
use crate::{BlockCache, CorruptionAlarm, DbOptions, KvError, TableSpec, key_after};

/// Bytes between two calls of the pacer.
const STEP_BYTES: u64 = 256 << 10;
/// A scan reads no bloom filter, so one row in this many is also looked up. A filter partition covers about 3,000.
const LOOKUP_INTERVAL: u64 = 512;
const CACHE_BYTES: usize = 4 << 20;
const MAX_OPEN_FILES: i32 = 64;

/// Verifies checkpoints of one database. It skips the key ranges whose files it has read in an earlier one.
pub struct Verifier<'a> {
    tables: &'a [TableSpec],
    pace: &'a mut dyn FnMut(u64) -> bool,
    stopped: bool,
    /// Bytes that the pacer has not seen yet.
    unpaced: u64,
    /// Inode numbers of the verified files.
    verified: HashSet<u64>,
    alarm: CorruptionAlarm,
}

impl<'a> Verifier<'a> {
    /// `pace` receives the bytes that were read since its last call, and may sleep. After it has returned `false`,
    /// checkpoints are only opened.
    pub fn new(tables: &'a [TableSpec], pace: &'a mut dyn FnMut(u64) -> bool) -> Self {
        Self {
            tables,
            pace,
            stopped: false,
            unpaced: 0,
            verified: HashSet::new(),
            alarm: CorruptionAlarm::default(),
        }
    }

    /// Opens and reads the checkpoint in `path`.
    pub fn verify(&mut self, path: &Path) -> Result<Db, KvError> {
        // A cache of its own, because a cached block would hide the state of its file.
        let options = DbOptions {
            cache: BlockCache::new(CACHE_BYTES),
            max_open_files: MAX_OPEN_FILES,
            alarm: self.alarm.clone(),
            ..DbOptions::without_wal()
        };
        let db = Db::open_read_only(path, self.tables, options)?;
        let mut files = db
            .rocks
            .live_files()
            .map_err(|source| db.fail("list", source))?;
        files.retain(|file| {
            let about = path.join(file.name.trim_start_matches('/')).metadata();
            about
                .ok()
                .is_none_or(|about| self.verified.insert(about.ino()))
        });
        files.sort_by(|a, b| a.start_key.cmp(&b.start_key));
        for table in db.tables() {
            let mut done = Vec::new();
            for file in files.iter().filter(|file| file.column_family_name == table) {
                let high = key_after(file.end_key.as_deref().unwrap_or_default());
                if high > done && !self.stopped {
                    let low = done.max(file.start_key.clone().unwrap_or_default());
                    self.read_range(&db, table, low, high.clone())?;
                    done = high;
                }
            }
        }
        Ok(db)
    }

    /// Returns the corruption that was found. Without one, returns `outcome`, the result of the caller's checks.
    pub fn finish<E>(self, outcome: Result<Option<String>, E>) -> Result<Option<String>, E> {
        self.alarm.cause().map_or(outcome, |cause| Ok(Some(cause)))
    }

    fn read_range(
        &mut self,
        db: &Db,
        table: &str,
        low: Vec<u8>,
        high: Vec<u8>,
    ) -> Result<(), KvError> {
        let (family, fail) = (db.family(table)?, |source| db.fail("verify", source));
        let mut options = ReadOptions::default();
        options.set_iterate_upper_bound(high);
        let mut rows = db.rocks.raw_iterator_cf_opt(family, options);
        rows.seek(low);
        let mut count = 0_u64;
        while let Some((key, value)) = rows.item().filter(|_| !self.stopped) {
            if count.is_multiple_of(LOOKUP_INTERVAL) {
                db.rocks.get_pinned_cf(family, key).map_err(fail)?;
            }
            count += 1;
            self.unpaced += (key.len() + value.len()) as u64;
            if self.unpaced >= STEP_BYTES {
                self.stopped = !(self.pace)(std::mem::take(&mut self.unpaced));
            }
            rows.next();
        }
        rows.status().map_err(fail)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::{Batch, WriteTarget};

    const TABLES: &[TableSpec] = &[TableSpec::lookup("rows")];

    /// Writes one file with 1 MB of rows.
    fn fill(db: &Db) {
        let mut batch = Batch::default();
        for n in 0..1000_u32 {
            batch.put("rows", n.to_be_bytes().to_vec(), vec![7; 996]);
        }
        db.write(&batch, true).unwrap();
    }

    fn flip(dir: &Path) {
        let mut files = fs::read_dir(dir)
            .unwrap()
            .map(|entry| entry.unwrap().path());
        let file = files
            .find(|path| path.extension().is_some_and(|end| end == "sst"))
            .unwrap();
        let mut content = fs::read(&file).unwrap();
        let middle = content.len() / 2;
        content[middle] ^= 1;
        fs::write(file, content).unwrap();
    }

    #[test]
    fn a_shared_file_is_read_once_and_a_flipped_bit_is_found() {
        let dir = tempfile::tempdir().unwrap();
        let db = Db::open(&dir.path().join("db"), TABLES, DbOptions::without_wal()).unwrap();
        fill(&db);
        let copies = ["a", "b"].map(|name| dir.path().join(name));
        copies.iter().for_each(|copy| db.checkpoint(copy).unwrap());
        let verify = || {
            let mut read = 0;
            let mut pace = |bytes| {
                read += bytes;
                true
            };
            let mut verifier = Verifier::new(TABLES, &mut pace);
            let outcome = copies
                .iter()
                .try_for_each(|copy| verifier.verify(copy).map(drop));
            (verifier.finish(outcome.map(|()| None)).unwrap(), read)
        };
        assert!(matches!(verify(), (None, 700_000..=1_000_000)));
        flip(db.path());
        assert!(verify().0.unwrap().contains("checksum mismatch"));
    }

    #[test]
    fn the_write_after_a_failed_compaction_raises_the_alarm() {
        let (dir, options) = (tempfile::tempdir().unwrap(), DbOptions::without_wal());
        let db = Db::open(dir.path(), TABLES, options.clone()).unwrap();
        fill(&db);
        flip(db.path());
        fill(&db);
        assert_eq!(options.alarm.cause(), None);
        db.rocks
            .compact_range_cf(db.family("rows").unwrap(), None::<&[u8]>, None::<&[u8]>);
        db.write(&Batch::default(), false).unwrap_err();
        assert!(options.alarm.cause().is_some());
    }
}
