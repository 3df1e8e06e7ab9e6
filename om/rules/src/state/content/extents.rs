//! Pure functions on extent maps. [`crate::state::content::file_map`] stores the maps.
//!
//! Invariant: the extents of a map are sorted by file offset and do not overlap. Ranges without an extent read as
//! zeros.

use std::ops::Range;

use ozone_common::ids::BlockId;
use ozone_proto::namespace::{Extent, extent::Source};

/// End of an extent in the file, exclusive.
pub fn end(extent: &Extent) -> u64 {
    extent.file_offset.saturating_add(extent.length)
}

/// Returns the block of an extent and the range that its readers need there, or `None` for inline data.
pub fn in_block(extent: &Extent) -> Option<(BlockId, Range<u64>)> {
    let Some(Source::Block(block)) = &extent.source else {
        return None;
    };
    Some((
        BlockId::new(block.container, block.local),
        block.stored(extent.length),
    ))
}

/// Returns the bytes with which an extent counts in the references of its block: its content and its tags.
pub fn counted_bytes(extent: &Extent) -> u64 {
    let span = extent.span();
    span.end - span.start
}

/// Returns the bytes of the extent that the OM stores itself.
pub fn inline_length(extent: &Extent) -> u64 {
    match extent.source {
        Some(Source::Inline(_)) => extent.stored_length(),
        _ => 0,
    }
}

/// Counts the pairs of neighbours that a copy into one block would merge: plain ones, and those under one named key.
pub fn seams<'a>(map: impl IntoIterator<Item = &'a Extent, IntoIter: Clone>) -> usize {
    let can_merge = |a: &Extent, b: &Extent| match (a.secret(), b.secret()) {
        (None, None) => true,
        (Some(a), Some(b)) => a.named_key().is_some() && a.named_key() == b.named_key(),
        _ => false,
    };
    let map = map.into_iter();
    map.clone()
        .zip(map.skip(1))
        .filter(|&(a, b)| in_block(a).is_some() && in_block(b).is_some())
        .filter(|&(a, b)| end(a) == b.file_offset && can_merge(a, b))
        .count()
}

/// Returns whether the extents are sorted by file offset and do not overlap.
pub(crate) fn is_sorted_and_disjoint<'a>(map: impl IntoIterator<Item = &'a Extent>) -> bool {
    map.into_iter().is_sorted_by(|a, b| end(a) <= b.file_offset)
}

/// The part of `extent` that lies in `[from, to)`, or `None`.
pub fn clip(extent: &Extent, from: u64, to: u64) -> Option<Extent> {
    let start = extent.file_offset.max(from);
    let stop = end(extent).min(to);
    if start >= stop {
        return None;
    }
    let mut piece = extent.clone();
    let skipped = start - extent.file_offset;
    piece.file_offset = start;
    piece.length = stop - start;
    match &mut piece.source {
        Some(Source::Block(block)) => *block = block.advanced(skipped),
        // An inline value lies within one segment, so the offset fits into a `u32`.
        Some(Source::Inline(inline)) => {
            let offset = inline.framing().advance(inline.offset.into(), skipped);
            inline.offset = u32::try_from(offset).unwrap_or(u32::MAX);
        }
        None => {}
    }
    Some(piece)
}

/// Removes `[from, to)` from the map.
pub fn punch(map: &mut Vec<Extent>, from: u64, to: u64) {
    if from >= to {
        return;
    }
    let first = map.partition_point(|e| end(e) <= from);
    let last = map.partition_point(|e| e.file_offset < to);
    if first >= last {
        return;
    }
    let left = clip(&map[first], 0, from);
    let right = clip(&map[last - 1], to, u64::MAX);
    map.splice(first..last, left.into_iter().chain(right));
}

/// Inserts `new`, replacing the ranges that it overlaps.
pub fn overlay(map: &mut Vec<Extent>, new: Extent) {
    if new.length == 0 {
        return;
    }
    punch(map, new.file_offset, end(&new));
    let at = map.partition_point(|e| e.file_offset < new.file_offset);
    map.insert(at, new);
    // Merge with the right neighbour first, so that `at` stays valid.
    join(map, at);
    if at > 0 {
        join(map, at - 1);
    }
}

/// Merges the extent at `at` with its right neighbour, if possible.
fn join(map: &mut Vec<Extent>, at: usize) {
    if let Some([left, right]) = map.get_mut(at..at + 2)
        && left.try_merge(right)
    {
        map.remove(at + 1);
    }
}

/// Replaces the source of each extent for which `moved` returns one, and merges contiguous neighbours. Returns the
/// number of replaced sources.
pub fn replace_sources(map: &mut Vec<Extent>, moved: impl Fn(&Extent) -> Option<Source>) -> usize {
    let mut changed = 0;
    let old = std::mem::take(map);
    for mut extent in old {
        if let Some(source) = moved(&extent) {
            extent.source = Some(source);
            changed += 1;
        }
        if !map.last_mut().is_some_and(|last| last.try_merge(&extent)) {
            map.push(extent);
        }
    }
    changed
}

/// The pieces of the map that lie in `[from, to)`.
pub fn slice(map: &[Extent], from: u64, to: u64) -> Vec<Extent> {
    let first = map.partition_point(|e| end(e) <= from);
    map[first..]
        .iter()
        .map_while(|e| clip(e, from, to))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use ozone_proto::namespace::{BlockSource, InlineSource};
    use proptest::collection::vec;
    use proptest::prelude::*;

    fn block(file_offset: u64, length: u64, local: u64, offset: u64) -> Extent {
        let source = Source::Block(BlockSource {
            container: 1,
            local,
            offset,
            bcsid: 0,
            secret: None,
        });
        Extent {
            file_offset,
            length,
            source: Some(source),
        }
    }

    /// Returns the block and block offset for each byte of the file.
    fn paint(map: &[Extent], size: u64) -> Vec<Option<(u64, u64)>> {
        let mut bytes = vec![None; size as usize];
        for e in map {
            for i in 0..e.length {
                let at = &mut bytes[(e.file_offset + i) as usize];
                assert!(at.is_none(), "extents overlap");
                *at = match e.source.as_ref().unwrap() {
                    Source::Block(b) => Some((b.local, b.offset + i)),
                    Source::Inline(s) => Some((s.id + 1000, u64::from(s.offset) + i)),
                };
            }
        }
        bytes
    }

    #[test]
    fn sequential_appends_to_one_block_stay_one_extent() {
        let mut map = Vec::new();
        for i in 0..100 {
            overlay(&mut map, block(i * 10, 10, 7, i * 10));
        }
        assert_eq!(map, vec![block(0, 1000, 7, 0)]);
    }

    #[derive(Debug, Clone)]
    enum Content {
        Hole,
        Inline,
        Block { local: u64, offset: u64 },
    }

    fn content() -> impl Strategy<Value = Content> {
        prop_oneof![
            1 => Just(Content::Hole),
            1 => Just(Content::Inline),
            2 => (0..3u64, 0..1000u64).prop_map(|(local, offset)| Content::Block { local, offset }),
        ]
    }

    proptest! {
        #[test]
        fn random_overlays_and_punches_equal_a_byte_array(
            writes in vec((0..300u64, 1..100u64, content()), 0..100),
            from in 0..200u64,
            to in 200..400u64,
        ) {
            let mut map = Vec::new();
            let mut model = vec![None; 400];
            for (id, (file_offset, length, content)) in (0..).zip(writes) {
                let first = match content {
                    Content::Hole => {
                        punch(&mut map, file_offset, file_offset + length);
                        None
                    }
                    Content::Inline => {
                        let source = Some(Source::Inline(InlineSource { id, ..Default::default() }));
                        overlay(&mut map, Extent { file_offset, length, source });
                        Some((id + 1000, 0))
                    }
                    Content::Block { local, offset } => {
                        overlay(&mut map, block(file_offset, length, local, offset));
                        Some((local, offset))
                    }
                };
                for i in 0..length {
                    model[(file_offset + i) as usize] = first.map(|(source, at)| (source, at + i));
                }
                assert_eq!(paint(&map, 400), model);
                assert!(map.windows(2).all(|w| end(&w[0]) <= w[1].file_offset));
            }
            let cut = paint(&slice(&map, from, to), 400);
            for (i, byte) in cut.iter().enumerate() {
                let inside = (from..to).contains(&(i as u64));
                assert_eq!(*byte, if inside { model[i] } else { None });
            }
        }
    }
}
