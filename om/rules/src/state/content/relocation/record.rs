//! Applies a move to a file and its snapshots.
//!
//! Apply reads no checkpoint. It records each range for all snapshots that refer to the old block, whether or not they
//! have that range. A snapshot between the plan and the command is thus covered like any other.

use std::collections::BTreeMap;

use ozone_common::ids::BlockId;
use ozone_model::Redundancy;
use ozone_om_schema::{BlockRefKey, FileId, RelocationByBlockKey, RelocationKey, SnapshotBlockKey};
use ozone_proto::namespace::extent::Source;
use ozone_proto::namespace::{
    BlockRefRow, BlockSource, Extent, InodeRow, MovedRange, Relocation, RelocationRow, Urgency,
};

use super::{block_of, clip};
use crate::error::Result;
use crate::state::apply::Apply;
use crate::state::content::block_refs::Referrer;
use crate::state::content::file_map::{self, SEGMENT};
use crate::state::content::{block_refs, block_usage, conversion};
use crate::state::namespace::{ROW_VERSION, StoredInode, unlink};
use crate::state::{redundancy, snapshots};
use crate::tables;

/// The references of one file to one block that a move considers. A later survey moves the data of the others.
const MAX_REFERENCES: usize = 4096;

/// Redirects the `live` file and its snapshots to the copy of `ranges` in `target`. Without `live`, the snapshots stay in
/// the blocks that the live file refers to. A command must not move a byte of the file twice.
pub fn move_file(
    apply: &mut Apply<'_>,
    file: FileId,
    live: Option<StoredInode>,
    target: &BlockSource,
    ranges: &[MovedRange],
) -> Result<()> {
    let Some(StoredInode { slot, mut row }) = live else {
        return move_snapshots(apply, (file, None), target, ranges);
    };
    let referrer = unlink::referrer(apply, file, &slot)?;
    move_map(apply, (referrer, &mut row), target, ranges)?;
    apply.store_unchanged(&slot, &row)
}

/// Like [`move_file`], but does not store `row`.
pub(crate) fn move_map(
    apply: &mut Apply<'_>,
    (referrer, row): (Referrer, &mut InodeRow),
    target: &BlockSource,
    ranges: &[MovedRange],
) -> Result<()> {
    move_snapshots(apply, (referrer.file, Some(referrer.until)), target, ranges)?;
    file_map::redirect(apply, referrer, row, target, ranges)
}

fn move_snapshots(
    apply: &mut Apply<'_>,
    (file, until): (FileId, Option<u64>),
    target: &BlockSource,
    ranges: &[MovedRange],
) -> Result<()> {
    if snapshots::any(apply, file.bucket)? {
        let mut by_source = BTreeMap::<_, Vec<_>>::new();
        for range in ranges.iter().filter(|it| it.length > 0) {
            let source = BlockId::new(range.container, range.local);
            by_source.entry(source).or_default().push(range);
        }
        for (source, ranges) in by_source {
            let step = Move {
                file,
                source,
                target,
                ranges,
            };
            step.record(apply, until)?;
        }
    }
    Ok(())
}

/// Removes the relocations of a reference, and returns the number of their rows.
pub(in crate::state::content) fn forget(
    apply: &mut Apply<'_>,
    reference: &SnapshotBlockKey,
) -> Result<usize> {
    let file = FileId::new(reference.bucket, reference.object);
    let keys = RelocationByBlockKey::of_reference(reference.block, file, reference.birth);
    // The ranges of one rewritten block bound their number.
    let keys = tables::RELOCATION_BY_BLOCK.scan_keys(apply, &keys, usize::MAX)?;
    for key in &keys {
        let key = RelocationKey::new(file, key.segment, key.block, key.birth);
        store(apply, &key, Vec::new());
    }
    Ok(keys.len())
}

/// The ranges of one file that leave one block.
struct Move<'a> {
    file: FileId,
    source: BlockId,
    target: &'a BlockSource,
    ranges: Vec<&'a MovedRange>,
}

impl Move<'_> {
    /// `until` is that of the live file, if it follows the move.
    fn record(&self, apply: &mut Apply<'_>, until: Option<u64>) -> Result<()> {
        let references = self.references(apply, until)?;
        if references.is_empty() || self.loses_redundancy(apply)? {
            return Ok(());
        }
        let mut by_segment = BTreeMap::<_, Vec<_>>::new();
        for &range in &self.ranges {
            for segment in range.file_offset / SEGMENT..=(end_of(range) - 1) / SEGMENT {
                by_segment.entry(segment).or_default().push(range);
            }
        }
        for reference in references {
            let span = block_refs::span_of(&reference);
            let mut new = BlockRefRow {
                bytes: 0,
                from: u64::MAX,
                to: 0,
                wanted: None,
                ..reference
            };
            for (&segment, ranges) in by_segment.range(span.start / SEGMENT..=span.end / SEGMENT) {
                let key = RelocationKey::new(self.file, segment, self.source, reference.birth);
                let mut moved = if reference.snapshot == 0 {
                    let from = span.start.max(segment * SEGMENT);
                    let to = span.end.min((segment + 1) * SEGMENT);
                    let first_move = |range: &&MovedRange| {
                        let unmoved = in_place(range, reference.death, apply.index);
                        self.redirect(&clip(&unmoved, from, to)?, range)
                    };
                    ranges.iter().filter_map(first_move).collect()
                } else {
                    self.take_moved(apply, &key, ranges)?
                };
                if moved.is_empty() {
                    continue;
                }
                for relocation in &moved {
                    new.bytes += relocation.length;
                    new.from = new.from.min(relocation.file_offset);
                    new.to = new.to.max(relocation.file_offset + relocation.length);
                }
                let key = RelocationKey {
                    block: block_of(self.target),
                    ..key
                };
                moved.extend(load(apply, &key)?);
                store(apply, &key, moved);
            }
            if new.bytes > 0 {
                if !self.is_counted(apply, &reference)? {
                    new.bytes = 0;
                }
                block_refs::add_relocated(apply, block_of(self.target), self.file, new)?;
            }
        }
        block_usage::enqueue(apply, self.source, Urgency::Soon)
    }

    /// Whether reports count the bytes of a reference for its snapshots. Those of a live file count for that file.
    fn is_counted(&self, apply: &Apply<'_>, reference: &BlockRefRow) -> Result<bool> {
        if reference.snapshot == 0 {
            let live = BlockRefKey::new(self.source, self.file, None);
            return Ok(!tables::BLOCK_REF.contains(apply, &live)?);
        }
        let (FileId { bucket, object }, birth) = (self.file, reference.birth);
        let key = SnapshotBlockKey::new(bucket, reference.snapshot, birth, self.source, object);
        Ok(tables::SNAPSHOT_BLOCK
            .get(apply, &key)?
            .is_some_and(|it| it.bytes > 0))
    }

    /// Returns the references whose snapshots follow the move, each with its `death`.
    fn references(&self, apply: &Apply<'_>, until: Option<u64>) -> Result<Vec<BlockRefRow>> {
        let (keys, mut found) = (BlockRefKey::of_file(self.source, self.file), Vec::new());
        for (key, mut row) in tables::BLOCK_REF.scan(apply, &keys, MAX_REFERENCES)? {
            if key.birth.is_none() {
                // Surveys assume that a later snapshot reads no more of a block than an earlier one.
                let Some(until) = until else {
                    return Ok(Vec::new());
                };
                row.death = until;
            }
            // An unknown death precedes all snapshots.
            if snapshots::newest_before(apply, self.file.bucket, row.death)? > Some(row.birth)
                && !self.has_direct_reference(apply, row.birth)?
            {
                found.push(row);
            }
        }
        Ok(found)
    }

    /// Whether the command `birth` has also mapped the file to the target. The two references would have one key.
    fn has_direct_reference(&self, apply: &Apply<'_>, birth: u64) -> Result<bool> {
        for in_key in [None, Some(birth)] {
            let key = BlockRefKey::new(block_of(self.target), self.file, in_key);
            if tables::BLOCK_REF
                .get(apply, &key)?
                .is_some_and(|it| it.birth == birth && it.snapshot == 0)
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The change of a bucket to one copy must not expose its snapshots, which may be held, to the loss of one disk.
    /// A source without a recorded redundancy may have three copies.
    fn loses_redundancy(&self, apply: &Apply<'_>) -> Result<bool> {
        let of = |block| conversion::stored_as(apply, block).map(redundancy::named);
        Ok(of(block_of(self.target))? == Some(Redundancy::ONE)
            && of(self.source)? != Some(Redundancy::ONE))
    }

    /// Removes the parts of a row that `ranges` move, and returns them with their new target.
    fn take_moved(
        &self,
        apply: &mut Apply<'_>,
        key: &RelocationKey,
        ranges: &[&MovedRange],
    ) -> Result<Vec<Relocation>> {
        let (mut unchecked, mut kept, mut moved) = (load(apply, key)?, Vec::new(), Vec::new());
        while let Some(old) = unchecked.pop() {
            match ranges.iter().find_map(|range| self.redirect(&old, range)) {
                Some(part) => {
                    unchecked.extend(clip(&old, 0, part.file_offset));
                    unchecked.extend(clip(&old, part.file_offset + part.length, u64::MAX));
                    moved.push(part);
                }
                None => kept.push(old),
            }
        }
        if !moved.is_empty() {
            store(apply, key, kept);
        }
        Ok(moved)
    }

    /// Returns the part of `old` whose target `range` has moved, with the new one.
    fn redirect(&self, old: &Relocation, range: &MovedRange) -> Option<Relocation> {
        let part = clip(old, range.file_offset, end_of(range))?;
        let extent = Extent {
            file_offset: part.file_offset,
            length: part.length,
            source: part.target.map(Source::Block),
        };
        match file_map::moved(&extent, range, self.target)?.source? {
            Source::Block(target) => Some(Relocation {
                target: Some(target),
                ..part
            }),
            Source::Inline(_) => None,
        }
    }
}

/// Returns the relocation that leaves a range at its old source.
fn in_place(range: &MovedRange, until: u64, index: u64) -> Relocation {
    let origin = Some(BlockSource {
        container: range.container,
        local: range.local,
        offset: range.old_offset,
        bcsid: 0,
        secret: range.old_framing,
    });
    Relocation {
        file_offset: range.file_offset,
        length: range.length,
        origin,
        target: origin,
        until,
        index,
    }
}

fn end_of(range: &MovedRange) -> u64 {
    range.file_offset + range.length
}

fn load(apply: &Apply<'_>, key: &RelocationKey) -> Result<Vec<Relocation>> {
    Ok(tables::RELOCATION
        .get(apply, key)?
        .unwrap_or_default()
        .relocations)
}

fn store(apply: &mut Apply<'_>, key: &RelocationKey, relocations: Vec<Relocation>) {
    if relocations.is_empty() {
        apply.delete(tables::RELOCATION, key);
        apply.delete(tables::RELOCATION_BY_BLOCK, &key.by_block());
    } else {
        let row = RelocationRow {
            version: ROW_VERSION,
            relocations,
        };
        apply.put(tables::RELOCATION, key, &row);
        apply.put(tables::RELOCATION_BY_BLOCK, &key.by_block(), &());
    }
}
