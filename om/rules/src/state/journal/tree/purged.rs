//! The names that the purge has removed from deleted trees. They are no part of the journal, so that a large deletion does not
//! displace the history, but its head bounds them and its trimming removes them.

use ozone_kv::{EncodeKey, Raw};
use ozone_om_schema::{PurgedNameKey, PurgedNameOrderKey, SortedName};
use ozone_proto::ids::BucketId;
use ozone_proto::journal::JournalEntry;
use ozone_proto::namespace::{DirRef, InodeRow};
use prost::Message;

use super::describe_present;
use crate::error::Result;
use crate::state::apply::Apply;
use crate::state::journal::head::{Head, PAGE, SLACK_BYTES};
use crate::store::rows::Rows;
use crate::tables;

/// How long a name is kept at most. A reader that comes later has a gap.
const RETENTION_MS: u64 = 24 * 3_600_000;

fn key(dir: &DirRef, name: &[u8], index: u64) -> PurgedNameKey {
    PurgedNameKey::new(dir.bucket(), dir.parent(), SortedName(name.to_vec()), index)
}

fn bytes_of(key: &PurgedNameOrderKey, value: usize) -> u64 {
    (2 * key.encode().len() + value) as u64
}

/// Precedes the removal of `name` from the deleted directory `dir`. Beyond the journal's size, the oldest names give way.
pub fn remember(apply: &mut Apply<'_>, dir: &DirRef, name: &[u8], row: &InodeRow) -> Result<()> {
    // No bucket has a head before the layout allows journals.
    let Some(mut head) = Head::find(apply, dir.bucket())?.filter(Head::is_on) else {
        return Ok(());
    };
    let order = PurgedNameOrderKey::new(dir.bucket(), apply.index, dir.parent(), name.to_vec());
    if tables::PURGED_NAME_ORDER.contains(apply, &order)? {
        return Ok(());
    }
    let entry = JournalEntry {
        time_ms: apply.time_ms(),
        ..describe_present(apply, (dir, name), row)?
    };
    apply.put(tables::PURGED_NAME, &order.by_name(), &entry);
    apply.put(tables::PURGED_NAME_ORDER, &order, &());
    if head.row.purged_bytes == 0 {
        (head.row.oldest_purged, head.row.oldest_purged_ms) = (apply.index, entry.time_ms);
    }
    // After a new, lower limit, the worker removes the rest.
    let limit = head.row.max_bytes.max(head.row.purged_bytes);
    head.row.purged_bytes += bytes_of(&order, entry.encoded_len());
    if head.row.purged_bytes > limit {
        let target = limit.saturating_sub(SLACK_BYTES);
        let removed = head.sweep_names(apply, usize::MAX, |it| it.row.purged_bytes > target)?;
        apply.command.count_items_read(removed);
    }
    head.store(apply);
    Ok(())
}

impl Head {
    /// Whether names must go regardless of their age. Only an earlier entry needs a name.
    pub(in crate::state::journal) fn has_surplus_names(&self) -> bool {
        self.row.purged_bytes > self.row.max_bytes
            || (self.row.purged_bytes > 0 && self.row.oldest_purged <= self.lost().index)
    }

    /// Returns the time of an entry that would reach its age together with the oldest name.
    pub(in crate::state::journal) fn oldest_name_ms(&self) -> Option<i64> {
        let earlier_ms = self.row.max_age_ms.saturating_sub(RETENTION_MS);
        (self.row.purged_bytes > 0).then(|| self.row.oldest_purged_ms - earlier_ms.cast_signed())
    }

    /// Removes up to `limit` of the oldest names while they are `is_due`, and returns their number.
    pub(in crate::state::journal) fn sweep_names(
        &mut self,
        apply: &mut Apply<'_>,
        limit: usize,
        is_due: impl Fn(&Self) -> bool,
    ) -> Result<usize> {
        let mut removed = 0;
        while self.row.purged_bytes > 0 {
            // Starting there skips the tombstones of earlier commands' names.
            let rest = PurgedNameOrderKey::since(self.bucket, self.row.oldest_purged);
            let page = tables::PURGED_NAME_ORDER.scan_keys(apply, &rest, PAGE)?;
            if page.is_empty() {
                self.row.purged_bytes = 0;
            }
            for order in page {
                let key = order.by_name();
                let row = tables::PURGED_NAME.raw().get(apply, &key)?;
                let value = row.map(|Raw(value)| value).unwrap_or_default();
                self.row.oldest_purged = order.index;
                self.row.oldest_purged_ms = tables::PURGED_NAME.decode_value(&value)?.time_ms;
                if removed == limit || !is_due(self) {
                    return Ok(removed);
                }
                apply.delete(tables::PURGED_NAME, &key);
                apply.delete(tables::PURGED_NAME_ORDER, &order);
                removed += 1;
                let bytes = bytes_of(&order, value.len());
                self.row.purged_bytes = self.row.purged_bytes.saturating_sub(bytes);
                self.row.newest_forgotten = order.index;
            }
        }
        Ok(removed)
    }
}

/// Whether names of `bucket` are gone that were purged after the command `index`.
pub(super) fn has_forgotten(rows: &impl Rows, bucket: BucketId, index: u64) -> Result<bool> {
    Ok(Head::find(rows, bucket)?.is_some_and(|head| head.row.newest_forgotten > index))
}

/// Returns the first name of `dir` that follows `after`.
pub(super) fn next_name(rows: &impl Rows, dir: &DirRef, after: &[u8]) -> Result<Option<Vec<u8>>> {
    let rest = key(dir, after, u64::MAX).rest_of_directory();
    let found = tables::PURGED_NAME.scan_keys(rows, &rest, 1)?.pop();
    Ok(found.map(|key| key.name.0))
}

/// Returns the first purge of a name after the command `index`. An undeleted directory can be purged again.
pub(super) fn first_after(
    rows: &impl Rows,
    dir: &DirRef,
    name: &[u8],
    index: u64,
) -> Result<Option<(u64, JournalEntry)>> {
    let rest = key(dir, name, index).rest_of_directory();
    let found = tables::PURGED_NAME.scan(rows, &rest, 1)?.pop();
    let found = found.filter(|(key, _)| key.name.0 == name);
    Ok(found.map(|(key, entry)| (key.index, entry)))
}
