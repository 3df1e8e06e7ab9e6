//! Removes deleted and overwritten values from the files of a database.
//!
//! A value stays in its file until a compaction merges it with its replacement. In a table with few writes, RocksDB may
//! see no reason for that compaction for weeks.

use ozone_disk::{Disk, RealDisk};
use rocksdb::{CompactOptions, LiveFile};

use super::Db;
use crate::error::KvError;

/// One compaction covers so many files of the last level. It cannot be interrupted.
const STEP_FILES: usize = 4;

impl Db {
    /// Merges all changes so far into the last level, whose files without changes are not rewritten. Returns false
    /// if it stops early, because `pace` returns false between two steps, or because the disk has too little space.
    pub fn erase_dead_values(&self, pace: &mut dyn FnMut() -> bool) -> Result<bool, KvError> {
        self.flush()?;
        let files = self.rocks.live_files();
        let files = files.map_err(|source| self.fail("list files", source))?;
        let mut options = CompactOptions::default();
        options.set_exclusive_manual_compaction(false);
        for table in &self.tables {
            let own = Vec::from_iter(files.iter().filter(|it| it.column_family_name == *table));
            let last_level = own.iter().map(|it| it.level).max();
            let last = own.iter().filter(|it| Some(it.level) == last_level);
            let mut ends = Vec::from_iter(last.filter_map(|it| it.end_key.as_deref()));
            ends.sort_unstable();
            let ends = ends.into_iter().skip(STEP_FILES).step_by(STEP_FILES);
            let mut low = None;
            for high in ends.map(Some).chain([None]) {
                let overlaps = |file: &&&LiveFile| {
                    file.end_key.as_deref() >= low
                        && (high.is_none() || file.start_key.as_deref() <= high)
                };
                let bytes: usize = own.iter().filter(overlaps).map(|it| it.size).sum();
                let free = RealDisk.space(self.path()).map_or(0, |it| it.available);
                if bytes as u64 > free / 2 || !pace() {
                    return Ok(false);
                }
                // RocksDB keeps an error, and the next write returns it.
                self.rocks
                    .compact_range_cf_opt(self.family(table)?, low, high, &options);
                low = high;
            }
        }
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::*;
    use crate::{Batch, DbOptions, ReadView, TableSpec, WriteTarget};

    #[test]
    fn a_deleted_value_leaves_the_files() {
        const SECRET: &[u8] = b"w7Kq2ZpR9xLm4TvB";
        let dir = tempfile::tempdir().unwrap();
        let tables = [TableSpec::lookup("rows")];
        let db = Db::open(dir.path(), &tables, DbOptions::without_wal()).unwrap();
        let is_stored = || {
            let mut files = std::fs::read_dir(dir.path()).unwrap();
            files.any(|file| {
                let content = std::fs::read(file.unwrap().path()).unwrap_or_default();
                content.windows(SECRET.len()).any(|it| it == SECRET)
            })
        };
        let mut batch = Batch::new();
        batch.put("rows", b"gone".to_vec(), SECRET.to_vec());
        batch.put("rows", b"kept".to_vec(), vec![1]);
        db.write(&batch, false).unwrap();
        assert!(db.erase_dead_values(&mut || true).unwrap());
        let mut batch = Batch::new();
        batch.delete("rows", b"gone".to_vec());
        db.write(&batch, false).unwrap();
        assert!(!db.erase_dead_values(&mut || false).unwrap());
        assert!(is_stored());
        assert!(db.erase_dead_values(&mut || true).unwrap());
        // RocksDB deletes the inputs of a compaction on its own thread.
        let deadline = Instant::now() + Duration::from_secs(30);
        while is_stored() {
            assert!(Instant::now() < deadline, "the value stays");
            std::thread::yield_now();
        }
        assert_eq!(db.scan("rows", b"", b"", 10).unwrap().len(), 1);
    }
}
