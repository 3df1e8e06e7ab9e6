//! The write path of a container: stage chunks, verify that they are stored, and commit them.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;

use ozone_disk::DiskFile;
use ozone_proto::hdds::datanode::Result as Code;

use super::open_block::WriteFailure;
use super::{Container, OpenBlock, State};
use crate::chunk::Chunk;
use crate::error::{OpError, OpResult};
use crate::rows::{BlockRow, Change, Counters};

/// A container that opens a block file keeps at most this many idle ones open. A writer need not announce its last commit.
pub(super) const MAX_IDLE_BLOCKS: usize = 64;

/// A block commit from the pipeline's log, which makes written data visible.
#[derive(Debug, Clone)]
pub struct Commit {
    /// Local id of the block.
    pub local: i64,
    /// Block length in bytes after the commit.
    pub size: u64,
    /// Opaque client flags.
    pub flags: i64,
    /// Chunks since the last commit. A chunk at the offset of the last committed chunk replaces that chunk.
    pub chunks: Vec<Chunk>,
    /// Block commit sequence id, derived from the position in the pipeline's log.
    pub bcsid: u64,
}

/// The result of a commit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Committed {
    /// Committed block length in bytes.
    pub length: u64,
    /// Sequence id of the block's latest commit.
    pub bcsid: u64,
    /// This replica is missing committed data and must fetch it.
    pub incomplete: bool,
    /// The block was finalized before this commit, which must not be acknowledged.
    pub late: bool,
}

/// The data that a member must have to count towards the quorum of a commit.
#[derive(Debug, Clone, Default)]
pub struct ExpectedData {
    /// Committed block length in bytes.
    pub committed: u64,
    /// The chunks that follow; the first may replace the last committed chunk.
    pub chunks: Vec<Chunk>,
}

/// Whether a replica stores the expected data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DataStatus {
    Present,
    /// Some data is missing; carries the reason.
    Missing(String),
}

impl Container {
    /// Writes a chunk. The caller verifies the data and orders the calls for each block.
    pub fn write_chunk(&self, local: i64, chunk: &Chunk, data: &[u8]) -> OpResult<()> {
        debug_assert_eq!(data.len(), chunk.len as usize, "unverified chunk");
        self.volume.check_free_space(u64::from(chunk.len))?;
        self.stage(local, |block| block.write(chunk, data))
    }

    /// Like [`Self::write_chunk`], for a block that continues a long stream.
    pub fn write_uncached_chunk(&self, local: i64, chunk: &Chunk, data: &[u8]) -> OpResult<()> {
        self.volume.check_free_space(u64::from(chunk.len))?;
        self.stage(local, |block| {
            block.bypass_page_cache();
            block.write(chunk, data)
        })
    }

    /// Like [`Self::write_chunk`], for compaction, which may use part of the reserved space.
    pub fn write_copied_chunk(&self, local: i64, chunk: &Chunk, data: &[u8]) -> OpResult<()> {
        self.volume.check_space_for_copy(u64::from(chunk.len))?;
        self.stage(local, |block| block.write(chunk, data))
    }

    /// Rejects writes to a block that is missing committed data on this replica.
    fn check_complete(&self, local: i64) -> OpResult<()> {
        let Some(from) = self.missing_from(local) else {
            return Ok(());
        };
        let text = format!(
            "block {}/{local}: data from offset {from} is being repaired",
            self.id
        );
        Err(OpError::new(Code::ChunkFileInconsistency, text))
    }

    fn stage(
        &self,
        local: i64,
        put: impl FnOnce(&OpenBlock) -> Result<(), WriteFailure>,
    ) -> OpResult<()> {
        self.check_writable()?;
        self.check_complete(local)?;
        let block = self.open_for_write(local)?;
        put(&block).map_err(|failure| match failure {
            WriteFailure::Io(error) => self.io_failed("write to block in", &error),
            WriteFailure::Misplaced(reason) => OpError::new(
                Code::ChunkFileInconsistency,
                format!("block {}/{local}: {reason}", self.id),
            ),
        })
    }

    /// Opens a block for writing, unless it is open already.
    pub(super) fn open_for_write(&self, local: i64) -> OpResult<Arc<OpenBlock>> {
        let mut open = self.open.lock();
        if let Some(block) = open.get(&local) {
            return Ok(block.clone());
        }
        self.check_not_deleted()?;
        if self.db().was_deleted(self.id, local)? {
            return Err(self.was_deleted(local));
        }
        let committed = self.db().block(self.id, local)?.map_or(0, |row| row.size);
        let end = self.missing_from(local).unwrap_or(committed);
        let created = self
            .layout
            .create_block(local)
            .and_then(|file| OpenBlock::new(file, end));
        let block = Arc::new(created.map_err(|error| self.io_failed("open block in", &error))?);
        close_oldest_idle(&mut open);
        open.insert(local, block.clone());
        Ok(block)
    }

    pub(crate) fn was_deleted(&self, local: i64) -> OpError {
        let text = format!("block {}/{local} was deleted", self.id);
        OpError::new(Code::NoSuchBlock, text)
    }

    /// Returns the `chunks` that a commit to `size` bytes adds to the block. Fails unless they extend the block
    /// contiguously to `size`.
    pub fn new_chunks(&self, local: i64, size: u64, chunks: &[Chunk]) -> OpResult<Vec<Chunk>> {
        let committed = self.db().block(self.id, local)?.map_or(0, |row| row.size);
        let new: Vec<Chunk> = chunks
            .iter()
            .filter(|c| c.end() > committed)
            .cloned()
            .collect();
        if size <= committed {
            return Ok(Vec::new());
        }
        let invalid = |reason: String| {
            Err(OpError::malformed(format!(
                "commit of {}/{local} to {size} bytes: {reason}",
                self.id
            )))
        };
        let Some(first) = new.first() else {
            return invalid(format!(
                "{committed} bytes are committed and no chunk adds to them"
            ));
        };
        let replaces = first.offset < committed && {
            let old = self.db().chunk(self.id, local, first.offset)?;
            old.is_some_and(|old| old.end() == committed)
        };
        if first.offset != committed && !replaces {
            return invalid(format!(
                "{committed} bytes are committed, the next chunk is at {}",
                first.offset
            ));
        }
        let mut end = first.offset;
        for chunk in &new {
            if chunk.offset != end {
                return invalid(format!(
                    "a chunk is at {}, the previous chunk ends at {end}",
                    chunk.offset
                ));
            }
            end = chunk.end();
        }
        match end == size {
            true => Ok(new),
            false => invalid(format!("its chunks end at {end}")),
        }
    }

    /// Checks whether this replica stores the `expected` data. With `sync`, also makes the whole block durable.
    pub fn check_data(
        &self,
        local: i64,
        expected: &ExpectedData,
        sync: bool,
    ) -> OpResult<DataStatus> {
        self.volume.check_healthy()?;
        let written = self.written_len(local)?;
        if written < expected.committed {
            let text = format!(
                "replica has {written} of {} committed bytes",
                expected.committed
            );
            return Ok(DataStatus::Missing(text));
        }
        let chunks = &expected.chunks;
        if let Some(from) = self.missing_from(local) {
            return Ok(DataStatus::Missing(format!(
                "data from offset {from} is being repaired"
            )));
        }
        let open = self.open.lock().get(&local).cloned();
        let Some(file) = self.file_of(local, open.as_deref())? else {
            return Ok(match chunks.is_empty() {
                true => DataStatus::Present,
                false => DataStatus::Missing("the block file is missing".to_owned()),
            });
        };
        for chunk in chunks {
            if open.as_ref().is_some_and(|open| open.is_staged(chunk)) {
                continue;
            }
            if let Err(reason) = self.verify_stored(&*file, chunk) {
                return Ok(DataStatus::Missing(reason));
            }
        }
        if sync {
            let done = match &open {
                Some(open) => self
                    .volume
                    .sync_times()
                    .measure(open.unsynced_bytes(), || open.sync(&*self.layout)),
                None => file.sync_data().and_then(|()| self.layout.sync_dir()),
            };
            done.map_err(|error| self.sync_failed(&error))?;
        }
        Ok(DataStatus::Present)
    }

    /// Returns the block length on this replica, including staged chunks.
    fn written_len(&self, local: i64) -> OpResult<u64> {
        if let Some(open) = self.open.lock().get(&local) {
            return Ok(open.end());
        }
        Ok(self.block(local)?.map_or(0, |row| row.size))
    }

    fn file_of(&self, local: i64, open: Option<&OpenBlock>) -> OpResult<Option<Arc<dyn DiskFile>>> {
        if let Some(open) = open {
            return Ok(Some(open.file().clone()));
        }
        self.layout
            .open_block(local)
            .map_err(|error| self.io_failed("open block in", &error))
    }

    /// Reads the live windows of a chunk back and verifies them. Unreadable data counts as missing.
    pub(super) fn verify_stored(&self, file: &dyn DiskFile, chunk: &Chunk) -> Result<(), String> {
        let short = || format!("the file ends before {}", chunk.end());
        let failed = |error: io::Error| match error.kind() {
            io::ErrorKind::UnexpectedEof => short(),
            _ => self.io_failed("read block in", &error).message,
        };
        // Other checks find lost data by the length of the file, so it must include a hole at the end.
        if !chunk.dead.is_empty() && file.len().map_err(failed)? < chunk.end() {
            return Err(short());
        }
        for range in chunk.live_ranges() {
            let mut data = vec![0; (range.end - range.start) as usize];
            file.read_exact_at(&mut data, range.start).map_err(failed)?;
            chunk
                .verify_windows(chunk.window_at(range.start), &data)
                .map_err(|error| error.message)?;
        }
        Ok(())
    }

    /// Applies a commit, even if this replica is missing the data. Idempotent. Does not fsync: the pipeline's log
    /// provides durability.
    pub fn commit(&self, commit: &Commit) -> OpResult<Committed> {
        let rows_guard = self.rows_lock.lock();
        let counters = self.counters();
        let old = self.db().block(self.id, commit.local)?;
        let late =
            old.is_some_and(BlockRow::is_finalized) && commit.flags & BlockRow::FINALIZED == 0;
        if commit.bcsid <= counters.bcsid {
            let row = old.unwrap_or(BlockRow {
                size: 0,
                bcsid: commit.bcsid,
                flags: 0,
                trimmed: 0,
            });
            let incomplete = self.missing.lock().contains_key(&commit.local);
            return Ok(Committed {
                length: row.size,
                bcsid: row.bcsid,
                incomplete,
                late,
            });
        }
        if !matches!(self.state(), State::Open | State::Closing) {
            return Err(self.state_error(Code::ContainerNotOpen));
        }
        // A failed volume has missed commits: a higher sequence id would hide them from the replay after a restart.
        self.volume.check_healthy()?;
        if self.db().was_deleted(self.id, commit.local)? {
            let next = Counters {
                bcsid: commit.bcsid,
                ..counters
            };
            let mut change = Change::new(self.id);
            change.commit_counters(&next);
            self.db().write(change, false)?;
            *self.counters.lock() = next;
            return Err(self.was_deleted(commit.local));
        }
        let new = self.new_chunks(commit.local, commit.size, &commit.chunks)?;
        let old_size = old.map_or(0, |row| row.size);
        let size = commit.size.max(old_size);
        assert_eq!(
            new.last().map_or(old_size, Chunk::end),
            size,
            "the chunks must end at the block length"
        );
        let mut change = Change::new(self.id);
        change.put_block(
            commit.local,
            &BlockRow {
                size,
                bcsid: commit.bcsid,
                flags: commit.flags | old.map_or(0, |row| row.flags & BlockRow::FINALIZED),
                trimmed: old.map_or(0, |row| row.trimmed),
            },
        );
        for chunk in &new {
            change.put_chunk(commit.local, chunk);
        }
        let expected = ExpectedData {
            committed: old_size,
            chunks: new,
        };
        let incomplete = match self.check_data(commit.local, &expected, false)? {
            DataStatus::Present => false,
            DataStatus::Missing(reason) => {
                let block = format!("{}/{}", self.id, commit.local);
                tracing::info!(
                    block,
                    reason,
                    "committed data is missing, scheduling repair"
                );
                let from = self.add_gap(commit.local, old_size, commit.bcsid);
                change.put_missing(commit.local, from);
                true
            }
        };
        let mut next = counters;
        next.blocks += u64::from(old.is_none());
        next.bytes = next.bytes.saturating_add(size - old_size);
        next.bcsid = commit.bcsid;
        change.commit_counters(&next);
        self.db().write(change, false)?;
        *self.counters.lock() = next;
        drop(rows_guard);
        if !incomplete && let Some(open) = self.open.lock().get(&commit.local) {
            open.mark_committed(size);
        }
        Ok(Committed {
            length: size,
            bcsid: commit.bcsid,
            incomplete,
            late,
        })
    }

    /// Closes the files of blocks that have been idle since the last call and have no staged chunks.
    pub fn close_idle_blocks(&self) {
        self.open
            .lock()
            .retain(|_, block| block.was_used() || block.has_staged());
        self.read_cache.close_idle();
    }

    /// Closes the file of a block whose writer has finished, unless chunks are still staged.
    pub fn finish_block(&self, local: i64) {
        let mut open = self.open.lock();
        if open.get(&local).is_some_and(|block| !block.has_staged()) {
            open.remove(&local);
        }
    }
}

/// Closes the idle blocks beyond [`MAX_IDLE_BLOCKS`]. Local ids ascend, so the lowest are the oldest.
fn close_oldest_idle(open: &mut HashMap<i64, Arc<OpenBlock>>) {
    if open.len() <= MAX_IDLE_BLOCKS {
        return;
    }
    // Another holder may be about to stage a chunk.
    let idle = open
        .iter()
        .filter(|(_, block)| Arc::strong_count(block) == 1 && !block.has_staged());
    let mut idle = Vec::from_iter(idle.map(|(local, _)| *local));
    idle.sort_unstable();
    for local in idle.iter().rev().skip(MAX_IDLE_BLOCKS) {
        open.remove(local);
    }
}
