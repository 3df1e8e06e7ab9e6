//! A database: open, read, write, flush, checkpoint.

mod erasure;
mod extract;
mod housekeeper;
mod small_files;
mod verify;

use std::collections::BTreeSet;
use std::fmt;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ozone_disk::{Disk, RealDisk, renew_if_full};
use rocksdb::checkpoint::Checkpoint;
use rocksdb::{
    ColumnFamily, ColumnFamilyDescriptor, DBRecoveryMode, DBWithThreadMode, ErrorKind,
    FlushOptions, Options, ReadOptions, ReadTier, SingleThreaded, SnapshotWithThreadMode,
    WriteBatch, WriteBufferManager, WriteOptions,
};

pub use self::extract::{ExtractError, Extraction, Selection};
use self::housekeeper::{Housekeeper, count_tombstones};
pub use self::verify::Verifier;
use crate::batch::{Batch, Op};
use crate::error::KvError;
use crate::lock::Claim;
use crate::options::{DbOptions, MIN_MEMTABLES, TableSpec};
use crate::range::KeyRange;
use crate::view::{ReadView, Row};

type Rocks = DBWithThreadMode<SingleThreaded>;

/// An open database. One process at a time may open it for writing; any thread may use it.
pub struct Db {
    /// `None` if the database is read-only.
    housekeeper: Option<Housekeeper>,
    rocks: Arc<Rocks>,
    /// Dropped after `rocks`. `None` if the database is read-only, or an extract in the making.
    _claim: Option<Claim>,
    path: PathBuf,
    tables: Vec<&'static str>,
    /// Requested tables that a read-only database lacks. They read as empty.
    absent: BTreeSet<&'static str>,
    options: DbOptions,
    cut: Option<String>,
}

impl fmt::Debug for Db {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Db({})", self.path.display())
    }
}

impl Db {
    /// Opens the database in `path` for reading and writing. Creates the database and any missing tables.
    pub fn open(path: &Path, tables: &[TableSpec], options: DbOptions) -> Result<Self, KvError> {
        let created = std::fs::create_dir_all(path);
        created.map_err(|source| KvError::Io {
            action: "create directory",
            path: path.to_owned(),
            source,
        })?;
        let claim = Claim::take(path)?;
        let budget = options.memtable_total;
        let memtables =
            WriteBufferManager::new_write_buffer_manager(budget.min(MIN_MEMTABLES), false);
        let open = |log: DBRecoveryMode| {
            let mut database = options.database(true);
            database.set_wal_recovery_mode(log);
            database.set_write_buffer_manager(&memtables);
            Rocks::open_cf_descriptors(&database, path, descriptors(tables, &options))
        };
        let (mut opened, mut cut) = (open(DBRecoveryMode::AbsoluteConsistency), None);
        if let Err(error) = &opened
            && error.kind() == ErrorKind::Corruption
        {
            cut = Some(error.to_string());
            opened = open(DBRecoveryMode::PointInTime);
        }
        let rocks = opened.map_err(|source| match claim.conflict() {
            Some(in_use) => in_use,
            None => engine("open database", path, &options, source),
        })?;
        let rocks = Arc::new(rocks);
        let housekeeper = Housekeeper::start(rocks.clone(), tables, memtables, budget);
        let housekeeper = housekeeper.map_err(|source| KvError::Io {
            action: "start a thread for",
            path: path.to_owned(),
            source,
        })?;
        Ok(Self {
            housekeeper: Some(housekeeper),
            rocks,
            _claim: Some(claim),
            path: path.to_owned(),
            tables: tables.iter().map(|table| table.name).collect(),
            absent: BTreeSet::new(),
            options,
            cut,
        })
    }

    /// Returns the error at which WAL recovery stopped, if any. All later records were dropped. After a power cut these
    /// are only unsynced writes; after corruption they may include synced ones.
    pub fn wal_recovery_error(&self) -> Option<&str> {
        self.cut.as_deref()
    }

    /// Opens a checkpoint, or a database without a writer, read-only. Tables introduced after its creation read as
    /// empty.
    pub fn open_read_only(
        path: &Path,
        tables: &[TableSpec],
        options: DbOptions,
    ) -> Result<Self, KvError> {
        let fail = |source| engine("open checkpoint", path, &options, source);
        let database = options.database(false);
        let present = Rocks::list_cf(&Options::default(), path).map_err(fail)?;
        let is_present = |table: &TableSpec| present.iter().any(|name| name == table.name);
        let (present, absent): (Vec<_>, Vec<_>) = tables.iter().copied().partition(is_present);
        let families = descriptors(&present, &options);
        let opened = Rocks::open_cf_descriptors_read_only(&database, path, families, false);
        Ok(Self {
            housekeeper: None,
            rocks: Arc::new(opened.map_err(fail)?),
            _claim: None,
            path: path.to_owned(),
            tables: present.iter().map(|table| table.name).collect(),
            absent: absent.iter().map(|table| table.name).collect(),
            options,
            cut: None,
        })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn tables(&self) -> impl Iterator<Item = &'static str> + '_ {
        self.tables.iter().copied()
    }

    /// Applies `batch` atomically. With `sync` it is durable on return; otherwise after a later sync or flush. Without
    /// a WAL, `sync` forces a flush, so prefer periodic calls to [`flush`](Self::flush).
    pub fn write(&self, batch: &Batch, sync: bool) -> Result<(), KvError> {
        let mut rocks_batch = WriteBatch::default();
        for op in batch.ops() {
            self.add(&mut rocks_batch, op)?;
        }
        let mut options = WriteOptions::default();
        options.disable_wal(!self.options.wal);
        options.set_sync(sync && self.options.wal);
        let written = self.rocks.write_opt(rocks_batch, &options);
        written.map_err(|source| self.fail("write to", source))?;
        if sync && !self.options.wal {
            self.flush()?;
        }
        Ok(())
    }

    /// Flushes all tables, which makes all earlier writes durable.
    pub fn flush(&self) -> Result<(), KvError> {
        let mut families = vec![self.family("default")?];
        for table in &self.tables {
            families.push(self.family(table)?);
        }
        let families: Vec<_> = families.iter().collect();
        let mut options = FlushOptions::default();
        options.set_wait(true);
        let flushed = self.rocks.flush_cfs_opt(&families, &options);
        flushed.map_err(|source| self.fail("flush", source))
    }

    /// Returns the flushed value of `key`, which a database without a WAL would have after a crash.
    #[cfg(test)]
    pub(crate) fn get_flushed(
        &self,
        table: &'static str,
        key: &[u8],
    ) -> Result<Option<Vec<u8>>, KvError> {
        let mut options = ReadOptions::default();
        options.set_read_tier(ReadTier::Persisted);
        let found = self.rocks.get_cf_opt(self.family(table)?, key, &options);
        found.map_err(|source| self.fail("read", source))
    }

    /// Creates a durable checkpoint of all earlier writes in `dir`, which must not exist. It hard-links immutable
    /// files, so the cost depends on the amount of unflushed data, not on the database size. Only a file at the
    /// filesystem's limit of links is copied, once for all further checkpoints.
    pub fn checkpoint(&self, dir: &Path) -> Result<(), KvError> {
        let create = || Checkpoint::new(&*self.rocks).and_then(|c| c.create_checkpoint(dir));
        let (mut created, mut has_renewed) = (create(), true);
        // Also once without a renewal: a removal elsewhere may have made room for the link meanwhile.
        while created.is_err() && has_renewed {
            has_renewed = self.renew_full_files(&dir.with_added_extension("link"))?;
            created = create();
        }
        created.map_err(|source| self.fail("create a checkpoint of", source))?;
        let parent = dir.parent().unwrap_or(Path::new("."));
        let synced = File::open(parent).and_then(|parent| parent.sync_all());
        synced.map_err(|source| KvError::Io {
            action: "sync directory",
            path: parent.to_owned(),
            source,
        })
    }

    /// Replaces the table files that can have no further link with copies. Returns whether there were any.
    fn renew_full_files(&self, scratch: &Path) -> Result<bool, KvError> {
        let files = self.rocks.live_files();
        let mut has_renewed = false;
        for file in files.map_err(|source| self.fail("list", source))? {
            let path = self.path.join(file.name.trim_start_matches('/'));
            match renew_if_full(&RealDisk, &path, scratch) {
                Ok(is_renewed) => has_renewed |= is_renewed,
                // A compaction has replaced it.
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
                Err(source) => {
                    // The error to report is the first.
                    let _ = RealDisk.remove_file(scratch);
                    return Err(KvError::Io {
                        action: "link or copy",
                        path,
                        source,
                    });
                }
            }
        }
        Ok(has_renewed)
    }

    /// Returns a point-in-time view. Cheap but not free: reuse it for many reads.
    pub fn snapshot(&self) -> Snapshot<'_> {
        Snapshot {
            db: self,
            rocks: self.rocks.snapshot(),
            in_memory: false,
        }
    }

    /// Like [`snapshot`](Self::snapshot), but never reads from disk. A cache miss fails with [`KvError::NotInMemory`].
    pub fn snapshot_in_memory(&self) -> Snapshot<'_> {
        Snapshot {
            in_memory: true,
            ..self.snapshot()
        }
    }

    /// Returns the approximate size of all memtables in bytes.
    pub fn unflushed(&self) -> Result<u64, KvError> {
        let bytes = |table| self.property(table, rocksdb::properties::CUR_SIZE_ALL_MEM_TABLES);
        self.tables().map(bytes).sum()
    }

    pub(crate) fn property(
        &self,
        table: &'static str,
        name: &rocksdb::properties::PropName,
    ) -> Result<u64, KvError> {
        let value = self.rocks.property_int_value_cf(&self.family(table)?, name);
        Ok(value
            .map_err(|source| self.fail("read properties of", source))?
            .unwrap_or(0))
    }

    fn add(&self, batch: &mut WriteBatch, op: &Op) -> Result<(), KvError> {
        match op {
            Op::Put { table, key, value } => batch.put_cf(&self.family(table)?, key, value),
            Op::Delete { table, key } => batch.delete_cf(&self.family(table)?, key),
            Op::DeleteRange { table, low, high } => {
                batch.delete_range_cf(&self.family(table)?, low, high);
            }
        }
        Ok(())
    }

    fn family(&self, table: &str) -> Result<&ColumnFamily, KvError> {
        let found = self.rocks.cf_handle(table);
        found.ok_or_else(|| KvError::UnknownTable {
            table: table.to_owned(),
            path: self.path.clone(),
        })
    }

    fn fail(&self, action: &'static str, source: rocksdb::Error) -> KvError {
        engine(action, &self.path, &self.options, source)
    }

    fn scan_with(
        &self,
        options: ReadOptions,
        table: &'static str,
        range: &KeyRange,
        direction: Direction,
    ) -> Result<Vec<Row>, KvError> {
        let (rows, tombstones) =
            count_tombstones(|| self.iterate(options, table, range, direction));
        if let Some(housekeeper) = &self.housekeeper {
            housekeeper.record_scan(tombstones);
        }
        rows
    }

    fn iterate(
        &self,
        mut options: ReadOptions,
        table: &'static str,
        range: &KeyRange,
        direction: Direction,
    ) -> Result<Vec<Row>, KvError> {
        if range.is_empty() || self.absent.contains(table) || direction.limit == 0 {
            return Ok(Vec::new());
        }
        options.set_iterate_lower_bound(range.low.clone());
        if let Some(high) = &range.high {
            options.set_iterate_upper_bound(high.clone());
        }
        let mut iterator = self.rocks.raw_iterator_cf_opt(self.family(table)?, options);
        match direction.reverse {
            true => iterator.seek_to_last(),
            false => iterator.seek_to_first(),
        }
        let mut rows = Vec::new();
        while let Some((key, value)) = iterator.item() {
            rows.push((key.to_vec(), value.to_vec()));
            if rows.len() == direction.limit {
                return Ok(rows);
            }
            match direction.reverse {
                true => iterator.prev(),
                false => iterator.next(),
            }
        }
        let status = iterator.status();
        status.map_err(|source| self.fail("scan", source))?;
        Ok(rows)
    }
}

struct Direction {
    reverse: bool,
    limit: usize,
}

impl ReadView for Db {
    fn get(&self, table: &'static str, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
        if self.absent.contains(table) {
            return Ok(None);
        }
        let found = self.rocks.get_cf(self.family(table)?, key);
        found.map_err(|source| self.fail("read", source))
    }

    fn scan_range(
        &self,
        table: &'static str,
        range: &KeyRange,
        reverse: bool,
        limit: usize,
    ) -> Result<Vec<Row>, KvError> {
        let direction = Direction { reverse, limit };
        self.scan_with(ReadOptions::default(), table, range, direction)
    }

    fn multi_get(
        &self,
        table: &'static str,
        keys: &[Vec<u8>],
    ) -> Result<Vec<Option<Vec<u8>>>, KvError> {
        if self.absent.contains(table) {
            return Ok(vec![None; keys.len()]);
        }
        let found = self
            .rocks
            .batched_multi_get_cf(self.family(table)?, keys, false);
        found
            .into_iter()
            .map(|value| match value {
                Ok(value) => Ok(value.map(|slice| slice.to_vec())),
                Err(source) => Err(self.fail("read", source)),
            })
            .collect()
    }
}

/// A point-in-time view of a database.
pub struct Snapshot<'a> {
    db: &'a Db,
    rocks: SnapshotWithThreadMode<'a, Rocks>,
    in_memory: bool,
}

impl Snapshot<'_> {
    /// Calls `visit` with every key and value of `table`, in key order. Copies no row, and does not fill the block cache.
    pub fn for_each(
        &self,
        table: &'static str,
        mut visit: impl FnMut(&[u8], &[u8]),
    ) -> Result<(), KvError> {
        if self.db.absent.contains(table) {
            return Ok(());
        }
        let mut options = self.options();
        options.fill_cache(false);
        let family = self.db.family(table)?;
        let mut iterator = self.db.rocks.raw_iterator_cf_opt(family, options);
        iterator.seek_to_first();
        while let Some((key, value)) = iterator.item() {
            visit(key, value);
            iterator.next();
        }
        iterator
            .status()
            .map_err(|source| self.db.fail("scan", source))
    }

    fn options(&self) -> ReadOptions {
        let mut options = ReadOptions::default();
        options.set_snapshot(&self.rocks);
        if self.in_memory {
            options.set_read_tier(ReadTier::BlockCache);
        }
        options
    }
}

impl fmt::Debug for Snapshot<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Snapshot({})", self.db.path.display())
    }
}

impl ReadView for Snapshot<'_> {
    fn get(&self, table: &'static str, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
        if self.db.absent.contains(table) {
            return Ok(None);
        }
        let family = self.db.family(table)?;
        let found = self.db.rocks.get_cf_opt(family, key, &self.options());
        found.map_err(|source| self.db.fail("read", source))
    }

    fn scan_range(
        &self,
        table: &'static str,
        range: &KeyRange,
        reverse: bool,
        limit: usize,
    ) -> Result<Vec<Row>, KvError> {
        let direction = Direction { reverse, limit };
        self.db.scan_with(self.options(), table, range, direction)
    }
}

fn descriptors(tables: &[TableSpec], options: &DbOptions) -> Vec<ColumnFamilyDescriptor> {
    let default = TableSpec::lookup("default");
    let all = std::iter::once(&default).chain(tables);
    all.map(|table| ColumnFamilyDescriptor::new(table.name, options.table(table.kind)))
        .collect()
}

fn engine(
    action: &'static str,
    path: &Path,
    options: &DbOptions,
    source: rocksdb::Error,
) -> KvError {
    if source.kind() == rocksdb::ErrorKind::Incomplete {
        return KvError::NotInMemory;
    }
    options.alarm.observe(path, &source);
    KvError::Engine {
        action,
        path: path.to_owned(),
        source,
    }
}
