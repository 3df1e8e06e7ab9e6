//! Finds the extents that await conversion. It takes whole blocks, so that copies stay shared.

use std::collections::BTreeSet;

use ozone_common::ids::BlockId;
use ozone_kv::Keys;
use ozone_model::{Redundancy, StoragePolicy};
use ozone_om_schema::{BlockRefKey, UnconvertedDueKey, UnconvertedKey};
use ozone_proto::ids::BucketId;
use ozone_proto::namespace::{BlockRefRow, BlockSource, ConversionAttempt, Urgency};

use super::queue::first_entries;
use crate::error::Result;
use crate::state::compaction::plan::Piece;
use crate::state::compaction::survey::{Referrers, snapshot_pieces, visit_extents};
use crate::state::content::{block_usage, conversion};
use crate::state::namespace::locations;
use crate::state::redundancy;
use crate::store::checkpoints::Checkpoints;
use crate::store::rows::Rows;
use crate::tables;

/// A batch takes no further block after this many references. A partial stripe with more stays as it is.
const MAX_REFERENCES: usize = 16_384;
/// Maximum number of extents in a batch.
const MAX_PIECES: usize = 131_072;

/// The data of some queued blocks.
#[derive(Debug, Default)]
pub struct Batch {
    /// The extents to copy.
    pub pieces: Vec<Piece>,
    blocks: Vec<BlockSource>,
    buckets: BTreeSet<BucketId>,
    is_partial: bool,
}

impl Batch {
    pub(super) fn blocks(&self) -> impl Iterator<Item = BlockId> {
        self.blocks
            .iter()
            .map(|it| BlockId::new(it.container, it.local))
    }

    /// Adds the extents that snapshots have in the same blocks, so that they keep sharing bytes with other files.
    pub fn add_snapshots(&mut self, rows: &impl Rows, checkpoints: &Checkpoints) -> Result<()> {
        if self.is_partial {
            return Ok(());
        }
        let blocks = BTreeSet::from_iter(self.pieces.iter().map(|it| it.block));
        let mut pieces = snapshot_pieces(rows, checkpoints, blocks)?;
        pieces.retain(|it| it.wanted.is_some());
        self.pieces.extend(pieces);
        Ok(())
    }

    /// Whether some extents did not fit. Those that share bytes with the batch then get a copy of their own.
    pub(super) fn is_partial(&self) -> bool {
        self.is_partial
    }

    /// Returns the command that ends the work on this batch, which was read at the log index `read_at`.
    pub fn attempt(self, read_at: u64, failure: Option<String>) -> ConversionAttempt {
        let stays_due = self.is_partial && failure.is_none();
        ConversionAttempt {
            blocks: if stays_due { Vec::new() } else { self.blocks },
            read_at,
            buckets: self.buckets.into_iter().map(|bucket| bucket.0).collect(),
            failure: failure.unwrap_or_default(),
        }
    }
}

/// Returns up to `entries` free blocks of a queue, once one has waited for `wait_ms`.
pub fn due(
    rows: &impl Rows,
    urgency: Urgency,
    now_ms: u64,
    (wait_ms, entries): (u64, usize),
    is_free: impl Fn(BlockId) -> bool,
) -> Result<Vec<BlockId>> {
    let queue = UnconvertedDueKey::in_queue(urgency);
    let queued = first_entries(rows, tables::UNCONVERTED_DUE, queue, entries, |it| {
        is_free(it.block)
    })?;
    due_among(rows, urgency, &queued, now_ms, wait_ms)
}

/// Searches a queue for repairs, which are the blocks with a single copy. Any number of other blocks may precede them.
#[derive(Default)]
pub struct RepairSearch {
    /// The entries up to this one are no repairs.
    passed: Option<UnconvertedDueKey>,
}

impl RepairSearch {
    /// Like [`due`], for the repairs among `page` entries. If they have none, the next call reads the following ones.
    pub fn due(
        &mut self,
        rows: &impl Rows,
        urgency: Urgency,
        now_ms: u64,
        (wait_ms, entries): (u64, usize),
        page: usize,
        is_free: impl Fn(BlockId) -> bool,
    ) -> Result<Vec<BlockId>> {
        let mut queue = UnconvertedDueKey::in_queue(urgency);
        if let Some(passed) = &self.passed {
            queue.advance(passed);
        }
        let keys = tables::UNCONVERTED_DUE.scan_keys(rows, &queue, page)?;
        let (is_last, mut repairs) = (keys.len() < page, Vec::new());
        for key in keys {
            if redundancy::named(conversion::stored_as(rows, key.block)?) == Some(Redundancy::ONE) {
                repairs.push(key);
            } else if repairs.is_empty() {
                self.passed = Some(key);
            }
        }
        // After a jump of the clock, new entries precede the passed ones.
        if is_last && repairs.is_empty() {
            self.passed = None;
        }
        repairs.retain(|it| is_free(it.block));
        repairs.truncate(entries);
        due_among(rows, urgency, &repairs, now_ms, wait_ms)
    }
}

fn due_among(
    rows: &impl Rows,
    urgency: Urgency,
    queued: &[UnconvertedDueKey],
    now_ms: u64,
    wait_ms: u64,
) -> Result<Vec<BlockId>> {
    // A file that is converted before the assignment reaches its copy would no longer share its bytes.
    if urgency == Urgency::Soon && tables::ASSIGNMENT.any(rows, &Keys::all())? {
        return Ok(Vec::new());
    }
    let age = |key: &UnconvertedDueKey| now_ms.abs_diff(key.queued_ms);
    if queued.iter().all(|key| age(key) < wait_ms) {
        return Ok(Vec::new());
    }
    // Younger blocks join, so that a trickle of writes causes few rewrites of a partial stripe.
    let due = queued.iter().filter(|key| age(key) >= wait_ms / 2);
    Ok(due.map(|key| key.block).collect())
}

/// Takes the first of `blocks`, with about `budget` bytes.
pub fn collect(rows: &impl Rows, blocks: &[BlockId], budget: u64) -> Result<Batch> {
    let (mut batch, mut referrers) = (Batch::default(), Referrers::new());
    let (mut bytes, mut references) = (0u64, 0);
    for &block in blocks {
        if bytes >= budget || references >= MAX_REFERENCES {
            break;
        }
        let row = tables::UNCONVERTED.get(rows, &UnconvertedKey::new(block))?;
        let pinned = block_usage::find(rows, block)?.map_or(0, |it| it.pinned);
        bytes = bytes
            .saturating_add(row.unwrap_or_default().bytes)
            .saturating_add(pinned);
        references += add_referrers(rows, block, &mut referrers, |it| it.wanted.is_some())?;
        batch.blocks.push(BlockSource {
            container: block.container.0,
            local: block.local.0,
            ..Default::default()
        });
    }
    batch.pieces = pieces_of(rows, referrers)?;
    batch.is_partial = batch.pieces.len() == MAX_PIECES;
    batch.buckets = buckets_of(&batch.pieces);
    Ok(batch)
}

/// Adds the data of the partial stripes that earlier rewrites have left in the buckets of `pieces`.
/// That includes the data of snapshots.
pub fn with_partial_stripes(
    rows: &impl Rows,
    checkpoints: &Checkpoints,
    mut pieces: Vec<Piece>,
    policy: StoragePolicy,
) -> Result<Vec<Piece>> {
    for bucket in buckets_of(&pieces) {
        for source in conversion::of_bucket(rows, bucket)?.partial_stripes {
            let (block, mut referrers) = (
                BlockId::new(source.container, source.local),
                Referrers::new(),
            );
            if block_usage::find(rows, block)?
                .is_some_and(|row| redundancy::policy(row.replication) == Some(policy))
                && tables::BLOCK_REF
                    .scan_keys(rows, &BlockRefKey::of_block(block), MAX_REFERENCES + 1)?
                    .len()
                    <= MAX_REFERENCES
            {
                add_referrers(rows, block, &mut referrers, |it| it.wanted.is_none())?;
                let mut found = pieces_of(rows, referrers)?;
                found.extend(snapshot_pieces(rows, checkpoints, [block])?);
                found.retain(|piece| piece.wanted.is_none());
                // Otherwise the bytes that only a clone has would begin a second partial stripe in the clone.
                found.iter_mut().for_each(|piece| piece.owner = bucket);
                pieces.retain(|piece| piece.block != block);
                pieces.extend(found);
            }
        }
    }
    Ok(pieces)
}

fn buckets_of(pieces: &[Piece]) -> BTreeSet<BucketId> {
    pieces.iter().map(|piece| piece.file.bucket).collect()
}

/// Adds the selected live references to a block, and returns their number.
fn add_referrers(
    rows: &impl Rows,
    block: BlockId,
    referrers: &mut Referrers,
    select: fn(&BlockRefRow) -> bool,
) -> Result<usize> {
    let mut added = 0;
    tables::BLOCK_REF.for_each(rows, BlockRefKey::of_block(block), |key, reference| {
        if key.birth.is_none() && select(&reference) && added < MAX_PIECES {
            referrers
                .entry(key.file)
                .or_default()
                .insert(block, reference);
            added += 1;
        }
        Ok(())
    })?;
    Ok(added)
}

fn pieces_of(rows: &impl Rows, referrers: Referrers) -> Result<Vec<Piece>> {
    let mut pieces = Vec::new();
    for (file, references) in referrers {
        // Each growth of an hsynced file maps its whole tail again.
        let Some(found) = locations::find_file(rows, file)?.filter(|it| it.row.hsync_client == 0)
        else {
            continue;
        };
        visit_extents(rows, (file, &found.row), &references, |block, _, extent| {
            if pieces.len() < MAX_PIECES {
                pieces.extend(Piece::new(file, extent, &references[&block]));
            }
        })?;
    }
    Ok(pieces)
}
