//! The rows of `container.db`: one database per volume, shared by its containers.
//!
//! Keys start with the 8-byte big-endian container id and `|`, so a container is one key range in each table. Each
//! chunk has its own row, so the cost of a commit depends on the added chunks and not on the block length.

mod change;
mod values;

use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use bytes::Bytes;
use ozone_kv::{
    Batch, BlockCache, CorruptionAlarm, Db, DbOptions, KeyRange, Keys, KvError, Raw, ReadView,
    Table,
};
use ozone_proto::hdds::datanode::Stripes;
use uuid::Uuid;

pub(crate) use self::change::Change;
pub(crate) use self::values::BlockRow;
use self::values::{ChunkRow, U64Row};
use crate::chunk::Chunk;
use crate::error::{OpError, OpResult};

/// `container|local` → size, commit and flags of a block.
const BLOCK_DATA: Table<Vec<u8>, BlockRow> = Table::new("block_data");
/// `container|local|offset` → one chunk.
const CHUNK_INFO: Table<Vec<u8>, ChunkRow> = Table::new("chunk_info");
/// `container|#NAME` → a counter of the container.
const METADATA: Table<Vec<u8>, U64Row> = Table::new("metadata");
/// `container|#STRIPES|local` → the description of a striped block. It shares the column family of the counters.
const STRIPES: Table<Vec<u8>, Stripes> = Table::new("metadata");
/// `container|transaction` → local ids whose files are still to be removed.
const DELETE_TXNS: Table<Vec<u8>, Raw> = Table::new("delete_txns");
/// `container|local` → offset of the first committed byte that this replica is missing.
const MISSING: Table<Vec<u8>, U64Row> = Table::new("missing_blocks");
/// `container|local` → deleting transaction. Tombstones, kept while the container can still gain blocks.
const DELETED: Table<Vec<u8>, U64Row> = Table::new("deleted_blocks");

const PAGE_SIZE: usize = 4096;
/// A dummy row, written only to force an fsync.
const SYNC_KEY: &[u8] = b"#SYNC";
const FLUSH_PREFIX: &[u8] = b"#FLUSH|";

/// Returns the key of a pipeline's latest flush sequence number. The row belongs to no container.
fn flush_key(pipeline: Uuid) -> Vec<u8> {
    [FLUSH_PREFIX, &pipeline.as_bytes()[..]].concat()
}

fn prefix(container: i64) -> Vec<u8> {
    let mut key = container.to_be_bytes().to_vec();
    key.push(b'|');
    key
}

fn block_key(container: i64, local: i64) -> Vec<u8> {
    let mut key = prefix(container);
    key.extend_from_slice(&local.to_be_bytes());
    key
}

fn chunk_prefix(container: i64, local: i64) -> Vec<u8> {
    let mut key = block_key(container, local);
    key.push(b'|');
    key
}

fn chunk_key(container: i64, local: i64, offset: u64) -> Vec<u8> {
    let mut key = chunk_prefix(container, local);
    key.extend_from_slice(&offset.to_be_bytes());
    key
}

fn name_key(container: i64, name: &str) -> Vec<u8> {
    let mut key = prefix(container);
    key.extend_from_slice(name.as_bytes());
    key
}

fn stripes_key(container: i64, local: i64) -> Vec<u8> {
    let mut key = name_key(container, "#STRIPES|");
    key.extend_from_slice(&local.to_be_bytes());
    key
}

/// Returns the last eight bytes of a key.
fn tail(key: &[u8]) -> [u8; 8] {
    let at = key.len().saturating_sub(8);
    key[at..].try_into().unwrap_or_default()
}

/// The counters of a container, stored in its `metadata` rows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counters {
    /// Number of committed blocks.
    pub blocks: u64,
    /// Committed bytes, except the trimmed ones.
    pub bytes: u64,
    /// Sequence id of the latest commit.
    pub bcsid: u64,
    /// Latest deletion transaction.
    pub delete_tx: u64,
    /// Bytes in the dead windows of its blocks.
    pub trimmed: u64,
    /// Tombstones that were written before the container closed.
    pub tombstones: u64,
}

const COUNTERS: [&str; 6] = [
    "#BLOCKCOUNT",
    "#BYTESUSED",
    "#BCSID",
    "#delTX",
    "#BYTESTRIMMED",
    "#TOMBSTONES",
];

/// The database of one volume.
pub struct BlockDb {
    db: Db,
    path: PathBuf,
    write_failure: OnceLock<String>,
    alarm: CorruptionAlarm,
}

impl std::fmt::Debug for BlockDb {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "BlockDb({})", self.path.display())
    }
}

impl BlockDb {
    /// Opens or creates the database at `path`, on a disk of `capacity` bytes. Blocking.
    pub fn open(path: &Path, cache: &BlockCache, capacity: u64) -> Result<Self, KvError> {
        let tables = [
            BLOCK_DATA.spec(),
            CHUNK_INFO.spec(),
            METADATA.spec(),
            DELETE_TXNS.spec(),
            MISSING.spec(),
            DELETED.spec(),
        ];
        let options = DbOptions {
            cache: cache.clone(),
            // RocksDB preallocates this much for each WAL file, which must fit in the reserve of a small disk.
            memtable_total: (capacity / 512).clamp(1 << 20, 32 << 20) as usize,
            ..DbOptions::default()
        };
        let alarm = options.alarm.clone();
        let db = Db::open(path, &tables, options)?;
        if let Some(damage) = db.wal_recovery_error() {
            tracing::warn!(
                database = %path.display(),
                damage,
                "truncated the damaged tail of the database WAL: after a power cut it holds only unacknowledged writes; \
                 any other lost commits are replayed from the logs of open pipelines"
            );
        }
        Ok(Self {
            db,
            path: path.to_path_buf(),
            write_failure: OnceLock::new(),
            alarm,
        })
    }

    /// Writes a change atomically, and fsyncs it if `durable` is set. Blocking.
    pub fn write(&self, change: Change, durable: bool) -> OpResult<()> {
        self.write_batch(&change.batch, durable)
    }

    /// Makes all earlier writes durable. Blocking.
    pub fn sync(&self) -> OpResult<()> {
        // The WAL is sequential, so syncing one row also syncs all earlier rows.
        let mut batch = Batch::new();
        METADATA.put(&mut batch, SYNC_KEY, &U64Row(0));
        self.write_batch(&batch, true)
    }

    /// Like [`Self::sync`], and records the flush sequence `number` of a pipeline. Blocking.
    pub fn record_flush(&self, pipeline: Uuid, number: u64) -> OpResult<()> {
        let mut batch = Batch::new();
        METADATA.put(&mut batch, &flush_key(pipeline), &U64Row(number));
        self.write_batch(&batch, true)
    }

    /// Returns the latest flush sequence number of a pipeline in this database, or 0.
    pub fn flush_sequence(&self, pipeline: Uuid) -> OpResult<u64> {
        let row = METADATA.get(&self.db, &flush_key(pipeline));
        Ok(row
            .map_err(|error| self.failed(&error))?
            .map_or(0, |row| row.0))
    }

    /// Records that the datanode is a member of a pipeline, as each flush does. Blocking.
    pub fn record_pipeline(&self, pipeline: Uuid) -> OpResult<()> {
        self.record_flush(pipeline, self.flush_sequence(pipeline)?)
    }

    /// Removes the row of a pipeline that SCM has closed. Blocking.
    pub fn forget_pipeline(&self, pipeline: Uuid) -> OpResult<()> {
        let mut batch = Batch::new();
        METADATA.delete(&mut batch, &flush_key(pipeline));
        self.write_batch(&batch, false)
    }

    /// Returns the pipelines of which the datanode is a member according to this volume.
    pub fn pipelines(&self) -> OpResult<Vec<Uuid>> {
        let rows = METADATA.scan(&self.db, &Keys::with_prefix(FLUSH_PREFIX), usize::MAX);
        let rows = rows.map_err(|error| self.failed(&error))?;
        let id = |key: &[u8]| Uuid::from_slice(key.strip_prefix(FLUSH_PREFIX)?).ok();
        Ok(rows.iter().filter_map(|(key, _)| id(key)).collect())
    }

    /// Whether the block has a tombstone.
    pub fn was_deleted(&self, container: i64, local: i64) -> OpResult<bool> {
        let row = DELETED.get(&self.db, &block_key(container, local));
        Ok(row.map_err(|error| self.failed(&error))?.is_some())
    }

    pub fn block(&self, container: i64, local: i64) -> OpResult<Option<BlockRow>> {
        let row = BLOCK_DATA.get(&self.db, &block_key(container, local));
        row.map_err(|error| self.failed(&error))
    }

    pub fn stripes(&self, container: i64, local: i64) -> OpResult<Option<Stripes>> {
        let row = STRIPES.get(&self.db, &stripes_key(container, local));
        row.map_err(|error| self.failed(&error))
    }

    /// Returns up to `limit` blocks of a container, starting at local id `start`.
    pub fn blocks(
        &self,
        container: i64,
        start: i64,
        limit: usize,
    ) -> OpResult<Vec<(i64, BlockRow)>> {
        let from = block_key(container, start);
        let rows = BLOCK_DATA.scan_range(
            &self.db,
            &KeyRange::prefix(&prefix(container)).from(&from),
            false,
            limit,
        );
        let rows = rows.map_err(|error| self.failed(&error))?;
        Ok(rows
            .into_iter()
            .map(|(key, row)| (i64::from_be_bytes(tail(&key)), row))
            .collect())
    }

    /// Whether the container has rows.
    pub fn any(&self, container: i64) -> OpResult<bool> {
        let any = |table| self.db.any(table, &prefix(container));
        let any = any(METADATA.name()).and_then(|yes| Ok(yes || any(BLOCK_DATA.name())?));
        any.map_err(|error| self.failed(&error))
    }

    /// Calls `each` for every block of a container, stopping at the first error.
    pub fn each_block(
        &self,
        container: i64,
        mut each: impl FnMut(i64, BlockRow) -> OpResult<()>,
    ) -> OpResult<()> {
        let mut start = 0;
        loop {
            let page = self.blocks(container, start, PAGE_SIZE)?;
            let Some((last, _)) = page.last().copied() else {
                return Ok(());
            };
            let full = page.len() == PAGE_SIZE;
            page.into_iter()
                .try_for_each(|(local, row)| each(local, row))?;
            match last.checked_add(1) {
                Some(next) if full => start = next,
                _ => return Ok(()),
            }
        }
    }

    /// Returns the chunk that starts at `offset`.
    pub fn chunk(&self, container: i64, local: i64, offset: u64) -> OpResult<Option<Chunk>> {
        let row = CHUNK_INFO.get(&self.db, &chunk_key(container, local, offset));
        let row = row.map_err(|error| self.failed(&error))?;
        Ok(row.map(|row| to_chunk(offset, row)))
    }

    /// Returns the chunks that overlap `[from, to)`, in order.
    pub fn chunks(&self, container: i64, local: i64, from: u64, to: u64) -> OpResult<Vec<Chunk>> {
        let prefix = chunk_prefix(container, local);
        let at = chunk_key(container, local, from);
        let first = self.db.last_at_or_below(CHUNK_INFO.name(), &prefix, &at);
        let first = first.map_err(|error| self.failed(&error))?;
        if let Some((key, value)) = &first {
            let row = CHUNK_INFO
                .decode_value(value)
                .map_err(|error| self.failed(&error))?;
            let chunk = to_chunk(u64::from_be_bytes(tail(key)), row);
            // Most reads stay within one chunk, and need no second iterator.
            if from < to && to <= chunk.end() {
                return Ok(vec![chunk]);
            }
        }
        let low = first.map_or(at, |(key, _)| key);
        let range = KeyRange::prefix(&prefix)
            .from(&low)
            .before(&chunk_key(container, local, to));
        let rows = CHUNK_INFO.scan_range(&self.db, &range, false, usize::MAX);
        let rows = rows.map_err(|error| self.failed(&error))?;
        let chunks = rows
            .into_iter()
            .map(|(key, row)| to_chunk(u64::from_be_bytes(tail(&key)), row));
        Ok(chunks.filter(|chunk| chunk.end() > from).collect())
    }

    pub fn counters(&self, container: i64) -> OpResult<Counters> {
        let mut values = [0; COUNTERS.len()];
        for (value, name) in values.iter_mut().zip(COUNTERS) {
            let row = METADATA.get(&self.db, &name_key(container, name));
            *value = row
                .map_err(|error| self.failed(&error))?
                .map_or(0, |row| row.0);
        }
        let [blocks, bytes, bcsid, delete_tx, trimmed, tombstones] = values;
        Ok(Counters {
            blocks,
            bytes,
            bcsid,
            delete_tx,
            trimmed,
            tombstones,
        })
    }

    /// Returns the local id and first missing offset of each incomplete block.
    pub fn missing(&self, container: i64) -> OpResult<Vec<(i64, u64)>> {
        let rows = MISSING.scan(&self.db, &Keys::with_prefix(prefix(container)), usize::MAX);
        let rows = rows.map_err(|error| self.failed(&error))?;
        Ok(rows
            .into_iter()
            .map(|(key, row)| (i64::from_be_bytes(tail(&key)), row.0))
            .collect())
    }

    /// Returns the transaction id and local ids of each deletion whose files may still exist.
    pub fn deletions(&self, container: i64) -> OpResult<Vec<(i64, Vec<i64>)>> {
        let rows = DELETE_TXNS.scan(&self.db, &Keys::with_prefix(prefix(container)), usize::MAX);
        let rows = rows.map_err(|error| self.failed(&error))?;
        let locals = |raw: Raw| {
            let ids = raw.0.as_chunks().0.iter();
            ids.map(|id| i64::from_be_bytes(*id)).collect()
        };
        Ok(rows
            .into_iter()
            .map(|(key, raw)| (i64::from_be_bytes(tail(&key)), locals(raw)))
            .collect())
    }

    /// Returns the error that has made the database read-only until it is reopened, or has shown it to be corrupt.
    pub fn failure(&self) -> Option<String> {
        self.write_failure
            .get()
            .cloned()
            .or_else(|| self.alarm.cause())
    }

    fn write_batch(&self, batch: &Batch, durable: bool) -> OpResult<()> {
        self.db.write(batch, durable).map_err(|error| {
            // RocksDB recovers from a full disk by itself.
            if !error.is_storage_full() {
                self.write_failure.get_or_init(|| error.to_string());
            }
            self.failed(&error)
        })
    }

    fn failed(&self, error: &KvError) -> OpError {
        OpError::internal(format!("{}: {error}", self.path.display()))
    }
}

fn to_chunk(offset: u64, row: ChunkRow) -> Chunk {
    Chunk {
        offset,
        len: row.len,
        window: row.window,
        crcs: Bytes::from(row.crcs),
        dead: Bytes::from(row.dead),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chunk::tests::chunk_of;

    fn db() -> (tempfile::TempDir, BlockDb) {
        let dir = tempfile::tempdir().unwrap();
        let db = BlockDb::open(&dir.path().join("db"), &BlockCache::new(1 << 20), 0).unwrap();
        (dir, db)
    }

    #[test]
    fn a_range_query_returns_the_overlapping_chunks() {
        let (_dir, db) = db();
        let mut change = Change::new(5);
        for i in 0..10u64 {
            change.put_chunk(9, &chunk_of(i * 2000, &[1; 2000]));
        }
        change.put_chunk(10, &chunk_of(0, &[1; 2000]));
        db.write(change, true).unwrap();
        let offsets = |from, to| -> Vec<u64> {
            db.chunks(5, 9, from, to)
                .unwrap()
                .into_iter()
                .map(|c| c.offset)
                .collect()
        };
        assert_eq!(offsets(0, 1), [0]);
        assert_eq!(offsets(1999, 2001), [0, 2000]);
        assert_eq!(offsets(4000, 6000), [4000]);
        assert_eq!(offsets(17_999, u64::MAX), [16_000, 18_000]);
        assert!(offsets(20_000, 30_000).is_empty());
        assert!(db.chunks(6, 9, 0, 100).unwrap().is_empty());
    }

    #[test]
    fn containers_do_not_see_each_others_rows() {
        let (_dir, db) = db();
        let row = BlockRow {
            size: 3,
            bcsid: 4,
            flags: -1,
            trimmed: 2,
        };
        for container in [1, 2] {
            let mut change = Change::new(container);
            change.put_block(7, &row);
            change.put_missing(7, 1);
            change.put_deletion(3, &[8, 9]);
            change.counters(&Counters {
                blocks: 1,
                bytes: 3,
                bcsid: 4,
                delete_tx: 3,
                ..Counters::default()
            });
            db.write(change, false).unwrap();
        }
        let mut change = Change::new(1);
        change.delete_all();
        db.write(change, true).unwrap();
        assert_eq!(db.block(1, 7).unwrap(), None);
        assert_eq!(db.counters(1).unwrap(), Counters::default());
        assert_eq!(db.block(2, 7).unwrap(), Some(row));
        assert_eq!(db.counters(2).unwrap().bcsid, 4);
        assert_eq!(db.missing(2).unwrap(), [(7, 1)]);
        assert_eq!(db.deletions(2).unwrap(), [(3, vec![8, 9])]);
        assert!(db.deletions(1).unwrap().is_empty());
    }

    #[test]
    fn deleting_a_block_removes_only_its_chunks() {
        let (_dir, db) = db();
        let mut change = Change::new(1);
        for local in [7, 8] {
            change.put_block(
                local,
                &BlockRow {
                    size: 10,
                    bcsid: 1,
                    flags: 0,
                    trimmed: 0,
                },
            );
            change.put_chunk(local, &chunk_of(0, &[1; 10]));
        }
        db.write(change, false).unwrap();
        let mut change = Change::new(1);
        change.delete_block(7, &db.chunks(1, 7, 0, u64::MAX).unwrap());
        db.write(change, false).unwrap();
        assert!(db.chunks(1, 7, 0, 100).unwrap().is_empty());
        assert_eq!(db.chunks(1, 8, 0, 100).unwrap().len(), 1);
        let mut seen = Vec::new();
        db.each_block(1, |local, _| {
            seen.push(local);
            Ok(())
        })
        .unwrap();
        assert_eq!(seen, [8]);
    }
}
