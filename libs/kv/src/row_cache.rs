//! A write-through cache of the rows that nearly every request reads, which stays consistent with snapshots.
//!
//! Writes have numbers. An entry holds the newest value of its row and the number of its write, and is replaced before
//! the database is. A snapshot may use an entry whose write had finished when the snapshot began.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::RwLock;

use crate::batch::{Batch, Op};
use crate::error::KvError;
use crate::view::ReadView;

/// The cache is cleared when a table has this many rows in it.
const MAX_ROWS: usize = 4096;
/// Larger values are read from the database.
const MAX_VALUE_BYTES: usize = 4 << 10;

/// The number of writes that a snapshot contains at least.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Generation(u64);

/// Caches some tables of one database. All writes of the database must go through [`write`](Self::write), one at a time.
#[derive(Debug)]
pub struct RowCache {
    tables: Vec<(&'static str, RwLock<TableRows>)>,
    finished: AtomicU64,
}

#[derive(Debug, Default)]
struct TableRows {
    /// The number of a write and its value. Without a value, the database must be asked.
    rows: HashMap<Vec<u8>, (u64, Option<Vec<u8>>)>,
    /// No later write has changed a row that has no entry.
    cleared: u64,
}

impl TableRows {
    fn clear(&mut self, write: u64) {
        self.rows.clear();
        self.cleared = write;
    }

    fn set(&mut self, key: &[u8], write: u64, value: Option<&Vec<u8>>) {
        let value = value.filter(|value| value.len() <= MAX_VALUE_BYTES);
        self.rows.insert(key.to_vec(), (write, value.cloned()));
    }
}

impl RowCache {
    pub fn new(tables: impl IntoIterator<Item = &'static str>) -> Self {
        Self {
            tables: tables
                .into_iter()
                .map(|name| (name, RwLock::default()))
                .collect(),
            finished: AtomicU64::new(0),
        }
    }

    fn table(&self, table: &str) -> Option<&RwLock<TableRows>> {
        let found = self.tables.iter().find(|(name, _)| *name == table);
        found.map(|(_, rows)| rows)
    }

    /// Must be called before the snapshot is taken that it describes.
    pub fn generation(&self) -> Generation {
        Generation(self.finished.load(Ordering::Acquire))
    }

    /// Has `store` write `batch` to the database.
    pub fn write(
        &self,
        batch: &Batch,
        store: impl FnOnce() -> Result<(), KvError>,
    ) -> Result<(), KvError> {
        let number = self.generation().0 + 1;
        for op in batch.ops() {
            let (Op::Put { table, .. } | Op::Delete { table, .. } | Op::DeleteRange { table, .. }) =
                op;
            let Some(mut cached) = self.table(table).map(RwLock::write) else {
                continue;
            };
            match op {
                Op::Put { key, value, .. } if cached.rows.len() < MAX_ROWS => {
                    cached.set(key, number, Some(value))
                }
                Op::Delete { key, .. } if cached.rows.len() < MAX_ROWS => {
                    cached.set(key, number, None)
                }
                _ => cached.clear(number),
            }
        }
        let stored = store();
        if stored.is_err() {
            self.tables
                .iter()
                .for_each(|(_, rows)| rows.write().clear(number));
        }
        self.finished.store(number, Ordering::Release);
        stored
    }

    /// Returns the value that `snapshot` has for `key`.
    pub fn get(
        &self,
        (snapshot, Generation(seen)): (&impl ReadView, Generation),
        table: &'static str,
        key: &[u8],
    ) -> Result<Option<Vec<u8>>, KvError> {
        let Some(cached) = self.table(table) else {
            return snapshot.get(table, key);
        };
        let has_room = {
            let cached = cached.read();
            match cached.rows.get(key) {
                Some((write, Some(value))) if *write <= seen => return Ok(Some(value.clone())),
                entry => entry.is_none() && cached.rows.len() < MAX_ROWS,
            }
        };
        let value = snapshot.get(table, key)?;
        if has_room && value.is_some() {
            let mut cached = cached.write();
            let cleared = cached.cleared;
            if cleared <= seen && cached.rows.len() < MAX_ROWS && !cached.rows.contains_key(key) {
                cached.set(key, cleared, value.as_ref());
            }
        }
        Ok(value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Db, DbOptions, Snapshot, TableSpec, WriteTarget};

    type Taken<'a> = (Generation, Snapshot<'a>);

    #[test]
    fn every_snapshot_reads_its_own_values_through_the_cache() {
        let dir = tempfile::tempdir().unwrap();
        let db = Db::open(
            dir.path(),
            &[TableSpec::lookup("t")],
            DbOptions::without_wal(),
        )
        .unwrap();
        let (cache, mut taken) = (RowCache::new(["t"]), Vec::<Taken<'_>>::new());
        let check = |taken: &[Taken<'_>]| {
            // The oldest comes first, so that it would fill the cache with an old value.
            for (generation, snapshot) in taken.iter().chain(taken) {
                for key in (0..5).map(|key| [key]) {
                    let found = cache.get((snapshot, *generation), "t", &key).unwrap();
                    assert_eq!(found, snapshot.get("t", &key).unwrap());
                }
            }
        };
        for step in 0..60u8 {
            let mut batch = Batch::new();
            match step % 7 {
                2 => batch.delete("t", vec![step % 5]),
                4 => batch.delete_range("t", vec![1], vec![2]),
                5 => batch.put("t", vec![step % 5], vec![step; MAX_VALUE_BYTES + 1]),
                _ => batch.put("t", vec![step % 5], vec![step]),
            }
            let store = || {
                taken.push((cache.generation(), db.snapshot()));
                check(&taken);
                db.write(&batch, false)?;
                taken.push((cache.generation(), db.snapshot()));
                check(&taken);
                Ok(())
            };
            cache.write(&batch, store).unwrap();
            taken.push((cache.generation(), db.snapshot()));
            check(&taken);
        }
    }
}
