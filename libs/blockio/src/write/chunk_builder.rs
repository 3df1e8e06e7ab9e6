//! Combines small writes into chunks.
//!
//! A chunk is contiguous in its block, not in the file. It can hold writes at any file offsets, which its runs record.

use bytes::Bytes;
use ozone_common::checksum::Checksums;
use ozone_common::checksum::crc32c;
use ozone_proto::hdds::datanode::{ChecksumData, ChecksumType};
use ozone_proto::namespace::{Extent, InlineSource, Secret, extent::Source};

use crate::buffers::{apply_secret, join};
use crate::extents::Overlay;

/// A contiguous byte range of the file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Run {
    pub(super) file_offset: u64,
    pub(super) length: u64,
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
    /// Decrypts `data` at offset 0, if it is encrypted.
    pub(super) secret: Option<Secret>,
}

/// Buffers writes for the next chunk.
#[derive(Debug, Default)]
pub(super) struct ChunkBuilder {
    parts: Vec<(u64, Bytes)>,
    length: usize,
    /// Encrypts the next chunk at offset 0.
    secret: Option<Secret>,
}

impl ChunkBuilder {
    /// With a `secret`, the chunks are encrypted with consecutive parts of its keystream.
    pub(super) fn new(secret: Option<Secret>) -> Self {
        Self {
            secret,
            ..Self::default()
        }
    }

    pub(super) fn ensure_encrypted(&mut self, draw: impl FnOnce() -> Secret) {
        self.secret.get_or_insert_with(draw);
    }

    pub(super) fn len(&self) -> usize {
        self.length
    }

    pub(super) fn is_empty(&self) -> bool {
        self.length == 0
    }

    pub(super) fn push(&mut self, file_offset: u64, data: Bytes) {
        self.length += data.len();
        self.parts.push((file_offset, data));
    }

    /// Drains the buffer into one chunk.
    pub(super) fn build(&mut self, seq: u64, bytes_per_checksum: u32) -> Chunk {
        let length = std::mem::take(&mut self.length);
        let parts = std::mem::take(&mut self.parts);
        let runs = runs(&parts);
        let mut data = join(parts.into_iter().map(|(_, data)| data), length);
        let secret = self.secret;
        if let Some(secret) = secret {
            data = apply_secret(&secret, 0, data);
            self.secret = Some(secret.moved(length as u64, 0));
        }
        debug_assert_eq!(
            runs.iter().map(|run| run.length).sum::<u64>(),
            data.len() as u64,
            "the runs do not cover the chunk"
        );
        let checksums = checksum_data(&data, bytes_per_checksum);
        Chunk {
            seq,
            runs,
            data,
            checksums,
            secret,
        }
    }

    /// Drains the buffer into inline extents.
    pub(super) fn take_inline(&mut self) -> Vec<Extent> {
        self.length = 0;
        inline_extents(std::mem::take(&mut self.parts))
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

fn runs(parts: &[(u64, Bytes)]) -> Vec<Run> {
    let mut runs: Vec<Run> = Vec::new();
    for (file_offset, data) in parts {
        let length = data.len() as u64;
        match runs.last_mut() {
            Some(last) if last.file_offset + last.length == *file_offset => last.length += length,
            _ => runs.push(Run {
                file_offset: *file_offset,
                length,
            }),
        }
    }
    runs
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
    use super::*;

    fn bytes(n: usize, fill: u8) -> Bytes {
        vec![fill; n].into()
    }

    #[test]
    fn no_two_chunks_share_a_part_of_the_keystream() {
        let secret = Secret::generate(|| 7);
        let mut builder = ChunkBuilder::new(Some(secret));
        let chunks = [1, 2].map(|seq| {
            builder.push(0, bytes(21, 0));
            builder.build(seq, 4).data
        });
        assert_eq!(chunks.concat(), apply_secret(&secret, 0, bytes(42, 0)));
    }

    #[test]
    fn adjacent_writes_become_one_run() {
        let mut builder = ChunkBuilder::default();
        builder.push(0, bytes(10, 1));
        builder.push(10, bytes(5, 2));
        builder.push(100, bytes(1, 3));
        let chunk = builder.build(1, 4);
        assert_eq!(chunk.data.len(), 16);
        let run = |file_offset, length| Run {
            file_offset,
            length,
        };
        assert_eq!(chunk.runs, [run(0, 15), run(100, 1)]);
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
