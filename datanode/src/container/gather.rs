//! Reads that concatenate parts of a block, for copies.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use ozone_proto::hdds::datanode::Result as Code;

use super::Container;
use super::read_ahead::ReadAhead;
use crate::chunk::Chunk;
use crate::error::{OpError, OpResult};

impl Container {
    /// Returns the verified bytes of `ranges`, and marks a chunk that it finds damaged. If the ranges ascend, each row
    /// and window is read once.
    pub fn read_ranges(&self, local: i64, bcsid: u64, ranges: &[Range<u64>]) -> OpResult<Bytes> {
        self.readable_block(local, bcsid)?;
        let end = ranges.iter().map(|range| range.end).max().unwrap_or(0);
        self.check_no_gap(local, end)?;
        let file = self.existing_file(local)?;
        let mut last_chunk: Option<Chunk> = None;
        let (mut span, mut windows, mut out) = (0..0, Vec::new(), Vec::new());
        for range in ranges {
            let mut at = range.start;
            while at < range.end {
                if !span.contains(&at) {
                    let chunk = match last_chunk
                        .take()
                        .filter(|it| (it.offset..it.end()).contains(&at))
                    {
                        Some(chunk) => chunk,
                        None => self.chunk_at(local, at)?,
                    };
                    span = chunk.span(chunk.windows_over(&(at..range.end)));
                    chunk.check_live(&span)?;
                    let read = self.read_windows(file.file(), local, &chunk, span.clone());
                    windows =
                        read.or_else(|error| self.check_chunk(local, &chunk).and(Err(error)))?;
                    last_chunk = Some(chunk);
                }
                let until = range.end.min(span.end);
                out.extend_from_slice(
                    &windows[(at - span.start) as usize..(until - span.start) as usize],
                );
                at = until;
            }
        }
        Ok(out.into())
    }

    /// Returns the verified bytes of the live windows of a chunk, even if it lies behind missing data.
    pub fn read_live(&self, local: i64, chunk: &Chunk) -> OpResult<Bytes> {
        self.volume.check_healthy()?;
        let (file, mut out) = (self.existing_file(local)?, Vec::new());
        for span in chunk.live_ranges() {
            let data = self.read_windows(file.file(), local, chunk, span)?;
            if out.is_empty() {
                out = data;
            } else {
                out.extend(data);
            }
        }
        Ok(out.into())
    }

    fn existing_file(&self, local: i64) -> OpResult<Arc<ReadAhead>> {
        self.open_for_read(local)?
            .ok_or_else(|| self.no_file_error(local, Code::NoSuchBlock))
    }

    fn chunk_at(&self, local: i64, offset: u64) -> OpResult<Chunk> {
        self.db()
            .chunks(self.id, local, offset, offset + 1)?
            .pop()
            .ok_or_else(|| {
                let text = format!(
                    "byte {offset} of block {}/{local} is not committed",
                    self.id
                );
                OpError::new(Code::BlockNotCommitted, text)
            })
    }
}
