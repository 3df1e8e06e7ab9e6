//! The garbage in each block, the queues of blocks that await a survey, and trimmed ranges (docs/design/snapshots.md).
//!
//! Example: file F has all 32 MiB of block B, and a commit overwrites the first 12. Over a quarter of B is now garbage,
//! so it is queued. Its survey finds that only the last 20 MiB are needed, and the first 12 are trimmed. If a file has
//! gained a range of B in between, B has another epoch, and the survey has no effect.
//!
//! Invariant: no extent of a file or a snapshot overlaps a trimmed range. A survey finds the needed ranges of a sealed
//! block in one view of the database. They can only shrink while the block's epoch stays the same, so [`settle`] trims
//! only then, and [`count`] refuses all later references to trimmed ranges.

use std::ops::Range;

use ozone_common::ids::BlockId;
use ozone_kv::Keys;
use ozone_model::{RangeSet, StoragePolicy};
use ozone_model::{Redundancy, Scheme};
use ozone_om_schema::{
    BlockKey, FreedRangesKey, GarbageKey, NewestFirst, PinnedBlockKey, SnapshotIndexKey,
    SparseBlockKey, TrimmedKey,
};
use ozone_proto::ids::BucketId;
use ozone_proto::namespace::{
    BlockRow, BlockSource, GarbageTotals, Replication, SurveyedBlock, TrimRow, Urgency,
};

use crate::error::{Result, refuse};
use crate::state::apply::Apply;
use crate::state::content::move_log::{self, LOST_BIRTH};
use crate::state::limits::MAX_BLOCK;
use crate::state::namespace::ROW_VERSION;
use crate::store::rows::Rows;
use crate::tables;

/// A block is sparse if garbage is at least this fraction of it (1/n).
pub(crate) const SPARSE: u64 = 4;
/// A sparse block is surveyed again once this fraction of it has died. With [`SPARSE`], garbage stays below a third.
pub(crate) const STEP: u64 = 16;
/// New garbage, in bytes, for which a block of any length is surveyed soon.
const MUCH_GARBAGE: u64 = 16 << 20;
/// Datanodes free whole checksum windows, by default of this many bytes.
pub(crate) const WINDOW: u64 = 16 << 10;

/// Returns the sums over all blocks.
pub fn totals(rows: &impl Rows) -> Result<GarbageTotals> {
    match tables::GARBAGE.get(rows, &GarbageKey)? {
        Some(totals) => Ok(totals),
        None => Ok(GarbageTotals {
            backfilled: !tables::BLOCK_REF.any(rows, &Keys::all())?,
            ..Default::default()
        }),
    }
}

pub fn update_totals(apply: &mut Apply<'_>, edit: impl FnOnce(&mut GarbageTotals)) -> Result<()> {
    let old = totals(apply)?;
    let mut new = old;
    if new.journal_since.is_none() {
        new.journal_since = Some(if may_have_blocks(&old) {
            apply.index
        } else {
            0
        });
    }
    if new.since == 0 {
        new.since = apply.index;
        new.resurveyed = true;
        new.copies_checked = old.backfilled;
    }
    edit(&mut new);
    if new != old {
        apply.put(tables::GARBAGE, &GarbageKey, &new);
    }
    Ok(())
}

/// Returns the row of a block. A block of an older layout has none until the backfill reaches it.
pub fn find(rows: &impl Rows, block: BlockId) -> Result<Option<BlockRow>> {
    tables::BLOCK.get(rows, &BlockKey::new(block))
}

/// Returns the ranges of a block that datanodes may have deleted.
pub fn trimmed(rows: &impl Rows, block: BlockId) -> Result<RangeSet> {
    let row = tables::TRIMMED.get(rows, &TrimmedKey::new(block))?;
    Ok(RangeSet::from_proto(&row.unwrap_or_default().ranges))
}

/// Returns the bytes that a replica of the block takes.
pub fn stored(row: &BlockRow) -> u64 {
    row.length.saturating_sub(row.trimmed)
}

/// Returns the stored bytes that no file or snapshot needs.
pub fn garbage(row: &BlockRow) -> u64 {
    stored(row).saturating_sub(row.needed.max(0).cast_unsigned())
}

/// Returns the scheme of a striped block.
pub fn scheme(row: &BlockRow) -> Option<Scheme> {
    Redundancy::of_row(row.replication).scheme()
}

/// Returns the space that the deletion of `dead` frees in a block of `length` bytes. Stripes are freed only whole.
pub(crate) fn freed_by(row: &BlockRow, dead: &RangeSet, length: u64) -> u64 {
    let window = scheme(row).map_or(WINDOW, Scheme::stripe_bytes);
    let whole_windows = |range: Range<u64>| {
        let end = if range.end >= length {
            length
        } else {
            range.end / window * window
        };
        end.saturating_sub(range.start.min(MAX_BLOCK).next_multiple_of(window))
    };
    dead.iter().map(whole_windows).sum()
}

/// Returns the queue that the counts of a block call for.
fn urgency_of(row: &BlockRow) -> Urgency {
    let new = garbage(row).saturating_sub(row.residue);
    if new == 0 {
        return if row.unmeasured {
            Urgency::Later
        } else {
            Urgency::None
        };
    }
    let is_sparse = garbage(row) >= stored(row) / SPARSE && new >= stored(row) / STEP;
    if is_sparse || new >= MUCH_GARBAGE {
        Urgency::Soon
    } else {
        Urgency::Later
    }
}

/// Moves a sealed block to the end of a queue, unless it waits there or in a more urgent one.
fn raise(apply: &Apply<'_>, row: &mut BlockRow, urgency: Urgency) {
    if !row.open && urgency > row.urgency() {
        row.set_urgency(urgency);
        row.queued_ms = apply.time_ms().cast_unsigned();
    }
}

/// Replaces the row of a block, and keeps the queues and the totals in step. `None` removes the row.
fn replace(
    apply: &mut Apply<'_>,
    block: BlockId,
    old: &BlockRow,
    new: Option<BlockRow>,
) -> Result<()> {
    match &new {
        Some(row) => apply.put(tables::BLOCK, &BlockKey::new(block), row),
        None => apply.delete(tables::BLOCK, &BlockKey::new(block)),
    }
    let new = &new.unwrap_or_default();
    let entry = |row: &BlockRow| {
        (row.urgency() != Urgency::None)
            .then(|| SparseBlockKey::new(row.urgency(), row.queued_ms, block))
    };
    apply.move_entry(tables::SPARSE_BLOCK, entry(old), entry(new));
    let shift = |sum: &mut u64, share: fn(&BlockRow) -> u64| {
        *sum = sum.saturating_add(share(new)).saturating_sub(share(old));
    };
    update_totals(apply, |totals| {
        shift(&mut totals.stored, stored);
        shift(&mut totals.garbage, garbage);
        shift(&mut totals.collectable, collectable);
        shift(&mut totals.pinned, |row| row.pinned);
        shift(&mut totals.requested, |row| {
            u64::from(row.urgency() == Urgency::Requested)
        });
        if old.open {
            totals.written = totals
                .written
                .saturating_add(new.length.saturating_sub(old.length));
        }
    })
}

fn collectable(row: &BlockRow) -> u64 {
    let urgency = if row.open {
        urgency_of(row)
    } else {
        row.urgency()
    };
    if urgency >= Urgency::Soon {
        garbage(row)
    } else {
        0
    }
}

/// Whether the database may ever have had a block.
pub(super) fn may_have_blocks(totals: &GarbageTotals) -> bool {
    totals.since > 0 || !totals.backfilled
}

/// Starts to count a new block.
pub(super) fn open(
    apply: &mut Apply<'_>,
    block: BlockId,
    policy: Option<StoragePolicy>,
) -> Result<()> {
    let old = find(apply, block)?;
    let born = old.map_or(apply.index, |it| it.born);
    let old = old.unwrap_or_default();
    let replication = policy.map(Into::into);
    replace(
        apply,
        block,
        &old,
        Some(BlockRow {
            version: ROW_VERSION,
            open: true,
            replication,
            born,
            epoch: apply.index,
            ..old
        }),
    )
}

/// Opens the destination of a move that a restore has lost. Any backup may need it. Its trims are void: none has gone to
/// SCM in this epoch, and the leader has checked the ranges on the datanodes.
pub(super) fn reopen(apply: &mut Apply<'_>, block: BlockId, policy: StoragePolicy) -> Result<()> {
    let old = find(apply, block)?.unwrap_or_default();
    apply.delete(tables::TRIMMED, &TrimmedKey::new(block));
    let row = BlockRow {
        version: ROW_VERSION,
        open: true,
        shared: true,
        replication: Some(policy.into()),
        epoch: apply.index,
        born: LOST_BIRTH,
        trimmed: 0,
        residue: 0,
        ..old
    };
    replace(apply, block, &old, Some(row))
}

/// Records that the writer has finished the block, with `length` bytes if it has told.
pub(super) fn seal(apply: &mut Apply<'_>, block: BlockId, length: Option<u64>) -> Result<()> {
    let Some(old) = find(apply, block)? else {
        return adopt(apply, block);
    };
    let mut row = BlockRow {
        open: false,
        epoch: apply.index,
        length: old.length.max(length.unwrap_or(0).min(MAX_BLOCK)),
        unmeasured: length.is_none(),
        ..old
    };
    // The block was open at the start of the epoch, so its writer may have completed a copy in the lost history.
    if length.is_none() && old.born < move_log::state(apply)?.began {
        row.born = LOST_BIRTH;
    }
    let urgency = if row.shared {
        Urgency::Soon
    } else {
        urgency_of(&row)
    };
    raise(apply, &mut row, urgency);
    replace(apply, block, &old, Some(row))
}

/// Starts to count a sealed block of an older layout. Its first survey is due at once.
pub fn adopt(apply: &mut Apply<'_>, block: BlockId) -> Result<()> {
    if find(apply, block)?.is_some() {
        return Ok(());
    }
    let row = BlockRow {
        version: ROW_VERSION,
        epoch: apply.index,
        shared: true,
        unmeasured: true,
        urgency: Urgency::Later.into(),
        ..Default::default()
    };
    replace(apply, block, &BlockRow::default(), Some(row))
}

/// Counts a change of the references by `bytes`, in which a file has `gained` some ranges. Refuses trimmed ones.
pub(super) fn count(
    apply: &mut Apply<'_>,
    block: BlockId,
    bytes: i64,
    gained: &[Range<u64>],
) -> Result<()> {
    let Some(old) = find(apply, block)? else {
        return Ok(());
    };
    let mut row = BlockRow {
        needed: old.needed.saturating_add(bytes),
        length: gained
            .iter()
            .map(|range| range.end)
            .fold(old.length, u64::max),
        ..old
    };
    if !old.open && !gained.is_empty() {
        let dead = trimmed(apply, block)?;
        if gained.iter().any(|range| dead.overlaps(range)) {
            let (container, local) = (block.container.0, block.local.0);
            return Err(refuse::block(&BlockSource {
                container,
                local,
                ..Default::default()
            }));
        }
        (row.epoch, row.shared) = (apply.index, true);
    }
    // Only a survey tells whether shared bytes have lost their last reference, or which bytes a copy has taken.
    let gained: u64 = gained.iter().map(|range| range.end - range.start).sum();
    let is_unclear = bytes < gained.cast_signed() || garbage(&old) > 0 || old.pinned > 0;
    let urgency = if row.shared && is_unclear {
        Urgency::Soon
    } else {
        urgency_of(&row)
    };
    raise(apply, &mut row, urgency);
    replace(apply, block, &old, Some(row))
}

/// Records that several extents may map the same bytes of a block.
pub fn share(apply: &mut Apply<'_>, block: BlockId) -> Result<()> {
    match find(apply, block)? {
        Some(old) if !old.shared => replace(
            apply,
            block,
            &old,
            Some(BlockRow {
                shared: true,
                ..old
            }),
        ),
        _ => Ok(()),
    }
}

/// Records that compaction, and not a client, has written the `length` bytes of an open block.
pub fn fill(apply: &mut Apply<'_>, block: BlockId, length: u64) -> Result<()> {
    let Some(old) = find(apply, block)?.filter(|old| old.length < length) else {
        return Ok(());
    };
    replace(apply, block, &old, Some(BlockRow { length, ..old }))?;
    update_totals(apply, |totals| {
        totals.written = totals.written.saturating_sub(length - old.length);
        totals.rewritten = totals.rewritten.saturating_add(length - old.length);
    })
}

/// Records the redundancy of a block from before layout 13.
pub(super) fn record_redundancy(
    apply: &mut Apply<'_>,
    block: BlockId,
    replication: Option<Replication>,
) -> Result<()> {
    match find(apply, block)?.filter(|old| old.replication.is_none()) {
        Some(old) => replace(apply, block, &old, Some(BlockRow { replication, ..old })),
        None => Ok(()),
    }
}

/// Records that this command moves data out of a block.
pub fn mark_moved(apply: &mut Apply<'_>, block: BlockId) -> Result<()> {
    let moved = apply.index;
    match find(apply, block)? {
        Some(old) => replace(apply, block, &old, Some(BlockRow { moved, ..old })),
        None => Ok(()),
    }
}

/// Stops counting a block that is freed, and returns its last row.
pub(super) fn remove(apply: &mut Apply<'_>, block: BlockId) -> Result<BlockRow> {
    let Some(old) = find(apply, block)? else {
        return Ok(BlockRow::default());
    };
    if old.trimmed > 0 {
        apply.delete(tables::TRIMMED, &TrimmedKey::new(block));
    }
    replace(apply, block, &old, None)?;
    update_totals(apply, |totals| {
        totals.freed = totals.freed.saturating_add(stored(&old))
    })?;
    Ok(old)
}

/// Records that SCM has accepted the deletion of freed `bytes`.
pub fn sent(apply: &mut Apply<'_>, bytes: u64) -> Result<()> {
    if bytes == 0 {
        return Ok(());
    }
    update_totals(apply, |totals| {
        totals.freed = totals.freed.saturating_sub(bytes)
    })
}

/// Queues a sealed block for a survey that begins after this command.
pub fn enqueue(apply: &mut Apply<'_>, block: BlockId, urgency: Urgency) -> Result<()> {
    let Some(old) = find(apply, block)? else {
        return Ok(());
    };
    let mut row = BlockRow {
        epoch: apply.index,
        ..old
    };
    raise(apply, &mut row, urgency);
    replace(apply, block, &old, Some(row))
}

/// Queues up to `limit` blocks that have waited for a deleted snapshot, and returns their number.
pub fn unpin(
    apply: &mut Apply<'_>,
    bucket: BucketId,
    snapshot: u64,
    limit: usize,
) -> Result<usize> {
    let pins = tables::PINNED_BLOCK.scan_keys(
        apply,
        &PinnedBlockKey::of_snapshot(bucket, snapshot),
        limit,
    )?;
    for pin in &pins {
        apply.delete(tables::PINNED_BLOCK, pin);
        enqueue(apply, pin.block, Urgency::Soon)?;
    }
    Ok(pins.len())
}

/// Applies the survey of a block: corrects its counts and trims it. After an outdated survey, the block stays queued.
pub fn settle(apply: &mut Apply<'_>, survey: &SurveyedBlock) -> Result<()> {
    let block = BlockId::new(survey.container, survey.local);
    let (Some(old), Some(seen)) = (find(apply, block)?, survey.seen) else {
        return Ok(());
    };
    let mut row = BlockRow {
        urgency: Urgency::None.into(),
        queued_ms: 0,
        ..old
    };
    if old.open || old.epoch != seen.epoch {
        raise(apply, &mut row, old.urgency());
        return replace(apply, block, &old, Some(row));
    }
    row.epoch = apply.index;
    row.length = old.length.max(survey.length.min(MAX_BLOCK));
    (row.pinned, row.shared, row.unmeasured) = (survey.pinned, survey.shared, survey.unmeasured);
    let is_kept = !survey.dead.is_empty() && move_log::may_hold_lost_file(apply, row.born)?;
    if !is_kept {
        trim(apply, block, &mut row, &RangeSet::from_proto(&survey.dead))?;
    }
    let change_since = old.needed.saturating_sub(seen.needed);
    row.needed = change_since.saturating_add_unsigned(survey.needed);
    row.residue = stored(&row).saturating_sub(survey.needed);

    let mut is_outdated = row.shared && change_since != 0;
    for snapshot in &survey.snapshots {
        let bucket = BucketId(snapshot.bucket_id);
        if tables::SNAPSHOT.contains(
            apply,
            &SnapshotIndexKey::new(bucket, NewestFirst(snapshot.index)),
        )? {
            apply.put(
                tables::PINNED_BLOCK,
                &PinnedBlockKey::new(bucket, snapshot.index, block),
                &(),
            );
        } else {
            is_outdated = true;
        }
    }
    let urgency = if survey.failed || is_kept {
        Urgency::Retry
    } else if survey.retry || is_outdated {
        Urgency::Soon
    } else {
        urgency_of(&row)
    };
    raise(apply, &mut row, urgency);
    if survey.failed && old.urgency() == Urgency::Requested {
        update_totals(apply, |totals| totals.failures += 1)?;
    }
    replace(apply, block, &old, Some(row))
}

/// Adds `dead` to the trimmed ranges and queues its deletion, if that frees space.
fn trim(apply: &mut Apply<'_>, block: BlockId, row: &mut BlockRow, dead: &RangeSet) -> Result<()> {
    let mut all = trimmed(apply, block)?;
    dead.iter().for_each(|range| all.insert(range));
    let bytes = freed_by(row, &all, row.length).saturating_sub(row.trimmed);
    if bytes == 0 {
        return Ok(());
    }
    row.trimmed += bytes;
    let mut ranges = TrimRow {
        version: ROW_VERSION,
        ranges: all.to_proto(),
        bytes,
        moved: row.moved,
        born: row.born,
        died: apply.index,
    };
    let key = FreedRangesKey::new(apply.time_ms().cast_unsigned(), apply.index, block);
    apply.put(tables::FREED_RANGES, &key, &ranges);
    ranges.bytes = row.trimmed;
    apply.put(tables::TRIMMED, &TrimmedKey::new(block), &ranges);
    update_totals(apply, |totals| {
        totals.freed = totals.freed.saturating_add(bytes);
        totals.trimmed = totals.trimmed.saturating_add(bytes);
    })
}
