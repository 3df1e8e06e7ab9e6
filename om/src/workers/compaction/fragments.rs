//! Finds the ranges of files that are scattered over many extents.
//!
//! Extents that copies may share stay in place, because a copy of them would add to the stored bytes.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use ozone_common::ids::BlockId;
use ozone_om_schema::{BlockRefKey, FileId};
use ozone_proto::ids::{BucketId, ObjectId};
use ozone_proto::namespace::{
    BlockRefRow, BlockSource, Extent, FragmentedRow, SurveyedFile, Urgency,
};

use crate::error::Result;
use crate::state::compaction::plan::Piece;
use crate::state::content::file_map::{self, SEGMENT};
use crate::state::content::{block_usage, extents, fragmented_files};
use crate::state::namespace::locations;
use crate::store::rows::Rows;
use crate::tables;

/// A file that is being written waits this many delays.
const BUSY_DELAYS: u64 = 40;
/// An extent of this many bytes fills a read request, so it stays in place.
const LONG_EXTENT: u64 = 1 << 20;
/// A batch ends once it has read this many extents,
const MAX_EXTENTS: usize = 8192;
/// or has this many bytes to copy.
const MAX_BYTES: u64 = 32 << 20;

/// One step of the pass over each of several files.
#[derive(Debug, Default)]
pub struct Batch {
    /// The command for each file.
    pub steps: Vec<SurveyedFile>,
    /// The extents to copy.
    pub pieces: Vec<Piece>,
    extents: usize,
    bytes: u64,
}

/// Takes a step in the first of `files`. A file counts as being written for `delay_ms` after a change.
pub fn collect(rows: &impl Rows, files: &[FileId], now_ms: u64, delay_ms: u64) -> Result<Batch> {
    let mut batch = Batch::default();
    for &file in files {
        if batch.extents >= MAX_EXTENTS || batch.bytes >= MAX_BYTES {
            break;
        }
        if let Some(queued) = fragmented_files::find(rows, file)? {
            let step = batch.step(rows, file, queued, (now_ms, delay_ms))?;
            batch.steps.push(step);
        }
    }
    Ok(batch)
}

/// Like [`collect`], but continues the last file in up to `limit` batches. Their steps must be settled in order.
pub fn collect_ahead(
    rows: &impl Rows,
    files: &[FileId],
    (now_ms, delay_ms): (u64, u64),
    limit: usize,
) -> Result<Vec<Batch>> {
    let mut batches = vec![collect(rows, files, now_ms, delay_ms)?];
    while batches.len() < limit
        && let Some(last) = batches.last().and_then(|it| it.steps.last())
        && let Some((seen, cursor)) = last.seen.zip(last.next)
    {
        let queued = FragmentedRow {
            cursor,
            began: fragmented_files::began(&seen),
            ..seen
        };
        let mut batch = Batch::default();
        let step = batch.step(rows, file_of(last), queued, (now_ms, delay_ms))?;
        batch.steps.push(step);
        batches.push(batch);
    }
    Ok(batches)
}

pub(super) fn file_of(step: &SurveyedFile) -> FileId {
    FileId::new(BucketId(step.bucket_id), ObjectId(step.object_id))
}

impl Batch {
    fn step(
        &mut self,
        rows: &impl Rows,
        file: FileId,
        queued: FragmentedRow,
        (now_ms, delay_ms): (u64, u64),
    ) -> Result<SurveyedFile> {
        let mut step = SurveyedFile {
            bucket_id: file.bucket.0,
            object_id: file.object.0,
            seen: Some(queued),
            ..Default::default()
        };
        let Some(found) = locations::find_file(rows, file)? else {
            return Ok(step);
        };
        if found.row.hsync_client != 0 {
            // Each growth maps the whole tail again.
            return Ok(step);
        }
        let is_requested = queued.urgency() == Urgency::Requested;
        let is_busy = !is_requested && now_ms.abs_diff(found.row.ctime_ns / 1_000_000) < delay_ms;
        step.postponed = is_busy && now_ms.abs_diff(queued.first_ms) / BUSY_DELAYS < delay_ms;
        if step.postponed {
            return Ok(step);
        }
        let max_seams = if is_busy {
            // This pass leaves seams, so it settles no change and another pass follows.
            step.seen = Some(FragmentedRow {
                changed: 0,
                began: 0,
                ..queued
            });
            fragmented_files::MAX_SEAMS
        } else {
            fragmented_files::QUIET_SEAMS
        };
        let (page, more) = file_map::read_own(
            rows,
            file,
            &found.row,
            queued.from.max(queued.cursor),
            queued.to,
            MAX_EXTENTS,
        )?;
        self.extents += page.len();
        step.next = page.last().filter(|_| more).map(extents::end);
        let mut blocks: BTreeMap<BlockId, Option<BlockRefRow>> = BTreeMap::new();
        let segments: Vec<_> = page
            .chunk_by(|a, b| a.file_offset / SEGMENT == b.file_offset / SEGMENT)
            .collect();
        for (at, segment) in segments.iter().enumerate() {
            let is_partial = more && at + 1 == segments.len();
            if at > 0 && (is_partial || self.bytes >= MAX_BYTES) {
                step.next = Some(segment[0].file_offset);
                break;
            }
            let movable = movable(rows, file, segment, &mut blocks)?;
            if extents::seams(&movable) > max_seams {
                let runs = movable.chunk_by(|a, b| extents::end(a) == b.file_offset);
                for extent in runs.filter(|run| run.len() > 1).flatten() {
                    self.bytes += extent.length;
                    let reference = extents::in_block(extent).and_then(|(block, _)| blocks[&block]);
                    self.pieces
                        .extend(reference.and_then(|it| Piece::new(file, extent, &it)));
                }
            }
        }
        if is_requested {
            let source = |block: BlockId| BlockSource {
                container: block.container.0,
                local: block.local.0,
                ..Default::default()
            };
            step.blocks = blocks.into_keys().map(source).collect();
        }
        Ok(step)
    }
}

/// Returns the short extents of `map` that only this file has. `blocks` caches [`exclusive_reference`].
fn movable(
    rows: &impl Rows,
    file: FileId,
    map: &[Extent],
    blocks: &mut BTreeMap<BlockId, Option<BlockRefRow>>,
) -> Result<Vec<Extent>> {
    let mut movable = Vec::new();
    for extent in map {
        let Some((block, _)) = extents::in_block(extent) else {
            continue;
        };
        let exclusive = match blocks.entry(block) {
            Entry::Occupied(known) => *known.get(),
            Entry::Vacant(new) => *new.insert(exclusive_reference(rows, file, block)?),
        };
        if exclusive.is_some() && extent.length < LONG_EXTENT {
            movable.push(extent.clone());
        }
    }
    Ok(movable)
}

/// Returns the file's reference to the block, if neither a copy nor a snapshot would keep its ranges after a move.
fn exclusive_reference(
    rows: &impl Rows,
    file: FileId,
    block: BlockId,
) -> Result<Option<BlockRefRow>> {
    let reference = tables::BLOCK_REF
        .get(rows, &BlockRefKey::new(block, file, None))?
        .unwrap_or_default();
    let is_exclusive = block_usage::find(rows, block)?.is_some_and(|row| !row.shared);
    Ok(is_exclusive.then_some(reference))
}
