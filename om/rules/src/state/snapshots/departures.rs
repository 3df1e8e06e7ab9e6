//! Remembers the last inode of each removed name that a snapshot may have (docs/design/caching.md).
//!
//! Suppose that a snapshot has `report`, and the live tree does not. A restore may bring back its old `Last-Modified` only
//! if no client can have cached other content under that key. The departure proves that if it has the snapshot's content
//! and date, because each edit and each new name changes the date. A missing departure proves nothing.

use ozone_om_schema::{DepartureKey, DepartureOrderKey, RestoreKey};
use ozone_proto::namespace::{DirRef, InodeRow};
use ozone_proto::restore::Departure;

use crate::error::Result;
use crate::state::apply::Apply;
use crate::state::snapshots::span::SnapshotSpan;
use crate::state::{arrival, namespace};
use crate::store::rows::Rows;
use crate::tables;

fn key_of(dir: &DirRef, name: &[u8]) -> DepartureKey {
    DepartureKey::new(dir.bucket(), dir.parent(), name.to_vec())
}

fn describe(row: &InodeRow, index: u64) -> Departure {
    Departure {
        index,
        first_id: row.first_id(),
        data_version: row.data_version,
        date_ms: arrival::date_to_keep(row),
    }
}

/// Records the departure of a changed name, if the operation has removed it. `is_new`: the newest snapshot lacks the name.
pub(super) fn record(
    apply: &mut Apply<'_>,
    before: &impl Rows,
    (dir, name): (&DirRef, &[u8]),
    is_new: bool,
) -> Result<()> {
    if namespace::child(apply, dir, name)?.is_some() {
        return Ok(());
    }
    let Some(removed) = namespace::child(before, dir, name)? else {
        return Ok(());
    };
    let key = key_of(dir, name);
    let old = tables::DEPARTURE.get(apply, &key)?;
    // Temporary names leave no rows, except for a running restore: it may have planned a step for this name.
    if is_new && old.is_none() {
        let job = tables::RESTORE.get(apply, &RestoreKey::new(dir.bucket()))?;
        if !job.is_some_and(|it| it.is_running()) {
            return Ok(());
        }
    }
    let new = describe(&removed.row, apply.index);
    let order =
        |it: Departure| DepartureOrderKey::new(dir.bucket(), it.index, dir.parent(), name.to_vec());
    apply.put(tables::DEPARTURE, &key, &new);
    apply.move_entry(tables::DEPARTURE_ORDER, old.map(order), Some(order(new)));
    Ok(())
}

/// Whether `row` is known to be the last inode of the name. A name in a deleted tree departs only with its purge.
pub fn is_last(rows: &impl Rows, (dir, name): (&DirRef, &[u8]), row: &InodeRow) -> Result<bool> {
    let last = match namespace::child(rows, dir, name)? {
        Some(found) => Some(describe(&found.row, 0)),
        None => tables::DEPARTURE.get(rows, &key_of(dir, name))?,
    };
    Ok(last.is_some_and(|it| it == describe(row, it.index)))
}

/// Whether the name is free, and has no departure with another date than `date_ms`.
pub fn admits(rows: &impl Rows, (dir, name): (&DirRef, &[u8]), date_ms: u64) -> Result<bool> {
    let last = tables::DEPARTURE.get(rows, &key_of(dir, name))?;
    Ok(last.is_none_or(|it| it.date_ms == date_ms) && namespace::child(rows, dir, name)?.is_none())
}

/// Removes up to `limit` departures that precede all remaining snapshots, and returns their number.
pub fn forget(apply: &mut Apply<'_>, span: &SnapshotSpan, limit: usize) -> Result<usize> {
    if span.older != 0 {
        return Ok(0);
    }
    let all = DepartureOrderKey::in_bucket(span.bucket);
    let mut keys = tables::DEPARTURE_ORDER.scan_keys(apply, &all, limit)?;
    keys.retain(|key| span.newer.is_none_or(|newer| key.index < newer));
    for key in &keys {
        apply.delete(tables::DEPARTURE_ORDER, key);
        let name = DepartureKey::new(key.bucket, key.directory, key.name.clone());
        apply.delete(tables::DEPARTURE, &name);
    }
    Ok(keys.len())
}
