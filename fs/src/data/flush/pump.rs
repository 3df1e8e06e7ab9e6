//! Streaming writes: one task per file, the pump, sends long runs to the datanodes without waiting for a flush.
//!
//! Three stages overlap. For example, the OM commits the first 16 MiB of a file while the datanodes flush the second and
//! receive the third. The pump commits only the durable prefix, so a crash leaves no hole in a stream.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::OnceLock;
use std::time::Duration;

use ozone_client::timesheet::Waiting;
use ozone_client::{ClientError, FileWriter};
use ozone_macros::boxed_async;

use crate::cache::inode::Inode;
use crate::cache::inode::file_data::FileData;
use crate::cache::write_buffer::Commit;
use crate::cache::write_buffer::dirty_map::Piece;
use crate::data::flush::{Flusher, begin_use};
use crate::errno::{FsError, Result};
use crate::wire;
use crate::write_back_queue::WRITE_BACK_AGE;

/// The reason why the pump gives up the writer's lock.
enum Pause {
    /// The rest of the data needs further writes or a flush.
    Idle,
    /// Another task waits for the lock.
    Yield,
    /// All data in flight must be committed together.
    Flush,
}

/// The state of the pump while it holds the writer's lock.
struct Stream<'a> {
    inode: &'a Inode,
    writer: &'a mut FileWriter,
    /// Runs that the buffer counts as in flight, and that wait for the write window. A flush assumes that the writer
    /// has them, so this is empty at a pause.
    backlog: &'a mut VecDeque<Piece>,
    /// Monotonic time from which the blocks commit their data, however little it is.
    due: &'a mut Duration,
}

#[boxed_async]
impl Flusher {
    /// Hands long runs to the file's writer and commits them, until none is left.
    pub(crate) async fn pump(&self, inode: &Inode) {
        let data = inode.data();
        loop {
            let mut slot = data.writer.lock().await;
            begin_use(data, &mut slot).await;
            let pause = self.stream(inode, &mut slot).await;
            if pause.is_err() {
                self.discard_writer(data, &mut slot).await;
            }
            data.buffer.lock().end_use();
            match pause {
                Ok(Pause::Idle) if data.buffer.lock().stop_pump() => break,
                Ok(Pause::Idle | Pause::Yield) => {}
                // The writer has waited for space. Another one would wait again, for the garbage of the first.
                Err(FsError::Client(error @ ClientError::Datanode { .. }))
                    if error.is_out_of_space() && !inode.is_abandoned() =>
                {
                    self.end_flush(inode, &mut slot, Commit::Sent, Err(error.into()))
                        .await;
                }
                Ok(Pause::Flush) | Err(_) => {
                    self.write_out_locked(inode, data, &mut slot, Commit::Sent)
                        .await;
                }
            }
        }
        // Flushes under memory pressure have skipped this file while the pump ran.
        if self.dirty.budget().is_exceeded() {
            self.dirty.signal_pressure();
        }
    }

    pub(super) fn adapt_budget(&self) {
        self.dirty
            .budget()
            .follow(self.sessions.client().data().write_demand());
    }

    fn take_runs(&self, data: &FileData, block_offset: u64) -> VecDeque<Piece> {
        let (pieces, replaced) = data.buffer.lock().take_runs(block_offset);
        self.dirty.budget().release(replaced);
        pieces.into()
    }

    /// Sends and commits until the next pause. After an error, the caller must discard the writer.
    async fn stream(&self, inode: &Inode, slot: &mut Option<FileWriter>) -> Result<Pause> {
        let data = inode.data();
        let mut backlog = self.take_runs(data, slot.as_ref().map_or(0, FileWriter::block_offset));
        if backlog.is_empty() && (slot.is_none() || data.buffer.lock().in_flight_bytes() == 0) {
            return Ok(Pause::Idle);
        }
        let mut due = data.buffer.lock().since().unwrap_or_default() + WRITE_BACK_AGE;
        loop {
            let round = async {
                let writer = self.writer(inode, slot).await?;
                self.round(Stream {
                    inode,
                    writer,
                    backlog: &mut backlog,
                    due: &mut due,
                })
                .await
            };
            let (has_committed, pause) = self.timeouts.run_bounded(round).await?;
            if has_committed {
                self.release_blocks(inode, slot);
            }
            if data.buffer.lock().is_clean() {
                self.release_idle(inode, slot).await;
                return Ok(Pause::Idle);
            }
            if let Some(pause) = pause {
                return Ok(pause);
            }
        }
    }

    /// Commits the durable prefix while it sends further data. Returns whether there was such a prefix.
    async fn round(&self, mut stream: Stream<'_>) -> Result<(bool, Option<Pause>)> {
        let inode = stream.inode;
        let extents = match needs_flush(inode) {
            true => Vec::new(),
            false => stream.writer.take_durable(),
        };
        let (commits, succeeded) = (!extents.is_empty(), OnceLock::new());
        if commits {
            *stream.due = self.clock.monotonic() + WRITE_BACK_AGE / 2;
        }
        let commit = async {
            let outcome = self.commit_prefix(inode, extents).await;
            succeeded.get_or_init(|| outcome.is_ok());
            inode.data().writer.wake_holder();
            outcome
        };
        // Neither stage cancels the other: the OM could apply a cancelled commit after a later one.
        let forfeiture = &inode.data().forfeiture;
        let feed = forfeiture.cancels(self.feed(&mut stream, &succeeded));
        let (committed, pause) = futures::join!(commit, feed);
        committed?;
        let pause = pause?;
        if pause.is_some() {
            let _waiting = Waiting::for_datanodes();
            for (offset, bytes) in stream.backlog.drain(..) {
                let write = async { Ok(stream.writer.write(offset, bytes).await?) };
                forfeiture.cancels(write).await?;
            }
        }
        Ok((commits, pause))
    }

    async fn commit_prefix(&self, inode: &Inode, extents: Vec<wire::Extent>) -> Result<()> {
        let (data, ranges) = (inode.data(), Vec::from_iter(extents.iter().map(range_of)));
        self.committer
            .commit_extents(inode, data, extents, false)
            .await?;
        let mut buffer = data.buffer.lock();
        // Otherwise newer data for these ranges is in flight by now, and must stay visible.
        if buffer.allows_partial_commit() {
            let (freed, _) = buffer.commit_ranges(ranges.into_iter());
            drop(buffer);
            self.dirty.budget().release(freed);
        }
        Ok(())
    }

    /// Keeps the datanodes busy until the running commit has ended, and the next one or a pause is due.
    async fn feed(
        &self,
        stream: &mut Stream<'_>,
        succeeded: &OnceLock<bool>,
    ) -> Result<Option<Pause>> {
        let Stream {
            inode,
            writer,
            backlog,
            due,
        } = stream;
        let (data, budget) = (inode.data(), self.dirty.budget());
        loop {
            self.adapt_budget();
            let left = due.saturating_sub(self.clock.monotonic());
            let is_urgent = left.is_zero() || budget.is_exceeded();
            let waiting = Waiting::for_datanodes();
            writer.proceed(is_urgent).await?;
            match succeeded.get() {
                Some(false) => return Ok(None),
                Some(true) if needs_flush(inode) => return Ok(Some(Pause::Flush)),
                Some(true) if data.writer.has_waiters() => return Ok(Some(Pause::Yield)),
                Some(true) if writer.has_durable() => return Ok(None),
                _ => {}
            }
            if backlog.is_empty() {
                **backlog = self.take_runs(data, writer.block_offset());
            }
            let fits = backlog
                .front()
                .is_some_and(|(_, bytes)| writer.has_room(bytes.len()) || !writer.is_sending());
            if fits && let Some((offset, bytes)) = backlog.pop_front() {
                self.update_encryption(inode, writer);
                writer.write(offset, bytes).await?;
                continue;
            }
            if succeeded.get().is_some() && !writer.is_sending() {
                return Ok(Some(Pause::Idle));
            }
            // With no data in flight, the pump waits only for its commit.
            let _waiting = writer.is_sending().then_some(waiting);
            tokio::select! {
                biased;
                replied = writer.next_reply() => replied?,
                () = data.writer.woken() => {}
                () = budget.exceeded(), if !is_urgent => {}
                () = self.clock.sleep(left), if !is_urgent => {}
            }
        }
    }
}

fn needs_flush(inode: &Inode) -> bool {
    inode.is_abandoned() || !inode.data().buffer.lock().allows_partial_commit()
}

fn range_of(extent: &wire::Extent) -> Range<u64> {
    extent.file_offset..extent.file_offset + extent.length
}
