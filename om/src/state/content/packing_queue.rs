//! The queue of files whose inline extents await packing.
//!
//! The commit that adds inline data creates the entry, with the file's location and the affected range. The entry is
//! due after a delay, so short-lived data is never packed. A file with many inline extents is due immediately, which
//! keeps its map short.

use ozone_proto::namespace::{DirRef, Extent, InodeRef, InodeRow, PackQueueRow, extent::Source};

use crate::error::Result;
use crate::state::apply::Apply;
use crate::state::content::extents::end;
use crate::state::namespace::ROW_VERSION;
use crate::state::namespace::file_id::FileId;
use crate::store::rows::Rows;
use crate::tables;

/// Delay from a file's first inline write until packing, in ms.
const PACK_DELAY_MS: i64 = 20_000;
/// Number of inline extents at which a file is due immediately.
const URGENT_EXTENTS: u32 = 64;

fn due_key(row: &PackQueueRow, file: FileId) -> Vec<u8> {
    let due = row.due_ms.max(0).cast_unsigned();
    tables::number_key(&[0, due, file.bucket, file.object])
}

fn entry_key(file: FileId) -> Vec<u8> {
    tables::number_key(&[1, file.bucket, file.object])
}

/// The entry of a file.
pub fn find(rows: &impl Rows, file: FileId) -> Result<Option<PackQueueRow>> {
    rows.get(tables::PACKING_QUEUE, &entry_key(file))
}

/// Returns up to `limit` files after the key `after` that are due at `now_ms`, earliest first, with their keys.
pub fn due(
    rows: &impl Rows,
    now_ms: i64,
    (after, limit): (Option<&[u8]>, usize),
) -> Result<Vec<(Vec<u8>, FileId)>> {
    let prefix = tables::number_key(&[0]);
    let mut found = Vec::new();
    for (key, _) in rows.scan(tables::PACKING_QUEUE, &prefix, after, limit)? {
        let Some([_, due, bucket, object]) = tables::parse_number_key::<4>(&key) else {
            continue;
        };
        if i64::try_from(due).is_ok_and(|due| due <= now_ms) {
            found.push((key, FileId { bucket, object }));
        }
    }
    Ok(found)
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
        object_id: file.object,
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
    apply.put(tables::PACKING_QUEUE, &entry_key(file), row);
    if old.is_some_and(|old| old.due_ms == row.due_ms) {
        return;
    }
    if let Some(old) = old {
        apply.delete(tables::PACKING_QUEUE, &due_key(old, file));
    }
    apply.put_raw(tables::PACKING_QUEUE, &due_key(row, file), Vec::new());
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
        apply.put(tables::PACKING_QUEUE, &entry_key(file), &queued);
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
    apply.delete(tables::PACKING_QUEUE, &entry_key(file));
    apply.delete(tables::PACKING_QUEUE, &due_key(old, file));
}
