//! `om.db`: the OM's tables in one RocksDB.

pub mod checkpoints;
pub(crate) mod checksums;
pub(crate) mod feed;
pub mod layout_version;
pub mod rows;
pub(crate) mod secrets;
pub mod storage_dirs;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use ozone_common::disk::RealDisk;
use ozone_kv::{
    Batch, Db, DbOptions, Generation, KeyRange, KvError, Overlay, ReadCache, ReadView, RowCache,
    Snapshot, TableSpec, finish_swap, key_after,
};
use parking_lot::Mutex;

use crate::error::{OmError, Result};
use crate::store::feed::Feed;
use crate::store::rows::{Row, Rows};
use crate::tables::{self, Table};

/// Directory of the database.
pub(crate) const NAME: &str = "om.db";

/// Tables whose rows are written, read in order and deleted.
const QUEUES: &[Table] = &[
    tables::DELETED,
    tables::DELETED_DIRECTORY,
    tables::FREED_BLOCK,
    tables::REPLY,
    tables::SESSION_LOCK,
    tables::PACKING_QUEUE,
    tables::SNAPSHOT_BLOCK,
    tables::CHANGE_LOG,
];

/// Tables of which nearly every request reads a row.
const CACHED: [Table; 5] = [
    tables::DIRECTORY,
    tables::VOLUME,
    tables::VOLUME_ID,
    tables::BUCKET,
    tables::BUCKET_ID,
];

/// Unflushed bytes above which the write time dominates the fixed cost of a flush.
const FLUSH_THRESHOLD: u64 = 8 << 20;

/// Polling interval while [`Store::close`] waits for readers.
const CLOSE_PAUSE: Duration = Duration::from_millis(1);

/// The open database.
pub struct Store {
    /// Only [`Store::write`] may change it.
    pub db: Arc<Db>,
    cache: RowCache,
    /// The rows that the last batches of commands have read. Empty while a batch is applied, and after another write.
    recent: Mutex<Option<ReadCache<Arc<Db>>>>,
    pub(crate) feed: Feed,
}

/// Returns each table with its access pattern.
pub(crate) fn specs() -> Vec<TableSpec> {
    let spec = |t: &Table| match QUEUES.contains(t) {
        true => TableSpec::queue(t.0),
        false => TableSpec::lookup(t.0),
    };
    tables::ALL.iter().map(spec).collect()
}

pub(crate) fn fault(error: KvError) -> OmError {
    match error {
        KvError::NotInMemory => OmError::NotInMemory,
        error => OmError::Storage(error.to_string()),
    }
}

impl Store {
    /// Opens or creates `<dir>/om.db`, with a change feed of `feed_bytes`.
    pub(crate) fn open(dir: &Path, options: DbOptions, feed_bytes: usize) -> Result<Self> {
        let path = dir.join(NAME);
        finish_swap(&RealDisk, &path).map_err(fault)?;
        let db = Db::open(&path, &specs(), options).map_err(fault)?;
        Ok(Self {
            feed: Feed::new(last_command(&db)?.unwrap_or(0), feed_bytes),
            db: Arc::new(db),
            recent: Mutex::default(),
            cache: RowCache::new(CACHED.map(|table| table.0)),
        })
    }

    /// Blocks until all other references are dropped, then closes the database.
    pub fn close(self: Arc<Self>) {
        let mut store = self;
        loop {
            match Arc::try_unwrap(store) {
                Ok(mut last) => {
                    drop(last.recent);
                    while let Err(db) = Arc::try_unwrap(last.db) {
                        last.db = db;
                        std::thread::sleep(CLOSE_PAUSE);
                    }
                    return;
                }
                Err(shared) => store = shared,
            }
            std::thread::sleep(CLOSE_PAUSE);
        }
    }

    /// Returns an overlay that collects changes for [`write`](Self::write).
    pub fn overlay(&self) -> BatchOverlay {
        Overlay::new(ReadCache::new(self.db.clone()))
    }

    /// Returns an overlay for [`write_commands`](Self::write_commands), with the reads of earlier batches in its cache.
    pub(crate) fn overlay_for_commands(&self) -> BatchOverlay {
        let recent = self.recent.lock().take();
        recent.map_or_else(|| self.overlay(), Overlay::new)
    }

    /// Writes the changes atomically. They are durable only after a flush.
    pub fn write(&self, changes: BatchOverlay) -> Result<()> {
        *self.recent.lock() = None;
        self.write_batch(&changes.into_batch())
    }

    /// Like [`write`](Self::write), for the changes of the commands up to the log index `last`.
    pub(crate) fn write_commands(&self, changes: BatchOverlay, last: Option<u64>) -> Result<()> {
        let (mut recent, batch) = changes.into_parts();
        self.write_batch(&batch)?;
        recent.written(&batch);
        *self.recent.lock() = Some(recent);
        if let Some(index) = last {
            self.feed.publish(index, batch);
        }
        Ok(())
    }

    fn write_batch(&self, batch: &Batch) -> Result<()> {
        let written = self.cache.write(batch, || self.db.write(batch, false));
        written.map_err(fault)
    }

    /// Returns a view that later writes do not affect.
    pub fn view(&self) -> View<'_> {
        self.view_by(Db::snapshot)
    }

    /// Like [`view`](Self::view), but reads that need the disk fail with [`OmError::NotInMemory`].
    pub fn view_in_memory(&self) -> View<'_> {
        self.view_by(Db::snapshot_in_memory)
    }

    fn view_by(&self, snapshot: impl FnOnce(&Db) -> Snapshot<'_>) -> View<'_> {
        let generation = self.cache.generation();
        View {
            snapshot: snapshot(&self.db),
            cache: &self.cache,
            generation,
        }
    }

    /// Everything written so far is on disk when this returns.
    pub fn flush(&self) -> Result<()> {
        self.db.flush().map_err(fault)
    }

    /// Flushes if at least [`FLUSH_THRESHOLD`] bytes are unflushed.
    pub fn flush_if_large(&self) -> Result<()> {
        match self.db.unflushed().map_err(fault)? {
            FLUSH_THRESHOLD.. => self.flush(),
            _ => Ok(()),
        }
    }

    /// Creates a hard-linked copy at `path`.
    pub fn checkpoint(&self, path: &Path) -> Result<()> {
        self.db.checkpoint(path).map_err(fault)
    }
}

/// A consistent point-in-time view of the database.
pub struct View<'a> {
    snapshot: Snapshot<'a>,
    cache: &'a RowCache,
    generation: Generation,
}

impl View<'_> {
    /// Calls `visit` with every key and value of `table`, in key order, without filling the block cache.
    pub fn for_each(&self, table: Table, visit: impl FnMut(&[u8], &[u8])) -> Result<()> {
        self.snapshot.for_each(table.0, visit).map_err(fault)
    }
}

impl Rows for View<'_> {
    fn get_raw(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>> {
        self.cache
            .get((&self.snapshot, self.generation), table.0, key)
            .map_err(fault)
    }

    fn scan(
        &self,
        table: Table,
        prefix: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Row>> {
        scan(&self.snapshot, table, prefix, after, limit)
    }

    fn scan_back(&self, table: Table, prefix: &[u8], at: &[u8], limit: usize) -> Result<Vec<Row>> {
        scan_back(&self.snapshot, table, prefix, at, limit)
    }
}

impl Rows for Store {
    fn get_raw(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>> {
        get(&*self.db, table, key)
    }

    fn scan(
        &self,
        table: Table,
        prefix: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Row>> {
        scan(&*self.db, table, prefix, after, limit)
    }

    fn scan_back(&self, table: Table, prefix: &[u8], at: &[u8], limit: usize) -> Result<Vec<Row>> {
        scan_back(&*self.db, table, prefix, at, limit)
    }
}

/// Replaces the closed database `<dir>/om.db` with `new`. After a crash, the next start completes the swap or
/// rolls it back.
pub fn swap_in(dir: &Path, new: &Path) -> Result<()> {
    ozone_kv::swap_in(&RealDisk, &dir.join(NAME), new).map_err(fault)
}

/// Returns the log index of the last command that was applied.
pub(crate) fn last_command(db: &Db) -> Result<Option<u64>> {
    let last = get(db, tables::TRANSACTION_INFO, tables::LAST_COMMAND_KEY)?;
    Ok(last
        .as_deref()
        .and_then(tables::parse_number_key)
        .map(|[index]| index))
}

/// Implements [`Rows::get_raw`] for any view.
pub fn get(view: &impl ReadView, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>> {
    view.get(table.0, key).map_err(fault)
}

/// Implements [`Rows::scan`] for any view.
pub fn scan(
    view: &impl ReadView,
    table: Table,
    prefix: &[u8],
    after: Option<&[u8]>,
    limit: usize,
) -> Result<Vec<Row>> {
    let from = after.map(key_after).unwrap_or_default();
    view.scan(table.0, prefix, &from, limit).map_err(fault)
}

/// Implements [`Rows::scan_back`] for any view.
pub fn scan_back(
    view: &impl ReadView,
    table: Table,
    prefix: &[u8],
    at: &[u8],
    limit: usize,
) -> Result<Vec<Row>> {
    let range = KeyRange::prefix(prefix).before(&key_after(at));
    view.scan_range(table.0, &range, true, limit).map_err(fault)
}

/// The rows that a batch of commands has changed so far.
pub type BatchOverlay = Overlay<ReadCache<Arc<Db>>>;
