//! The checksum of a range of a file, from those that the datanodes have stored.

use std::ops::Range;

use ozone_blockio::crc::append;
use ozone_common::checksum::crc32c;

use super::FileReader;
use super::extent_map::Piece;
use crate::Result;

/// A range with more pieces is read, which fetches them concurrently.
const MAX_PIECES: usize = 64;

impl FileReader {
    /// Returns the CRC-32C of a range of a file in a snapshot, whatever its blocks, redundancy and encryption are. It
    /// proves neither that the stored bytes are intact, nor that records which end in their own CRC-32C are equal.
    ///
    /// The range must fit in memory, because it may have to be read. Fails like [`read`](Self::read).
    pub async fn crc32c(&self, range: Range<u64>) -> Result<u32> {
        if let Some(sum) = self.composed_crc(range.clone()).await {
            return Ok(sum);
        }
        // A read also follows data that has moved.
        let length = range.end.saturating_sub(range.start) as usize;
        let pieces = self.read_pieces(range.start, length).await?;
        Ok(pieces
            .iter()
            .fold(0, |sum, it| append(sum, crc32c(it), it.len() as u64)))
    }

    async fn composed_crc(&self, range: Range<u64>) -> Option<u32> {
        let (blocks, pieces) = self.locate(range).await.ok()?;
        if pieces.len() > MAX_PIECES {
            return None;
        }
        let mut sum = 0;
        for piece in pieces {
            sum = match piece {
                // Zeros only shift the register, which is the inverse of the CRC.
                Piece::Hole(length) => !append(!sum, 0, length),
                Piece::Inline(data) => append(sum, crc32c(&data), data.len() as u64),
                Piece::Block(range) => append(sum, blocks.crc32c(&range).await.ok()?, range.length),
            };
        }
        Some(sum)
    }
}
