//! Reads from checkpoints whose files can be replaced between any two reads.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use ozone_kv::{Db, DbOptions, KeyCodec, KvError, Row, RowSource, TableSpec};
use ozone_om_schema::RelocationKey;
use parking_lot::RwLock;
use uuid::Uuid;

use super::catalog::Dir;
use super::{Checkpoints, bucket_rows};
use crate::error::{OmError, Result};
use crate::store::rows::Rows;
use crate::tables;

/// The database of one checkpoint, which the readers of all its snapshots share.
pub(super) struct SharedDb {
    path: PathBuf,
    options: Arc<DbOptions>,
    state: RwLock<State>,
}

enum State {
    Closed,
    Open(Box<Db>),
    /// The directory is removed.
    Retired,
}

impl SharedDb {
    /// Opens the database if necessary, and returns `None` if it is retired. It has only the tables that defragmentation
    /// keeps, so that the read of another one fails from the start.
    fn read<T>(&self, read: impl Fn(&Db) -> Result<T, KvError>) -> Result<Option<T>, KvError> {
        loop {
            match &*self.state.read() {
                State::Open(db) => return read(db).map(Some),
                State::Retired => return Ok(None),
                State::Closed => {}
            }
            let mut state = self.state.write();
            if matches!(*state, State::Closed) {
                let options = DbOptions::clone(&self.options);
                let db = Db::open_read_only(&self.path, &bucket_rows::specs(), options)?;
                *state = State::Open(Box::new(db));
            }
        }
    }

    /// Runs `replace` while the database is closed, because RocksDB opens its files by name at any time.
    pub(super) fn while_closed<T>(&self, replace: impl FnOnce() -> T) -> T {
        let mut state = self.state.write();
        if matches!(*state, State::Open(_)) {
            *state = State::Closed;
        }
        replace()
    }

    /// Waits for the reads in flight, and sends later ones elsewhere.
    pub(super) fn retire(&self) {
        *self.state.write() = State::Retired;
    }
}

/// The checkpoints that have readers, or had some recently.
pub(super) struct OpenDbs {
    /// Maximum number of `cached` ones.
    limit: usize,
    all: HashMap<Dir, Weak<SharedDb>>,
    /// Each with the value of `uses` at its last use.
    cached: HashMap<Dir, (u64, Arc<SharedDb>)>,
    uses: u64,
}

impl OpenDbs {
    pub(super) fn new(limit: usize) -> Self {
        Self {
            limit,
            all: HashMap::new(),
            cached: HashMap::new(),
            uses: 0,
        }
    }

    /// Returns the only [`SharedDb`] of a checkpoint in `root`, and keeps it open. Also returns the one that has made room.
    pub(super) fn get(
        &mut self,
        dir: Dir,
        root: &Path,
        options: &Arc<DbOptions>,
    ) -> (Arc<SharedDb>, Option<Arc<SharedDb>>) {
        let known = self.all.get(&dir).and_then(Weak::upgrade);
        let db = known.unwrap_or_else(|| {
            let db = Arc::new(SharedDb {
                path: root.join(dir.name()),
                options: options.clone(),
                state: RwLock::new(State::Closed),
            });
            self.all.retain(|_, db| db.strong_count() > 0);
            self.all.insert(dir, Arc::downgrade(&db));
            db
        });
        self.uses += 1;
        self.cached.insert(dir, (self.uses, db.clone()));
        if self.cached.len() <= self.limit {
            return (db, None);
        }
        let oldest = self.cached.iter().map(|(dir, it)| (it.0, *dir)).min();
        let evicted = oldest.and_then(|(_, dir)| self.cached.remove(&dir));
        (db, evicted.map(|it| it.1))
    }

    /// Forgets a checkpoint, and returns its database if that has readers or was cached.
    pub(super) fn take(&mut self, dir: Dir) -> Option<Arc<SharedDb>> {
        let db = self.all.remove(&dir)?.upgrade();
        self.cached.remove(&dir);
        db
    }

    pub(super) fn clear(&mut self) {
        *self = Self::new(self.limit);
    }
}

/// The rows of a snapshot. Those of other buckets can disappear at any time.
///
/// Scans of [`tables::RELOCATION`] go to the live database, so that every view of these rows finds moved data.
#[derive(Clone)]
pub struct Checkpoint<'a> {
    pub(super) live: &'a dyn Rows,
    pub(super) checkpoints: Checkpoints,
    /// The one that held the snapshot when it was opened.
    pub(super) db: Arc<SharedDb>,
    pub(super) id: Uuid,
    pub(super) index: u64,
}

impl Checkpoint<'_> {
    pub(super) fn read<T>(&self, read: impl Fn(&Db) -> Result<T, KvError>) -> Result<T, KvError> {
        let mut found = self.db.read(&read)?;
        loop {
            match found {
                Some(found) => return Ok(found),
                None => found = self.checkpoints.db_of(self.id).read(&read)?,
            }
        }
    }
}

impl RowSource for Checkpoint<'_> {
    type Error = OmError;

    fn get_raw(&self, table: TableSpec, key: &[u8]) -> Result<Option<Vec<u8>>> {
        Ok(self.read(|db| db.get_raw(table, key))?)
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
        Ok(self.read(|db| db.scan_raw(table, prefix, after, limit))?)
    }

    fn scan_back_raw(
        &self,
        table: TableSpec,
        prefix: &[u8],
        at: &[u8],
        limit: usize,
    ) -> Result<Vec<Row>> {
        Ok(self.read(|db| db.scan_back_raw(table, prefix, at, limit))?)
    }
}

impl Rows for Checkpoint<'_> {
    fn snapshot(&self) -> u64 {
        self.index
    }
}
