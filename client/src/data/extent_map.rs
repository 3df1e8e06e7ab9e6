//! A reader's cache of one contiguous range of a file's extent map.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use ozone_blockio::extents::{end_of, part};
use ozone_blockio::{BlockError, BlockRange, LocatedBlock};
use ozone_common::checksum::crc32c;
use ozone_proto::namespace::{Extent, GetExtentsResponse, extent::Source};

use crate::{ClientError, Result};

/// Above this many extents, the next page replaces the cache, unless the current read needs both.
const MAX_EXTENTS: usize = 16 << 10;

/// The source of a range of file bytes.
#[derive(Debug, Clone)]
pub(super) enum Piece {
    /// This many zeros.
    Hole(u64),
    Inline(Bytes),
    Block(BlockRange),
}

impl Piece {
    /// Returns the container, the block and the offset of stored bytes.
    pub(super) fn address(&self) -> Option<[u64; 3]> {
        let Self::Block(range) = self else {
            return None;
        };
        let block = range.location.source();
        Some([block.container, block.local, range.offset])
    }
}

/// Extents of one data version, complete within `cached`.
#[derive(Debug)]
pub(super) struct ExtentMap {
    cached: Range<u64>,
    extents: Vec<Extent>,
    /// By block, and by the file offset at which a page starts: a token may cover only the extents of its page.
    locations: BTreeMap<(u64, u64, u64), Result<Arc<LocatedBlock>, BlockError>>,
}

impl Default for ExtentMap {
    fn default() -> Self {
        Self {
            cached: 0..0,
            extents: Vec::new(),
            locations: BTreeMap::new(),
        }
    }
}

impl ExtentMap {
    pub(super) fn is_empty(&self) -> bool {
        self.cached.is_empty()
    }

    pub(super) fn covers(&self, range: &Range<u64>) -> bool {
        self.cached.start <= range.start && range.end <= self.cached.end
    }

    /// Returns the first uncached offset at or after `wanted`.
    pub(super) fn first_uncached(&self, wanted: u64) -> u64 {
        match self.cached.contains(&wanted) {
            true => self.cached.end,
            false => wanted,
        }
    }

    /// Adds the OM's response for the range `requested`, which was requested for a read at offset `wanted`.
    pub(super) fn add_page(
        &mut self,
        wanted: u64,
        requested: Range<u64>,
        response: GetExtentsResponse,
    ) -> Result<()> {
        let end = match (response.more, response.extents.last()) {
            (false, _) => requested.end,
            (true, Some(last)) => end_of(last).min(requested.end),
            (true, None) => {
                return Err(ClientError::protocol(
                    "OM",
                    "empty page of extents is marked as incomplete",
                ));
            }
        };
        if response.extents.iter().any(is_corrupt) {
            return Err(ClientError::protocol(
                "OM",
                "checksum mismatch in inline data",
            ));
        }
        if end <= requested.start {
            return Err(ClientError::protocol(
                "OM",
                "extents end before the requested offset",
            ));
        }
        let fits = self.cached.contains(&wanted) || self.extents.len() < MAX_EXTENTS;
        let contiguous = self.cached.end == requested.start && fits;
        if !contiguous {
            *self = Self::default();
            self.cached.start = requested.start;
        }
        // Clip extents that cross the border: the part before it is cached already or not needed.
        let border = requested.start;
        self.extents
            .extend(response.extents.iter().filter_map(|e| part(e, border, end)));
        self.cached.end = end;
        for location in &response.locations {
            // Only reads of this block fail. The rest of the file stays readable.
            self.locations.insert(
                (location.container, location.local, border),
                LocatedBlock::new(location).map(Arc::new),
            );
        }
        Ok(())
    }

    /// Returns the pieces of a cached range, in file order.
    pub(super) fn pieces(&self, range: Range<u64>) -> Result<Vec<Piece>> {
        debug_assert!(
            range.is_empty() || self.covers(&range),
            "the uncached range {range:?} would read as a hole"
        );
        let mut pieces = Vec::new();
        let mut at = range.start;
        let first = self
            .extents
            .partition_point(|extent| end_of(extent) <= range.start);
        for extent in &self.extents[first..] {
            let Some(extent) = part(extent, range.start, range.end) else {
                break;
            };
            if extent.file_offset > at {
                pieces.push(Piece::Hole(extent.file_offset - at));
            }
            at = end_of(&extent);
            pieces.push(self.piece(extent)?);
        }
        if at < range.end {
            pieces.push(Piece::Hole(range.end - at));
        }
        Ok(pieces)
    }

    fn piece(&self, extent: Extent) -> Result<Piece> {
        let length = extent.length;
        match extent.source {
            Some(Source::Inline(inline)) if inline.data.len() as u64 == length => {
                Ok(Piece::Inline(inline.data))
            }
            Some(Source::Block(block)) => {
                let name = || format!("block {}:{}", block.container, block.local);
                let mut pages = self.locations.range(
                    (block.container, block.local, 0)
                        ..=(block.container, block.local, extent.file_offset),
                );
                let location = pages.next_back().map(|(_, location)| location);
                let missing = || ClientError::unavailable(name(), "no replica is known");
                Ok(Piece::Block(BlockRange {
                    location: location.ok_or_else(missing)?.clone()?,
                    offset: block.offset,
                    length,
                    bcsid: block.bcsid,
                    secret: block.secret,
                }))
            }
            _ => Err(ClientError::protocol("OM", "extent has no valid source")),
        }
    }
}

/// Whether the extent's inline data fails its checksum.
fn is_corrupt(extent: &Extent) -> bool {
    match &extent.source {
        Some(Source::Inline(inline)) => {
            inline.crc32c.is_some_and(|crc| crc != crc32c(&inline.data))
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use ozone_proto::namespace::InlineSource;

    use super::*;

    fn inline(file_offset: u64, data: &'static [u8]) -> Extent {
        let source = InlineSource {
            id: 1,
            data: Bytes::from_static(data),
            crc32c: Some(crc32c(data)),
            ..Default::default()
        };
        Extent {
            file_offset,
            length: data.len() as u64,
            source: Some(Source::Inline(source)),
        }
    }

    fn text(pieces: &[Piece]) -> String {
        let show = |piece: &Piece| match piece {
            Piece::Hole(n) => ".".repeat(*n as usize),
            Piece::Inline(data) => String::from_utf8_lossy(data).into_owned(),
            Piece::Block(_) => "?".into(),
        };
        pieces.iter().map(show).collect()
    }

    #[test]
    fn gaps_between_extents_are_holes() {
        let mut map = ExtentMap::default();
        let extents = vec![inline(2, b"abcd"), inline(8, b"ef")];
        let response = GetExtentsResponse {
            extents,
            ..Default::default()
        };
        map.add_page(0, 0..12, response).unwrap();
        assert_eq!(text(&map.pieces(0..12).unwrap()), "..abcd..ef..");
        assert_eq!(text(&map.pieces(3..9).unwrap()), "bcd..e");
        assert!(!map.covers(&(0..13)));
    }

    #[test]
    fn each_page_extends_the_cached_range() {
        let mut map = ExtentMap::default();
        let page = |extents, more| GetExtentsResponse {
            extents,
            more,
            ..Default::default()
        };
        map.add_page(0, 0..12, page(vec![inline(0, b"abcd")], true))
            .unwrap();
        assert!(map.covers(&(0..4)) && !map.covers(&(0..5)));
        map.add_page(4, 4..12, page(vec![inline(8, b"ef")], false))
            .unwrap();
        assert_eq!(text(&map.pieces(0..12).unwrap()), "abcd....ef..");
    }

    #[test]
    fn truncated_inline_data_is_an_error() {
        let mut map = ExtentMap::default();
        let mut short = inline(0, b"abcd");
        short.length = 8;
        let response = GetExtentsResponse {
            extents: vec![short],
            ..Default::default()
        };
        map.add_page(0, 0..8, response).unwrap();
        assert!(map.pieces(0..8).is_err());
    }

    #[test]
    fn corrupt_inline_data_is_rejected() {
        let mut damaged = inline(0, b"sent");
        if let Some(Source::Inline(source)) = &mut damaged.source {
            source.data = Bytes::from_static(b"tens");
        }
        let response = GetExtentsResponse {
            extents: vec![damaged],
            ..Default::default()
        };
        assert!(ExtentMap::default().add_page(0, 0..4, response).is_err());
    }
}
