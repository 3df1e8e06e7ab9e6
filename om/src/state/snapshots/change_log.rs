//! The log of the names and hard-linked inodes that each command changed, for buckets with snapshots. It makes the cost
//! of a diff proportional to the number of changes.
//!
//! An entry only identifies the name or inode. The checkpoints hold the old and new values.

use ozone_kv::Keys;
use ozone_proto::ids::BucketId;
use ozone_tables::{ChangeLogEntry, ChangeLogKey};

use crate::error::Result;
use crate::state::apply::Apply;
use crate::state::snapshots;
use crate::store::rows::Rows;
use crate::tables;

/// Entries read at a time.
const PAGE: usize = 1000;

/// Logs the operation's changes in the buckets that have snapshots.
pub fn write(apply: &mut Apply<'_>) -> Result<()> {
    let mut known: Option<(BucketId, bool)> = None;
    for (bucket, changed) in std::mem::take(&mut apply.changed) {
        let has_snapshots = match known {
            Some((last, any)) if last == bucket => any,
            _ => snapshots::any(apply, bucket)?,
        };
        known = Some((bucket, has_snapshots));
        if has_snapshots {
            apply.put(
                tables::CHANGE_LOG,
                &ChangeLogKey::new(bucket, apply.index, changed),
                &(),
            );
        }
    }
    Ok(())
}

/// A paged scan of a bucket's changes between two log indexes. May yield duplicates.
pub struct Changes<'a, R> {
    rows: &'a R,
    rest: Keys<ChangeLogKey>,
    to: u64,
    done: bool,
}

impl<'a, R: Rows> Changes<'a, R> {
    /// Selects the commands after `from` and before `to`.
    pub fn between(rows: &'a R, bucket: BucketId, from: u64, to: u64) -> Self {
        Self {
            rows,
            rest: ChangeLogKey::since(bucket, from.saturating_add(1)),
            to,
            done: false,
        }
    }

    /// Returns the next page, or `None` at the end.
    pub fn next_page(&mut self) -> Result<Option<Vec<ChangeLogEntry>>> {
        if self.done {
            return Ok(None);
        }
        let page = tables::CHANGE_LOG.scan_keys(self.rows, &self.rest, PAGE)?;
        if let Some(last) = page.last() {
            self.rest.advance(last);
        }
        self.done = page.len() < PAGE;
        let mut found = Vec::new();
        for key in page {
            if key.index >= self.to {
                self.done = true;
                break;
            }
            found.push(key.entry);
        }
        Ok((!found.is_empty()).then_some(found))
    }
}

/// Removes up to `limit` entries of commands before `index`, and returns their number.
pub fn trim_before(
    apply: &mut Apply<'_>,
    bucket: BucketId,
    index: u64,
    limit: usize,
) -> Result<usize> {
    let mut removed = 0;
    for key in tables::CHANGE_LOG.scan_keys(apply, &ChangeLogKey::since(bucket, 0), limit)? {
        if key.index >= index {
            break;
        }
        apply.delete(tables::CHANGE_LOG, &key);
        removed += 1;
    }
    Ok(removed)
}
