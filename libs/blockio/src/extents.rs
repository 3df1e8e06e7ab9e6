//! Merges extents: later ones overwrite earlier ones, and contiguous ones are coalesced.

use std::collections::BTreeMap;

use ozone_proto::namespace::{Extent, extent::Source};

/// Disjoint extents by file offset.
#[derive(Debug, Default)]
pub struct Overlay {
    extents: BTreeMap<u64, Extent>,
}

impl Overlay {
    /// Inserts an extent, replacing the ranges that it overlaps.
    pub fn put(&mut self, extent: Extent) {
        if extent.length == 0 {
            return;
        }
        let (start, end) = (extent.file_offset, end_of(&extent));
        self.remove(start, end);
        let before = self.extents.range_mut(..start).next_back().map(|(_, e)| e);
        if !before.is_some_and(|before| before.try_merge(&extent)) {
            self.extents.insert(start, extent);
        }
    }

    /// Removes the file range `start..end`.
    pub fn remove(&mut self, start: u64, end: u64) {
        for under in self.take_overlapping(start, end) {
            for piece in [part(&under, 0, start), part(&under, end, u64::MAX)]
                .into_iter()
                .flatten()
            {
                self.extents.insert(piece.file_offset, piece);
            }
        }
    }

    /// Returns the number of extents.
    pub fn count(&self) -> usize {
        self.extents.len()
    }

    /// Returns the extents in file order, clipped to the range `start..end`.
    pub fn within(&self, start: u64, end: u64) -> impl Iterator<Item = Extent> {
        let before = self.extents.range(..start).next_back();
        let found = before.into_iter().chain(self.extents.range(start..end));
        found.filter_map(move |(_, extent)| part(extent, start, end))
    }

    /// Returns the extents in file order.
    pub fn into_extents(self) -> Vec<Extent> {
        debug_assert!(
            self.extents
                .values()
                .is_sorted_by(|a, b| end_of(a) <= b.file_offset),
            "extents overlap or are out of order"
        );
        self.extents.into_values().collect()
    }

    fn take_overlapping(&mut self, start: u64, end: u64) -> Vec<Extent> {
        let mut keys: Vec<u64> = self
            .extents
            .range(start..end)
            .map(|(key, _)| *key)
            .collect();
        let before = self.extents.range(..start).next_back();
        keys.extend(
            before
                .filter(|(_, e)| end_of(e) > start)
                .map(|(key, _)| *key),
        );
        keys.iter()
            .filter_map(|key| self.extents.remove(key))
            .collect()
    }
}

/// Returns the file offset after the last byte.
pub fn end_of(extent: &Extent) -> u64 {
    extent.file_offset.saturating_add(extent.length)
}

/// Clips ascending extents to the file range `from..to`.
pub fn parts(extents: &[Extent], from: u64, to: u64) -> Vec<Extent> {
    let first = extents.partition_point(|extent| end_of(extent) <= from);
    let overlapping = extents[first..]
        .iter()
        .take_while(|extent| extent.file_offset < to);
    overlapping
        .filter_map(|extent| part(extent, from, to))
        .collect()
}

/// Clips an extent to the file range `from..to`.
pub fn part(extent: &Extent, from: u64, to: u64) -> Option<Extent> {
    let start = extent.file_offset.max(from);
    let end = end_of(extent).min(to);
    if start >= end {
        return None;
    }
    let (skip, length) = (start - extent.file_offset, end - start);
    let mut source = extent.source.clone();
    match &mut source {
        Some(Source::Block(block)) => *block = block.advanced(skip),
        Some(Source::Inline(inline)) => {
            let (from, to) = (skip as usize, (skip + length) as usize);
            let held = inline.data.len();
            inline.data = inline.data.slice(from.min(held)..to.min(held));
            inline.offset += skip as u32;
            // The checksum covered the unclipped data.
            inline.crc32c = None;
        }
        None => {}
    }
    Some(Extent {
        file_offset: start,
        length,
        source,
    })
}

#[cfg(test)]
mod tests {
    use ozone_proto::namespace::BlockSource;

    use super::*;

    fn block(file_offset: u64, length: u64, local: u64, offset: u64) -> Extent {
        let source = BlockSource {
            container: 1,
            local,
            offset,
            bcsid: local,
            secret: None,
        };
        Extent {
            file_offset,
            length,
            source: Some(Source::Block(source)),
        }
    }

    #[test]
    fn an_overwrite_splits_the_earlier_extent() {
        let mut overlay = Overlay::default();
        overlay.put(block(0, 100, 1, 0));
        overlay.put(block(40, 20, 2, 0));
        let want = [
            block(0, 40, 1, 0),
            block(40, 20, 2, 0),
            block(60, 40, 1, 60),
        ];
        assert_eq!(overlay.into_extents(), want);
    }

    #[test]
    fn contiguous_extents_are_coalesced() {
        let mut overlay = Overlay::default();
        overlay.put(block(0, 10, 1, 0));
        overlay.put(block(10, 10, 1, 10));
        overlay.put(block(20, 10, 1, 30));
        assert_eq!(
            overlay.into_extents(),
            [block(0, 20, 1, 0), block(20, 10, 1, 30)]
        );
    }

    #[test]
    fn random_overwrites_match_a_flat_model() {
        let mut model = [0_u64; 64];
        let mut overlay = Overlay::default();
        let mut random = 12345_u64;
        for write in 1..200 {
            random = random
                .wrapping_mul(6364136223846793005)
                .wrapping_add(1442695040888963407);
            let start = (random >> 33) % 60;
            let length = 1 + (random >> 50) % (64 - start);
            overlay.put(block(start, length, write, 0));
            model[start as usize..(start + length) as usize].fill(write);
        }
        let mut seen = [0; 64];
        for extent in overlay.into_extents() {
            let Some(Source::Block(source)) = &extent.source else {
                unreachable!()
            };
            for at in extent.file_offset..end_of(&extent) {
                assert_eq!(seen[at as usize], 0, "overlap at {at}");
                seen[at as usize] = source.local;
            }
        }
        assert_eq!(seen, model);
    }
}
