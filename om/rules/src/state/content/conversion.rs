//! The data that awaits conversion to the redundancy of its file (docs/design/repair.md).
//!
//! Invariant: the bytes of each live reference with a `wanted` redundancy are counted once for its block, which is then
//! queued, and once for its bucket.

use std::collections::BTreeSet;

use ozone_common::ids::BlockId;
use ozone_model::{Redundancy, StoragePolicy};
use ozone_om_schema::{BlockRefKey, ConversionKey, FileId, UnconvertedDueKey, UnconvertedKey};
use ozone_proto::ids::BucketId;
use ozone_proto::namespace::{
    BlockRefRow, BlockSource, Conversion, ConversionAttempt, ConversionRow, PendingConversion,
    Replication, UnconvertedRow, Urgency,
};

use crate::error::Result;
use crate::state::apply::Apply;
use crate::state::content::block_usage;
use crate::state::namespace::ROW_VERSION;
use crate::state::redundancy;
use crate::store::rows::Rows;
use crate::tables;

/// Writes move a block to the end of its queue at most once in this many ms.
const REQUEUE_MS: u64 = 1000;
/// The `read_at` of a rewrite that converts. No snapshot prevents it.
pub const DESPITE_SNAPSHOTS: u64 = u64::MAX;

/// Returns the row of a bucket, or an empty one.
pub fn of_bucket(rows: &impl Rows, bucket: BucketId) -> Result<ConversionRow> {
    Ok(tables::CONVERSION
        .get(rows, &ConversionKey::new(bucket))?
        .unwrap_or_default())
}

/// Returns the work that is left in a bucket, if there is any.
pub fn progress(rows: &impl Rows, bucket: BucketId) -> Result<Option<Conversion>> {
    Ok(of_bucket(rows, bucket)?.conversion)
}

/// Edits the row of a bucket, and drops its empty parts.
pub(crate) fn update(
    apply: &mut Apply<'_>,
    bucket: BucketId,
    edit: impl FnOnce(&mut ConversionRow),
) -> Result<()> {
    let (key, mut row) = (ConversionKey::new(bucket), of_bucket(apply, bucket)?);
    edit(&mut row);
    row.version = ROW_VERSION;
    row.conversion
        .take_if(|it| it.pending.is_empty() && !it.assigning);
    if row.conversion.is_none() && changed_at(&row) == 0 && row.partial_stripes.is_empty() {
        apply.delete(tables::CONVERSION, &key);
    } else {
        apply.put(tables::CONVERSION, &key, &row);
    }
    Ok(())
}

/// Returns the log index of the last change of the bucket's redundancy or class, or 0.
pub fn changed_at(row: &ConversionRow) -> u64 {
    let class = row.class_change.map_or(0, |it| it.index);
    row.change.map_or(0, |it| it.index).max(class)
}

/// Returns the recorded redundancy of a block.
pub fn stored_as(rows: &impl Rows, block: BlockId) -> Result<Option<Replication>> {
    Ok(block_usage::find(rows, block)?.and_then(|row| row.replication))
}

/// Returns the redundancy and the class to which a file with `replication` must convert its bytes in `block`, if any.
pub fn wanted(
    apply: &Apply<'_>,
    bucket: BucketId,
    block: BlockId,
    replication: Option<Replication>,
) -> Result<Option<Replication>> {
    let stored = stored_as(apply, block)?;
    let (has, class) = (
        redundancy::named(stored),
        StoragePolicy::of_row(stored).class,
    );
    let Some(needs) = redundancy::policy(replication) else {
        return Ok(None);
    };
    // Only a change of the bucket lowers a number of copies: a new default of the cluster must not drop any.
    let is_due = has != Some(needs.redundancy)
        && (needs.redundancy.scheme().is_some()
            || has.is_some_and(|it| it.scheme().is_some())
            || is_single_copy(has)
            || of_bucket(apply, bucket)?.change.is_some());
    let moved = || has.unwrap_or(needs.redundancy).on(needs.class).into();
    Ok(is_due
        .then(|| needs.into())
        .or_else(|| (class != needs.class).then(moved)))
}

/// Whether any conversion of a block that `has` this redundancy is a repair.
fn is_single_copy(has: Option<Redundancy>) -> bool {
    has == Some(Redundancy::ONE)
}

/// Counts the change of a live reference.
pub(super) fn count(
    apply: &mut Apply<'_>,
    bucket: BucketId,
    block: BlockId,
    old: &BlockRefRow,
    new: &BlockRefRow,
) -> Result<()> {
    if old.wanted.is_none() && new.wanted.is_none() {
        return Ok(());
    }
    let (before, after) = (
        old.wanted.map_or(0, |_| old.bytes),
        new.wanted.map_or(0, |_| new.bytes),
    );
    let shifted = |sum: u64| sum.saturating_add(after).saturating_sub(before);
    let from = stored_as(apply, block)?;
    update(apply, bucket, |row| {
        let is_older = new.birth < changed_at(row);
        let conversion = row.conversion.get_or_insert_default();
        let sum = pending_bytes(conversion, from, old.wanted);
        *sum = sum.saturating_sub(before);
        let sum = pending_bytes(conversion, from, new.wanted);
        *sum = sum.saturating_add(after);
        conversion.pending.retain(|it| it.bytes > 0);
        if is_older {
            conversion.older_bytes = shifted(conversion.older_bytes);
        }
    })?;
    let queued = find(apply, block)?;
    let mut row = queued.unwrap_or_default();
    row.bytes = shifted(row.bytes);
    let is_warm = new.grown != old.grown
        && row.urgency() == Urgency::Later
        && apply.time_ms().cast_unsigned().abs_diff(row.queued_ms) >= REQUEUE_MS;
    if queued.is_none() || is_warm {
        row = at_end(apply, row, Urgency::Later);
    }
    replace(apply, block, queued, (row.bytes > 0).then_some(row))?;
    if before == 0 && after > 0 && is_single_copy(redundancy::named(from)) {
        hasten(apply, block, Urgency::Soon)?;
    }
    Ok(())
}

fn pending_bytes(
    conversion: &mut Conversion,
    from: Option<Replication>,
    to: Option<Replication>,
) -> &mut u64 {
    let pending = &mut conversion.pending;
    let known = pending.iter().position(|it| (it.from, it.to) == (from, to));
    let at = known.unwrap_or_else(|| {
        pending.push(PendingConversion { from, to, bytes: 0 });
        pending.len() - 1
    });
    &mut pending[at].bytes
}

/// Updates the reference of a file that has a new `replication`. Its data need not become cold.
pub(crate) fn reconsider(
    apply: &mut Apply<'_>,
    file: FileId,
    block: BlockId,
    replication: Option<Replication>,
) -> Result<()> {
    let wanted = wanted(apply, file.bucket, block, replication)?;
    if set_wanted(apply, file, block, wanted)? {
        hasten(apply, block, Urgency::Soon)?;
    }
    Ok(())
}

/// Takes a new part of an upload out of the queue, because no rewrite finds it. The completed key queues its data again.
pub fn exempt_part(apply: &mut Apply<'_>, part: FileId, blocks: BTreeSet<BlockId>) -> Result<()> {
    for block in blocks {
        set_wanted(apply, part, block, None)?;
    }
    Ok(())
}

/// Returns whether the file refers to the block.
fn set_wanted(
    apply: &mut Apply<'_>,
    file: FileId,
    block: BlockId,
    wanted: Option<Replication>,
) -> Result<bool> {
    let key = BlockRefKey::new(block, file, None);
    let Some(old) = tables::BLOCK_REF.get(apply, &key)? else {
        return Ok(false);
    };
    let new = BlockRefRow { wanted, ..old };
    apply.put(tables::BLOCK_REF, &key, &new);
    count(apply, file.bucket, block, &old, &new)?;
    Ok(true)
}

/// Moves a queued block to a more urgent queue.
pub fn hasten(apply: &mut Apply<'_>, block: BlockId, urgency: Urgency) -> Result<()> {
    let Some(old) = find(apply, block)? else {
        return Ok(());
    };
    let mut row = UnconvertedRow {
        hastened: apply.index,
        ..old
    };
    if urgency > old.urgency() {
        row = at_end(apply, row, urgency);
    }
    replace(apply, block, Some(old), Some(row))
}

/// Postpones the blocks that an attempt has left unconverted, and records its outcome.
pub fn settle(apply: &mut Apply<'_>, attempt: &ConversionAttempt) -> Result<()> {
    let has_failed = !attempt.failure.is_empty();
    let queue = if has_failed {
        Urgency::Retry
    } else {
        Urgency::Later
    };
    for block in &attempt.blocks {
        let block = BlockId::new(block.container, block.local);
        let Some(old) = find(apply, block)?.filter(|it| it.hastened <= attempt.read_at) else {
            continue;
        };
        if has_failed {
            block_usage::update_totals(apply, |totals| totals.failures += requests(Some(old)))?;
        }
        let row = at_end(apply, old, queue);
        replace(apply, block, Some(old), Some(row))?;
    }
    // The success of other blocks must not hide one that keeps failing.
    if !has_failed
        && tables::UNCONVERTED_DUE.any(apply, &UnconvertedDueKey::in_queue(Urgency::Retry))?
    {
        return Ok(());
    }
    let since_ms = if has_failed {
        apply.time_ms().cast_unsigned()
    } else {
        0
    };
    for &bucket in &attempt.buckets {
        update(apply, BucketId(bucket), |row| {
            let conversion = row.conversion.get_or_insert_default();
            if !has_failed || conversion.failure.is_empty() {
                conversion.failing_since_ms = since_ms;
            }
            conversion.failure.clone_from(&attempt.failure);
        })?;
    }
    Ok(())
}

/// Remembers a rewritten block that is shorter than a stripe, so that the next rewrite in the bucket completes it.
pub fn note_partial_stripe(
    apply: &mut Apply<'_>,
    bucket: BucketId,
    block: &BlockSource,
) -> Result<()> {
    let id = |block: &BlockSource| BlockId::new(block.container, block.local);
    let row = block_usage::find(apply, id(block))?.unwrap_or_default();
    if block_usage::scheme(&row).is_none_or(|scheme| row.length >= scheme.stripe_bytes()) {
        return Ok(());
    }
    let mut blocks = vec![*block];
    for other in of_bucket(apply, bucket)?.partial_stripes {
        if stored_as(apply, id(&other))?.is_some_and(|it| Some(it) != row.replication) {
            blocks.push(other);
        }
    }
    update(apply, bucket, |row| row.partial_stripes = blocks)
}

/// Returns the bytes with which a block is in the queue.
pub fn queued_bytes(rows: &impl Rows, block: BlockId) -> Result<u64> {
    let Some(row) = find(rows, block)? else {
        return Ok(0);
    };
    let entry = UnconvertedDueKey::new(row.urgency(), row.queued_ms, block);
    Ok(if tables::UNCONVERTED_DUE.contains(rows, &entry)? {
        row.bytes
    } else {
        0
    })
}

fn find(rows: &impl Rows, block: BlockId) -> Result<Option<UnconvertedRow>> {
    tables::UNCONVERTED.get(rows, &UnconvertedKey::new(block))
}

fn at_end(apply: &Apply<'_>, row: UnconvertedRow, queue: Urgency) -> UnconvertedRow {
    UnconvertedRow {
        version: ROW_VERSION,
        urgency: queue.into(),
        queued_ms: apply.time_ms().cast_unsigned(),
        ..row
    }
}

fn requests(row: Option<UnconvertedRow>) -> u64 {
    row.is_some_and(|row| row.urgency() == Urgency::Requested)
        .into()
}

fn replace(
    apply: &mut Apply<'_>,
    block: BlockId,
    old: Option<UnconvertedRow>,
    new: Option<UnconvertedRow>,
) -> Result<()> {
    match &new {
        Some(row) => apply.put(tables::UNCONVERTED, &UnconvertedKey::new(block), row),
        None => apply.delete(tables::UNCONVERTED, &UnconvertedKey::new(block)),
    }
    let entry = |row: UnconvertedRow| UnconvertedDueKey::new(row.urgency(), row.queued_ms, block);
    if !apply.move_entry(tables::UNCONVERTED_DUE, old.map(entry), new.map(entry)) {
        return Ok(());
    }
    block_usage::update_totals(apply, |totals| {
        totals.requested = (totals.requested + requests(new)).saturating_sub(requests(old));
    })
}
