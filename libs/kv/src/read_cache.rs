//! Remembers recent reads of a view. The view's only writer reports its changes.
//!
//! Consecutive operations read the same few rows again and again, such as their directory and their bucket, and
//! look for the same absent ones.

use std::collections::HashMap;

use parking_lot::Mutex;

use crate::batch::{Batch, Op};
use crate::error::KvError;
use crate::range::KeyRange;
use crate::view::{ReadView, Row};

/// A table's cache is cleared when it has this many rows, or empty ranges.
const MAX_ROWS: usize = 1024;
const MAX_RANGES: usize = 8;
/// Larger values are not cached.
const MAX_VALUE_BYTES: usize = 1 << 10;

/// A view with a cache of small rows, absent rows and empty ranges.
#[derive(Debug)]
pub struct ReadCache<V> {
    base: V,
    tables: Mutex<Vec<(&'static str, TableCache)>>,
}

#[derive(Debug, Default)]
struct TableCache {
    rows: HashMap<Vec<u8>, Option<Vec<u8>>>,
    empty: Vec<KeyRange>,
}

impl TableCache {
    fn follow(&mut self, op: &Op) {
        match op {
            Op::Put { key, value, .. } => {
                self.empty.retain(|range| !range.contains(key));
                match self.rows.get_mut(key) {
                    Some(row) if value.len() <= MAX_VALUE_BYTES => {
                        row.get_or_insert_default().clone_from(value)
                    }
                    Some(_) => drop(self.rows.remove(key)),
                    None => {}
                }
            }
            Op::Delete { key, .. } => drop(self.rows.remove(key)),
            Op::DeleteRange { .. } => self.rows.clear(),
        }
    }
}

impl<V> ReadCache<V> {
    pub fn new(base: V) -> Self {
        Self {
            base,
            tables: Mutex::default(),
        }
    }

    /// Follows `batch`, which has been written to the view.
    pub fn written(&mut self, batch: &Batch) {
        let tables = self.tables.get_mut();
        for op in batch.ops() {
            let (Op::Put { table, .. } | Op::Delete { table, .. } | Op::DeleteRange { table, .. }) =
                op;
            if let Some((_, cache)) = tables.iter_mut().find(|(name, _)| name == table) {
                cache.follow(op);
            }
        }
    }

    fn with_table<T>(&self, table: &'static str, work: impl FnOnce(&mut TableCache) -> T) -> T {
        let mut tables = self.tables.lock();
        let at = tables.iter().position(|(name, _)| *name == table);
        let at = at.unwrap_or_else(|| {
            tables.push((table, TableCache::default()));
            tables.len() - 1
        });
        work(&mut tables[at].1)
    }
}

impl<V: ReadView> ReadView for ReadCache<V> {
    fn get(&self, table: &'static str, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
        self.with_table(table, |cache| {
            if let Some(value) = cache.rows.get(key) {
                return Ok(value.clone());
            }
            let value = self.base.get(table, key)?;
            if cache.rows.len() == MAX_ROWS {
                cache.rows.clear();
            }
            if value.as_ref().is_none_or(|v| v.len() <= MAX_VALUE_BYTES) {
                cache.rows.insert(key.to_vec(), value.clone());
            }
            Ok(value)
        })
    }

    fn scan_range(
        &self,
        table: &'static str,
        range: &KeyRange,
        reverse: bool,
        limit: usize,
    ) -> Result<Vec<Row>, KvError> {
        self.with_table(table, |cache| {
            if cache.empty.contains(range) {
                return Ok(Vec::new());
            }
            let rows = self.base.scan_range(table, range, reverse, limit)?;
            if cache.empty.len() == MAX_RANGES {
                cache.empty.clear();
            }
            if rows.is_empty() && limit > 0 {
                cache.empty.push(range.clone());
            }
            Ok(rows)
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    /// Has one row, `a`, in the table `t`, and counts its reads.
    #[derive(Default)]
    struct Counting(AtomicUsize);

    impl ReadView for Counting {
        fn get(&self, table: &'static str, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
            self.0.fetch_add(1, Ordering::Relaxed);
            Ok((table == "t" && key == b"a").then(|| b"value".to_vec()))
        }

        fn scan_range(
            &self,
            table: &'static str,
            _: &KeyRange,
            _: bool,
            limit: usize,
        ) -> Result<Vec<Row>, KvError> {
            let row = self.get(table, b"a")?.map(|value| (b"a".to_vec(), value));
            Ok(row.into_iter().take(limit).collect())
        }
    }

    #[test]
    fn a_cache_that_follows_the_writes_agrees_with_the_database() {
        use crate::{Db, DbOptions, TableSpec, WriteTarget};

        let dir = tempfile::tempdir().unwrap();
        let db = Db::open(
            dir.path(),
            &[TableSpec::lookup("t")],
            DbOptions::without_wal(),
        );
        let db = std::sync::Arc::new(db.unwrap());
        let mut cache = ReadCache::new(db.clone());
        // Each kind of change follows each other, on each key.
        for step in 0..4_usize.pow(2) * 2 * 3 {
            let (key, pair) = (vec![(step / 32) as u8], step / 2 % 16);
            let mut batch = Batch::new();
            match if step % 2 == 0 { pair / 4 } else { pair % 4 } {
                0 => batch.put("t", key, vec![step as u8]),
                1 => batch.put("t", key, vec![step as u8; MAX_VALUE_BYTES + 1]),
                2 => batch.delete("t", key),
                _ => batch.delete_range("t", vec![0], vec![3]),
            }
            db.write(&batch, false).unwrap();
            cache.written(&batch);
            for key in [[0], [1], [2]] {
                assert_eq!(cache.get("t", &key).unwrap(), db.get("t", &key).unwrap());
                let range = KeyRange::prefix(&key);
                let (cached, stored) = (
                    cache.scan_range("t", &range, false, 1),
                    db.scan_range("t", &range, false, 1),
                );
                assert_eq!(cached.unwrap(), stored.unwrap());
            }
        }
    }

    #[test]
    fn rows_absent_rows_and_empty_ranges_are_read_once() {
        let (cache, all) = (ReadCache::new(Counting::default()), KeyRange::default());
        for _ in 0..3 {
            assert_eq!(cache.get("t", b"a").unwrap().unwrap(), b"value");
            assert_eq!(cache.get("other", b"a").unwrap(), None);
            assert!(
                cache
                    .scan_range("other", &all, false, 1)
                    .unwrap()
                    .is_empty()
            );
        }
        assert_eq!(cache.base.0.load(Ordering::Relaxed), 3);
        assert!(cache.scan_range("t", &all, false, 0).unwrap().is_empty());
        assert_eq!(cache.scan_range("t", &all, false, 1).unwrap().len(), 1);
    }
}
