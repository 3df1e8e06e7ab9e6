//! Reference counting of blocks: `blockRefTable` for files, `openBlockTable` for sessions, and the queue of freed
//! blocks.
//!
//! Example: the files F and G share block B, which session S has written. The purge of F ends one reference. The purge
//! of G ends the other, and queues B for deletion, unless S still holds it or a snapshot has one of the files.
//!
//! Invariant: references change in the same atomic write as the extent map. A block is therefore never freed while a
//! file uses it, and never leaked.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use ozone_common::ids::{BlockId, SessionId};
use ozone_model::StoragePolicy;
use ozone_om_schema::{
    BlockRefKey, FileId, FreedBlockKey, InlineKey, OpenBlockKey, PinnedBlockKey, SnapshotBlockKey,
};
use ozone_proto::ids::{BucketId, ObjectId};
use ozone_proto::namespace::extent::Source;
use ozone_proto::namespace::{
    BlockRefRow, BlockSource, Extent, FreedBlockRow, InodeRow, OpenBlockRow, Replication,
    SurveyedBlock,
};

use crate::error::{OmError, Result, refuse};
use crate::state::apply::Apply;
use crate::state::content::{block_usage, conversion, extents, relocation};
use crate::state::namespace::ROW_VERSION;
use crate::state::snapshots;
use crate::state::snapshots::span::SnapshotSpan;
use crate::store::rows::Rows;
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
    /// Counts bytes, because the number of extents depends on how the map is stored.
    blocks: BTreeMap<BlockId, i64>,
    gains: BTreeMap<BlockId, Gain>,
    inline_before: BTreeSet<u64>,
    inline_after: BTreeSet<u64>,
}

/// The new extents of a file in one block.
struct Gain {
    /// Encloses their ranges in the file.
    span: Range<u64>,
    /// Their ranges in the block.
    ranges: Vec<Range<u64>>,
    /// The sum of their counted bytes.
    bytes: u64,
}

impl RefChange {
    /// Declares an extent that the map did not have. Trimming is only safe if every such extent is declared.
    pub(crate) fn gain(&mut self, extent: &Extent) {
        let Some((block, range)) = extents::in_block(extent).filter(|_| extent.length > 0) else {
            return;
        };
        let (from, to) = (extent.file_offset, extents::end(extent));
        let gain = self.gains.entry(block).or_insert(Gain {
            span: from..to,
            ranges: Vec::new(),
            bytes: 0,
        });
        gain.span = gain.span.start.min(from)..gain.span.end.max(to);
        gain.ranges.push(range);
        gain.bytes += extents::counted_bytes(extent);
    }

    /// Subtracts the references of these extents.
    pub(crate) fn remove(&mut self, map: &[Extent]) {
        self.count(map, -1);
    }

    /// Adds the references of these extents.
    pub(crate) fn add(&mut self, map: &[Extent]) {
        self.count(map, 1);
    }

    /// Declares that other extents of the map still use these inline values. Must follow [`add`](Self::add).
    pub(crate) fn keep_inline(&mut self, ids: &[u64]) {
        if !self.inline_before.is_subset(&self.inline_after) {
            self.inline_after.extend(ids);
        }
    }

    fn count(&mut self, map: &[Extent], sign: i64) {
        for extent in map {
            match &extent.source {
                Some(Source::Block(block)) => {
                    let change = self
                        .blocks
                        .entry(BlockId::new(block.container, block.local))
                        .or_default();
                    let bytes = i64::try_from(extents::counted_bytes(extent)).unwrap_or(i64::MAX);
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
    pub(crate) fn write(
        self,
        apply: &mut Apply<'_>,
        referrer: Referrer,
        inode: &InodeRow,
    ) -> Result<()> {
        let FileId { bucket, object } = referrer.file;
        for id in self.inline_before.difference(&self.inline_after) {
            apply.delete(tables::INLINE, &InlineKey::new(referrer.file, *id));
        }
        for (block, bytes) in self.blocks {
            let gain = self.gains.get(&block);
            if bytes == 0 && gain.is_none() {
                continue;
            }
            block_usage::count(apply, block, bytes, gain.map_or(&[], |gain| &gain.ranges))?;
            let key = BlockRefKey::new(block, referrer.file, None);
            let old = tables::BLOCK_REF.get(apply, &key)?.unwrap_or_default();
            let mut row = BlockRefRow {
                version: ROW_VERSION,
                bytes: referenced_bytes(apply, block, old.bytes, bytes)?,
                birth: match old.bytes {
                    0 => apply.index,
                    _ => old.birth,
                },
                ..old
            };
            if let Some(Gain { span, .. }) = gain {
                let known = if old.bytes == 0 {
                    span.clone()
                } else {
                    span_of(&old)
                };
                (row.from, row.to) = (known.start.min(span.start), known.end.max(span.end));
                row.grown = apply.index;
                row.wanted = conversion::wanted(apply, bucket, block, inode.replication)?;
            }
            conversion::count(apply, bucket, block, &old, &row)?;
            if row.bytes > 0 {
                apply.put(tables::BLOCK_REF, &key, &row);
                continue;
            }
            apply.delete(tables::BLOCK_REF, &key);
            match snapshots::newest_before(apply, bucket, referrer.until)? {
                Some(snapshot) if snapshot > old.birth => {
                    let key = SnapshotBlockKey {
                        bucket,
                        snapshot,
                        birth: old.birth,
                        block,
                        object,
                    };
                    leave_to_snapshots(apply, &key, &old, referrer.until)?;
                }
                Some(_) if leave_to_relocated(apply, block, referrer.file, old.bytes)? => {}
                _ => free_if_unused(apply, block)?,
            }
        }
        Ok(())
    }
}

/// Returns the bytes of `block` that a file refers to after a `change`. A count that was too low would free the block
/// while other extents of the file still use it.
fn referenced_bytes(apply: &Apply<'_>, block: BlockId, counted: u64, change: i64) -> Result<u64> {
    // A trial has no consistent view.
    if !apply.is_trial() && change < 0 && counted < change.unsigned_abs() {
        return Err(OmError::Inconsistent(format!(
            "a file releases {} bytes of block {block}, but has counted {counted}",
            change.unsigned_abs()
        )));
    }
    Ok(counted.saturating_add_signed(change))
}

/// The references of many new files in one bucket to existing blocks. Each block is checked and counted once.
#[derive(Default)]
pub struct NewReferences(BTreeMap<BlockId, Vec<(FileId, Option<Replication>, Gain)>>);

impl NewReferences {
    /// Adds a file whose whole map is in its row.
    pub fn add(&mut self, file: FileId, row: &InodeRow) {
        let mut change = RefChange::default();
        row.extents.iter().for_each(|extent| change.gain(extent));
        for (block, gain) in change.gains {
            self.0
                .entry(block)
                .or_default()
                .push((file, row.replication, gain));
        }
    }

    /// Refuses blocks and ranges that have been freed.
    pub fn write(self, apply: &mut Apply<'_>) -> Result<()> {
        for (block, files) in self.0 {
            if !may_refer(apply, block)? {
                let (container, local) = (block.container.0, block.local.0);
                return Err(refuse::block(&BlockSource {
                    container,
                    local,
                    ..Default::default()
                }));
            }
            let ranges: Vec<_> = files
                .iter()
                .flat_map(|(.., gain)| &gain.ranges)
                .cloned()
                .collect();
            block_usage::share(apply, block)?;
            let bytes: u64 = files.iter().map(|(.., gain)| gain.bytes).sum();
            block_usage::count(apply, block, bytes.cast_signed(), &ranges)?;
            for alike in files.chunk_by(|a, b| a.1 == b.1) {
                let (first, replication, _) = alike[0];
                let wanted = conversion::wanted(apply, first.bucket, block, replication)?;
                for (file, _, gain) in alike {
                    let row = BlockRefRow {
                        version: ROW_VERSION,
                        bytes: gain.bytes,
                        birth: apply.index,
                        grown: apply.index,
                        from: gain.span.start,
                        to: gain.span.end,
                        death: 0,
                        wanted,
                        snapshot: 0,
                    };
                    conversion::count(apply, file.bucket, block, &BlockRefRow::default(), &row)?;
                    apply.put(
                        tables::BLOCK_REF,
                        &BlockRefKey::new(block, *file, None),
                        &row,
                    );
                }
            }
        }
        Ok(())
    }
}

/// Returns a range of the file that encloses all extents that the reference has ever had.
pub fn span_of(row: &BlockRefRow) -> Range<u64> {
    if row.grown == 0 {
        0..u64::MAX
    } else {
        row.from..row.to
    }
}

/// Records that only snapshots still hold the reference.
fn leave_to_snapshots(
    apply: &mut Apply<'_>,
    key: &SnapshotBlockKey,
    row: &BlockRefRow,
    death: u64,
) -> Result<()> {
    apply.put(tables::SNAPSHOT_BLOCK, key, row);
    let by_block = BlockRefRow {
        bytes: 0,
        death,
        ..*row
    };
    apply.put(tables::BLOCK_REF, &key.by_block(), &by_block);
    Ok(())
}

/// Gives the snapshots between the birth and the death of `new` a reference to the `block` that their data has moved to.
pub(super) fn add_relocated(
    apply: &mut Apply<'_>,
    block: BlockId,
    file: FileId,
    mut new: BlockRefRow,
) -> Result<()> {
    if new.grown == 0 {
        new.grown = block_usage::totals(apply)?.since;
    }
    let mut key = SnapshotBlockKey::new(file.bucket, 0, new.birth, block, file.object);
    if let Some(old) = tables::BLOCK_REF.get(apply, &key.by_block())? {
        key.snapshot = old.snapshot;
        new.bytes += tables::SNAPSHOT_BLOCK
            .get(apply, &key)?
            .map_or(0, |it| it.bytes);
        apply.delete(tables::SNAPSHOT_BLOCK, &key);
        (new.from, new.to) = (new.from.min(old.from), new.to.max(old.to));
        (new.grown, new.death) = (new.grown.max(old.grown), new.death.max(old.death));
    }
    key.snapshot = snapshots::newest_before(apply, file.bucket, new.death)?.ok_or_else(|| {
        OmError::Inconsistent(format!(
            "no snapshot holds the relocations to block {block}"
        ))
    })?;
    new.snapshot = key.snapshot;
    leave_to_snapshots(apply, &key, &new, new.death)
}

/// Counts the last `bytes` of a file in a block for the snapshots that have followed it there. Returns false if none has.
fn leave_to_relocated(
    apply: &mut Apply<'_>,
    block: BlockId,
    file: FileId,
    bytes: u64,
) -> Result<bool> {
    let oldest = tables::BLOCK_REF
        .scan(apply, &BlockRefKey::of_file(block, file), 1)?
        .pop();
    let Some((_, row)) = oldest.filter(|(_, row)| row.snapshot != 0) else {
        return Ok(false);
    };
    let key = SnapshotBlockKey::new(file.bucket, row.snapshot, row.birth, block, file.object);
    let counted = tables::SNAPSHOT_BLOCK
        .get(apply, &key)?
        .map_or(0, |it| it.bytes);
    let bytes = bytes.max(counted);
    apply.put(tables::SNAPSHOT_BLOCK, &key, &BlockRefRow { bytes, ..row });
    Ok(true)
}

/// Ends a reference that only snapshots hold, and returns the number of its rows of relocations.
fn release(apply: &mut Apply<'_>, key: &SnapshotBlockKey, row: &BlockRefRow) -> Result<usize> {
    apply.delete(tables::SNAPSHOT_BLOCK, key);
    apply.delete(tables::BLOCK_REF, &key.by_block());
    if row.snapshot == 0 {
        return Ok(0);
    }
    relocation::forget(apply, key)
}

/// Releases the references through which no snapshot reads, unless the survey is outdated.
pub fn release_unread(apply: &mut Apply<'_>, survey: &SurveyedBlock) -> Result<()> {
    let block = BlockId::new(survey.container, survey.local);
    let rows = block_usage::find(apply, block)?.zip(survey.seen);
    if survey.released.is_empty()
        || rows.is_none_or(|(now, seen)| now.open || now.epoch != seen.epoch)
    {
        return Ok(());
    }
    for it in &survey.released {
        let (bucket, object) = (BucketId(it.bucket_id), ObjectId(it.object_id));
        let key = SnapshotBlockKey::new(bucket, it.snapshot, it.birth, block, object);
        if let Some(row) = tables::SNAPSHOT_BLOCK.get(apply, &key)? {
            release(apply, &key, &row)?;
        }
    }
    for snapshot in &survey.unpinned {
        let pin = PinnedBlockKey::new(BucketId(snapshot.bucket_id), snapshot.index, block);
        apply.delete(tables::PINNED_BLOCK, &pin);
    }
    free_if_unused(apply, block)
}

/// Releases up to `limit` references that only a deleted snapshot holds. Returns their number, or `limit` if their
/// relocations have ended the step early.
pub fn free_exclusive_references(
    apply: &mut Apply<'_>,
    span: &SnapshotSpan,
    limit: usize,
) -> Result<usize> {
    let (found, mut relocations) = (exclusive_references(apply, span, limit)?, 0);
    for (key, row) in &found {
        relocations += release(apply, key, row)?;
        free_if_unused(apply, key.block)?;
        if relocations >= limit {
            return Ok(limit);
        }
    }
    Ok(found.len())
}

/// Returns up to `limit` references that only the snapshot at `span.index` holds.
pub fn exclusive_references(
    rows: &impl Rows,
    span: &SnapshotSpan,
    limit: usize,
) -> Result<Vec<(SnapshotBlockKey, BlockRefRow)>> {
    // The keys of each snapshot are sorted by birth, so skip the references that the next older snapshot holds too.
    let mut label = span.index;
    let mut keys = SnapshotBlockKey::born_after(span.bucket, label, span.older);
    let mut found = Vec::new();
    while found.len() < limit {
        let page = tables::SNAPSHOT_BLOCK.scan(rows, &keys, PAGE)?;
        let Some((last, _)) = page.last() else { break };
        keys.advance(last);
        for (key, row) in page {
            let of = key.snapshot;
            if span.newer.is_some_and(|newer| of >= newer) || found.len() == limit {
                return Ok(found);
            }
            if key.birth > span.older {
                found.push((key, row));
            } else if of != label {
                label = of;
                keys = SnapshotBlockKey::born_after(span.bucket, of, span.older);
                break;
            }
        }
    }
    Ok(found)
}

/// Queues a block to be freed when no file refers to it and no session writes to it.
fn free_if_unused(apply: &mut Apply<'_>, block: BlockId) -> Result<()> {
    if is_referenced(apply, block)? || is_open(apply, block)? {
        return Ok(());
    }
    let usage = block_usage::remove(apply, block)?;
    let was_never_used = usage.born > 0 && usage.length == 0;
    let row = FreedBlockRow {
        version: ROW_VERSION,
        freed_ms: apply.time_ms(),
        bytes: block_usage::stored(&usage),
        moved: usage.moved,
        born: usage.born,
        died: if was_never_used { 0 } else { apply.index },
    };
    let key = FreedBlockKey::new(u64::try_from(row.freed_ms).unwrap_or(0), block);
    apply.put(tables::FREED_BLOCK, &key, &row);
    Ok(())
}

/// Records that `session` writes to the block, or for 0 an open key.
pub fn open_block(
    apply: &mut Apply<'_>,
    session: u64,
    block: BlockId,
    policy: Option<StoragePolicy>,
) -> Result<()> {
    let row = OpenBlockRow {
        version: ROW_VERSION,
        session,
        allocated_ms: apply.time_ms(),
    };
    apply.put(
        tables::OPEN_BLOCK,
        &OpenBlockKey::of_any_session(block),
        &row,
    );
    apply.put(
        tables::OPEN_BLOCK,
        &OpenBlockKey::new(SessionId(session), block),
        &row,
    );
    block_usage::open(apply, block, policy)
}

/// Ends the session's hold on the block, to which it has written `length` bytes. Frees the block if it is unreferenced.
/// Idempotent.
pub fn close_block(
    apply: &mut Apply<'_>,
    session: u64,
    block: BlockId,
    length: Option<u64>,
) -> Result<()> {
    if !is_open_for(apply, session, block)? {
        return Ok(());
    }
    apply.delete(
        tables::OPEN_BLOCK,
        &OpenBlockKey::new(SessionId(session), block),
    );
    seal_block(apply, block, length)
}

/// Like [`close_block`], once the session or the open key has given up the block.
pub(crate) fn seal_block(apply: &mut Apply<'_>, block: BlockId, length: Option<u64>) -> Result<()> {
    apply.delete(tables::OPEN_BLOCK, &OpenBlockKey::of_any_session(block));
    block_usage::seal(apply, block, length)?;
    free_if_unused(apply, block)
}

/// Returns whether a commit may reference the block: it must be open for writing or already referenced.
pub fn may_refer(apply: &Apply<'_>, block: BlockId) -> Result<bool> {
    Ok(is_open(apply, block)? || is_referenced(apply, block)?)
}

/// Fails if a freed block is in use. No command can refer to such a block again, so `rows` need not be one view.
pub fn check_unused(rows: &impl Rows, block: BlockId) -> Result<()> {
    if is_referenced(rows, block)? || is_open(rows, block)? {
        return Err(OmError::Inconsistent(format!(
            "block {block} awaits deletion but is in use, so deletion has stopped"
        )));
    }
    Ok(())
}

/// Whether a file or a snapshot refers to the block.
pub fn is_referenced(rows: &impl Rows, block: BlockId) -> Result<bool> {
    tables::BLOCK_REF.any(rows, &BlockRefKey::of_block(block))
}

/// Whether a session or an open key writes to the block.
pub fn is_open(rows: &impl Rows, block: BlockId) -> Result<bool> {
    tables::OPEN_BLOCK.contains(rows, &OpenBlockKey::of_any_session(block))
}

/// Whether `session` writes to the block.
pub fn is_open_for(rows: &impl Rows, session: u64, block: BlockId) -> Result<bool> {
    tables::OPEN_BLOCK.contains(rows, &OpenBlockKey::new(SessionId(session), block))
}
