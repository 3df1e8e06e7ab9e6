//! Sizes the memtables of a database, and flushes those whose tombstones cost time or space.
//!
//! RocksDB flushes only full memtables. Until then scans step over each tombstone, and deleted values stay on disk.
//! After the flush, the compaction on deletion of each [`TableKind`](crate::TableKind) removes both.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::JoinHandle;
use std::time::Duration;

use ozone_common::supervisor;
use ozone_disk::{Disk, RealDisk};
use rocksdb::perf::{PerfContext, PerfMetric, PerfStatsLevel, set_perf_stats};
use rocksdb::{ColumnFamily, FlushOptions, WriteBufferManager, properties};

use super::Rocks;
use crate::options::{MIN_MEMTABLES, TableSpec};

const TICK: Duration = Duration::from_secs(1);
/// Ticks without a write after which a database is idle. Also the pause between flushes for dead values.
const IDLE_TICKS: u32 = 5;
/// Fewer tombstones, or bytes, are not worth a flush.
const MIN_TOMBSTONES: u64 = 1000;
const MIN_BYTES: u64 = 4 << 20;
/// Stepping over this many tombstones takes about as long as a flush.
const MAX_SKIPPED: u64 = 250_000;
/// The memtables take at most the size of the database divided by the first number, and the free disk space divided by
/// the second. A small database thus needs little memory, and a flush fits on the disk.
const DATABASE_SHARE: u64 = 8;
const FREE_SPACE_SHARE: u64 = 16;

/// The thread of one writable database. Dropping it waits for the thread.
pub(super) struct Housekeeper {
    skipped: Arc<AtomicU64>,
    stop: mpsc::Sender<()>,
    thread: Option<JoinHandle<()>>,
}

impl Housekeeper {
    /// Lets `memtables` grow up to `budget` bytes.
    pub(super) fn start(
        rocks: Arc<Rocks>,
        tables: &[TableSpec],
        memtables: WriteBufferManager,
        budget: usize,
    ) -> std::io::Result<Self> {
        let (skipped, (stop, stopped)) = (Arc::<AtomicU64>::default(), mpsc::channel());
        let mut rounds = Rounds {
            rocks,
            tables: tables.iter().map(|table| table.name).collect(),
            memtables,
            budget,
            skipped: skipped.clone(),
            sequence: 0,
            since_write: 0,
            since_flush: 0,
        };
        let run = move || {
            while stopped.recv_timeout(TICK) == Err(RecvTimeoutError::Timeout) {
                rounds.tick();
            }
        };
        Ok(Self {
            skipped,
            stop,
            thread: Some(supervisor::spawn_thread("kv-housekeeper", run)?),
        })
    }

    /// Records that one scan has stepped over `tombstones`.
    pub(super) fn record_scan(&self, tombstones: u64) {
        if tombstones >= MIN_TOMBSTONES {
            self.skipped.fetch_add(tombstones, Ordering::Relaxed);
        }
    }
}

impl Drop for Housekeeper {
    fn drop(&mut self) {
        // Both fail only if the thread has panicked.
        let _ = self.stop.send(());
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

/// Returns the result of `scan`, and the number of tombstones that it has stepped over.
pub(super) fn count_tombstones<T>(scan: impl FnOnce() -> T) -> (T, u64) {
    let counters = PerfContext::default();
    let skipped = || counters.metric(PerfMetric::InternalDeleteSkippedCount);
    let before = skipped();
    set_perf_stats(PerfStatsLevel::EnableCount);
    let result = scan();
    set_perf_stats(PerfStatsLevel::Disable);
    (result, skipped() - before)
}

/// RocksDB's estimates for one table.
struct Estimates {
    memtable_bytes: u64,
    /// Those in the memtable.
    tombstones: u64,
    file_bytes: u64,
    live_rows: u64,
}

impl Estimates {
    /// Whether the tombstones may cover a quarter of the files.
    fn has_dead_values(&self) -> bool {
        self.file_bytes >= MIN_BYTES && self.tombstones > self.live_rows / 3
    }
}

fn memtable_bytes(budget: usize, database: u64, free: u64) -> usize {
    let wanted = (database / DATABASE_SHARE).min(free / FREE_SPACE_SHARE);
    let wanted = usize::try_from(wanted).unwrap_or(usize::MAX);
    wanted.max(MIN_MEMTABLES).min(budget)
}

struct Rounds {
    rocks: Arc<Rocks>,
    tables: Vec<&'static str>,
    memtables: WriteBufferManager,
    budget: usize,
    skipped: Arc<AtomicU64>,
    /// RocksDB's sequence number at the last tick.
    sequence: u64,
    /// In ticks.
    since_write: u32,
    since_flush: u32,
}

impl Rounds {
    fn tick(&mut self) {
        // A file that has moved to the last level unchanged loses its tombstones only after a later write to any table,
        // and the release of a snapshot.
        drop(self.rocks.snapshot());
        let sequence = self.rocks.latest_sequence_number();
        self.since_write = self.since_write.saturating_add(1);
        self.since_flush = self.since_flush.saturating_add(1);
        if sequence != self.sequence {
            (self.sequence, self.since_write) = (sequence, 0);
        }
        if self.since_write > IDLE_TICKS {
            return;
        }
        let names = self.tables.iter().copied().chain(["default"]);
        let families: Vec<_> = names.filter_map(|it| self.rocks.cf_handle(it)).collect();
        let tables: Vec<_> = families.iter().map(|it| self.estimates(it)).collect();
        let space = RealDisk.space(self.rocks.path());
        let free = space.map_or(0, |space| space.available);
        let database = tables.iter().map(|table| table.file_bytes).sum();
        self.memtables
            .set_buffer_size(memtable_bytes(self.budget, database, free));
        if self.is_flush_due(&tables, free) {
            let mut options = FlushOptions::default();
            options.set_wait(false);
            // RocksDB keeps the error, and the next write returns it.
            let _ = self.rocks.flush_cfs_opt(&families, &options);
            self.since_flush = 0;
            self.skipped.store(0, Ordering::Relaxed);
        }
        super::small_files::merge(&self.rocks, free);
    }

    fn is_flush_due(&self, tables: &[Estimates], free: u64) -> bool {
        let unflushed: u64 = tables.iter().map(|table| table.memtable_bytes).sum();
        let has_tombstones = tables.iter().any(|it| it.tombstones >= MIN_TOMBSTONES);
        let is_idle = self.since_write == IDLE_TICKS && (has_tombstones || unflushed >= MIN_BYTES);
        let slows_scans = has_tombstones && self.skipped.load(Ordering::Relaxed) >= MAX_SKIPPED;
        let wastes_space =
            self.since_flush >= IDLE_TICKS && tables.iter().any(Estimates::has_dead_values);
        (is_idle || slows_scans || wastes_space) && free > 2 * unflushed + MIN_BYTES
    }

    fn estimates(&self, family: &ColumnFamily) -> Estimates {
        let get = |name: &properties::PropName| {
            let value = self.rocks.property_int_value_cf(family, name);
            value.ok().flatten().unwrap_or(0)
        };
        Estimates {
            memtable_bytes: get(properties::CUR_SIZE_ACTIVE_MEM_TABLE),
            tombstones: get(properties::NUM_DELETES_ACTIVE_MEM_TABLE),
            file_bytes: get(properties::LIVE_SST_FILES_SIZE),
            live_rows: get(properties::ESTIMATE_NUM_KEYS),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;
    use crate::{Batch, Db, DbOptions, ReadView, WriteTarget};

    fn open(dir: &tempfile::TempDir) -> Db {
        let tables = [
            TableSpec::lookup("names"),
            TableSpec::blobs("blobs"),
            TableSpec::lookup("other"),
        ];
        Db::open(dir.path(), &tables, DbOptions::without_wal()).unwrap()
    }

    fn write(db: &Db, table: &'static str, keys: impl Iterator<Item = u32>, size: Option<usize>) {
        let mut batch = Batch::new();
        for key in keys.map(|key| key.to_be_bytes().to_vec()) {
            match size {
                Some(size) => batch.put(table, key, vec![7; size]),
                None => batch.delete(table, key),
            }
        }
        db.write(&batch, false).unwrap();
    }

    fn wait_until(condition: impl Fn() -> bool) {
        let deadline = Instant::now() + Duration::from_secs(60);
        while !condition() {
            assert!(Instant::now() < deadline, "the condition never holds");
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    fn skipped_by_a_listing(db: &Db) -> u64 {
        let (rows, skipped) = count_tombstones(|| db.scan("names", b"", b"", 1000).unwrap());
        assert_eq!(rows.len(), 100);
        skipped
    }

    fn used_queue(dir: &tempfile::TempDir) -> Db {
        let db = open(dir);
        write(&db, "names", 0..20_100, Some(1));
        write(&db, "names", 0..20_000, None);
        // Like the position of a state machine.
        write(&db, "other", 0..1, Some(1));
        db
    }

    #[test]
    fn scans_of_a_busy_database_stop_stepping_over_tombstones() {
        let dir = tempfile::tempdir().unwrap();
        let db = used_queue(&dir);
        assert_eq!(skipped_by_a_listing(&db), 20_000);
        wait_until(|| {
            write(&db, "other", 0..1, Some(1));
            skipped_by_a_listing(&db) == 0
        });
    }

    #[test]
    fn an_idle_database_drops_its_tombstones() {
        let dir = tempfile::tempdir().unwrap();
        let db = used_queue(&dir);
        wait_until(|| {
            let files = db.rocks.live_files().unwrap();
            files.iter().map(|file| file.num_entries).sum::<u64>() == 101
        });
        assert_eq!(skipped_by_a_listing(&db), 0);
    }

    #[test]
    fn a_busy_database_frees_the_space_of_a_few_large_values() {
        let dir = tempfile::tempdir().unwrap();
        let db = open(&dir);
        write(&db, "blobs", 0..200, Some(60_000));
        db.flush().unwrap();
        let stored = || {
            db.property("blobs", properties::LIVE_SST_FILES_SIZE)
                .unwrap()
        };
        assert!(stored() > 12_000_000);
        write(&db, "blobs", (0..200).filter(|n| n % 10 > 0), None);
        wait_until(|| {
            write(&db, "other", 0..1, Some(1));
            stored() < 1_300_000
        });
        assert_eq!(db.scan("blobs", b"", b"", 200).unwrap().len(), 20);
    }

    #[test]
    fn frequent_flushes_leave_few_files_and_a_short_manifest() {
        let dir = tempfile::tempdir().unwrap();
        let db = open(&dir);
        for n in 0..150 {
            for table in ["names", "blobs"] {
                write(&db, table, n..n + 1, Some(1));
            }
            db.flush().unwrap();
        }
        wait_until(|| {
            write(&db, "other", 0..1, Some(1));
            db.rocks.live_files().unwrap().len() < 30
        });
        wait_until(|| {
            write(&db, "other", 0..1, Some(1));
            db.flush().unwrap();
            let mut files = RealDisk.list(dir.path()).unwrap().into_iter();
            files.all(|it| !it.name.starts_with("MANIFEST") || it.info.len < 40_000)
        });
        assert_eq!(db.scan("names", b"", b"", 1000).unwrap().len(), 150);
    }

    #[test]
    fn memtables_grow_with_the_database_within_the_budget_and_the_free_space() {
        let mib = |budget: usize, database: u64, free: u64| {
            memtable_bytes(budget << 20, database << 20, free << 20) >> 20
        };
        assert_eq!(mib(512, 0, 100_000), 32);
        assert_eq!(mib(512, 800, 100_000), 100);
        assert_eq!(mib(512, 80_000, 100_000), 512);
        assert_eq!(mib(512, 80_000, 100), 32);
        assert_eq!(mib(4, 80_000, 100_000), 4);
    }
}
