//! Reads the queues of compaction.

use ozone_kv::{KeyCodec, Keys, Table};

use crate::error::Result;
use crate::store::rows::Rows;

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
