//! Finds the present places of extents in the move log (docs/design/snapshots.md).
//!
//! A record only says that a copy was made. For example, a backup maps file F to block A. Conversion has since copied A
//! to B, and a rewrite has copied half of B to C. A is deleted, and that half of B is trimmed. The journal yields all
//! three places, and the datanodes tell which of them still has each byte.

mod holdings;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use ozone_common::ids::BlockId;
use ozone_kv::EncodeKey;
use ozone_model::RangeSet;
use ozone_om_schema::{BlockRefKey, FileId, PartKey};
use ozone_proto::ids::VolumeId;
use ozone_proto::namespace::extent::Source;
use ozone_proto::namespace::{
    BlockRefRow, BlockSource, Extent, FollowedMove, MoveRecord, MovedRange, MovedRanges,
    MultipartRow, Secret,
};
use prost::Message;

pub use self::holdings::Holdings;
use super::plan::Piece;
use super::snapshot_use::deciding_snapshots;
use super::survey::visit_extents;
use crate::error::{OmError, Result};
use crate::state::content::file_map::loans::row_in_use;
use crate::state::content::move_log::MAX_STEP;
use crate::state::content::{block_usage, extents, file_map};
use crate::state::namespace::{self, locations};
use crate::state::snapshots;
use crate::store::checkpoints::Checkpoints;
use crate::store::rows::Rows;
use crate::store::secrets::framing_of;
use crate::tables;

/// Returns the extents that files and snapshots have through `references` to one block. One range of a command serves a
/// file and all its snapshots, so the bytes that they have in common appear once. `rows` must be a consistent view.
/// `skip` gets the error of each unreadable snapshot.
///
/// Unlike a survey, this reads any number of checkpoints: the lost history may have deleted most, and then moved the block.
pub fn extents_of(
    rows: &impl Rows,
    checkpoints: &Checkpoints,
    references: &[(BlockRefKey, BlockRefRow)],
    mut skip: impl FnMut(OmError),
) -> Result<Vec<(FileId, Extent)>> {
    let (mut found, mut seen) = (Vec::new(), BTreeMap::<_, RangeSet>::new());
    let mut add = |file: FileId, extent: &Extent| {
        let piece = Piece::new(file, extent, &BlockRefRow::default());
        let (seen, end) = (
            seen.entry(piece.map(|it| it.mapping())).or_default(),
            extents::end(extent),
        );
        for gap in seen.gaps(end) {
            found.extend(extents::clip(extent, gap.start, gap.end).map(|part| (file, part)));
        }
        seen.insert(extent.file_offset..end);
    };
    let since = block_usage::totals(rows)?.since;
    // The deciding snapshots of a reference are consecutive, so a range keeps the memory small.
    let (mut past, mut spans) = (BTreeSet::new(), Vec::new());
    for (key, reference) in references {
        let (file, blocks) = (key.file, BTreeMap::from([(key.block, *reference)]));
        if key.birth.is_none()
            && let Some(live) = row_in_use(rows, file, locations::find_file(rows, file)?)?
        {
            visit_extents(rows, (file, &live), &blocks, |_, _, it| add(file, it))?;
        }
        let indexes = deciding_snapshots(rows, key, reference, since, None, usize::MAX)?;
        if let (Some(&first), Some(&last)) = (indexes.first(), indexes.last()) {
            spans.push(((file.bucket, first)..=(file.bucket, last), file, blocks));
        }
        past.extend(indexes.into_iter().map(|index| (file.bucket, index)));
    }
    for (bucket, index) in past {
        let snapshot = snapshots::at(rows, bucket, index)?;
        let read = checkpoints.open(&snapshot, rows).and_then(|checkpoint| {
            let readers = spans.iter().filter(|it| it.0.contains(&(bucket, index)));
            for &(_, file, ref blocks) in readers {
                let old = locations::find_file_in(&checkpoint, VolumeId(snapshot.volume_id), file)?;
                if let Some(old) = row_in_use(&checkpoint, file, old)? {
                    visit_extents(&checkpoint, (file, &old), blocks, |_, _, it| add(file, it))?;
                }
            }
            Ok(())
        });
        if let Err(error) = read {
            let name = &snapshot.name;
            skip(OmError::Storage(format!(
                "snapshot {name} is unreadable, so delete it if that lasts: {error}"
            )));
        }
    }
    Ok(found)
}

/// The records of the journal by their source. Their ranges stay encoded, which takes a fraction of the memory.
#[derive(Clone, Default)]
pub struct Moves(BTreeMap<BlockId, Vec<MoveRecord>>);

impl Moves {
    pub fn add(&mut self, record: MoveRecord) {
        let source = block_of(&record.source.unwrap_or_default());
        self.0
            .entry(source)
            .or_insert_with(|| Vec::with_capacity(1))
            .push(record);
    }

    pub fn sources(&self) -> impl Iterator<Item = BlockId> {
        self.0.keys().copied()
    }

    /// Finds all copies of the extents. Those from after the log index `since` are preferred to an intact original,
    /// whose deletion may be under way.
    pub fn trace(&self, originals: Vec<(FileId, Extent)>, since: u64) -> Traces {
        let (mut traces, mut decoded) = (Traces::default(), BTreeMap::new());
        for (file, original) in originals {
            let (mut places, mut seen, mut next) = (vec![(since, original)], BTreeSet::new(), 0);
            while let Some((_, extent)) = places.get(next).cloned() {
                next += 1;
                let block = block_of(&source_of(&extent));
                let departures = decoded
                    .entry(block)
                    .or_insert_with(|| self.departures(block));
                for (record, range) in departures.near(&extent) {
                    let target = record.target.unwrap_or_default();
                    if let Some(copy) = copy_of(&extent, range, &target)
                        && seen.insert((
                            block_of(&target),
                            copy.source_offset(),
                            copy.file_offset,
                            copy.length,
                        ))
                    {
                        traces
                            .targets
                            .insert(block_of(&target), (target, record.length));
                        places.push((record.index, copy));
                    }
                }
            }
            if places.len() > 1 {
                traces.extents.push(Trace { file, places });
            }
        }
        traces
    }

    /// Traces each part of an upload. The lost history may have completed it, and then moved its data.
    pub fn trace_parts(
        &self,
        rows: &impl Rows,
        upload: &MultipartRow,
        since: u64,
    ) -> Result<Vec<Traces>> {
        let bucket = namespace::bucket(rows, &upload.volume, &upload.bucket)?;
        let (root, mut found) = (namespace::bucket_root(&bucket), Vec::new());
        // `MAX_PARTS` bounds their number, and the size of a request the extents of each.
        let parts = PartKey::of_upload(&upload.upload_id);
        for (key, part) in tables::MULTIPART_PARTS.scan(rows, &parts, usize::MAX)? {
            let inode = part.inode.unwrap_or_default();
            let file = FileId::of(&root, &inode);
            let (mut map, _) = file_map::read(rows, file, &inode, 0, u64::MAX, usize::MAX)?;
            map.retain(|it| self.0.contains_key(&block_of(&source_of(it))));
            if !map.is_empty() {
                let mut traces = self.trace(map.into_iter().map(|it| (file, it)).collect(), since);
                traces.part = key.encode();
                found.push(traces);
            }
        }
        Ok(found)
    }

    fn departures(&self, block: BlockId) -> Departures<'_> {
        let mut ranges = Vec::new();
        for record in self.0.get(&block).into_iter().flatten() {
            let decoded = MovedRanges::decode(record.ranges.clone()).unwrap_or_default();
            ranges.extend(decoded.ranges.into_iter().map(|range| (record, range)));
        }
        ranges.sort_by_key(|(_, it)| it.old_offset);
        let lengths = ranges
            .iter()
            .map(|(_, it)| it.old_end.saturating_sub(it.old_offset));
        Departures {
            longest: lengths.max().unwrap_or(0),
            ranges,
        }
    }
}

/// The ranges that have left one block, in the order of their offsets.
struct Departures<'a> {
    ranges: Vec<(&'a MoveRecord, MovedRange)>,
    /// The stored length of the longest.
    longest: u64,
}

impl Departures<'_> {
    /// Returns at least the ranges that overlap `extent`, and none after it.
    fn near(&self, extent: &Extent) -> &[(&MoveRecord, MovedRange)] {
        let span = extent.span();
        let before = |offset: u64| {
            self.ranges
                .partition_point(|(_, it)| it.old_offset < offset)
        };
        &self.ranges[before(span.start.saturating_sub(self.longest))..before(span.end)]
    }
}

/// Returns the part of `extent` that `range` has copied, with its source in `target`.
fn copy_of(extent: &Extent, range: &MovedRange, target: &BlockSource) -> Option<Extent> {
    let (old, framing) = (source_of(extent), extent.framing());
    let stream = old.secret.map(framing_of).map(Secret::stream);
    if old.offset >= range.old_end || stream != range.old_framing.map(Secret::stream) {
        return None;
    }
    let skipped = framing.distance(range.old_offset, old.offset);
    let from = extent.file_offset + framing.distance(old.offset, range.old_offset);
    let part = extents::clip(
        extent,
        from,
        from.saturating_add(range.length.checked_sub(skipped)?),
    )?;
    let secret = if range.sealed_secret.is_empty() {
        None
    } else {
        Some(old.secret?.open_successor(&range.sealed_secret)?)
    };
    // A record has no file, so both count their offsets from the start of the range.
    let range = MovedRange {
        container: old.container,
        local: old.local,
        file_offset: 0,
        secret,
        ..range.clone()
    };
    let copy = file_map::moved(
        &Extent {
            file_offset: skipped,
            ..part
        },
        &range,
        target,
    )?;
    Some(Extent {
        file_offset: from,
        ..copy
    })
}

/// The extents that have copies.
#[derive(Default)]
pub struct Traces {
    extents: Vec<Trace>,
    /// The start and the length of each block with a copy.
    targets: BTreeMap<BlockId, (BlockSource, u64)>,
    /// The key of the part of an upload that has the extents. Empty for files.
    part: Vec<u8>,
}

impl Traces {
    /// Returns the blocks of all originals and copies.
    pub fn blocks(&self) -> BTreeSet<BlockId> {
        let places = self.extents.iter().flat_map(|it| &it.places);
        places.map(|(_, it)| block_of(&source_of(it))).collect()
    }

    /// Returns the commands that lead each byte to its best place. A byte without a readable place stays.
    pub fn commands(&self, holdings: &BTreeMap<BlockId, Holdings>) -> Vec<FollowedMove> {
        let (mut by_target, mut commands) = (BTreeMap::<_, Vec<_>>::new(), Vec::new());
        for trace in &self.extents {
            for place in trace.best_places(holdings) {
                if let Some(range) = trace.move_to(&place) {
                    by_target
                        .entry(block_of(&source_of(&place)))
                        .or_default()
                        .push(range);
                }
            }
        }
        for (block, mut ranges) in by_target {
            let (target, length) = self.targets[&block];
            ranges.sort_by_key(|it| (it.bucket_id, it.object_id, it.file_offset));
            commands.extend(ranges.chunks(MAX_STEP).map(|ranges| FollowedMove {
                target: Some(target),
                length,
                replication: Some(holdings[&block].policy().into()),
                ranges: ranges.to_vec(),
                part: self.part.clone().into(),
            }));
        }
        commands
    }
}

struct Trace {
    file: FileId,
    /// The original, and then the copies of its parts, each with its log index.
    places: Vec<(u64, Extent)>,
}

impl Trace {
    fn best_places(&self, holdings: &BTreeMap<BlockId, Holdings>) -> Vec<Extent> {
        let (mut stored, mut cuts) = (Vec::new(), BTreeSet::new());
        for (index, place) in &self.places {
            if let Some(held) = holdings.get(&block_of(&source_of(place))) {
                cuts.extend(held.cuts(place));
                stored.push((*index, place, held));
            }
        }
        let mut best = BTreeMap::<u64, (_, Extent)>::new();
        for (index, place, held) in stored {
            let within = cuts.range(place.file_offset..=extents::end(place));
            for (&from, &to) in within.clone().zip(within.skip(1)) {
                if let Some(part) = extents::clip(place, from, to)
                    && let Some(safety) = held.safety(&source_of(&part).stored(part.length))
                    && best
                        .get(&from)
                        .is_none_or(|(rank, _)| (safety, index) > *rank)
                {
                    best.insert(from, ((safety, index), part));
                }
            }
        }
        let mut map = Vec::new();
        for (_, part) in best.into_values() {
            extents::overlay(&mut map, part);
        }
        map
    }

    /// Returns the single move that replaces all between the original and `place`, or `None` if that is the original.
    fn move_to(&self, place: &Extent) -> Option<MovedRange> {
        let part = extents::clip(&self.places[0].1, place.file_offset, extents::end(place))?;
        let (old, new) = (source_of(&part), source_of(place));
        let keeps_key = new.secret == old.secret.map(|it| it.moved(old.offset, new.offset));
        (block_of(&old) != block_of(&new)).then(|| MovedRange {
            bucket_id: self.file.bucket.0,
            object_id: self.file.object.0,
            file_offset: part.file_offset,
            length: part.length,
            container: old.container,
            local: old.local,
            old_offset: old.offset,
            old_end: part.span().end,
            old_framing: old.secret.map(framing_of),
            new_offset: new.offset,
            secret: new.secret.filter(|_| !keeps_key),
            ..Default::default()
        })
    }
}

/// Inline data never moves, so it gets a block that does not exist.
fn source_of(extent: &Extent) -> BlockSource {
    match extent.source {
        Some(Source::Block(source)) => source,
        _ => BlockSource::default(),
    }
}

fn block_of(source: &BlockSource) -> BlockId {
    BlockId::new(source.container, source.local)
}
