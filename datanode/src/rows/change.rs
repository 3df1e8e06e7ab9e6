//! Atomic batches of row changes.

use ozone_kv::{Batch, Raw, WriteTarget, prefix_end};
use ozone_proto::hdds::datanode::Stripes;

use super::values::{ChunkRow, U64Row};
use super::{
    BLOCK_DATA, BlockRow, CHUNK_INFO, COUNTERS, Counters, DELETE_TXNS, DELETED, METADATA, MISSING,
    STRIPES, block_key, chunk_key, name_key, prefix, stripes_key,
};
use crate::chunk::Chunk;

/// An atomic batch of changes to the rows of one container.
#[derive(Debug)]
pub struct Change {
    container: i64,
    pub(super) batch: Batch,
}

impl Change {
    pub fn new(container: i64) -> Self {
        Self {
            container,
            batch: Batch::new(),
        }
    }

    pub fn put_block(&mut self, local: i64, row: &BlockRow) {
        BLOCK_DATA.put(&mut self.batch, &block_key(self.container, local), row);
    }

    pub fn put_stripes(&mut self, local: i64, stripes: &Stripes) {
        STRIPES.put(
            &mut self.batch,
            &stripes_key(self.container, local),
            stripes,
        );
    }

    pub fn delete_stripes(&mut self, local: i64) {
        STRIPES.delete(&mut self.batch, &stripes_key(self.container, local));
    }

    /// Sets the row of a chunk, replacing any chunk at the same offset.
    pub fn put_chunk(&mut self, local: i64, chunk: &Chunk) {
        let row = ChunkRow {
            len: chunk.len,
            window: chunk.window,
            crcs: chunk.crcs.to_vec(),
            dead: chunk.dead.to_vec(),
        };
        CHUNK_INFO.put(
            &mut self.batch,
            &chunk_key(self.container, local, chunk.offset),
            &row,
        );
    }

    /// Removes all rows of a block. `chunks` must list all of its chunks.
    pub fn delete_block(&mut self, local: i64, chunks: &[Chunk]) {
        BLOCK_DATA.delete(&mut self.batch, &block_key(self.container, local));
        MISSING.delete(&mut self.batch, &block_key(self.container, local));
        for chunk in chunks {
            CHUNK_INFO.delete(
                &mut self.batch,
                &chunk_key(self.container, local, chunk.offset),
            );
        }
    }

    pub fn counters(&mut self, counters: &Counters) {
        self.first_counters([
            counters.blocks,
            counters.bytes,
            counters.bcsid,
            counters.delete_tx,
            counters.trimmed,
            counters.tombstones,
        ]);
    }

    /// Sets only the counters that a commit changes.
    pub fn commit_counters(&mut self, counters: &Counters) {
        self.first_counters([counters.blocks, counters.bytes, counters.bcsid]);
    }

    fn first_counters(&mut self, values: impl IntoIterator<Item = u64>) {
        for (name, value) in COUNTERS.iter().zip(values) {
            METADATA.put(
                &mut self.batch,
                &name_key(self.container, name),
                &U64Row(value),
            );
        }
    }

    /// Records that the block's data is missing from offset `from`.
    pub fn put_missing(&mut self, local: i64, from: u64) {
        MISSING.put(
            &mut self.batch,
            &block_key(self.container, local),
            &U64Row(from),
        );
    }

    /// Records that the block is complete.
    pub fn delete_missing(&mut self, local: i64) {
        MISSING.delete(&mut self.batch, &block_key(self.container, local));
    }

    /// Adds a tombstone, so that later commits of the block have no effect.
    pub fn put_tombstone(&mut self, local: i64, transaction: i64) {
        DELETED.put(
            &mut self.batch,
            &block_key(self.container, local),
            &U64Row(u64::try_from(transaction).unwrap_or(0)),
        );
    }

    /// Removes the tombstones of a container that accepts no more commits.
    pub fn delete_tombstones(&mut self) {
        delete_prefix(&mut self.batch, DELETED.name(), &prefix(self.container));
    }

    /// Records the block files that a transaction still has to remove.
    pub fn put_deletion(&mut self, transaction: i64, locals: &[i64]) {
        let value = locals
            .iter()
            .flat_map(|local| local.to_be_bytes())
            .collect();
        DELETE_TXNS.put(
            &mut self.batch,
            &block_key(self.container, transaction),
            &Raw(value),
        );
    }

    /// Records that the files of a transaction have been removed.
    pub fn delete_deletion(&mut self, transaction: i64) {
        DELETE_TXNS.delete(&mut self.batch, &block_key(self.container, transaction));
    }

    /// Removes every row of the container.
    pub fn delete_all(&mut self) {
        let prefix = prefix(self.container);
        let tables = [
            BLOCK_DATA.name(),
            CHUNK_INFO.name(),
            METADATA.name(),
            DELETE_TXNS.name(),
            MISSING.name(),
            DELETED.name(),
        ];
        for table in tables {
            delete_prefix(&mut self.batch, table, &prefix);
        }
    }
}

fn delete_prefix(batch: &mut Batch, table: &'static str, prefix: &[u8]) {
    // A prefix that ends in `|` always has an end.
    if let Some(end) = prefix_end(prefix) {
        batch.delete_range(table, prefix.to_vec(), end);
    }
}
