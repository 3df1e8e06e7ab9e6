//! The uncommitted bytes of one file: a map from file offset to disjoint pieces, in which the last write wins.
//!
//! Adjacent writes are coalesced, so that tiny writes do not produce millions of pieces. A stream is copied into large
//! aligned pieces regardless of its write size. Each later becomes a chunk of a block, and is written to disk without
//! another copy.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use ozone_disk::aligned_copy;

/// Writes below this size are appended to the preceding piece, even if that needs a reallocation.
const SMALL_WRITE: usize = 64 << 10;
/// Maximum size to which a piece grows by reallocation.
const MAX_COALESCED: usize = 256 << 10;
/// A stream is assumed after a run of this length, or for a write of this size at a multiple of [`LONG_PIECE`].
const STREAM_THRESHOLD: usize = 256 << 10;
/// Capacity of a stream's pieces, in bytes.
pub(crate) const LONG_PIECE: usize = 4 << 20;

/// A file offset and the bytes at that offset.
pub(crate) type Piece = (u64, Bytes);

/// Contiguous pieces.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Run {
    /// File offset of the first byte.
    pub(crate) start: u64,
    pub(crate) length: usize,
    /// Whether the run continues the data that was taken last.
    pub(crate) continues_stream: bool,
    /// The offset that the first byte will have in its block.
    block_offset: u64,
}

impl Run {
    /// Returns the length of the longest prefix that ends at a multiple of `alignment` in the block.
    pub(crate) fn aligned_len(&self, alignment: usize) -> usize {
        let end = self.block_offset + self.length as u64;
        to_usize((end - end % alignment as u64).saturating_sub(self.block_offset))
    }
}

/// Disjoint pieces of a file, by offset.
#[derive(Debug, Default)]
pub(crate) struct DirtyMap {
    pieces: BTreeMap<u64, Bytes>,
    bytes: usize,
    /// The end offset of the data that was taken last, and the length of its run.
    stream: Option<(u64, usize)>,
}

impl DirtyMap {
    /// Returns an empty map.
    pub(crate) const fn new() -> Self {
        Self {
            pieces: BTreeMap::new(),
            bytes: 0,
            stream: None,
        }
    }

    /// Returns the total size of the pieces.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether the map has no pieces.
    pub(crate) fn is_empty(&self) -> bool {
        self.pieces.is_empty()
    }

    /// End of the last piece; 0 when there is none.
    pub(crate) fn end(&self) -> u64 {
        self.pieces
            .last_key_value()
            .map_or(0, |(start, data)| end_of(*start, data))
    }

    /// Inserts a copy of `data`. Returns the number of bytes that it replaced.
    pub(crate) fn copy_in(&mut self, offset: u64, data: &[u8]) -> usize {
        let replaced = self.remove_range(offset, offset + data.len() as u64);
        self.bytes += data.len();
        let joined = self.coalesce(offset, data);
        let (at, rest) = (offset + joined as u64, &data[joined..]);
        if !rest.is_empty() {
            // Requires alignment: otherwise each large random write would allocate a full-size piece.
            let begins = rest.len() >= STREAM_THRESHOLD && at.is_multiple_of(LONG_PIECE as u64);
            let long = begins || self.is_stream(at, rest.len());
            let capacity = if long { LONG_PIECE } else { 0 };
            self.pieces.insert(at, copy_of(rest, capacity));
        }
        self.assert_disjoint(offset, offset + data.len() as u64);
        replaced
    }

    /// Inserts `data` without copying. Returns the number of bytes that it replaced.
    pub(crate) fn insert_shared(&mut self, offset: u64, data: Bytes) -> usize {
        let end = end_of(offset, &data);
        let replaced = self.remove_range(offset, end);
        self.bytes += data.len();
        if !data.is_empty() {
            self.pieces.insert(offset, data);
        }
        self.assert_disjoint(offset, end);
        replaced
    }

    /// Whether all pieces form one run that follows the data that was taken last.
    pub(crate) fn only_continues_stream(&self) -> bool {
        self.pieces.first_key_value().is_none_or(|(start, _)| {
            self.stream.is_some_and(|(end, _)| end == *start)
                && self.end() - start == self.bytes as u64
        })
    }

    /// Whether a write extends a long run, buffered or already taken, and no piece follows it directly.
    fn is_stream(&self, offset: u64, length: usize) -> bool {
        let held = |before: u64| self.run_at(before, STREAM_THRESHOLD) >= STREAM_THRESHOLD;
        let taken = |(end, length)| end == offset && length >= STREAM_THRESHOLD;
        let last = !self.pieces.contains_key(&(offset + length as u64));
        last && (self.stream.is_some_and(taken) || offset.checked_sub(1).is_some_and(held))
    }

    /// Appends as much of a write as fits to the piece that ends at `offset`. Returns the number of bytes appended.
    fn coalesce(&mut self, offset: u64, data: &[u8]) -> usize {
        let Some((start, before)) = self.pieces.range_mut(..offset).next_back() else {
            return 0;
        };
        if end_of(*start, before) != offset {
            return 0;
        }
        let small = data.len() < SMALL_WRITE && before.len() + data.len() <= MAX_COALESCED;
        let (mut joined, capacity) = match std::mem::take(before).try_into_mut() {
            Ok(own) => {
                let capacity = own.capacity().min(LONG_PIECE).saturating_sub(own.len());
                (own, capacity)
            }
            Err(shared) if small => {
                let mut copy = BytesMut::with_capacity((shared.len() + data.len()) * 2);
                copy.extend_from_slice(&shared);
                (copy, 0)
            }
            Err(shared) => {
                *before = shared;
                return 0;
            }
        };
        let fits = if small {
            data.len()
        } else {
            capacity.min(data.len())
        };
        joined.extend_from_slice(&data[..fits]);
        *before = joined.freeze();
        fits
    }

    /// Removes `[from, to)`. Returns the number of bytes removed.
    pub(crate) fn remove_range(&mut self, from: u64, to: u64) -> usize {
        let before = self.bytes;
        if let Some((start, data)) = self.pieces.range_mut(..from).next_back() {
            let (start, end) = (*start, end_of(*start, data));
            if end > from {
                let tail = data.split_off(to_usize(from - start));
                self.bytes -= tail.len();
                if end > to {
                    let rest = tail.slice(to_usize(to - from)..);
                    self.bytes += rest.len();
                    self.pieces.insert(to, rest);
                }
            }
        }
        while let Some((start, data)) = self.pieces.range(from..to).next() {
            let (start, end) = (*start, end_of(*start, data));
            let Some(data) = self.pieces.remove(&start) else {
                break;
            };
            self.bytes -= data.len();
            if end > to {
                let rest = data.slice(to_usize(to - start)..);
                self.bytes += rest.len();
                self.pieces.insert(to, rest);
            }
        }
        before - self.bytes
    }

    /// Removes and returns all pieces, in order.
    pub(crate) fn take_all(&mut self) -> Vec<Piece> {
        self.take(0, |run| run.length)
    }

    /// Removes and returns a prefix of each run, whose length `part` chooses. The pieces will be stored consecutively
    /// in a block, starting at `block_offset`.
    pub(crate) fn take(
        &mut self,
        mut block_offset: u64,
        part: impl Fn(Run) -> usize,
    ) -> Vec<Piece> {
        let mut taken = Vec::new();
        let mut run: Vec<Piece> = Vec::new();
        for (start, data) in std::mem::take(&mut self.pieces) {
            if run.last().is_some_and(|(s, d)| end_of(*s, d) != start) {
                block_offset += self.split(&mut run, block_offset, &part, &mut taken);
            }
            run.push((start, data));
        }
        self.split(&mut run, block_offset, &part, &mut taken);
        self.bytes = self.pieces.values().map(Bytes::len).sum();
        assert!(
            taken.is_sorted_by(|(start, data), (next, _)| end_of(*start, data) <= *next),
            "taken pieces overlap or are out of order"
        );
        self.assert_disjoint(0, u64::MAX);
        taken
    }

    /// Moves a prefix of `run` to `taken` and reinserts the rest. Returns the length of the prefix.
    fn split(
        &mut self,
        run: &mut Vec<Piece>,
        block_offset: u64,
        part: &impl Fn(Run) -> usize,
        taken: &mut Vec<Piece>,
    ) -> u64 {
        let Some((start, _)) = run.first() else {
            return 0;
        };
        let whole = Run {
            start: *start,
            length: run.iter().map(|(_, data)| data.len()).sum(),
            continues_stream: self.stream.is_some_and(|(end, _)| end == *start),
            block_offset,
        };
        let end = whole.start + part(whole).min(whole.length) as u64;
        if end > whole.start {
            self.stream = Some((end, whole.length));
        }
        for (start, mut data) in run.drain(..) {
            if start >= end {
                self.pieces.insert(start, data);
                continue;
            }
            if end_of(start, &data) > end {
                let rest = data.split_off(to_usize(end - start));
                // Copies the rest into an unshared buffer, so that later writes can be appended to it.
                let capacity = if whole.length >= STREAM_THRESHOLD {
                    LONG_PIECE
                } else {
                    0
                };
                self.pieces.insert(end, copy_of(&rest, capacity));
            }
            taken.push((start, data));
        }
        end - whole.start
    }

    /// Length of the contiguous run around `offset`, counted no further than `limit`.
    pub(crate) fn run_at(&self, offset: u64, limit: usize) -> usize {
        let Some((start, data)) = self.pieces.range(..=offset).next_back() else {
            return 0;
        };
        if end_of(*start, data) <= offset {
            return 0;
        }
        let (mut first, mut last) = (*start, end_of(*start, data));
        for (start, data) in self.pieces.range(..first).rev() {
            if end_of(*start, data) != first || to_usize(last - first) >= limit {
                break;
            }
            first = *start;
        }
        for (start, data) in self.pieces.range(last..) {
            if *start != last || to_usize(last - first) >= limit {
                break;
            }
            last = end_of(*start, data);
        }
        to_usize(last - first)
    }

    /// Returns the pieces within `[from, to)`, in order.
    pub(crate) fn slices(&self, from: u64, to: u64) -> Vec<Piece> {
        let first = self
            .pieces
            .range(..=from)
            .next_back()
            .map_or(from, |(start, _)| *start);
        let mut found = Vec::new();
        for (start, data) in self.pieces.range(first..to) {
            let (low, high) = (from.max(*start), to.min(end_of(*start, data)));
            if low < high {
                found.push((
                    low,
                    data.slice(to_usize(low - start)..to_usize(high - start)),
                ));
            }
        }
        found
    }

    /// Returns all pieces, in order.
    pub(crate) fn all(&self) -> Vec<Piece> {
        self.pieces
            .iter()
            .map(|(start, data)| (*start, data.clone()))
            .collect()
    }

    /// Invariant: pieces are disjoint. Checks those that start in `from..=to`, and their predecessor.
    fn assert_disjoint(&self, from: u64, to: u64) {
        let pieces = || {
            let before = self.pieces.range(..from).next_back();
            before.into_iter().chain(self.pieces.range(from..=to))
        };
        debug_assert!(
            pieces().is_sorted_by(|(start, data), (next, _)| end_of(**start, data) <= **next),
            "dirty pieces overlap in {from}..{to}"
        );
        debug_assert_eq!(self.bytes == 0, self.is_empty(), "wrong dirty byte count");
    }
}

/// Copies `data`, into an aligned buffer of `capacity` bytes if that is larger.
fn copy_of(data: &[u8], capacity: usize) -> Bytes {
    match capacity > data.len() {
        true => aligned_copy(data, capacity),
        false => Bytes::copy_from_slice(data),
    }
}

fn end_of(start: u64, data: &Bytes) -> u64 {
    start + data.len() as u64
}

/// Converts a distance within in-memory buffers, which always fits.
fn to_usize(distance: u64) -> usize {
    usize::try_from(distance).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests;
