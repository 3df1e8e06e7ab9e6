//! Reads from checkpoints whose files can be replaced between any two reads.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::{Arc, Weak};

use ozone_kv::{Db, DbOptions, KeyCodec, KvError, Row, RowSource, TableSpec};
use ozone_tables::RelocationKey;
use parking_lot::RwLock;
use uuid::Uuid;

use super::bucket_rows;
use crate::error::{OmError, Result};
use crate::store::rows::Rows;
use crate::tables;

/// The database of one checkpoint, which all its readers share.
pub(super) struct SharedDb {
    path: PathBuf,
    options: DbOptions,
    db: RwLock<Option<Db>>,
}

impl SharedDb {
    /// Opens the database if necessary. It has only the tables that defragmentation keeps, so that the read of another
    /// one fails from the start.
    pub(super) fn read<T>(
        &self,
        read: impl FnOnce(&Db) -> Result<T, KvError>,
    ) -> Result<T, KvError> {
        loop {
            if let Some(db) = &*self.db.read() {
                return read(db);
            }
            let mut db = self.db.write();
            if db.is_none() {
                *db = Some(Db::open_read_only(
                    &self.path,
                    &bucket_rows::specs(),
                    self.options.clone(),
                )?);
            }
        }
    }

    /// Runs `replace` while the database is closed, because RocksDB opens its files by name at any time.
    pub(super) fn while_closed<T>(&self, replace: impl FnOnce() -> T) -> T {
        let mut db = self.db.write();
        *db = None;
        replace()
    }
}

/// The checkpoints that have readers, or had some recently.
#[derive(Default)]
pub(super) struct OpenDbs {
    all: HashMap<Uuid, Weak<SharedDb>>,
    /// Least recently used first.
    cached: Vec<(Uuid, Arc<SharedDb>)>,
}

impl OpenDbs {
    /// Returns the only [`SharedDb`] of a checkpoint.
    pub(super) fn get(&mut self, id: Uuid, path: PathBuf, options: &DbOptions) -> Arc<SharedDb> {
        if let Some(db) = self.all.get(&id).and_then(Weak::upgrade) {
            return db;
        }
        let db = Arc::new(SharedDb {
            path,
            options: options.clone(),
            db: RwLock::default(),
        });
        self.all.retain(|_, db| db.strong_count() > 0);
        self.all.insert(id, Arc::downgrade(&db));
        db
    }

    /// Keeps `db` open, among at most `limit` databases.
    pub(super) fn cache(&mut self, id: Uuid, db: &Arc<SharedDb>, limit: usize) {
        self.evict(id);
        self.cached.push((id, db.clone()));
        if self.cached.len() > limit {
            self.cached.remove(0);
        }
    }

    pub(super) fn evict(&mut self, id: Uuid) {
        self.cached.retain(|(cached, _)| *cached != id);
    }
}

/// The rows of a snapshot. Those of other buckets can disappear at any time.
///
/// Scans of [`tables::RELOCATION`] go to the live database, so that every view of these rows finds moved data.
#[derive(Clone)]
pub struct Checkpoint<'a> {
    pub(super) live: &'a dyn Rows,
    pub(super) db: Arc<SharedDb>,
    pub(super) index: u64,
}

impl RowSource for Checkpoint<'_> {
    type Error = OmError;

    fn get_raw(&self, table: TableSpec, key: &[u8]) -> Result<Option<Vec<u8>>> {
        Ok(self.db.read(|db| db.get_raw(table, key))?)
    }

    fn scan_raw(
        &self,
        table: TableSpec,
        prefix: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Row>> {
        if table == tables::RELOCATION.spec() && prefix.starts_with(RelocationKey::TAG) {
            return self.live.scan_raw(table, prefix, after, limit);
        }
        Ok(self
            .db
            .read(|db| db.scan_raw(table, prefix, after, limit))?)
    }

    fn scan_back_raw(
        &self,
        table: TableSpec,
        prefix: &[u8],
        at: &[u8],
        limit: usize,
    ) -> Result<Vec<Row>> {
        Ok(self
            .db
            .read(|db| db.scan_back_raw(table, prefix, at, limit))?)
    }
}

impl Rows for Checkpoint<'_> {
    fn snapshot(&self) -> u64 {
        self.index
    }
}
