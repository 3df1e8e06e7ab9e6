//! RocksDB options and tuning.

use std::fmt;

use rocksdb::{BlockBasedIndexType, BlockBasedOptions, Cache, DBCompressionType, Options};

use crate::{CorruptionAlarm, Machine};

/// Memtable allocation unit in bytes. Small, because many tables share a small budget.
const ARENA_BLOCK: usize = 64 << 10;
/// Write-ahead log size at which memtables are flushed.
const MAX_WAL: u64 = 128 << 20;
/// The least capacity of a shard of the table cache.
const FILES_PER_SHARD: i32 = 64;
/// Each checkpoint copies the MANIFEST, so RocksDB rewrites it once it has 32 KiB and has doubled.
const MANIFEST_OPTIONS: &str = "max_manifest_file_size=32768;max_manifest_space_amp_pct=100";
/// Size of an index or filter partition in bytes.
const METADATA_BLOCK: usize = 4 << 10;
/// Bits per key of a bloom filter: one false positive in a hundred.
const BLOOM_BITS: f64 = 10.0;
/// Size of each memtable's bloom filter, as a fraction of the budget of all, and at most in bytes. Most changes first
/// look for absent rows.
const MEMTABLE_BLOOM_RATIO: f64 = 0.001;
const MAX_MEMTABLE_BLOOM: f64 = 65_536.0;
/// The bytes of memtables with which a database begins, and the largest budget.
pub(crate) const MIN_MEMTABLES: usize = 32 << 20;
const MAX_MEMTABLES: u64 = 512 << 20;

/// The access pattern of a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum TableKind {
    /// Point lookups and ordered scans.
    #[default]
    Lookup,
    /// Rows are written, read in order and deleted. Tombstones trigger compaction early, which keeps scans fast.
    Queue,
    /// Values are large, so a few tombstones trigger compaction, which frees their space.
    Blobs,
}

impl TableKind {
    /// A file is compacted if among so many consecutive entries, so many are tombstones; or if this share of all its
    /// entries are. A share also selects tiny files, whose compaction would rewrite much of a large table.
    fn deletion_trigger(self) -> (usize, usize, f64) {
        match self {
            Self::Lookup => (8192, 4096, 0.0),
            Self::Queue => (4096, 1024, 0.5),
            Self::Blobs => (128, 32, 0.0),
        }
    }
}

/// One table of a database.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TableSpec {
    /// Name of the column family.
    pub name: &'static str,
    pub kind: TableKind,
}

impl TableSpec {
    /// A table for lookups and scans.
    pub const fn lookup(name: &'static str) -> Self {
        Self {
            name,
            kind: TableKind::Lookup,
        }
    }

    /// A table of large values.
    pub const fn blobs(name: &'static str) -> Self {
        Self {
            name,
            kind: TableKind::Blobs,
        }
    }

    /// A table that works as a queue.
    pub const fn queue(name: &'static str) -> Self {
        Self {
            name,
            kind: TableKind::Queue,
        }
    }
}

/// A cache of blocks that several databases may share.
#[derive(Clone)]
pub struct BlockCache(Cache);

impl BlockCache {
    /// Creates an LRU cache with a capacity of `bytes`.
    pub fn new(bytes: usize) -> Self {
        Self(Cache::new_lru_cache(bytes))
    }

    /// Bytes in use.
    pub fn usage(&self) -> usize {
        self.0.get_usage()
    }
}

impl fmt::Debug for BlockCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "BlockCache({} bytes used)", self.usage())
    }
}

/// Options of a database.
#[derive(Debug, Clone)]
pub struct DbOptions {
    /// Whether to use RocksDB's write-ahead log. Without it, only flushed writes survive a crash, and flushes are
    /// atomic across tables. Disable it for state that has its own log.
    pub wal: bool,
    /// Memtable budget of all tables together, in bytes. A small database uses only 32 MiB of it.
    pub memtable_total: usize,
    pub cache: BlockCache,
    pub max_open_files: i32,
    /// Threads for flushes and compactions.
    pub background_jobs: i32,
    /// Raised by any call that finds the database corrupt.
    pub alarm: CorruptionAlarm,
}

impl Default for DbOptions {
    fn default() -> Self {
        Self {
            wal: true,
            memtable_total: MIN_MEMTABLES,
            cache: BlockCache::new(64 << 20),
            max_open_files: 512,
            background_jobs: 2,
            alarm: CorruptionAlarm::default(),
        }
    }
}

impl DbOptions {
    /// Returns options for a state machine, which uses the Raft log as its WAL.
    pub fn without_wal() -> Self {
        Self {
            wal: false,
            ..Self::default()
        }
    }

    /// Sizes the memtables, the background jobs and the open files for the main database of a server.
    pub fn sized_for(self, machine: Machine) -> Self {
        Self {
            memtable_total: (machine.memory / 32).clamp(MIN_MEMTABLES as u64, MAX_MEMTABLES)
                as usize,
            background_jobs: (machine.cores / 2).clamp(2, 16) as i32,
            max_open_files: (machine.descriptors / 4).clamp(512, 65_536) as i32,
            ..self
        }
    }

    pub(crate) fn database(&self, create: bool) -> Options {
        let parsed = Options::default().get_options_from_string(MANIFEST_OPTIONS);
        debug_assert!(parsed.is_ok());
        let mut options = parsed.unwrap_or_default();
        options.create_if_missing(create);
        options.create_missing_column_families(create);
        options.set_atomic_flush(!self.wal);
        options.set_max_total_wal_size(MAX_WAL.min(4 * self.memtable_total as u64));
        options.set_max_open_files(self.max_open_files);
        // Each shard of the table cache has a fixed share of that limit, and the files that were opened in advance never leave
        // theirs. With the default of 64 shards and a low limit, another file in such a shard is opened again for each read.
        let shards = (self.max_open_files / FILES_PER_SHARD).clamp(1, 64);
        options.set_table_cache_num_shard_bits(shards.ilog2() as i32);
        // With that limit, RocksDB opens only 16 files in advance. By default, it starts 15 threads for each table to do so.
        options.set_max_file_opening_threads(1);
        options.set_max_background_jobs(self.background_jobs);
        options.set_bytes_per_sync(1 << 20);
        options.set_keep_log_file_num(2);
        options.set_max_log_file_size(4 << 20);
        options.set_stats_dump_period_sec(0);
        options.set_stats_persist_period_sec(0);
        options
    }

    pub(crate) fn table(&self, kind: TableKind) -> Options {
        let mut blocks = BlockBasedOptions::default();
        blocks.set_block_cache(&self.cache.0);
        blocks.set_bloom_filter(BLOOM_BITS, false);
        blocks.set_block_size(16 << 10);
        blocks.set_cache_index_and_filter_blocks(true);
        blocks.set_pin_l0_filter_and_index_blocks_in_cache(true);
        // With partitioned indexes and filters, a lookup reads only the partitions that it needs.
        blocks.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
        blocks.set_partition_filters(true);
        blocks.set_metadata_block_size(METADATA_BLOCK);
        blocks.set_pin_top_level_index_and_filter(true);
        let mut options = Options::default();
        let (window, tombstones, share) = kind.deletion_trigger();
        options.add_compact_on_deletion_collector_factory(window, tombstones, share);
        options.set_memtable_whole_key_filtering(true);
        options.set_memtable_prefix_bloom_ratio(
            MEMTABLE_BLOOM_RATIO.min(MAX_MEMTABLE_BLOOM / self.memtable_total as f64),
        );
        options.set_block_based_table_factory(&blocks);
        options.set_write_buffer_size(self.memtable_total);
        options.set_arena_block_size(ARENA_BLOCK);
        options.set_level_compaction_dynamic_level_bytes(true);
        options.set_compression_per_level(&compression());
        options
    }
}

/// Levels 0 and 1 are uncompressed, because compaction rewrites them soon.
fn compression() -> [DBCompressionType; 7] {
    let mut levels = [DBCompressionType::Lz4; 7];
    levels[..2].fill(DBCompressionType::None);
    levels
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_options_follow_the_machine_within_bounds() {
        let sized = |mib: u64, cores, descriptors| {
            let memory = mib << 20;
            let it = DbOptions::default().sized_for(Machine {
                memory,
                cores,
                descriptors,
            });
            (
                it.memtable_total >> 20,
                it.background_jobs,
                it.max_open_files,
            )
        };
        assert_eq!(sized(0, 1, 0), (32, 2, 512));
        assert_eq!(sized(2048, 8, 20_000), (64, 4, 5000));
        assert_eq!(sized(1 << 20, 256, u64::MAX), (512, 16, 65_536));
        let own = Machine::of_process();
        assert!(own.memory > 0 && own.descriptors > 0);
    }
}
