//! A reader's cache of a file's extent map.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use ozone_blockio::extents::{end_of, part};
use ozone_blockio::{BlockError, BlockRange, LocatedBlock};
use ozone_common::checksum::crc32c;
use ozone_model::grants::bytes_of;
use ozone_proto::namespace::extent::Source;
use ozone_proto::namespace::{CommitRequest, Extent, GetExtentsResponse, WriteMode};

use crate::{ClientError, Result};

/// Above this many extents and holes, or bytes of inline data, the next page or commit replaces the cache. The part that the
/// current read needs stays.
const MAX_SPANS: usize = 32 << 10;
const MAX_INLINE_BYTES: usize = 16 << 20;
/// A commit with more extents in blocks drops the map. Each would cost a request when it is read.
const MAX_PATCHED_BLOCKS: usize = 64;

type Locations = BTreeMap<(u64, u64), Result<Arc<LocatedBlock>, BlockError>>;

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

/// An extent or a hole.
#[derive(Debug)]
struct Span {
    end: u64,
    /// An error fails only the reads of these bytes.
    piece: Result<Piece>,
}

impl Span {
    /// Returns `range` of a span that begins at `start`.
    fn part(&self, start: u64, range: Range<u64>) -> Self {
        let (skip, length) = (range.start - start, range.end - range.start);
        let piece = match &self.piece {
            Ok(Piece::Hole(_)) => Ok(Piece::Hole(length)),
            Ok(Piece::Inline(data)) => Ok(Piece::Inline(
                data.slice(skip as usize..(skip + length) as usize),
            )),
            Ok(Piece::Block(block)) => Ok(Piece::Block(block.part(skip, length))),
            Err(error) => Err(error.clone()),
        };
        Self {
            end: range.end,
            piece,
        }
    }
}

/// The bytes from some offset up to `end`, which are all stored or all part of a hole.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Run {
    /// The offset after the last byte. The next run may be of the same kind.
    pub end: u64,
    /// Whether no extent covers the bytes.
    pub is_hole: bool,
}

/// The known ranges of one data version.
#[derive(Debug, Default)]
pub(super) struct ExtentMap {
    /// By their first offset. They do not overlap.
    spans: BTreeMap<u64, Span>,
    /// Includes overwritten data, because a slice keeps its whole buffer in memory.
    inline_bytes: usize,
}

impl ExtentMap {
    pub(super) fn is_empty(&self) -> bool {
        self.spans.is_empty()
    }

    pub(super) fn covers(&self, range: &Range<u64>) -> bool {
        self.first_uncached(range) >= range.end
    }

    /// Returns the first uncached offset in `range`, or an offset at or after its end.
    pub(super) fn first_uncached(&self, range: &Range<u64>) -> u64 {
        let mut at = range.start;
        for (start, span) in self.overlapping(range) {
            if *start > at {
                break;
            }
            at = span.end;
        }
        at
    }

    /// Returns the first offset from `offset` on at which a cached extent or hole begins.
    pub(super) fn next_start(&self, offset: u64) -> Option<u64> {
        self.spans.range(offset..).next().map(|(start, _)| *start)
    }

    /// Returns the run that begins at `offset`, if that is cached.
    pub(super) fn run(&self, offset: u64) -> Option<Run> {
        let (_, span) = self.spans.range(..=offset).next_back()?;
        (span.end > offset).then_some(Run {
            end: span.end,
            is_hole: matches!(span.piece, Ok(Piece::Hole(_))),
        })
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
        self.make_room(wanted..requested.start);
        let located = response.locations.iter().map(|it| {
            let block = LocatedBlock::new(it).map(Arc::new);
            ((it.container, it.local), block)
        });
        // A token may cover only the extents of its page.
        let locations: Locations = located.collect();
        let mut at = requested.start;
        self.forget(at..end);
        for extent in &response.extents {
            let Some(extent) = part(extent, at, end) else {
                continue;
            };
            let range = extent.file_offset..end_of(&extent);
            self.insert_hole(at..range.start);
            at = range.end;
            self.insert(range, piece_of(extent, &locations));
        }
        self.insert_hole(at..end);
        Ok(())
    }

    /// Changes the map of a file of `size` bytes into that after `commit`. A range that it has written to a block becomes
    /// uncached, because only the OM has a token to read that.
    pub(super) fn patch(&mut self, commit: &CommitRequest, size: u64) {
        let is_block = |extent: &&Extent| matches!(extent.source, Some(Source::Block(_)));
        if commit.extents.iter().filter(is_block).count() > MAX_PATCHED_BLOCKS {
            *self = Self::default();
            return;
        }
        self.make_room(0..0);
        // A page reaches beyond the end if the file has shrunk during its request.
        self.forget(size..u64::MAX);
        for hole in &commit.holes {
            self.forget(bytes_of(*hole));
        }
        if matches!(commit.mode(), WriteMode::Append | WriteMode::AppendPart) {
            // Their offsets count from the end of the file.
            return;
        }
        for extent in &commit.extents {
            let range = extent.file_offset..end_of(extent);
            self.forget(range.clone());
            if let Some(Source::Inline(inline)) = &extent.source
                && inline.offset == 0
                && inline.data.len() as u64 == extent.length
            {
                // A slice would keep a whole write buffer in memory.
                let data = Bytes::copy_from_slice(&inline.data);
                self.insert(range, Ok(Piece::Inline(data)));
            }
        }
    }

    /// Returns the pieces of a cached range, in file order.
    pub(super) fn pieces(&self, range: Range<u64>) -> Result<Vec<Piece>> {
        debug_assert!(self.covers(&range), "the range {range:?} is not cached");
        let clipped = |(start, span): (&u64, &Span)| {
            let within = range.start.max(*start)..range.end.min(span.end);
            span.part(*start, within).piece
        };
        self.overlapping(&range).map(clipped).collect()
    }

    fn overlapping(&self, range: &Range<u64>) -> impl Iterator<Item = (&u64, &Span)> + use<'_> {
        let before = self.spans.range(..range.start).next_back();
        let reaching = before.filter(|(_, span)| span.end > range.start && !range.is_empty());
        let inside = self.spans.range(range.start..range.end.max(range.start));
        reaching.into_iter().chain(inside)
    }

    /// The range must be uncached.
    fn insert(&mut self, range: Range<u64>, piece: Result<Piece>) {
        if let Ok(Piece::Inline(data)) = &piece {
            self.inline_bytes += data.len();
        }
        if !range.is_empty() {
            let end = range.end;
            self.spans.insert(range.start, Span { end, piece });
        }
    }

    fn insert_hole(&mut self, range: Range<u64>) {
        let hole = Piece::Hole(range.end - range.start);
        self.insert(range, Ok(hole));
    }

    fn forget(&mut self, range: Range<u64>) {
        let starts: Vec<u64> = self.overlapping(&range).map(|(start, _)| *start).collect();
        for start in starts {
            let Some(span) = self.spans.remove(&start) else {
                continue;
            };
            for rest in [start..range.start, range.end..span.end] {
                if !rest.is_empty() {
                    self.spans.insert(rest.start, span.part(start, rest));
                }
            }
        }
    }

    /// Drops all but `needed` from a full cache.
    fn make_room(&mut self, needed: Range<u64>) {
        if self.spans.len() >= MAX_SPANS || self.inline_bytes >= MAX_INLINE_BYTES {
            self.spans.retain(|start, span| {
                !needed.is_empty() && *start < needed.end && needed.start < span.end
            });
            self.inline_bytes = 0;
        }
    }
}

fn piece_of(extent: Extent, locations: &Locations) -> Result<Piece> {
    let length = extent.length;
    match extent.source {
        Some(Source::Inline(inline)) if inline.data.len() as u64 == length => {
            Ok(Piece::Inline(inline.data))
        }
        Some(Source::Block(block)) => {
            let name = || format!("block {}:{}", block.container, block.local);
            let location = locations.get(&(block.container, block.local));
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
    use ozone_proto::namespace::{BlockSource, ByteRange, InlineSource};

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

    fn map_of(size: u64, extents: Vec<Extent>) -> ExtentMap {
        let (mut map, page) = (ExtentMap::default(), GetExtentsResponse::default());
        let page = GetExtentsResponse { extents, ..page };
        map.add_page(0, 0..size, page).unwrap();
        map
    }

    #[test]
    fn a_commit_replaces_only_its_own_ranges() {
        let mut map = map_of(12, vec![inline(0, b"abcdefgh")]);
        let block = Extent {
            file_offset: 4,
            length: 1,
            source: Some(Source::Block(BlockSource::default())),
        };
        let commit = CommitRequest {
            extents: vec![inline(1, b"XY"), block, inline(9, b"Z"), inline(14, b"!")],
            holes: vec![ByteRange {
                offset: 6,
                length: 1,
            }],
            ..Default::default()
        };
        map.patch(&commit, 12);
        assert_eq!(text(&map.pieces(0..4).unwrap()), "aXYd");
        assert_eq!(text(&map.pieces(7..12).unwrap()), "h.Z..");
        let uncached = (0..15).filter(|at| map.run(*at).is_none());
        assert_eq!(Vec::from_iter(uncached), [4, 6, 12, 13]);
    }

    #[test]
    fn an_append_changes_no_earlier_byte_and_ends_a_hole_beyond_the_end() {
        let mut map = map_of(8, vec![inline(0, b"abcd")]);
        let commit = CommitRequest {
            extents: vec![inline(0, b"ef")],
            mode: WriteMode::Append.into(),
            ..Default::default()
        };
        map.patch(&commit, 4);
        assert_eq!(text(&map.pieces(0..4).unwrap()), "abcd");
        assert_eq!(map.first_uncached(&(0..8)), 4);
    }

    #[test]
    fn commits_without_a_read_keep_the_map_within_its_bound() {
        let mut map = ExtentMap::default();
        for offset in 0..2 * MAX_SPANS as u64 {
            let commit = CommitRequest {
                extents: vec![inline(offset, b"x")],
                ..Default::default()
            };
            map.patch(&commit, offset);
            assert!(map.spans.len() <= MAX_SPANS);
        }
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
