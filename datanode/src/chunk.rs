//! A chunk of a block: its position, and a CRC-32C for each checksum window.
//!
//! Chunks are self-describing, so any replica can verify that it has the data, and can serve any run of whole windows
//! with their checksums. A trimmed window is dead: it has no data, and is never verified or served.

use std::ops::Range;

use bytes::{BufMut, Bytes, BytesMut};
use ozone_common::checksum::crc32c;
use ozone_proto::hdds::datanode::{ChecksumData, ChecksumType, ChunkInfo, Result as Code};
use ozone_proto::scm::StoredChunk;

use crate::error::{OpError, OpResult};

/// Maximum chunk size in bytes.
pub const MAX_CHUNK: u64 = 32 << 20;
/// Minimum checksum window in bytes; bounds the checksum overhead.
pub const MIN_WINDOW: u32 = 512;

/// Metadata of a chunk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Chunk {
    /// Byte offset in the block.
    pub offset: u64,
    /// Length in bytes; never zero.
    pub len: u32,
    /// Bytes per checksum; the last window may be shorter.
    pub window: u32,
    /// Four big-endian bytes for each window.
    pub crcs: Bytes,
    /// One bit for each window, the lowest first, which is set if the window is dead. Empty if none is.
    pub dead: Bytes,
}

impl Chunk {
    /// Returns the exclusive end offset in the block.
    pub fn end(&self) -> u64 {
        self.offset + u64::from(self.len)
    }

    /// Validates and converts a chunk from a client.
    pub fn from_info(info: &ChunkInfo) -> OpResult<Self> {
        let checksums = &info.checksum_data;
        if checksums.r#type() != ChecksumType::Crc32c {
            let kind = checksums.r#type().as_str_name();
            let text = format!("checksum type is {kind}, this datanode stores CRC32C");
            return Err(OpError::new(Code::InvalidArgument, text));
        }
        if let Some(odd) = checksums.checksums.iter().find(|crc| crc.len() != 4) {
            let text = format!("a checksum has {} bytes, CRC32C has 4", odd.len());
            return Err(OpError::malformed(text));
        }
        let mut crcs = BytesMut::with_capacity(checksums.checksums.len() * 4);
        checksums
            .checksums
            .iter()
            .for_each(|crc| crcs.put_slice(crc));
        let len = u32::try_from(info.len).unwrap_or(u32::MAX);
        Self {
            offset: info.offset,
            len,
            window: checksums.bytes_per_checksum,
            crcs: crcs.freeze(),
            dead: Bytes::new(),
        }
        .validated()
    }

    /// Checks the invariants that all chunk handling relies on.
    fn validated(self) -> OpResult<Self> {
        let bad = |reason: String| {
            Err(OpError::malformed(format!(
                "chunk at {}: {reason}",
                self.offset
            )))
        };
        let len = u64::from(self.len);
        if len == 0 || len > MAX_CHUNK {
            return bad(format!("length {len} is not between 1 and {MAX_CHUNK}"));
        }
        // File offsets are signed.
        let end = self.offset.checked_add(len);
        if end.is_none_or(|end| i64::try_from(end).is_err()) {
            return bad("offset is out of range".to_owned());
        }
        if self.window < MIN_WINDOW {
            return bad(format!(
                "{} bytes per checksum, the minimum is {MIN_WINDOW}",
                self.window
            ));
        }
        let (have, windows) = (self.crcs.len(), self.windows());
        if have != windows * 4 {
            return bad(format!(
                "{have} bytes of checksums, expected {windows} checksums of 4 bytes"
            ));
        }
        if !self.dead.is_empty() && self.dead.len() != windows.div_ceil(8) {
            return bad(format!(
                "the map of dead windows does not fit {windows} windows"
            ));
        }
        Ok(self)
    }

    /// Converts to the wire format for clients.
    pub fn to_info(&self, local: i64) -> ChunkInfo {
        ChunkInfo {
            chunk_name: chunk_name(local, self.offset),
            offset: self.offset,
            len: u64::from(self.len),
            metadata: Vec::new(),
            checksum_data: self.checksums(0, self.windows()),
            stripe_checksum: None,
        }
    }

    /// Converts to the wire format used between datanodes.
    pub fn to_stored(&self) -> StoredChunk {
        StoredChunk {
            offset: self.offset,
            len: self.len,
            bytes_per_checksum: self.window,
            crcs: self.crcs.clone(),
            dead: self.dead.clone(),
        }
    }

    /// Validates and converts a chunk from another datanode.
    pub fn from_stored(stored: &StoredChunk) -> OpResult<Self> {
        Self {
            offset: stored.offset,
            len: stored.len,
            window: stored.bytes_per_checksum,
            crcs: stored.crcs.clone(),
            dead: stored.dead.clone(),
        }
        .validated()
    }

    /// Returns the number of checksum windows.
    pub fn windows(&self) -> usize {
        self.len.div_ceil(self.window.max(1)) as usize
    }

    /// Returns the index of the window that holds a byte of the block.
    pub fn window_at(&self, offset: u64) -> usize {
        ((offset - self.offset) / u64::from(self.window)) as usize
    }

    /// Returns the windows that overlap a range of the block.
    pub fn windows_over(&self, range: &Range<u64>) -> Range<usize> {
        let (start, end) = (range.start.max(self.offset), range.end.min(self.end()));
        if start < end {
            self.window_at(start)..self.window_at(end - 1) + 1
        } else {
            0..0
        }
    }

    /// Returns the range of the block that `windows` hold.
    pub fn span(&self, windows: Range<usize>) -> Range<u64> {
        let at = |index: usize| {
            self.end()
                .min(self.offset + index as u64 * u64::from(self.window))
        };
        at(windows.start)..at(windows.end)
    }

    fn is_dead(&self, window: usize) -> bool {
        self.dead
            .get(window / 8)
            .is_some_and(|bits| bits & (1 << (window % 8)) != 0)
    }

    /// Fails with `RANGE_TRIMMED` if a range of the block overlaps a dead window.
    pub fn check_live(&self, range: &Range<u64>) -> OpResult<()> {
        if self.dead.is_empty() || !self.windows_over(range).any(|window| self.is_dead(window)) {
            return Ok(());
        }
        let text = format!(
            "bytes within {range:?} of the block have been freed: fetch the file's extents again"
        );
        Err(OpError::new(Code::RangeTrimmed, text))
    }

    /// Marks the windows as dead that lie wholly inside one of the ascending `ranges`. Returns the newly dead bytes.
    pub fn trim(&mut self, ranges: &[Range<u64>]) -> u64 {
        let (mut dead, mut freed) = (self.dead.to_vec(), 0);
        dead.resize(self.windows().div_ceil(8), 0);
        let first = ranges.partition_point(|range| range.end <= self.offset);
        for range in ranges[first..]
            .iter()
            .take_while(|range| range.start < self.end())
        {
            for window in self.windows_over(range) {
                let span = self.span(window..window + 1);
                if range.start <= span.start && span.end <= range.end && !self.is_dead(window) {
                    dead[window / 8] |= 1 << (window % 8);
                    freed += span.end - span.start;
                }
            }
        }
        if freed > 0 {
            self.dead = dead.into();
        }
        freed
    }

    /// Returns the ranges of the block that this chunk still stores.
    pub fn live_ranges(&self) -> Vec<Range<u64>> {
        join(self.spans(false))
    }

    /// Returns the number of bytes in live windows.
    pub fn live_len(&self) -> u64 {
        self.spans(false).map(|span| span.end - span.start).sum()
    }

    fn spans(&self, dead: bool) -> impl Iterator<Item = Range<u64>> {
        let windows = (0..self.windows()).filter(move |window| self.is_dead(*window) == dead);
        windows.map(|window| self.span(window..window + 1))
    }

    /// Returns the checksums of the windows `from..to`.
    pub fn checksums(&self, from: usize, to: usize) -> ChecksumData {
        ChecksumData {
            r#type: ChecksumType::Crc32c.into(),
            bytes_per_checksum: self.window,
            checksums: (from..to)
                .map(|i| self.crcs.slice(i * 4..i * 4 + 4))
                .collect(),
        }
    }

    /// Verifies the length and the checksums of `data`.
    pub fn verify(&self, data: &[u8]) -> OpResult<()> {
        if data.len() != self.len as usize {
            let text = format!(
                "chunk length is {}, but its data has {} bytes",
                self.len,
                data.len()
            );
            return Err(OpError::new(Code::InvalidWriteSize, text));
        }
        self.verify_windows(0, data)
    }

    /// Verifies `data` against the checksums starting at window `first`.
    pub fn verify_windows(&self, first: usize, data: &[u8]) -> OpResult<()> {
        let checksums = self.crcs.as_chunks::<4>().0.iter().skip(first);
        for (index, (part, want)) in (first..).zip(data.chunks(self.window as usize).zip(checksums))
        {
            let have = crc32c(part).to_be_bytes();
            if have != *want && !self.is_dead(index) {
                let at = self.offset + index as u64 * u64::from(self.window);
                let text = format!(
                    "window at byte {at} of the block: checksum should be {want:02x?}, data has {have:02x?}"
                );
                return Err(OpError::new(Code::ChecksumMismatch, text));
            }
        }
        Ok(())
    }
}

/// Returns the name under which clients know the chunk that starts at `offset` of a block.
pub(crate) fn chunk_name(local: i64, offset: u64) -> String {
    format!("{local}_chunk_{offset}")
}

/// Returns the dead ranges of ascending chunks.
pub fn dead_ranges(chunks: &[Chunk]) -> Vec<Range<u64>> {
    join(chunks.iter().flat_map(|chunk| chunk.spans(true)))
}

/// Joins adjacent and overlapping ranges, whose starts must ascend.
pub(crate) fn join(ranges: impl Iterator<Item = Range<u64>>) -> Vec<Range<u64>> {
    let mut joined: Vec<Range<u64>> = Vec::new();
    for range in ranges {
        match joined.last_mut() {
            Some(last) if last.end >= range.start => last.end = last.end.max(range.end),
            _ => joined.push(range),
        }
    }
    joined
}

#[cfg(test)]
pub(crate) mod tests {
    use ozone_common::checksum::Checksums;

    use super::*;

    /// Builds the chunk metadata that a client would send for `data`.
    pub(crate) fn chunk_of(offset: u64, data: &[u8]) -> Chunk {
        let checksums = Checksums::compute(data, 1024);
        let crcs: Vec<u8> = checksums.to_be_bytes().concat();
        Chunk {
            offset,
            len: u32::try_from(data.len()).unwrap(),
            window: 1024,
            crcs: crcs.into(),
            dead: Bytes::new(),
        }
    }

    #[test]
    fn a_chunk_round_trips_through_both_wire_formats() {
        let chunk = chunk_of(4096, &[7; 2500]);
        assert_eq!(Chunk::from_info(&chunk.to_info(1)).unwrap(), chunk);
        assert_eq!(Chunk::from_stored(&chunk.to_stored()).unwrap(), chunk);
        assert_eq!(chunk.windows(), 3);
        assert_eq!(chunk.end(), 6596);
    }

    #[test]
    fn a_flipped_bit_and_a_missing_byte_are_detected() {
        let mut data = vec![1; 3000];
        let chunk = chunk_of(0, &data);
        chunk.verify(&data).unwrap();
        data[2100] ^= 4;
        let error = chunk.verify(&data).unwrap_err();
        assert_eq!(error.code, Code::ChecksumMismatch);
        assert!(error.message.contains("2048"), "{error}");
        assert_eq!(
            chunk.verify(&data[1..]).unwrap_err().code,
            Code::InvalidWriteSize
        );
    }

    #[test]
    fn invalid_chunks_are_rejected() {
        let good = chunk_of(0, &[1; 2000]).to_info(1);
        let refused = |change: &dyn Fn(&mut ChunkInfo)| {
            let mut info = good.clone();
            change(&mut info);
            Chunk::from_info(&info).unwrap_err().code
        };
        assert_eq!(refused(&|i| i.len = 0), Code::MalformedRequest);
        assert_eq!(refused(&|i| i.len = MAX_CHUNK + 1), Code::MalformedRequest);
        assert_eq!(refused(&|i| i.offset = u64::MAX), Code::MalformedRequest);
        assert_eq!(
            refused(&|i| i.checksum_data.bytes_per_checksum = 0),
            Code::MalformedRequest
        );
        assert_eq!(
            refused(&|i| drop(i.checksum_data.checksums.pop())),
            Code::MalformedRequest
        );
        assert_eq!(
            refused(&|i| i.checksum_data.checksums[0] = Bytes::from_static(b"abc")),
            Code::MalformedRequest
        );
        let none = |i: &mut ChunkInfo| i.checksum_data.r#type = ChecksumType::None.into();
        assert_eq!(refused(&none), Code::InvalidArgument);
    }

    #[test]
    fn peer_and_client_chunks_have_the_same_limits() {
        let good = chunk_of(0, &[1; 2000]).to_stored();
        let accepted = |change: &dyn Fn(&mut StoredChunk)| {
            let mut stored = good.clone();
            change(&mut stored);
            let one = |stored: &StoredChunk| Chunk::from_stored(stored).map(|chunk| chunk.end());
            let of_client = |stored: &StoredChunk| {
                let chunk = Chunk {
                    offset: stored.offset,
                    len: stored.len,
                    window: stored.bytes_per_checksum,
                    crcs: stored.crcs.clone(),
                    dead: stored.dead.clone(),
                };
                Chunk::from_info(&chunk.to_info(1)).map(|chunk| chunk.end())
            };
            let (one, other) = (one(&stored), of_client(&stored));
            assert_eq!(one.is_ok(), other.is_ok(), "{stored:?}");
            one.ok()
        };
        let last = i64::MAX as u64;
        assert_eq!(accepted(&|c| c.offset = last - 2000), Some(last));
        assert_eq!(accepted(&|c| c.offset = last - 1999), None);
        assert_eq!(accepted(&|c| c.offset = u64::MAX), None);
        assert_eq!(accepted(&|c| c.offset = u64::MAX - 1999), None);
        let sized = |len: u32, window: u32| {
            accepted(&move |c| {
                c.len = len;
                c.bytes_per_checksum = window;
                c.crcs = vec![0; len.div_ceil(window) as usize * 4].into();
            })
        };
        assert_eq!(sized(MAX_CHUNK as u32, 1 << 20), Some(MAX_CHUNK));
        assert_eq!(sized(MAX_CHUNK as u32 + 1, 1 << 20), None);
        assert_eq!(sized(u32::MAX, u32::MAX), None);
        assert_eq!(sized(512, MIN_WINDOW), Some(512));
        assert_eq!(sized(511, MIN_WINDOW - 1), None);
    }
}
