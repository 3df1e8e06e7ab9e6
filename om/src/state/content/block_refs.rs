//! Reference counting of blocks: `blockRefTable` for files, `openBlockTable` for sessions, and the queue of freed
//! blocks.
//!
//! Invariant: references change in the same atomic write as the extent map. A block is therefore never freed while a
//! file uses it, and never leaked.

use std::collections::{BTreeMap, BTreeSet};

use ozone_proto::namespace::extent::Source;
use ozone_proto::namespace::{BlockRefRow, Extent, FreedBlockRow, OpenBlockRow};

use crate::error::Result;
use crate::state::apply::Apply;
use crate::state::namespace::ROW_VERSION;
use crate::state::namespace::file_id::FileId;
use crate::state::snapshots;
use crate::state::snapshots::span::SnapshotSpan;
use crate::store::rows::{Rows, decode};
use crate::tables;

/// A file that references blocks, and its visibility in snapshots.
#[derive(Debug, Clone, Copy)]
pub struct Referrer {
    pub file: FileId,
    /// Snapshots created after this log index do not contain the file.
    pub until: u64,
}

/// References per scan.
const PAGE: usize = 256;

/// The net change of one file's references.
#[derive(Default)]
pub(crate) struct RefChange {
    /// (container, local id) -> bytes. Counts bytes because the number of extents depends on how the map is stored.
    blocks: BTreeMap<(u64, u64), i64>,
    inline_before: BTreeSet<u64>,
    inline_after: BTreeSet<u64>,
}

impl RefChange {
    /// Subtracts the references of these extents.
    pub(crate) fn remove(&mut self, map: &[Extent]) {
        self.count(map, -1);
    }

    /// Adds the references of these extents.
    pub(crate) fn add(&mut self, map: &[Extent]) {
        self.count(map, 1);
    }

    fn count(&mut self, map: &[Extent], sign: i64) {
        for extent in map {
            match &extent.source {
                Some(Source::Block(block)) => {
                    let change = self
                        .blocks
                        .entry((block.container, block.local))
                        .or_default();
                    let bytes = i64::try_from(extent.length).unwrap_or(i64::MAX);
                    *change = change.saturating_add(sign * bytes);
                }
                Some(Source::Inline(inline)) => {
                    let side = if sign < 0 {
                        &mut self.inline_before
                    } else {
                        &mut self.inline_after
                    };
                    side.insert(inline.id);
                }
                None => {}
            }
        }
    }

    /// Updates the reference counts, and frees the blocks and inline values that are no longer used.
    pub(crate) fn write(self, apply: &mut Apply<'_>, referrer: Referrer) -> Result<()> {
        let FileId { bucket, object } = referrer.file;
        for id in self.inline_before.difference(&self.inline_after) {
            apply.delete(tables::INLINE, &referrer.file.key(*id));
        }
        for ((container, local), bytes) in self.blocks {
            if bytes == 0 {
                continue;
            }
            let key = tables::number_key(&[container, local, bucket, object]);
            let old: BlockRefRow = apply.get(tables::BLOCK_REF, &key)?.unwrap_or_default();
            let row = BlockRefRow {
                version: ROW_VERSION,
                bytes: apply.adjust("block reference count", old.bytes, bytes),
                birth: match old.bytes {
                    0 => apply.index,
                    _ => old.birth,
                },
            };
            if row.bytes > 0 {
                apply.put(tables::BLOCK_REF, &key, &row);
                continue;
            }
            apply.delete(tables::BLOCK_REF, &key);
            match snapshots::newest_before(apply, bucket, referrer.until)? {
                Some(seen_by) if seen_by > old.birth => {
                    let label = [bucket, seen_by, old.birth, container, local, object];
                    leave_to_snapshots(apply, label, &old);
                }
                _ => free_if_unused(apply, container, local)?,
            }
        }
        Ok(())
    }
}

/// Records that only snapshots still hold the reference. `label` is its key in [`tables::SNAPSHOT_BLOCK`].
fn leave_to_snapshots(apply: &mut Apply<'_>, label: [u64; 6], row: &BlockRefRow) {
    apply.put(tables::SNAPSHOT_BLOCK, &tables::number_key(&label), row);
    apply.put_raw(tables::BLOCK_REF, &snapshot_reference(label), Vec::new());
}

fn snapshot_reference([bucket, _, birth, container, local, object]: [u64; 6]) -> Vec<u8> {
    tables::number_key(&[container, local, bucket, object, birth])
}

/// Releases up to `limit` references that only a deleted snapshot holds, and returns their number.
pub fn free_exclusive_references(
    apply: &mut Apply<'_>,
    span: &SnapshotSpan,
    limit: usize,
) -> Result<usize> {
    let found = exclusive_references(apply, span, limit)?;
    for (label, _) in &found {
        apply.delete(tables::SNAPSHOT_BLOCK, &tables::number_key(label));
        apply.delete(tables::BLOCK_REF, &snapshot_reference(*label));
        let [_, _, _, container, local, _] = *label;
        free_if_unused(apply, container, local)?;
    }
    Ok(found.len())
}

/// Returns up to `limit` references that only the snapshot at `span.index` holds.
pub fn exclusive_references(
    rows: &impl Rows,
    span: &SnapshotSpan,
    limit: usize,
) -> Result<Vec<([u64; 6], BlockRefRow)>> {
    let prefix = tables::number_key(&[span.bucket]);
    // The keys of each snapshot are sorted by birth, so skip the references that the next older snapshot holds too.
    let mut label = span.index;
    let mut after =
        tables::number_key(&[span.bucket, label, span.older, u64::MAX, u64::MAX, u64::MAX]);
    let mut found = Vec::new();
    while found.len() < limit {
        let page = rows.scan(tables::SNAPSHOT_BLOCK, &prefix, Some(&after), PAGE)?;
        let Some((last, _)) = page.last() else { break };
        after = last.clone();
        for (key, value) in &page {
            let Some(numbers) = tables::parse_number_key::<6>(key) else {
                continue;
            };
            let [_, of, birth, ..] = numbers;
            if span.newer.is_some_and(|newer| of >= newer) || found.len() == limit {
                return Ok(found);
            }
            if birth > span.older {
                found.push((numbers, decode(tables::SNAPSHOT_BLOCK, value)?));
            } else if of != label {
                label = of;
                let skip = [span.bucket, of, span.older, u64::MAX, u64::MAX, u64::MAX];
                after = tables::number_key(&skip);
                break;
            }
        }
    }
    Ok(found)
}

/// Queues a block to be freed when no file refers to it and no session writes to it.
fn free_if_unused(apply: &mut Apply<'_>, container: u64, local: u64) -> Result<()> {
    if is_referenced(apply, container, local)? || is_open(apply, container, local)? {
        return Ok(());
    }
    let row = FreedBlockRow {
        version: ROW_VERSION,
        freed_ms: apply.time_ms(),
    };
    let key = tables::freed_block_key(row.freed_ms, [container, local]);
    apply.put(tables::FREED_BLOCK, &key, &row);
    Ok(())
}

/// Returns the key that indexes an open block regardless of its session.
fn open_key(container: u64, local: u64) -> Vec<u8> {
    tables::number_key(&[0, container, local])
}

/// Records that `session` writes to the block.
pub fn open_block(apply: &mut Apply<'_>, session: u64, container: u64, local: u64) {
    let row = OpenBlockRow {
        version: ROW_VERSION,
        session,
        allocated_ms: apply.time_ms(),
    };
    apply.put(tables::OPEN_BLOCK, &open_key(container, local), &row);
    apply.put(
        tables::OPEN_BLOCK,
        &tables::number_key(&[session, container, local]),
        &row,
    );
}

/// Ends the session's hold on the block, and frees the block if it is unreferenced. Idempotent.
pub fn close_block(apply: &mut Apply<'_>, session: u64, container: u64, local: u64) -> Result<()> {
    if !is_open_for(apply, session, container, local)? {
        return Ok(());
    }
    let mine = tables::number_key(&[session, container, local]);
    apply.delete(tables::OPEN_BLOCK, &mine);
    apply.delete(tables::OPEN_BLOCK, &open_key(container, local));
    free_if_unused(apply, container, local)
}

/// Returns whether a commit may reference the block: it must be open for writing or already referenced.
pub fn may_refer(apply: &Apply<'_>, container: u64, local: u64) -> Result<bool> {
    Ok(is_open(apply, container, local)? || is_referenced(apply, container, local)?)
}

/// Whether a file or a snapshot refers to the block.
pub(crate) fn is_referenced(rows: &impl Rows, container: u64, local: u64) -> Result<bool> {
    rows.any(tables::BLOCK_REF, &tables::number_key(&[container, local]))
}

/// Whether any session writes to the block.
pub(crate) fn is_open(rows: &impl Rows, container: u64, local: u64) -> Result<bool> {
    let key = open_key(container, local);
    Ok(rows.get_raw(tables::OPEN_BLOCK, &key)?.is_some())
}

/// Whether `session` writes to the block.
pub fn is_open_for(apply: &Apply<'_>, session: u64, container: u64, local: u64) -> Result<bool> {
    let mine = tables::number_key(&[session, container, local]);
    Ok(apply.get_raw(tables::OPEN_BLOCK, &mine)?.is_some())
}
