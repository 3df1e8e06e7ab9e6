//! Finds the ranges of sealed blocks that files and snapshots need.
//!
//! In any doubt the whole block counts as needed: if a referrer is not found, if its extents do not add up to its
//! reference, or if a checkpoint cannot be read.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use ozone_common::ids::BlockId;
use ozone_model::RangeSet;
use ozone_om_schema::{BlockRefKey, FileId};
use ozone_proto::ids::{BucketId, VolumeId};
use ozone_proto::namespace::{
    BlockRefRow, BlockRow, Extent, InodeRow, SettleCompactionRequest, SnapshotId, SurveyedBlock,
    Urgency,
};

use super::plan::Piece;
use super::snapshot_use::{
    MAX_CHECKPOINTS, MAX_PIECES, MAX_RELEASED, Snapshot, SnapshotUse, deciding_snapshots,
};
use crate::error::{OmError, Result};
use crate::state::content::block_usage::{self, SPARSE, STEP, WINDOW};
use crate::state::content::{block_refs, extents, file_map};
use crate::state::namespace::locations;
use crate::state::snapshots;
use crate::store::checkpoints::Checkpoints;
use crate::store::rows::Rows;
use crate::tables;

/// A survey takes no further block after this many references, and does not examine a block that has more.
pub(crate) const MAX_REFERENCES: usize = 32_768;
/// A striped block is rewritten from this fraction (1/n) of garbage, because trims free only whole stripes.
const SPARSE_STRIPES: u64 = 5;
/// Maximum number of trimmed ranges in a block.
const MAX_TRIMMED: usize = 4096;
/// Shorter dead ranges are left to a rewrite, if one is possible.
const MIN_TRIM: u64 = 256 << 10;
/// A rewrite must free at least this many bytes.
const MIN_GAIN: u64 = 4 << 10;
/// Extents read at a time.
const PAGE: usize = 16_384;

/// The references to read in one view of the database, by file.
pub type Referrers = BTreeMap<FileId, BTreeMap<BlockId, BlockRefRow>>;
type Findings = BTreeMap<BlockId, Finding>;

/// The decision about one block.
#[derive(Debug)]
pub struct Verdict {
    /// The command for the block, which is valid whether or not `pieces` are moved.
    pub survey: SurveyedBlock,
    /// The extents to move, if the block is worth rewriting or its snapshots await a conversion.
    pub pieces: Vec<Piece>,
    /// Whether the move of `pieces` collects garbage.
    pub is_rewritten: bool,
    /// The bytes that stay stored after the trim or the rewrite.
    kept: u64,
}

#[derive(Default)]
struct Finding {
    row: BlockRow,
    length: u64,
    trimmed: RangeSet,
    needed: RangeSet,
    /// The spans of the live extents. Two extents can need one window without sharing a byte.
    mapped: RangeSet,
    /// The bytes of `needed` before the snapshots were read.
    live: u64,
    pieces: Vec<Piece>,
    snapshots: SnapshotUse,
    is_shared: bool,
    is_in_doubt: bool,
    is_unmeasured: bool,
    has_failed: bool,
}

/// Surveys the first of `blocks`, as many as its limits allow. Each comes with its length, if a datanode has told it.
/// `rows` must be a consistent view. With `is_thorough`, even a little garbage is worth a rewrite.
pub fn survey(
    rows: &impl Rows,
    checkpoints: &Checkpoints,
    blocks: &[(BlockId, Option<u64>)],
    is_thorough: bool,
) -> Result<Vec<Verdict>> {
    find(rows, checkpoints, blocks, None)?
        .into_iter()
        .map(|(block, finding)| finding.decide(rows, block, is_thorough))
        .collect()
}

/// Distributes surveys to commands of a bounded cost.
pub fn settlements(surveys: Vec<SurveyedBlock>) -> Vec<SettleCompactionRequest> {
    let (mut commands, mut released) = (Vec::<SettleCompactionRequest>::new(), 0);
    for survey in surveys {
        released += survey.released.len();
        match commands.last_mut().filter(|_| released <= MAX_RELEASED) {
            Some(command) => command.blocks.push(survey),
            None => {
                released = survey.released.len();
                commands.push(SettleCompactionRequest {
                    blocks: vec![survey],
                    ..Default::default()
                });
            }
        }
    }
    commands
}

/// Returns the extents that snapshots have in `blocks`, within the limits of a survey. `rows` must be a consistent view.
pub fn snapshot_pieces(
    rows: &impl Rows,
    checkpoints: &Checkpoints,
    blocks: impl IntoIterator<Item = BlockId>,
) -> Result<Vec<Piece>> {
    let blocks = Vec::from_iter(blocks.into_iter().map(|block| (block, None)));
    let (mut findings, _, past) = find_references(rows, &blocks, None)?;
    read_snapshots(rows, checkpoints, past, &mut findings);
    let movable = findings.values().filter(|it| it.snapshots.can_follow());
    Ok(movable.flat_map(|it| it.snapshots.pieces()).collect())
}

/// Returns the bytes of a block that compaction keeps, or would keep `without` a snapshot.
pub(crate) fn kept_bytes(
    rows: &impl Rows,
    checkpoints: &Checkpoints,
    block: BlockId,
    without: Option<(BucketId, u64)>,
) -> Result<u64> {
    let blocks = [(block, None)];
    match find(rows, checkpoints, &blocks, without)?.remove(&block) {
        Some(finding) if finding.has_failed => Err(OmError::Storage(
            "the checkpoint of a snapshot cannot be read: see the OM's log".into(),
        )),
        Some(finding) => Ok(finding.decide(rows, block, false)?.kept),
        None => Ok(0),
    }
}

fn find(
    rows: &impl Rows,
    checkpoints: &Checkpoints,
    blocks: &[(BlockId, Option<u64>)],
    without: Option<(BucketId, u64)>,
) -> Result<Findings> {
    let (mut findings, live, past) = find_references(rows, blocks, without)?;
    read_live(rows, live, &mut findings)?;
    read_snapshots(rows, checkpoints, past, &mut findings);
    Ok(findings)
}

/// Begins a finding for each block. Also returns the references to read in the live tree, and in each snapshot.
fn find_references(
    rows: &impl Rows,
    blocks: &[(BlockId, Option<u64>)],
    without: Option<Snapshot>,
) -> Result<(Findings, Referrers, BTreeMap<Snapshot, Referrers>)> {
    let since = block_usage::totals(rows)?.since;
    let (mut findings, mut live, mut references) = (Findings::new(), Referrers::new(), 0);
    let mut past: BTreeMap<(BucketId, u64), Referrers> = BTreeMap::new();
    for &(block, length) in blocks {
        let Some(row) = block_usage::find(rows, block)?.filter(|_| references < MAX_REFERENCES)
        else {
            continue;
        };
        let mut finding = Finding {
            row,
            length: row.length.max(length.unwrap_or(0)),
            trimmed: block_usage::trimmed(rows, block)?,
            is_unmeasured: row.unmeasured && length.is_none(),
            ..Default::default()
        };
        let mut referrers =
            tables::BLOCK_REF.scan(rows, &BlockRefKey::of_block(block), MAX_REFERENCES + 1)?;
        references += referrers.len();
        if referrers.len() > MAX_REFERENCES {
            finding.is_in_doubt = true;
            referrers.clear();
        }
        for (key, reference) in referrers {
            if key.birth.is_none() {
                live.entry(key.file).or_default().insert(block, reference);
            }
            let indexes =
                deciding_snapshots(rows, &key, &reference, since, without, MAX_CHECKPOINTS)?;
            finding.is_in_doubt |= indexes.len() > MAX_CHECKPOINTS;
            for snapshot in indexes.iter().map(|index| (key.file.bucket, *index)) {
                let of_file = past
                    .entry(snapshot)
                    .or_default()
                    .entry(key.file)
                    .or_default();
                // Data from several blocks may have moved into this one, each with a reference of its own.
                let row = of_file.entry(block).or_insert(reference);
                (row.from, row.to) = (row.from.min(reference.from), row.to.max(reference.to));
                row.grown = row.grown.min(reference.grown);
            }
            finding
                .snapshots
                .add_reference(rows, &row, (key, reference), indexes)?;
        }
        findings.insert(block, finding);
    }
    Ok((findings, live, past))
}

fn read_snapshots(
    rows: &impl Rows,
    checkpoints: &Checkpoints,
    past: BTreeMap<Snapshot, Referrers>,
    findings: &mut Findings,
) {
    for (snapshot, referrers) in past {
        if let Err(error) = read_snapshot(rows, checkpoints, snapshot, referrers, findings) {
            tracing::warn!(%error, index = snapshot.1, "cannot read a snapshot: its blocks are compacted later");
            for finding in findings
                .values_mut()
                .filter(|it| it.snapshots.snapshots().contains(&snapshot))
            {
                (finding.is_in_doubt, finding.has_failed) = (true, true);
            }
        }
    }
}

fn read_live(rows: &impl Rows, referrers: Referrers, findings: &mut Findings) -> Result<()> {
    for (file, references) in referrers {
        let mut bytes: BTreeMap<BlockId, u64> = BTreeMap::new();
        if let Some(found) = locations::find_file(rows, file)? {
            visit_extents(
                rows,
                (file, &found.row),
                &references,
                |block, range, extent| {
                    let Some(finding) = findings.get_mut(&block) else {
                        return;
                    };
                    *bytes.entry(block).or_default() += extents::counted_bytes(extent);
                    finding.is_shared |= finding.mapped.overlaps(&extent.span());
                    finding.mapped.insert(extent.span());
                    finding.length = finding.length.max(range.end);
                    finding.needed.insert(range);
                    if finding.pieces.len() <= MAX_PIECES {
                        finding
                            .pieces
                            .extend(Piece::new(file, extent, &references[&block]));
                    }
                },
            )?;
        }
        for (block, reference) in references {
            if bytes.get(&block) != Some(&reference.bytes) {
                findings.entry(block).and_modify(|it| it.is_in_doubt = true);
            }
        }
    }
    for finding in findings.values_mut() {
        finding.live = finding.needed.bytes();
    }
    Ok(())
}

fn read_snapshot(
    rows: &impl Rows,
    checkpoints: &Checkpoints,
    (bucket, index): (BucketId, u64),
    mut referrers: Referrers,
    findings: &mut Findings,
) -> Result<()> {
    referrers.retain(|_, references| {
        references.keys().any(|block| {
            findings
                .get(block)
                .is_some_and(Finding::depends_on_snapshots)
        })
    });
    if referrers.is_empty() {
        return Ok(());
    }
    let snapshot = snapshots::at(rows, bucket, index)?;
    let checkpoint = checkpoints.open(&snapshot, rows)?;
    for (file, references) in referrers {
        let mut unseen: BTreeSet<BlockId> = references.keys().copied().collect();
        let found = locations::find_file_in(&checkpoint, VolumeId(snapshot.volume_id), file)?;
        let found = file_map::loans::row_in_use(&checkpoint, file, found)?;
        if let Some(row) = &found {
            visit_extents(
                &checkpoint,
                (file, row),
                &references,
                |block, range, extent| {
                    unseen.remove(&block);
                    let Some(finding) = findings.get_mut(&block) else {
                        return;
                    };
                    // An orphan in a checkpoint follows no move, so its bytes may be gone.
                    if finding.trimmed.overlaps(&range) {
                        finding.is_in_doubt = true;
                    } else {
                        finding.snapshots.add_row(&finding.row, file, row);
                        finding.snapshots.add_extent(file, extent);
                    }
                    finding.needed.insert(range);
                },
            )?;
        }
        for block in unseen {
            findings.entry(block).and_modify(|it| {
                let has_moved = found.is_some() && it.snapshots.add_absence(&it.row, file, index);
                it.is_in_doubt |= !has_moved;
            });
        }
    }
    Ok(())
}

/// Calls `visit` for each extent of the file in one of the referenced blocks.
pub fn visit_extents(
    rows: &impl Rows,
    (file, row): (FileId, &InodeRow),
    references: &BTreeMap<BlockId, BlockRefRow>,
    mut visit: impl FnMut(BlockId, Range<u64>, &Extent),
) -> Result<()> {
    let mut spans = RangeSet::default();
    references
        .values()
        .for_each(|reference| spans.insert(block_refs::span_of(reference)));
    for span in spans.iter() {
        let mut next = Some(span.start);
        while let Some(from) = next {
            let (page, more) = file_map::read_own(rows, file, row, from, span.end, PAGE)?;
            for extent in &page {
                if let Some((block, range)) = extents::in_block(extent)
                    && references.contains_key(&block)
                {
                    visit(block, range, extent);
                }
            }
            next = page.last().filter(|_| more).map(extents::end);
        }
    }
    Ok(())
}

impl Finding {
    /// Whether the extents of further snapshots can change the verdict.
    fn depends_on_snapshots(&self) -> bool {
        let is_all_live = self.live > 0 && self.live + self.row.trimmed >= self.length;
        let may_move = !is_all_live || self.snapshots.may_lack_copies(&self.row);
        self.may_shrink() || (!self.is_in_doubt && may_move)
    }

    /// Whether the block has bytes that are neither known to be needed nor trimmed.
    fn may_shrink(&self) -> bool {
        let unneeded: u64 = self
            .needed
            .gaps(self.length)
            .map(|gap| gap.end - gap.start)
            .sum();
        !self.is_in_doubt && unneeded > self.trimmed.bytes()
    }

    /// Returns the trimmed ranges, plus the longest dead ranges of at least `min` bytes.
    fn dead(&self, min: u64) -> RangeSet {
        let mut dead = self.trimmed.clone();
        if !self.may_shrink() {
            return dead;
        }
        let mut gaps: Vec<_> = self
            .needed
            .gaps(self.length)
            .filter(|gap| gap.end - gap.start >= min)
            .collect();
        gaps.sort_by_key(|gap| Reverse(gap.end - gap.start));
        for gap in gaps {
            if dead.iter().len() < MAX_TRIMMED || dead.overlaps(&gap) {
                dead.insert(gap);
            }
        }
        dead
    }

    /// Returns the extents of snapshots that need another redundancy, unless the conversion of live data takes them along.
    fn unconverted(&self) -> Vec<Piece> {
        // Only a repair is worth a second copy of bytes that live files keep here.
        let stays_shared =
            self.needed.bytes() == self.live && !self.snapshots.may_lack_copies(&self.row);
        if stays_shared || self.pieces.iter().any(|it| it.wanted.is_some()) {
            return Vec::new();
        }
        self.snapshots
            .pieces()
            .filter(|it| it.wanted.is_some())
            .collect()
    }

    fn decide(mut self, rows: &impl Rows, block: BlockId, is_thorough: bool) -> Result<Verdict> {
        let former = self.snapshots.snapshots();
        let released = if self.is_in_doubt {
            Vec::new()
        } else {
            self.snapshots.take_unread(rows)?
        };
        let snapshots = self.snapshots.snapshots();
        let has_snapshots = !snapshots.is_empty();
        let is_movable = !self.is_in_doubt
            && self.needed.bytes() > 0
            && self.pieces.len() <= MAX_PIECES
            && (!has_snapshots || self.snapshots.can_follow());
        let is_retry = self.row.urgency() == Urgency::Retry;
        let dead = self.dead(if is_movable && !is_retry {
            MIN_TRIM
        } else {
            WINDOW
        });
        let stored = self.length - block_usage::freed_by(&self.row, &dead, self.length);
        let needed = if self.is_in_doubt {
            stored
        } else {
            self.needed.bytes()
        };
        let fraction = match block_usage::scheme(&self.row) {
            _ if is_thorough => STEP,
            Some(_) => SPARSE_STRIPES,
            None => SPARSE,
        };
        let is_rewritten =
            is_movable && stored.saturating_sub(needed) >= (stored / fraction).max(MIN_GAIN);
        let pieces = if is_rewritten {
            self.pieces
                .drain(..)
                .chain(self.snapshots.pieces())
                .collect()
        } else if is_movable {
            self.unconverted()
        } else {
            Vec::new()
        };
        let pins = snapshots.iter().filter(|_| self.live < stored);
        let id = |&(bucket, index): &Snapshot| SnapshotId {
            bucket_id: bucket.0,
            index,
        };
        let survey = SurveyedBlock {
            container: block.container.0,
            local: block.local.0,
            seen: Some(self.row),
            length: self.length,
            unmeasured: self.is_unmeasured,
            // The dead bytes of a live window are garbage, although no trim frees them.
            needed: needed.saturating_sub(self.live - self.mapped.bytes()),
            pinned: if has_snapshots {
                needed.saturating_sub(self.live)
            } else {
                0
            },
            shared: self.is_shared || self.is_in_doubt || (self.row.shared && has_snapshots),
            dead: if dead == self.trimmed {
                Vec::new()
            } else {
                dead.to_proto()
            },
            snapshots: pins.map(id).collect(),
            unpinned: former.difference(&snapshots).map(id).collect(),
            // A block that outlives its rewrite has changed meanwhile.
            retry: !pieces.is_empty() || released.len() == MAX_RELEASED,
            released,
            failed: self.has_failed || self.is_unmeasured,
        };
        Ok(Verdict {
            survey,
            is_rewritten,
            kept: if is_rewritten || needed == 0 {
                needed
            } else {
                stored
            },
            pieces,
        })
    }
}
