//! Combines small writes into chunks.
//!
//! A chunk is contiguous in its block, not in the file. It can hold writes at any file offsets, which its runs record.
//! With authenticated encryption, each run begins a window, so that unrelated writes never share one.

use std::ops::Range;

use bytes::Bytes;
use ozone_common::checksum::Checksums;
use ozone_common::checksum::crc32c;
use ozone_proto::encryption::{Suite, WINDOW};
use ozone_proto::hdds::datanode::{ChecksumData, ChecksumType};
use ozone_proto::namespace::{Extent, InlineSource, Secret, extent::Source};

use crate::buffers::join;
use crate::extents::Overlay;

/// A shorter write is copied, unless it begins a chunk. Each may be a slice that keeps a large network buffer alive.
const MIN_SHARED_BYTES: usize = 16 << 10;

/// A contiguous byte range of the file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Run {
    pub(super) file_offset: u64,
    pub(super) length: u64,
    /// Its start in the chunk.
    pub(super) offset: u64,
    /// Applies to the offsets of the chunk.
    pub(super) secret: Option<Secret>,
}

/// Data that is ready to be sent, with its checksums.
#[derive(Debug)]
pub(super) struct Chunk {
    /// Sequence number. Where chunks overlap in the file, the higher one wins.
    pub(super) seq: u64,
    /// The file ranges that `data` holds, in the order of `data`.
    pub(super) runs: Vec<Run>,
    pub(super) data: Bytes,
    pub(super) checksums: ChecksumData,
}

/// The key of one writer.
#[derive(Debug)]
struct Stream {
    secret: Secret,
    /// The first unused position. It only grows, so no nonce repeats.
    position: u64,
}

impl Stream {
    /// Appends a run of `length` bytes to `chunk`, and returns its secret.
    fn encrypt(&mut self, parts: &[Bytes], length: u64, chunk: &mut Vec<u8>) -> Secret {
        let secret = self.secret.for_run(
            Suite::Authenticated,
            self.position,
            chunk.len() as u64,
            length,
        );
        secret.encrypt(parts.iter().map(|part| &part[..]), chunk);
        self.position = secret.windows_end.next_multiple_of(WINDOW);
        secret
    }
}

/// Buffers writes for the next chunk.
#[derive(Debug, Default)]
pub(super) struct ChunkBuilder {
    parts: Vec<(u64, Bytes)>,
    length: usize,
    /// The length of the chunk, with its tags.
    stored: usize,
    /// The file range of the last run.
    last_run: Range<u64>,
    stream: Option<Stream>,
}

impl ChunkBuilder {
    /// Encrypts all further chunks.
    pub(super) fn ensure_encrypted(&mut self, draw: impl FnOnce() -> Secret) {
        if self.stream.is_none() {
            self.stream = Some(Stream {
                secret: draw(),
                position: 0,
            });
            for (file_offset, data) in self.take_parts() {
                self.push(file_offset, data);
            }
        }
    }

    pub(super) fn has_tags(&self) -> bool {
        self.stream.is_some()
    }

    /// Plain data has the lengths of [`Suite::Legacy`].
    fn suite(&self) -> Suite {
        self.stream
            .as_ref()
            .map_or(Suite::Legacy, |_| Suite::Authenticated)
    }

    /// Returns the length of the content.
    pub(super) fn len(&self) -> usize {
        self.length
    }

    pub(super) fn is_empty(&self) -> bool {
        self.length == 0
    }

    /// Returns the length of the run that a write at `file_offset` continues, and the stored bytes before that run.
    fn run_at(&self, file_offset: u64) -> (u64, u64) {
        let Range { start, end } = self.last_run;
        let run = if end == file_offset { end - start } else { 0 };
        (run, self.stored as u64 - self.suite().stored_length(run))
    }

    /// Returns the length of the chunk after a write of `length` bytes at `file_offset`.
    pub(super) fn stored_with(&self, file_offset: u64, length: usize) -> usize {
        let (run, before) = self.run_at(file_offset);
        (before + self.suite().stored_length(run + length as u64)) as usize
    }

    /// Returns how much content at `file_offset` still fits into a chunk of `limit` bytes.
    pub(super) fn room(&self, file_offset: u64, limit: usize) -> usize {
        let limit = match self.has_tags() {
            // A short window would end the extent.
            true => (limit as u64 / WINDOW).max(1) * WINDOW,
            false => limit as u64,
        };
        let (run, before) = self.run_at(file_offset);
        self.suite()
            .capacity(limit.saturating_sub(before))
            .saturating_sub(run) as usize
    }

    pub(super) fn push(&mut self, file_offset: u64, data: Bytes) {
        if data.is_empty() {
            return;
        }
        let (run, _) = self.run_at(file_offset);
        self.stored = self.stored_with(file_offset, data.len());
        self.last_run = file_offset - run..file_offset + data.len() as u64;
        self.length += data.len();
        let data = match data.len() < MIN_SHARED_BYTES && !self.parts.is_empty() {
            true => Bytes::copy_from_slice(&data),
            false => data,
        };
        self.parts.push((file_offset, data));
    }

    /// Drains the buffer into one chunk.
    pub(super) fn build(&mut self, seq: u64, bytes_per_checksum: u32) -> Chunk {
        let (stored, suite) = (self.stored, self.suite());
        let writes = adjacent(self.take_parts());
        let mut encrypted = Vec::with_capacity(self.stream.as_ref().map_or(0, |_| stored));
        let (mut runs, mut offset) = (Vec::new(), 0);
        for (file_offset, parts) in &writes {
            let length = parts.iter().map(|part| part.len() as u64).sum();
            let secret = self
                .stream
                .as_mut()
                .map(|it| it.encrypt(parts, length, &mut encrypted));
            runs.push(Run {
                file_offset: *file_offset,
                length,
                offset,
                secret,
            });
            offset += suite.stored_length(length);
        }
        let data = match self.stream {
            Some(_) => encrypted.into(),
            None => join(writes.into_iter().flat_map(|(_, parts)| parts), stored),
        };
        debug_assert_eq!(data.len(), stored, "the runs do not cover the chunk");
        let checksums = checksum_data(&data, bytes_per_checksum);
        Chunk {
            seq,
            runs,
            data,
            checksums,
        }
    }

    /// Drains the buffer into inline extents.
    pub(super) fn take_inline(&mut self) -> Vec<Extent> {
        inline_extents(self.take_parts())
    }

    fn take_parts(&mut self) -> Vec<(u64, Bytes)> {
        (self.length, self.stored, self.last_run) = (0, 0, 0..0);
        std::mem::take(&mut self.parts)
    }
}

/// Converts `(file offset, data)` pairs to inline extents. Later parts overwrite earlier ones.
pub fn inline_extents(parts: Vec<(u64, Bytes)>) -> Vec<Extent> {
    let mut overlay = Overlay::default();
    for run in adjacent(parts) {
        let length: usize = run.1.iter().map(Bytes::len).sum();
        let source = InlineSource {
            data: join(run.1, length),
            ..Default::default()
        };
        overlay.put(Extent {
            file_offset: run.0,
            length: length as u64,
            source: Some(Source::Inline(source)),
        });
    }
    let mut extents = overlay.into_extents();
    for extent in &mut extents {
        if let Some(Source::Inline(inline)) = &mut extent.source {
            inline.crc32c = Some(crc32c(&inline.data));
        }
    }
    extents
}

fn adjacent(parts: Vec<(u64, Bytes)>) -> Vec<(u64, Vec<Bytes>)> {
    let mut out: Vec<(u64, Vec<Bytes>)> = Vec::new();
    let mut end = 0;
    for (offset, data) in parts {
        let length = data.len() as u64;
        match out.last_mut() {
            Some((_, run)) if end == offset => run.push(data),
            _ => out.push((offset, vec![data])),
        }
        end = offset + length;
    }
    out
}

pub(super) fn checksum_data(data: &[u8], bytes_per_checksum: u32) -> ChecksumData {
    let checksums = Checksums::compute(data, bytes_per_checksum);
    let all: Bytes = checksums.to_be_bytes().concat().into();
    ChecksumData {
        r#type: ChecksumType::Crc32c.into(),
        bytes_per_checksum: checksums.bytes_per_checksum,
        checksums: (0..checksums.crcs.len())
            .map(|n| all.slice(n * 4..n * 4 + 4))
            .collect(),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    fn bytes(n: usize, fill: u8) -> Bytes {
        vec![fill; n].into()
    }

    #[test]
    fn appends_and_overwrites_never_repeat_a_part_of_the_keystream() {
        let (mut builder, mut seen) = (ChunkBuilder::default(), HashSet::new());
        for (file_offset, length) in [(0, 32), (32, 32), (0, 32), (0, 4080), (4080, 9600)] {
            builder.push(file_offset, bytes(length, 0));
            builder.ensure_encrypted(|| Secret::generate(|| 7));
            builder.push(1 << 20, bytes(length, 0));
            let chunk = builder.build(1, 4096).data;
            assert!(chunk.chunks(16).all(|it| seen.insert(it.to_vec())));
        }
    }

    #[test]
    fn adjacent_writes_become_one_run() {
        let mut builder = ChunkBuilder::default();
        builder.push(0, bytes(10, 1));
        builder.push(10, bytes(5, 2));
        builder.push(100, bytes(1, 3));
        let chunk = builder.build(1, 4);
        assert_eq!(chunk.data.len(), 16);
        let run = |file_offset, length, offset| Run {
            offset,
            secret: None,
            file_offset,
            length,
        };
        assert_eq!(chunk.runs, [run(0, 15, 0), run(100, 1, 15)]);
        assert_eq!(chunk.checksums.checksums.len(), 4);
        assert!(builder.is_empty());
    }

    #[test]
    fn a_single_write_is_not_copied() {
        let data = bytes(100, 7);
        let mut builder = ChunkBuilder::default();
        builder.push(5, data.clone());
        assert_eq!(builder.build(1, 0).data.as_ptr(), data.as_ptr());
    }

    #[test]
    fn a_short_slice_does_not_keep_its_buffer_alive() {
        let (mut builder, buffer) = (ChunkBuilder::default(), bytes(1 << 16, 7));
        builder.push(0, bytes(1, 7));
        builder.push(1, buffer.slice(..1));
        assert!(buffer.is_unique());
    }

    #[test]
    fn later_inline_bytes_win() {
        let mut builder = ChunkBuilder::default();
        builder.push(0, bytes(10, 1));
        builder.push(4, bytes(2, 2));
        let extents = builder.take_inline();
        let mut file = [0; 10];
        for extent in &extents {
            let Some(Source::Inline(inline)) = &extent.source else {
                unreachable!("{extent:?}")
            };
            let from = extent.file_offset as usize;
            file[from..from + extent.length as usize].copy_from_slice(&inline.data);
        }
        assert_eq!(extents.len(), 3);
        assert_eq!(file, [1, 1, 1, 1, 2, 2, 1, 1, 1, 1]);
    }
}
