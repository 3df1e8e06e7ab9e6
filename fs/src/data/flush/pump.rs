//! Streaming writes: one task per file, the pump, sends long runs to the datanodes without waiting for a flush.

use std::ops::Range;

use ozone_client::{ClientError, FileWriter};

use crate::cache::inode::Inode;
use crate::cache::inode::file_data::FileData;
use crate::cache::write_buffer::Commit;
use crate::cache::write_buffer::dirty_map::Piece;
use crate::data::flush::{Flusher, begin_use};
use crate::errno::{FsError, Result};
use crate::wire;

impl Flusher {
    /// Hands long runs to the file's writer until none is left, and commits data as it becomes durable.
    pub(crate) async fn pump(&self, inode: &Inode) {
        let data = inode.data();
        loop {
            let mut writer = data.writer.lock().await;
            begin_use(data, &mut writer).await;
            let block_offset = writer.as_ref().map_or(0, FileWriter::block_offset);
            let (pieces, replaced) = data.buffer.lock().take_runs(block_offset);
            self.dirty.budget().release(replaced);
            if pieces.is_empty() {
                data.buffer.lock().end_use();
                break;
            }
            self.pump_runs(inode, data, &mut writer, pieces).await;
        }
        // Flushes under memory pressure have skipped this file while the pump ran.
        if self.dirty.budget().used() > self.dirty.budget().limit() {
            self.dirty.signal_pressure();
        }
    }

    async fn pump_runs(
        &self,
        inode: &Inode,
        data: &FileData,
        slot: &mut Option<FileWriter>,
        pieces: Vec<Piece>,
    ) {
        let sent = async {
            let writer = self.writer(inode, slot).await?;
            for (offset, bytes) in pieces {
                writer.write(offset, bytes).await?;
            }
            Ok::<_, FsError>(())
        };
        let sent = self.timeouts.run_bounded(sent).await;
        if sent.is_err() {
            self.discard_writer(data, slot).await;
        }
        data.buffer.lock().end_use();
        // In-flight data stays in memory until it is committed.
        let near_limit =
            || data.buffer.lock().in_flight_bytes() >= self.dirty.budget().limit() / 4 * 3;
        let is_done = match sent {
            Ok(()) if near_limit() => self.commit_durable(inode, data, slot).await,
            sent => sent.map(|()| true),
        };
        match is_done {
            Ok(true) => {}
            // The writer has waited for space. Another one would wait again, for the garbage of the first.
            Err(FsError::Client(error @ ClientError::Datanode { .. }))
                if error.is_out_of_space() && !inode.is_abandoned() =>
            {
                self.end_flush(inode, slot, Commit::Sent, Err(error.into()))
                    .await;
            }
            Ok(false) | Err(_) => {
                self.write_out_locked(inode, data, slot, Commit::Sent).await;
            }
        }
    }

    /// Commits the durable prefix of a stream while the rest stays in flight. Returns false if all in-flight data must
    /// be committed together.
    async fn commit_durable(
        &self,
        inode: &Inode,
        data: &FileData,
        slot: &mut Option<FileWriter>,
    ) -> Result<bool> {
        let Some(writer) = slot else { return Ok(false) };
        if inode.is_abandoned() || !data.buffer.lock().allows_partial_commit() {
            return Ok(false);
        }
        data.buffer.lock().begin_use();
        let committed = async {
            let extents = writer.durable_prefix().await?;
            let ranges: Vec<_> = extents.iter().map(range_of).collect();
            self.committer
                .commit_extents(inode, data, extents, false)
                .await?;
            Ok::<_, FsError>(ranges)
        };
        let committed = self.timeouts.run_bounded(committed).await;
        data.buffer.lock().end_use();
        if committed.is_err() {
            self.discard_writer(data, slot).await;
        }
        let ranges = committed?;
        self.release_blocks(inode, slot);
        let (freed, all) = data.buffer.lock().commit_ranges(ranges.into_iter());
        self.dirty.budget().release(freed);
        if all {
            self.release_idle(inode, slot).await;
        }
        Ok(true)
    }
}

fn range_of(extent: &wire::Extent) -> Range<u64> {
    extent.file_offset..extent.file_offset + extent.length
}
