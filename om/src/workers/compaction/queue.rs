//! Reads the queues of compaction.

use ozone_common::ids::BlockId;
use ozone_kv::{KeyCodec, Keys, Table};
use ozone_om_schema::SparseBlockKey;
use ozone_proto::namespace::{BlockRow, Urgency};

use super::claims::Claimed;
use crate::error::Result;
use crate::state::content::block_usage;
use crate::store::rows::Rows;
use crate::tables;

/// Maximum number of blocks in one survey.
pub(super) const MAX_BLOCKS: usize = 64;

/// Returns the first `limit` entries of a queue that are free. `limit` must not be 0.
pub(super) fn first_entries<K: KeyCodec>(
    rows: &impl Rows,
    table: Table<K, ()>,
    queue: Keys<K>,
    limit: usize,
    is_free: impl Fn(&K) -> bool,
) -> Result<Vec<K>> {
    let mut entries = Vec::new();
    table.visit(rows, queue, |key, ()| {
        if is_free(&key) {
            entries.push(key);
        }
        Ok(entries.len() < limit)
    })?;
    Ok(entries)
}

/// Returns the sparsest of the blocks that are due in a queue, with about `budget` needed bytes.
pub(super) fn due_blocks(
    rows: &impl Rows,
    urgency: Urgency,
    now_ms: u64,
    (wait_ms, entries): (u64, usize),
    budget: u64,
    claimed: &Claimed,
) -> Result<Vec<(BlockId, BlockRow)>> {
    let mut due = Vec::new();
    let queue = SparseBlockKey::in_queue(urgency);
    let is_free = |key: &SparseBlockKey| !claimed.has_block(key.block);
    for key in first_entries(rows, tables::SPARSE_BLOCK, queue, entries, is_free)? {
        // An entry from the future is due too, so that a jump of the clock cannot strand it.
        if now_ms.abs_diff(key.queued_ms) >= wait_ms {
            due.extend(block_usage::find(rows, key.block)?.map(|row| (key.block, row)));
        }
    }
    let needed = |row: &BlockRow| block_usage::stored(row) - block_usage::garbage(row);
    due.sort_by_key(|(_, row)| needed(row) * 100 / block_usage::stored(row).max(1));
    due.truncate(MAX_BLOCKS);
    let mut taken = 0;
    due.retain(|(_, row)| {
        let fits = taken < budget;
        taken += needed(row);
        fits
    });
    Ok(due)
}
