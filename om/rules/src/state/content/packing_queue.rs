//! The queue of files whose inline extents await packing.
//!
//! The commit that adds inline data creates the entry, with the file's location and the affected range. The entry is
//! due after a delay, so short-lived data is never packed. A file with many inline extents is due immediately, which
//! keeps its map short.

use ozone_kv::Keys;
use ozone_om_schema::{FileId, PackingDueKey, PackingKey};
use ozone_proto::ids::BucketId;
use ozone_proto::namespace::{
    DirRef, Extent, InodeRef, InodeRow, PackQueueRow, SnapshotRow, extent::Source,
};

use crate::error::Result;
use crate::state::apply::Apply;
use crate::state::content::extents::end;
use crate::state::namespace::ROW_VERSION;
use crate::store::rows::Rows;
use crate::tables;

/// Delay from a file's first inline write until packing, in ms.
const PACK_DELAY_MS: i64 = 20_000;
/// Number of inline extents at which a file is due immediately.
const URGENT_EXTENTS: u32 = 64;
/// The number of entries that tell whether a snapshot awaits packing. They are those of the oldest files.
const SAMPLE: usize = 256;

fn due_key(row: &PackQueueRow, file: FileId) -> PackingDueKey {
    PackingDueKey::new(row.due_ms.max(0).cast_unsigned(), file)
}

/// The entry of a file.
pub fn find(rows: &impl Rows, file: FileId) -> Result<Option<PackQueueRow>> {
    tables::PACKING_QUEUE.get(rows, &PackingKey::new(file))
}

/// Returns up to `limit` files after the key `after` that are due at `now_ms`, earliest first.
pub fn due(
    rows: &impl Rows,
    now_ms: i64,
    (after, limit): (Option<&PackingDueKey>, usize),
) -> Result<Vec<PackingDueKey>> {
    let mut found = tables::PACKING_DUE.scan_keys(rows, &Keys::all().after(after), limit)?;
    found.retain(|key| i64::try_from(key.due_ms).is_ok_and(|due| due <= now_ms));
    Ok(found)
}

/// If files that were written before the snapshot are still queued, returns the time by which all of them are due.
pub fn pending_in(rows: &impl Rows, snapshot: &SnapshotRow) -> Result<Option<i64>> {
    let due_ms = snapshot.created_ms.saturating_add(PACK_DELAY_MS);
    let queued = tables::PACKING_QUEUE.scan(
        rows,
        &PackingKey::in_bucket(BucketId(snapshot.bucket_id)),
        SAMPLE,
    )?;
    Ok(queued
        .iter()
        .any(|(_, row)| row.due_ms <= due_ms)
        .then_some(due_ms))
}

/// Queues the file, or updates its entry, if `extents` contain inline data.
pub fn add(
    apply: &mut Apply<'_>,
    dir: &DirRef,
    name: &[u8],
    inode: &InodeRow,
    extents: &[Extent],
) -> Result<()> {
    let file = FileId::of(dir, inode);
    let inline = |e: &&Extent| matches!(e.source, Some(Source::Inline(_)));
    let added: Vec<&Extent> = extents.iter().filter(inline).collect();
    let (Some(first), Some(last)) = (added.first(), added.last()) else {
        return Ok(());
    };
    let old = find(apply, file)?;
    let mut row = match &old {
        Some(row) => row.clone(),
        None => PackQueueRow {
            version: ROW_VERSION,
            due_ms: apply.time_ms().saturating_add(PACK_DELAY_MS),
            from: u64::MAX,
            ..Default::default()
        },
    };
    row.location = Some(InodeRef {
        dir: Some(*dir),
        name: name.to_vec().into(),
        object_id: file.object.0,
    });
    row.extents = row
        .extents
        .saturating_add(u32::try_from(added.len()).unwrap_or(u32::MAX));
    row.from = added
        .iter()
        .map(|e| e.file_offset)
        .fold(row.from.min(first.file_offset), u64::min);
    row.to = added
        .iter()
        .map(|e| end(e))
        .fold(row.to.max(end(last)), u64::max);
    if row.extents >= URGENT_EXTENTS {
        row.due_ms = 0;
    }
    put(apply, file, old.as_ref(), &row);
    Ok(())
}

fn put(apply: &mut Apply<'_>, file: FileId, old: Option<&PackQueueRow>, row: &PackQueueRow) {
    apply.put(tables::PACKING_QUEUE, &PackingKey::new(file), row);
    if old.is_some_and(|old| old.due_ms == row.due_ms) {
        return;
    }
    if let Some(old) = old {
        apply.delete(tables::PACKING_DUE, &due_key(old, file));
    }
    apply.put(tables::PACKING_DUE, &due_key(row, file), &());
}

/// Updates the location in the file's entry, if it has one.
pub fn update_location(
    apply: &mut Apply<'_>,
    dir: &DirRef,
    name: &[u8],
    row: &InodeRow,
) -> Result<()> {
    let inline = |e: &Extent| matches!(e.source, Some(Source::Inline(_)));
    if !row.extents_in_table && !row.extents.iter().any(inline) {
        return Ok(());
    }
    let file = FileId::of(dir, row);
    if let Some(mut queued) = find(apply, file)? {
        queued.location = Some(InodeRef {
            dir: Some(*dir),
            name: name.to_vec().into(),
            object_id: row.object_id,
        });
        apply.put(tables::PACKING_QUEUE, &PackingKey::new(file), &queued);
    }
    Ok(())
}

/// Restarts the delay for the inline data that remains after packing.
pub fn requeue(apply: &mut Apply<'_>, file: FileId, old: &PackQueueRow) {
    let row = PackQueueRow {
        due_ms: apply.time_ms().saturating_add(PACK_DELAY_MS),
        extents: 0,
        ..old.clone()
    };
    put(apply, file, Some(old), &row);
}

/// Removes the file from the queue.
pub fn remove(apply: &mut Apply<'_>, file: FileId, old: &PackQueueRow) {
    apply.delete(tables::PACKING_QUEUE, &PackingKey::new(file));
    apply.delete(tables::PACKING_DUE, &due_key(old, file));
}
