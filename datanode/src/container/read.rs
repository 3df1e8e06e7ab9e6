//! The read path of a container. Clients see only committed data.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use ozone_disk::DiskFile;
use ozone_proto::hdds::datanode::{ChecksumData, Result as Code};

use super::Container;
use super::read_ahead::ReadAhead;
use crate::chunk::{Chunk, MAX_CHUNK};
use crate::error::{OpError, OpResult};
use crate::rows::BlockRow;

/// Consecutive checksum windows of one chunk that are read together.
#[derive(Debug, Clone)]
struct Run {
    chunk: Chunk,
    first: usize,
    end: usize,
}

impl Run {
    /// Returns the start and end offsets in the block.
    fn range(&self) -> (u64, u64) {
        let span = self.chunk.span(self.first..self.end);
        (span.start, span.end)
    }
}

/// The disk reads needed to serve a byte range.
#[derive(Debug)]
pub struct ReadPlan {
    file: Option<Arc<ReadAhead>>,
    local: i64,
    runs: Vec<Run>,
}

/// Block data with its checksums.
#[derive(Debug, Clone)]
pub struct Piece {
    /// Offset of `data` in the block.
    pub offset: u64,
    /// Whole checksum windows.
    pub data: Bytes,
    /// One checksum for each window of `data`.
    pub checksums: ChecksumData,
}

impl Container {
    /// Returns the path of a block's file.
    pub fn block_path(&self, local: i64) -> std::path::PathBuf {
        self.layout.path(local)
    }

    /// Returns the row of a committed block. Fails if the replica or the block is older than `bcsid`; 0 accepts any
    /// commit.
    pub fn readable_block(&self, local: i64, bcsid: u64) -> OpResult<BlockRow> {
        self.check_readable()?;
        let newest = self.counters().bcsid;
        if bcsid > newest {
            let text = format!(
                "container {} is at commit {newest}, requested {bcsid}",
                self.id
            );
            return Err(OpError::new(Code::UnknownBcsid, text));
        }
        let Some(row) = self.block(local)? else {
            let text = format!("block {}/{local} does not exist", self.id);
            return Err(OpError::new(Code::NoSuchBlock, text));
        };
        if row.bcsid < bcsid {
            let text = format!(
                "block {}/{local} is at commit {}, requested {bcsid}",
                self.id, row.bcsid
            );
            return Err(OpError::new(Code::BcsidMismatch, text));
        }
        Ok(row)
    }

    /// Returns all committed chunks of a block, in order.
    pub fn chunks(&self, local: i64) -> OpResult<Vec<Chunk>> {
        self.chunks_over(local, 0..u64::MAX)
    }

    /// Returns the committed chunks that overlap a range of a block, in order.
    pub fn chunks_over(&self, local: i64, range: Range<u64>) -> OpResult<Vec<Chunk>> {
        self.db().chunks(self.id, local, range.start, range.end)
    }

    /// Returns `len` verified bytes at `offset` of a block. A range within one chunk is not copied.
    pub fn read_range(&self, local: i64, bcsid: u64, (offset, len): (u64, u64)) -> OpResult<Bytes> {
        let row = self.readable_block(local, bcsid)?;
        let plan = self.plan_read(local, row, (offset, Some(len)), MAX_CHUNK)?;
        let mut pieces = Vec::with_capacity(plan.len());
        for index in 0..plan.len() {
            let piece = plan.read(self, index)?;
            let within = |at: u64| {
                piece
                    .data
                    .len()
                    .min(at.saturating_sub(piece.offset) as usize)
            };
            pieces.push(piece.data.slice(within(offset)..within(offset + len)));
        }
        Ok(ozone_blockio::join(pieces, len as usize))
    }

    /// Plans a read of `range` (offset and length; `None` reads to the end) in pieces of up to about `piece` bytes.
    /// Fails if part of the range is uncommitted, trimmed or missing.
    pub fn plan_read(
        &self,
        local: i64,
        row: BlockRow,
        range: (u64, Option<u64>),
        piece: u64,
    ) -> OpResult<ReadPlan> {
        let (offset, len) = range;
        let end = len.map_or(Some(row.size.max(offset)), |len| offset.checked_add(len));
        let Some(end) = end.filter(|end| *end <= row.size) else {
            let text = format!(
                "block {}/{local} has {} committed bytes, requested length {:?} at offset {offset}",
                self.id, row.size, len
            );
            return Err(OpError::new(Code::BlockNotCommitted, text));
        };
        self.check_no_gap(local, end)?;
        if offset == end {
            return Ok(ReadPlan {
                file: None,
                local,
                runs: Vec::new(),
            });
        }
        let mut runs = Vec::new();
        let mut at = offset;
        for chunk in self.db().chunks(self.id, local, offset, end)? {
            if chunk.offset > at {
                break;
            }
            chunk.check_live(&(at..end))?;
            add_runs(&mut runs, &chunk, (at, end), piece);
            at = chunk.end();
        }
        if at < end {
            let text = format!("block {}/{local}: no chunk holds byte {at}", self.id);
            return Err(OpError::new(Code::UnableToFindChunk, text));
        }
        let file = self.open_for_read(local)?;
        if file.is_none() {
            return Err(self.no_file_error(local, Code::UnableToFindChunk));
        }
        Ok(ReadPlan { file, local, runs })
    }
}

/// Adds the windows of `chunk` that overlap `range`.
fn add_runs(runs: &mut Vec<Run>, chunk: &Chunk, range: (u64, u64), piece: u64) {
    let window = u64::from(chunk.window);
    let per_run = usize::try_from(piece / window).unwrap_or(usize::MAX).max(1);
    let Range {
        start: mut first,
        end: last,
    } = chunk.windows_over(&(range.0..range.1));
    while first < last {
        let end = first.saturating_add(per_run).min(last);
        runs.push(Run {
            chunk: chunk.clone(),
            first,
            end,
        });
        first = end;
    }
}

impl ReadPlan {
    /// Returns the number of pieces.
    pub fn len(&self) -> usize {
        self.runs.len()
    }

    pub fn is_empty(&self) -> bool {
        self.runs.is_empty()
    }

    /// Returns the bytes of piece `index`.
    pub(crate) fn piece_len(&self, index: usize) -> u64 {
        let (start, end) = self.runs.get(index).map_or((0, 0), Run::range);
        end - start
    }

    /// Returns the bytes of memory that the plan takes.
    pub(crate) fn footprint(&self) -> usize {
        let chunks = self.runs.chunk_by(|a, b| a.chunk.offset == b.chunk.offset);
        let checksums: usize = chunks.map(|runs| runs[0].chunk.crcs.len()).sum();
        self.runs.capacity() * size_of::<Run>() + checksums
    }

    /// Returns the chunk that contains piece `index`.
    pub fn chunk(&self, index: usize) -> Option<&Chunk> {
        self.runs.get(index).map(|run| &run.chunk)
    }

    /// Prefetches a piece for a short-circuit reader. Returns its length, and the piece without data.
    pub fn prefetch(&self, index: usize) -> OpResult<(u64, Piece)> {
        let (run, file) = self.piece(index)?;
        let (offset, end) = run.range();
        file.prefetch(offset, end);
        let piece = Piece {
            offset,
            data: Bytes::new(),
            checksums: run.chunk.checksums(run.first, run.end),
        };
        Ok((end - offset, piece))
    }

    fn piece(&self, index: usize) -> OpResult<(&Run, &ReadAhead)> {
        match (self.runs.get(index), &self.file) {
            (Some(run), Some(file)) => Ok((run, file)),
            _ => Err(OpError::internal(format!("read plan has no piece {index}"))),
        }
    }

    /// Reads and verifies a piece. `container` must be the container that created the plan. Fails on lost or corrupt
    /// data.
    pub fn read(&self, container: &Container, index: usize) -> OpResult<Piece> {
        let (run, file) = self.piece(index)?;
        let (offset, end) = run.range();
        file.prefetch(offset, end);
        let data = container.read_windows(file.file(), self.local, &run.chunk, offset..end)?;
        let checksums = run.chunk.checksums(run.first, run.end);
        Ok(Piece {
            offset,
            data: data.into(),
            checksums,
        })
    }
}

impl Container {
    /// Opens a block file for reading. Returns `None` if the file does not exist.
    pub(super) fn open_for_read(&self, local: i64) -> OpResult<Option<Arc<ReadAhead>>> {
        let opened = self.read_cache.open(&*self.layout, local);
        opened.map_err(|error| self.io_failed("open block in", &error))
    }

    /// Reads and verifies `span`, which consists of live windows of `chunk`.
    pub(super) fn read_windows(
        &self,
        file: &dyn DiskFile,
        local: i64,
        chunk: &Chunk,
        span: Range<u64>,
    ) -> OpResult<Vec<u8>> {
        let Range { start, end } = span;
        let read = file.read_to_vec(start, (end - start) as usize);
        if read.is_err() {
            // The monitor may not have noticed yet that the whole disk has left. Such a disk can return with its data.
            self.volume.check_presence();
            self.volume.check_healthy()?;
        }
        let data = read.map_err(|error| {
            let text = format!("bytes {start} to {end} of the block cannot be read: {error}");
            OpError::new(Code::UnableToFindChunk, text)
        })?;
        let verified = chunk.verify_windows(chunk.window_at(start), &data);
        // A trim may have overtaken the read.
        if verified.is_err()
            && let Some(current) = self.db().chunk(self.id, local, chunk.offset)?
        {
            current.check_live(&span)?;
        }
        verified.map(|()| data)
    }

    /// Returns the file of a committed block for a short-circuit reader, which verifies the checksums itself.
    pub fn share_for_read(&self, local: i64) -> OpResult<Arc<dyn DiskFile>> {
        self.readable_block(local, 0)?;
        let opened = self.layout.open_block(local);
        let file = opened.map_err(|error| self.io_failed("open block in", &error))?;
        file.ok_or_else(|| self.no_file_error(local, Code::NoSuchBlock))
    }

    /// Fails if a replica lacks data before `end`. A unit serves each cell that matches its checksums, because other
    /// units may be damaged in other stripes.
    pub(super) fn check_no_gap(&self, local: i64, end: u64) -> OpResult<()> {
        match self.missing_from(local) {
            Some(from) if from < end && self.unit().is_none() => {
                Err(self.missing_data_error(local, from))
            }
            _ => Ok(()),
        }
    }

    /// Builds the error for committed data that is missing or damaged on this replica.
    pub(super) fn missing_data_error(&self, local: i64, from: u64) -> OpError {
        let block = format!("block {}/{local}", self.id);
        let text = match self.damage.lock().get(&local) {
            Some(reason) => format!(
                "{block} is damaged on this replica from offset {from} and awaits repair: {reason}"
            ),
            None => {
                format!("{block} is missing on this replica from offset {from} and awaits repair")
            }
        };
        OpError::new(Code::UnableToFindChunk, text)
    }

    pub(super) fn no_file_error(&self, local: i64, code: Code) -> OpError {
        OpError::new(code, format!("block {}/{local} has no file", self.id))
    }

    /// Reads unverified bytes, committed or not, for a pipeline member that knows their checksums.
    pub fn raw_bytes(&self, local: i64, offset: u64, len: u64) -> OpResult<Vec<u8>> {
        self.volume.check_healthy()?;
        let Some(stored) = self.open_for_read(local)? else {
            return Err(self.no_file_error(local, Code::NoSuchBlock));
        };
        let mut data = vec![0; usize::try_from(len).unwrap_or(usize::MAX)];
        let read = stored.file().read_exact_at(&mut data, offset);
        read.map_err(|error| self.io_failed("read block in", &error))?;
        Ok(data)
    }
}
