//! The rows of the move log, by which a restored OM finds data that has moved since its backup (docs/design/snapshots.md).
//!
//! Invariant: while the OM follows moves, it hands nothing to SCM for deletion. Only then may a freed block or a trimmed
//! range come back into use, and its entry leaves the queue before the following ends.

use std::collections::{BTreeMap, BTreeSet};

use ozone_common::ids::BlockId;
use ozone_kv::{KeyCodec, Keys};
use ozone_model::StoragePolicy;
use ozone_om_schema::{
    FileId, FreedBlockKey, FreedRangesKey, JournalBlockKey, JournalKey, PartKey, QueuedMovesKey,
};
use ozone_proto::fsck::JOURNAL_BIT;
use ozone_proto::ids::{BucketId, ObjectId};
use ozone_proto::namespace::{
    BlockSource, FollowedMove, Following, FreedBlockRow, JournalBlock, JournalRow, JournalStep,
    MoveRecord, MoveRecords, MovedRange, MovedRanges, RewriteExtentsRequest,
    SettleCompactionRequest,
};
use ozone_proto::om::om_request::Body;
use prost::Message;

use crate::error::Result;
use crate::state::apply::Apply;
use crate::state::content::block_refs::{self, Referrer};
use crate::state::content::{block_usage, conversion, file_map, lost_files, relocation};
use crate::state::namespace::{ROW_VERSION, locations, unlink};
use crate::state::{epochs, limits};
use crate::store::rows::Rows;
use crate::tables;

/// Maximum number of rows or ranges in one step.
pub const MAX_STEP: usize = 1024;
/// A shorter block counts with this many bytes, so that a bound of the bytes also bounds the rows.
const MIN_WEIGHT: u64 = 1024;
/// The birth of a block to which the lost history may have moved data. It precedes all real births, and so all backups.
pub(super) const LOST_BIRTH: u64 = 1;

pub fn state(rows: &impl Rows) -> Result<JournalRow> {
    Ok(tables::JOURNAL.get(rows, &JournalKey)?.unwrap_or_default())
}

/// Returns the log index below which backups may lose files that have only moved.
pub fn last_unrecorded(rows: &impl Rows) -> Result<u64> {
    let totals = block_usage::totals(rows)?;
    let since = totals.journal_since.unwrap_or(u64::MAX);
    Ok(totals.freed_move.min(since.max(state(rows)?.unrecorded)))
}

pub fn is_following(rows: &impl Rows) -> Result<bool> {
    Ok(state(rows)?.following.is_some())
}

/// Whether the epoch began from a state whose layout records no moves, and the OM does not know that its losses are accepted.
pub fn has_skipped_moves(rows: &impl Rows) -> Result<bool> {
    let row = state(rows)?;
    if row.following.is_some() {
        // The restore has raised the layout, but the moves up to the lost finalization have no records.
        let totals = block_usage::totals(rows)?;
        let unset = block_usage::may_have_blocks(&totals);
        return Ok(totals.journal_since.map_or(unset, |it| it >= row.began));
    }
    Ok(row.began == 0 && row.followed == 0 && epochs::position(rows)?.epoch > 0)
}

/// Whether the unreferenced bytes of a block with this birth may be the only copy of a file.
///
/// For example, files F and G have moved to block B since the backup, and the record of F is gone. The restored OM leads G
/// to B, and takes the bytes of F for garbage.
pub fn may_hold_lost_file(rows: &impl Rows, born: u64) -> Result<bool> {
    Ok(born == LOST_BIRTH && (is_following(rows)? || !lost_files::list(rows)?.is_empty()))
}

pub fn has_block(rows: &impl Rows, block: BlockId) -> Result<bool> {
    Ok(block.local.0 >= JOURNAL_BIT
        && tables::JOURNAL_BLOCK.contains(rows, &JournalBlockKey::new(block))?)
}

/// Returns the bytes with which a block counts in the size of the journal.
pub fn weight(block: &JournalBlock) -> u64 {
    block.length.max(MIN_WEIGHT)
}

pub fn command(step: JournalStep) -> Body {
    Body::SettleCompaction(SettleCompactionRequest {
        journal: Some(Box::new(step)),
        ..Default::default()
    })
}

/// Returns the records of the command `index`. They name only addresses, because a backup may have the same bytes in other
/// files, and they hold no key.
pub(crate) fn records_of(
    rewrite: &RewriteExtentsRequest,
    index: u64,
    is_single: bool,
) -> Vec<MoveRecord> {
    let mut by_source = BTreeMap::<_, Vec<_>>::new();
    for range in &rewrite.ranges {
        by_source
            .entry((range.container, range.local))
            .or_default()
            .push(MovedRange {
                length: range.length,
                old_offset: range.old_offset,
                old_end: range.old_end,
                old_framing: range.old_framing,
                new_offset: range.new_offset,
                sealed_secret: range.sealed_secret.clone(),
                ..Default::default()
            });
    }
    let mut records = Vec::new();
    for ((container, local), mut ranges) in by_source {
        ranges.sort_by_key(|it| (it.old_offset, it.length));
        ranges.dedup();
        records.push(MoveRecord {
            index,
            source: Some(BlockSource {
                container,
                local,
                ..Default::default()
            }),
            target: rewrite.block,
            length: rewrite.length,
            ranges: MovedRanges { ranges }.encode_to_vec().into(),
            is_single,
        });
    }
    records
}

/// Queues the records of a rewrite. `is_single`: its block has one copy.
pub fn queue(apply: &mut Apply<'_>, rewrite: &RewriteExtentsRequest, is_single: bool) {
    let key = QueuedMovesKey::new(apply.index);
    let records = records_of(rewrite, apply.index, is_single);
    apply.put(tables::QUEUED_MOVES, &key, &MoveRecords { records });
}

/// Must accompany the start of an epoch.
pub fn begin_following(apply: &mut Apply<'_>) -> Result<()> {
    let mut row = state(apply)?;
    // The tenure has already raised the index of this command above the lost ones. The last freed move precedes them.
    let since = block_usage::totals(apply)?.freed_move;
    row.began = apply.index;
    row.following = Some(Following {
        since,
        requested: apply.index,
        ..Default::default()
    });
    apply.put(tables::JOURNAL, &JournalKey, &row);
    Ok(())
}

/// Applies a step of the leader.
pub fn advance(apply: &mut Apply<'_>, step: &JournalStep) -> Result<()> {
    let mut row = state(apply)?;
    update_blocks(apply, step, &mut row.bytes)?;
    if step.dequeued > 0 {
        let queued = tables::QUEUED_MOVES.scan_keys(apply, &Keys::all(), MAX_STEP)?;
        for key in queued.iter().take_while(|it| it.index <= step.dequeued) {
            apply.delete(tables::QUEUED_MOVES, key);
        }
    }
    row.unrecorded = row.unrecorded.max(step.unrecorded);
    if let Some(following) = &mut row.following {
        if let Some(followed) = &step.followed {
            redirect(apply, followed)?;
        }
        keep(apply, step)?;
        if let Some(is_last) = step.requests_last {
            following.requested = apply.index;
            following.is_last |= is_last;
        }
        // A later request needs a pass that begins after it.
        if let Some(answer) = &step.answer
            && answer.requested == following.requested
        {
            (following.answered, following.is_last) = (answer.requested, false);
            following.problem.clone_from(&answer.problem);
            if answer.is_last && answer.problem.is_empty() {
                (row.following, row.followed) = (None, apply.index);
            }
        }
    } else if row.began == 0 && step.answer.as_ref().is_some_and(|it| it.is_last) {
        // The epoch has skipped the moves, and its losses are accepted.
        row.followed = apply.index;
    }
    apply.put(tables::JOURNAL, &JournalKey, &row);
    Ok(())
}

fn update_blocks(apply: &mut Apply<'_>, step: &JournalStep, bytes: &mut u64) -> Result<()> {
    let key_of = |it: &JournalBlock| JournalBlockKey::new(BlockId::new(it.container, it.local));
    for block in step.added.iter().chain(&step.expired) {
        if let Some(old) = tables::JOURNAL_BLOCK.get(apply, &key_of(block))? {
            *bytes = bytes.saturating_sub(weight(&old));
            apply.delete(tables::JOURNAL_BLOCK, &key_of(block));
        }
    }
    for block in &step.added {
        *bytes = bytes.saturating_add(weight(block));
        apply.put(tables::JOURNAL_BLOCK, &key_of(block), block);
    }
    for block in step.expired.iter().filter(|it| it.local >= JOURNAL_BIT) {
        let freed_ms = apply.time_ms();
        let key = FreedBlockKey::new(freed_ms.cast_unsigned(), key_of(block).block);
        apply.put(
            tables::FREED_BLOCK,
            &key,
            &FreedBlockRow {
                version: ROW_VERSION,
                freed_ms,
                ..Default::default()
            },
        );
    }
    Ok(())
}

/// Repeats a lost move. The database may not know its target, or may have it open, in use, trimmed or freed.
fn redirect(apply: &mut Apply<'_>, followed: &FollowedMove) -> Result<()> {
    let target = followed.target.unwrap_or_default();
    let (block, mut sources) = (
        BlockId::new(target.container, target.local),
        BTreeSet::new(),
    );
    limits::check_block_range(0, followed.length)?;
    for range in &followed.ranges {
        limits::check_file_range(range.file_offset, range.length)?;
        limits::check_block_range(range.old_offset.max(range.new_offset), range.length)?;
        sources.insert(BlockId::new(range.container, range.local));
    }
    block_usage::reopen(apply, block, StoragePolicy::of_row(followed.replication))?;
    block_usage::fill(apply, block, followed.length)?;
    for source in sources {
        block_usage::mark_moved(apply, source)?;
    }
    let file_of = |it: &MovedRange| FileId::new(BucketId(it.bucket_id), ObjectId(it.object_id));
    for ranges in followed.ranges.chunk_by(|a, b| file_of(a) == file_of(b)) {
        let file = file_of(&ranges[0]);
        if let Some((referrer, mut row)) = file_map::loans::deleted_lender(apply, file)? {
            relocation::move_map(apply, (referrer, &mut row), &target, ranges)?;
        } else if followed.part.is_empty() {
            let live = locations::find_file(apply, file)?;
            relocation::move_file(apply, file, live, &target, ranges)?;
        } else if let Ok(key) = PartKey::decode(&followed.part) {
            redirect_part(apply, &key, file, &target, ranges)?;
        }
    }
    // The backup has caught the copy in progress. The expiry of its session seals the block.
    if block_refs::is_open(apply, block)? {
        return Ok(());
    }
    block_refs::seal_block(apply, block, Some(followed.length))
}

/// Does nothing if the part has been replaced, or its upload has ended.
fn redirect_part(
    apply: &mut Apply<'_>,
    key: &PartKey,
    file: FileId,
    target: &BlockSource,
    ranges: &[MovedRange],
) -> Result<()> {
    let mut part = tables::MULTIPART_PARTS.get(apply, key)?.unwrap_or_default();
    let Some(inode) = part
        .inode
        .as_mut()
        .filter(|it| it.object_id == file.object.0)
    else {
        return Ok(());
    };
    let until = unlink::NEVER_LINKED;
    file_map::redirect(apply, Referrer { file, until }, inode, target, ranges)?;
    apply.put(tables::MULTIPART_PARTS, key, &part);
    let block = BlockId::new(target.container, target.local);
    conversion::exempt_part(apply, file, BTreeSet::from([block]))
}

/// Takes data that is in use again out of the queues of deletion.
fn keep(apply: &mut Apply<'_>, step: &JournalStep) -> Result<()> {
    for key in step
        .kept_blocks
        .iter()
        .flat_map(|it| FreedBlockKey::decode(it))
    {
        if let Some(row) = tables::FREED_BLOCK.get(apply, &key)? {
            apply.delete(tables::FREED_BLOCK, &key);
            block_usage::sent(apply, row.bytes)?;
        }
    }
    for key in step
        .kept_ranges
        .iter()
        .flat_map(|it| FreedRangesKey::decode(it))
    {
        if let Some(row) = tables::FREED_RANGES.get(apply, &key)? {
            apply.delete(tables::FREED_RANGES, &key);
            block_usage::sent(apply, row.bytes)?;
        }
    }
    Ok(())
}
