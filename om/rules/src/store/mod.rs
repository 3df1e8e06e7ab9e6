//! `om.db`: the OM's tables in one RocksDB.

pub mod checkpoints;
pub mod checksums;
pub mod feed;
pub mod layout_version;
pub mod memory_rows;
pub mod rows;
pub(crate) mod secrets;
pub mod storage_dirs;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ozone_disk::RealDisk;
use ozone_kv::{
    Batch, Db, DbOptions, Generation, KeyCodec, Op, Overlay, ReadCache, Row, RowCache, RowSource,
    Snapshot, TableSpec, finish_swap,
};
use ozone_om_schema::{BucketSettingKey, LastCommandKey, WebhookKey};
use parking_lot::Mutex;

use crate::error::{OmError, Result};
use crate::store::feed::Feed;
use crate::store::rows::Rows;
use crate::tables;

/// Directory of the database.
pub const NAME: &str = "om.db";

/// Tables of which nearly every request reads a row.
const CACHED: [&str; 5] = [
    tables::DIRECTORY.name(),
    tables::VOLUME.name(),
    tables::VOLUME_ID.name(),
    tables::BUCKET.name(),
    tables::BUCKET_ID.name(),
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
    /// The rows and derived values of the last batches of commands. Empty while a batch is applied, and after another write.
    recent: Mutex<Option<BatchOverlay>>,
    pub feed: Feed,
    /// Counts the writes that have changed a setting of a bucket.
    setting_writes: AtomicU64,
}

impl Store {
    /// Opens or creates `<dir>/om.db`, with a change feed of `feed_bytes`.
    pub fn open(dir: &Path, options: DbOptions, feed_bytes: usize) -> Result<Self> {
        let path = dir.join(NAME);
        finish_swap(&RealDisk, &path)?;
        let db = Db::open(&path, tables::ALL, options)?;
        Ok(Self {
            feed: Feed::new(&path, last_command(&db)?.unwrap_or(0), feed_bytes),
            db: Arc::new(db),
            recent: Mutex::default(),
            setting_writes: AtomicU64::new(0),
            cache: RowCache::new(CACHED),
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
    pub fn overlay_for_commands(&self) -> BatchOverlay {
        let recent = self.recent.lock().take();
        recent.unwrap_or_else(|| self.overlay())
    }

    /// Writes the changes atomically. They are durable only after a flush.
    pub fn write(&self, changes: BatchOverlay) -> Result<()> {
        *self.recent.lock() = None;
        self.write_batch(&changes.into_batch())
    }

    /// Like [`write`](Self::write), for the changes of the commands up to the log index `last`.
    pub fn write_commands(&self, changes: BatchOverlay, last: Option<u64>) -> Result<()> {
        let recent = changes.write_down(|cache, batch| {
            self.write_batch(&batch)?;
            cache.written(&batch);
            if let Some(index) = last {
                self.feed.publish(index, batch);
            }
            Ok::<(), OmError>(())
        })?;
        *self.recent.lock() = Some(recent);
        Ok(())
    }

    fn write_batch(&self, batch: &Batch) -> Result<()> {
        let written = self.cache.write(batch, || self.db.write(batch, false));
        let is_setting = |op: &Op| {
            matches!(op, Op::Put { table, key, .. } | Op::Delete { table, key }
                if (key.starts_with(BucketSettingKey::TAG) || key.starts_with(WebhookKey::TAG))
                    && *table == tables::BUCKET_SETTING.name())
        };
        if batch.ops().iter().any(is_setting) {
            self.setting_writes.fetch_add(1, Ordering::Release);
        }
        written.map_err(OmError::from)
    }

    /// Returns a number that changes after each write of a bucket's setting or of a webhook.
    pub fn settings_version(&self) -> u64 {
        self.setting_writes.load(Ordering::Acquire)
    }

    /// Returns a view that later writes do not affect.
    pub fn view(&self) -> View<'_> {
        self.view_by(Db::snapshot)
    }

    /// Like [`view`](Self::view), but reads that need the disk fail with [`OmError::NotInMemory`].
    pub fn view_in_memory(&self) -> View<'_> {
        View {
            may_block: false,
            ..self.view_by(Db::snapshot_in_memory)
        }
    }

    fn view_by(&self, snapshot: impl FnOnce(&Db) -> Snapshot<'_>) -> View<'_> {
        let generation = self.cache.generation();
        View {
            snapshot: snapshot(&self.db),
            may_block: true,
            cache: &self.cache,
            generation,
        }
    }

    /// Everything written so far is on disk when this returns.
    pub fn flush(&self) -> Result<()> {
        self.db.flush().map_err(OmError::from)
    }

    /// Flushes if at least [`FLUSH_THRESHOLD`] bytes are unflushed.
    pub fn flush_if_large(&self) -> Result<()> {
        match self.db.unflushed()? {
            FLUSH_THRESHOLD.. => self.flush(),
            _ => Ok(()),
        }
    }

    /// Creates a hard-linked copy at `path`.
    pub fn checkpoint(&self, path: &Path) -> Result<()> {
        self.db.checkpoint(path).map_err(OmError::from)
    }
}

/// A consistent point-in-time view of the database.
pub struct View<'a> {
    snapshot: Snapshot<'a>,
    may_block: bool,
    cache: &'a RowCache,
    generation: Generation,
}

impl View<'_> {
    /// Calls `visit` with every key and value of `table`, in key order, without filling the block cache.
    pub fn for_each(&self, table: TableSpec, visit: impl FnMut(&[u8], &[u8])) -> Result<()> {
        self.snapshot
            .for_each(table.name, visit)
            .map_err(OmError::from)
    }
}

impl RowSource for View<'_> {
    type Error = OmError;

    fn get_raw(&self, table: TableSpec, key: &[u8]) -> Result<Option<Vec<u8>>> {
        self.cache
            .get((&self.snapshot, self.generation), table.name, key)
            .map_err(OmError::from)
    }

    fn scan_raw(
        &self,
        table: TableSpec,
        prefix: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Row>> {
        Ok(self.snapshot.scan_raw(table, prefix, after, limit)?)
    }

    fn scan_back_raw(
        &self,
        table: TableSpec,
        prefix: &[u8],
        at: &[u8],
        limit: usize,
    ) -> Result<Vec<Row>> {
        Ok(self.snapshot.scan_back_raw(table, prefix, at, limit)?)
    }
}

impl Rows for View<'_> {
    fn check_may_block(&self) -> Result<()> {
        self.may_block.then_some(()).ok_or(OmError::NotInMemory)
    }
}

impl RowSource for Store {
    type Error = OmError;

    fn get_raw(&self, table: TableSpec, key: &[u8]) -> Result<Option<Vec<u8>>> {
        Ok(self.db.get_raw(table, key)?)
    }

    fn scan_raw(
        &self,
        table: TableSpec,
        prefix: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Row>> {
        Ok(self.db.scan_raw(table, prefix, after, limit)?)
    }

    fn scan_back_raw(
        &self,
        table: TableSpec,
        prefix: &[u8],
        at: &[u8],
        limit: usize,
    ) -> Result<Vec<Row>> {
        Ok(self.db.scan_back_raw(table, prefix, at, limit)?)
    }
}

impl Rows for Store {}

/// Replaces the closed database `<dir>/om.db` with `new`. After a crash, the next start completes the swap or
/// rolls it back.
pub fn swap_in(dir: &Path, new: &Path) -> Result<()> {
    ozone_kv::swap_in(&RealDisk, &dir.join(NAME), new).map_err(OmError::from)
}

/// Returns the log index of the last command that was applied.
pub fn last_command(db: &Db) -> Result<Option<u64>> {
    Ok(tables::LAST_COMMAND
        .get(db, &LastCommandKey)?
        .map(|last| last.0))
}

/// The rows that a batch of commands has changed so far.
pub type BatchOverlay = Overlay<ReadCache<Arc<Db>>>;
