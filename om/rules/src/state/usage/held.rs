//! The space of the snapshots with a dated hold, which no administrator can free (docs/design/metadata.md).
//!
//! The oldest of them counts with its size. Each later one, and then the bucket itself, adds the space that was *written*
//! since the one before. A file counts as written with at most its size between two snapshots, so temporary files and
//! repeated overwrites add nothing. Only buckets that have had a quota keep these counts.

use std::collections::BTreeMap;

use ozone_model::{BucketQuota, ContentUsage, Redundancy};
use ozone_om_schema::{BucketIdKey, FileId, HeldKey, SnapshotIndexKey, WrittenKey};
use ozone_proto::ids::{BucketId, VolumeId};
use ozone_proto::namespace::{Amount, BucketRow, HeldRow, InodeRow, SnapshotRow, WrittenRow};

use super::limits;
use crate::error::{Result, refuse};
use crate::state::apply::Apply;
use crate::state::namespace;
use crate::store::rows::Rows;
use crate::tables;

/// The used and the written space of a bucket at each of some log indexes.
type States = BTreeMap<u64, (u64, u64)>;

/// Returns `row` with one more, newer state.
fn extended(row: HeldRow, (used, written): (u64, u64)) -> HeldRow {
    let added = written.saturating_sub(row.written_at_newest).min(used);
    HeldRow {
        space: row.space.saturating_add(added).max(used),
        written_at_newest: written,
        ..row
    }
}

fn summed(row: HeldRow, states: &States) -> HeldRow {
    let empty = HeldRow { space: 0, ..row };
    states.values().copied().fold(empty, extended)
}

/// Returns the space that held snapshots add to the usage of the bucket.
pub fn beyond_usage(rows: &impl Rows, bucket: &BucketRow) -> Result<Amount> {
    let row = tables::HELD.get(rows, &HeldKey::new(bucket.id()))?;
    let used = bucket.used_bytes;
    let space = row.map_or(0, |row| extended(row, (used, row.written)).space - used);
    Ok(Amount { space, names: 0 })
}

/// Returns the space of a snapshot of the present state. It has the objects that drafts will replace, which the usage omits.
pub fn snapshot_space(rows: &impl Rows, bucket: &BucketRow) -> Result<u64> {
    let (root, mut space) = (namespace::bucket_root(bucket), bucket.used_bytes);
    if root.is_object_store() {
        let drafts = namespace::prefixes::drafts_in(&root, b"");
        tables::DRAFT.for_each(rows, drafts, |_, draft| {
            space = space.saturating_add(draft.credit.unwrap_or_default().amount().space);
            Ok(())
        })?;
    }
    Ok(space)
}

/// Returns the row of a bucket that keeps the counts, or must begin to.
fn counts(apply: &Apply<'_>, bucket: &BucketRow) -> Result<Option<HeldRow>> {
    let is_needed = bucket.is_limited();
    let stored = tables::HELD.get(apply, &HeldKey::new(bucket.id()))?;
    Ok(stored.or(is_needed.then(HeldRow::default)))
}

/// Returns the `counted` link balance of the live tree, or 0 without deleted trees. The count may have begun before a purge.
fn link_balance(apply: &Apply<'_>, bucket: &BucketRow, counted: i64) -> Result<i64> {
    let trees = BucketIdKey::of(&namespace::bucket_root(bucket)).inodes();
    let is_valid = counted != 0 && tables::DELETED_DIRECTORY.any(apply, &trees)?;
    Ok(if is_valid { counted } else { 0 })
}

/// Counts a `change` of the link balance of the bucket's live tree.
pub(super) fn add_link_balance(
    apply: &mut Apply<'_>,
    bucket: &BucketRow,
    change: i64,
) -> Result<()> {
    if change != 0
        && let Some(mut row) = counts(apply, bucket)?
    {
        row.link_balance = link_balance(apply, bucket, row.link_balance.wrapping_add(change))?;
        apply.put(tables::HELD, &HeldKey::new(bucket.id()), &row);
    }
    Ok(())
}

/// Whether a live file has a name in a deleted tree. Until the purge, its content may count for that tree and not for the bucket.
pub fn is_undercounted(apply: &Apply<'_>, bucket: &BucketRow) -> Result<bool> {
    let row = counts(apply, bucket)?.unwrap_or_default();
    Ok(link_balance(apply, bucket, row.link_balance)? != 0)
}

fn held_states(apply: &Apply<'_>, bucket: BucketId) -> Result<States> {
    let (mut states, now) = (States::new(), apply.command.now());
    let all = SnapshotIndexKey::in_bucket(bucket);
    for (_, key) in tables::SNAPSHOT.scan(apply, &all, usize::MAX)? {
        let row = tables::SNAPSHOT_INFO.get(apply, &key)?.unwrap_or_default();
        let mut holds = row.holds.iter();
        if holds.any(|hold| hold.until.is_some() && hold.is_active(now)) {
            states.insert(row.index, (row.referenced_bytes, row.written));
        }
    }
    Ok(states)
}

/// Returns the bucket of a snapshot.
pub(crate) fn bucket_of(rows: &impl Rows, row: &SnapshotRow) -> Result<BucketRow> {
    let found = namespace::bucket_by_id(rows, VolumeId(row.volume_id), BucketId(row.bucket_id))?;
    found.ok_or_else(|| refuse::no_directory(row.bucket_id))
}

/// Derives the held space from the bucket's snapshots.
pub fn recount(apply: &mut Apply<'_>, bucket: &BucketRow) -> Result<()> {
    if let Some(row) = counts(apply, bucket)? {
        let row = summed(row, &held_states(apply, bucket.id())?);
        apply.put(tables::HELD, &HeldKey::new(bucket.id()), &row);
    }
    Ok(())
}

/// Refuses a dated hold that may take the held space beyond a quota. `None` stands for a snapshot of the present state.
pub fn check(apply: &Apply<'_>, bucket: &BucketRow, snapshot: Option<&SnapshotRow>) -> Result<()> {
    let Some(row) = counts(apply, bucket)? else {
        return Ok(());
    };
    let mut states = held_states(apply, bucket.id())?;
    let before = summed(row, &states).space;
    let (index, state) = match snapshot {
        Some(it) => (it.index, (it.referenced_bytes, it.written)),
        None => (apply.index, (snapshot_space(apply, bucket)?, row.written)),
    };
    let is_unknown = match snapshot {
        Some(it) => it.is_undercounted && !states.contains_key(&index),
        None => is_undercounted(apply, bucket)?,
    };
    states.insert(index, state);
    let after = summed(row, &states).space;
    for limit in limits::of_bucket(apply, bucket)? {
        if is_unknown && limit.quota.space.is_some() {
            return Err(limits::invalid(format!(
                "The quota of {}:{} cannot count this snapshot, because its files have hard links in a deleted directory: \
                 use a hold without a date, or take another snapshot after the OM has purged that directory.",
                limit.kind, limit.name
            )));
        }
        let free = limit.quota.free(limit.elsewhere).space;
        if after > free.max(before) {
            return Err(limits::exceeded(format!(
                "The snapshots with dated holds would take {after} bytes, but the quota of {}:{} has room for {free}: \
                 use a hold without a date, wait for the end of other holds, or raise the quota.",
                limit.kind, limit.name
            )));
        }
    }
    Ok(())
}

/// Fixes the written space for a new snapshot, and returns it.
pub fn on_snapshot(apply: &mut Apply<'_>, bucket: &BucketRow) -> Result<u64> {
    let Some(mut row) = counts(apply, bucket)? else {
        return Ok(0);
    };
    row.snapshot = apply.index;
    row.link_balance = link_balance(apply, bucket, row.link_balance)?;
    apply.put(tables::HELD, &HeldKey::new(bucket.id()), &row);
    Ok(row.written)
}

/// Sets the written space of `file` to a function of that of `source`.
fn update(
    apply: &mut Apply<'_>,
    (source, file): (FileId, FileId),
    change: impl FnOnce(u64) -> u64,
) -> Result<()> {
    let key = HeldKey::new(file.bucket);
    let found = tables::HELD.get(apply, &key)?;
    // The first snapshot counts with its size.
    let Some(mut sum) = found.filter(|it| it.snapshot != 0 || it.space != 0) else {
        return Ok(());
    };
    let snapshot = sum.snapshot;
    let written = |file: FileId| -> Result<u64> {
        let row = tables::WRITTEN.get(&*apply, &WrittenKey::new(file))?;
        Ok(row
            .filter(|it| it.snapshot == snapshot)
            .map_or(0, |it| it.space))
    };
    let (old, space) = (written(file)?, change(written(source)?));
    if space != old {
        sum.written = sum.written.saturating_sub(old).saturating_add(space);
        apply.put(tables::HELD, &key, &sum);
        let row = WrittenRow { snapshot, space };
        apply.put(tables::WRITTEN, &WrittenKey::new(file), &row);
    }
    Ok(())
}

/// Counts `bytes` of new content in the file, which has become `row`.
pub fn on_write(apply: &mut Apply<'_>, file: FileId, row: &InodeRow, bytes: u64) -> Result<()> {
    let added = Redundancy::of_row(row.replication).stored_bytes(bytes);
    let most = row.content_usage().amount().space;
    update(apply, (file, file), |old| {
        old.saturating_add(added).min(most)
    })
}

/// Counts a `copy` that takes the place of `source` like that file, and not as new content.
pub fn on_stand_in(apply: &mut Apply<'_>, source: FileId, copy: FileId) -> Result<()> {
    update(apply, (source, copy), |written| written)
}

/// Takes back the writes of a file that no later snapshot will have.
pub(crate) fn on_removal(apply: &mut Apply<'_>, file: FileId) -> Result<()> {
    if tables::WRITTEN.contains(apply, &WrittenKey::new(file))? {
        update(apply, (file, file), |_| 0)?;
        apply.delete(tables::WRITTEN, &WrittenKey::new(file));
    }
    Ok(())
}
