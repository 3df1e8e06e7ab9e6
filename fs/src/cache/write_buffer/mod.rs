//! The write buffer of one file.
//!
//! Bytes move from `dirty` to `in_flight` when they are handed to the writer, and leave `in_flight` once the cached row
//! includes their commit. Invariant: every written byte is dirty, in flight or committed. A read that checks the two
//! maps first and the committed data second therefore misses none.

pub(crate) mod dirty_map;
pub(crate) mod request;
mod state;

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};

use crate::cache::attr::WrittenAt;
use crate::cache::write_buffer::dirty_map::{DirtyMap, LONG_PIECE, Piece};
use crate::cache::write_buffer::state::{InFlight, PageCache, Pump, WriterUse};
use crate::ledger::Record;

/// Minimum length of a contiguous run that is sent without waiting for a flush, in bytes.
const MIN_RUN: usize = 1 << 20;
/// From this file offset on, the minimum run is [`LONG_PIECE`], so that long streams cause fewer task wakeups.
const LONG_RUN_OFFSET: u64 = 32 << 20;
/// An unfinished stream is split at multiples of this size, so that its remainder stays page-aligned in the block.
const PAGE_SIZE: usize = 4096;
/// Most pieces in a queued commit. Each becomes an extent.
const MAX_QUEUED_PIECES: usize = 64;

/// The uncommitted data of a file. [`state`] describes its states.
#[derive(Debug, Default)]
pub(crate) struct WriteBuffer {
    /// Not handed to the writer yet.
    dirty: DirtyMap,
    /// Handed to the writer, not committed.
    in_flight: InFlight,
    /// Whether the data has ended with its session. It is no longer shown, and the next flush drops it.
    lost: bool,
    /// Time of the last write, and the modification time, which an application may have set since.
    written_ns: u64,
    mtime_ns: u64,
    /// Monotonic time from which the buffer's age counts: its first write, or the last commit of older data.
    since: Option<Duration>,
    writer: WriterUse,
    pump: Pump,
    /// The ticket under which the write-back queue holds all data: as a copy of `dirty`, or as the extents of
    /// `in_flight`. The other map is empty then.
    queued: Option<u64>,
    /// Whether an earlier state of `dirty` was queued.
    was_queued: bool,
    page_cache: PageCache,
    /// Tells the next server that data was lost. Exists from a write until that is committed or queued.
    mark: Option<Arc<Record>>,
}

/// The part of a write buffer that a flush commits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Commit {
    All,
    /// Everything except the partial last page of a stream that may continue.
    Pages,
    /// Like `Pages`, but includes that partial page if nothing else is buffered.
    Aged,
    /// Only the data already handed to the writer.
    Sent,
}

/// The effect of a write on the buffer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Written {
    /// Uncommitted bytes that were replaced.
    pub(crate) replaced: usize,
    /// Whether the buffer was empty before.
    pub(crate) first: bool,
    /// Whether the caller must start the pump task, which streams long runs to the writer.
    pub(crate) pump: bool,
    /// Whether the caller must wake the pump, which has a new run.
    pub(crate) wakes_pump: bool,
}

impl WriteBuffer {
    /// Whether everything is committed.
    pub(crate) fn is_clean(&self) -> bool {
        self.dirty.is_empty() && self.in_flight.map().is_empty()
    }

    /// Returns the mark, after creating it with `add` if there is none. A write must follow under the same lock.
    pub(crate) fn mark(&mut self, add: impl FnOnce() -> Option<Record>) -> Option<Arc<Record>> {
        if self.mark.is_none() {
            self.mark = add().map(Arc::new);
        }
        self.mark.clone()
    }

    /// Follows the record of a queued commit.
    pub(crate) fn unmark_if_queued(&mut self) {
        if self.is_queued() {
            self.mark = None;
        }
    }

    fn unmark_if_clean(&mut self) {
        if self.is_clean() {
            self.mark = None;
        }
    }

    /// Marks the data as lost. Returns false if there is none, or it is marked already.
    pub(crate) fn lose(&mut self) -> bool {
        !self.is_clean() && !std::mem::replace(&mut self.lost, true)
    }

    /// Whether the buffer holds lost data, and so accepts no writes.
    pub(crate) fn is_lost(&self) -> bool {
        self.lost && !self.is_clean()
    }

    /// Bytes held in memory.
    pub(crate) fn bytes(&self) -> usize {
        self.dirty.bytes() + self.in_flight.map().bytes()
    }

    pub(crate) fn in_flight_bytes(&self) -> usize {
        self.in_flight.map().bytes()
    }

    /// Returns the end offset of the buffered data.
    pub(crate) fn end(&self) -> u64 {
        match self.lost {
            true => 0,
            false => self.dirty.end().max(self.in_flight.map().end()),
        }
    }

    /// Returns the timestamps of the uncommitted writes, if there are any.
    pub(crate) fn times(&self) -> Option<WrittenAt> {
        (!self.is_clean() && !self.lost).then_some(WrittenAt {
            mtime_ns: self.mtime_ns,
            ctime_ns: self.written_ns,
        })
    }

    /// Overrides the modification time with which earlier writes are committed.
    pub(crate) fn set_mtime(&mut self, mtime_ns: u64) {
        self.mtime_ns = mtime_ns;
    }

    /// Returns the buffered data for the write-back queue, where it has the unique number `ticket`. Returns `None` if
    /// more than `max_bytes` bytes are dirty, they are fragmented, or any are in flight.
    pub(crate) fn queue_commit(&mut self, max_bytes: usize, ticket: u64) -> Option<Vec<Piece>> {
        if !self.is_idle() || self.lost || self.dirty.bytes() > max_bytes {
            return None;
        }
        let pieces = self.dirty.all();
        (pieces.len() <= MAX_QUEUED_PIECES).then(|| {
            (self.queued, self.was_queued) = (Some(ticket), true);
            pieces
        })
    }

    /// Records that the write-back queue holds the commit of all data in flight, as `ticket`. Returns whether no other
    /// data is buffered.
    pub(crate) fn queue_in_flight(&mut self, ticket: u64) -> bool {
        self.queued = self.dirty.is_empty().then_some(ticket);
        self.is_queued()
    }

    /// Whether the write-back queue holds all buffered data.
    pub(crate) fn is_queued(&self) -> bool {
        self.queued.is_some()
    }

    /// Returns the data in flight, if the write-back queue still holds its commit as `ticket`.
    pub(crate) fn queued_in_flight(&self, ticket: u64) -> Option<Vec<Piece>> {
        (self.queued == Some(ticket)).then(|| self.in_flight.map().all())
    }

    /// Whether another queued commit would repeat bytes of an earlier one.
    pub(crate) fn was_queued(&self) -> bool {
        self.was_queued
    }

    /// Drops the data that was queued as `ticket`, unless the buffer has changed since. Returns the bytes freed.
    pub(crate) fn finish_queued_commit(&mut self, ticket: u64) -> usize {
        match self.queued == Some(ticket) {
            true => self.discard_dirty(),
            false => 0,
        }
    }

    /// Truncates the file to `size`, and returns the number of bytes freed. Returns `None`, without an effect, if
    /// data is in flight.
    pub(crate) fn truncate(&mut self, size: u64) -> Option<usize> {
        if !self.is_idle() {
            return None;
        }
        let freed = self.dirty.remove_range(size, u64::MAX);
        if self.dirty.is_empty() {
            self.discard_dirty();
        }
        Some(freed)
    }

    fn is_idle(&self) -> bool {
        self.in_flight.map().is_empty() && !self.is_pumping()
    }

    fn discard_dirty(&mut self) -> usize {
        (self.queued, self.was_queued, self.since) = (None, false, None);
        let freed = std::mem::take(&mut self.dirty).bytes();
        self.unmark_if_clean();
        freed
    }

    /// Whether a close has populated the page cache. Other descriptors of the handle may still write.
    pub(crate) fn is_cache_populated(&self) -> bool {
        self.page_cache == PageCache::Populated
    }

    /// Records that the last handle was released.
    pub(crate) fn closed(&mut self) {
        self.page_cache = PageCache::NotPopulated;
    }

    /// Returns the whole content, of `size` bytes, for the page cache. Returns `None` if any part is a hole, committed
    /// or in flight, or if the cache was already populated.
    pub(crate) fn content_for_cache(&mut self, size: u64) -> Option<Bytes> {
        let length = usize::try_from(size).ok()?;
        let whole = self.dirty.bytes() == length && self.dirty.run_at(0, length) == length;
        if length == 0
            || !whole
            || self.lost
            || !self.in_flight.map().is_empty()
            || self.is_cache_populated()
        {
            return None;
        }
        self.page_cache = PageCache::Populated;
        let pieces = self.dirty.slices(0, size);
        match pieces.as_slice() {
            [(_, content)] => Some(content.clone()),
            pieces => {
                let mut content = BytesMut::with_capacity(length);
                pieces
                    .iter()
                    .for_each(|(_, piece)| content.extend_from_slice(piece));
                Some(content.freeze())
            }
        }
    }

    /// Returns the monotonic time from which the buffer's age counts; `None` if it is clean.
    pub(crate) fn since(&self) -> Option<Duration> {
        self.since
    }

    /// Buffers a copy of a write, at wall time `wall_ns` and monotonic time `now`.
    pub(crate) fn write(&mut self, write: (u64, &[u8]), wall_ns: u64, now: Duration) -> Written {
        let (first, before) = (self.is_clean(), self.bytes());
        let (offset, data) = write;
        assert!(!self.is_lost(), "a write would revive lost data");
        (self.queued, self.lost) = (None, false);
        let replaced = self.dirty.copy_in(offset, data);
        (self.mtime_ns, self.written_ns) = (wall_ns, wall_ns);
        self.since.get_or_insert(now);
        self.assert_accounted(before + data.len(), replaced);
        let run = min_run_at(offset);
        let has_run = self.pump != Pump::Running && self.dirty.run_at(offset, run) >= run;
        let pump = has_run && self.pump == Pump::Stopped;
        if has_run {
            self.pump = Pump::Running;
        }
        Written {
            replaced,
            first,
            pump,
            wakes_pump: has_run && !pump,
        }
    }

    /// Returns the buffered pieces in `[from, to)`. Later pieces override earlier ones.
    pub(crate) fn overlay(&self, from: u64, to: u64) -> Vec<Piece> {
        if self.lost {
            return Vec::new();
        }
        let mut pieces = self.in_flight.map().slices(from, to);
        pieces.extend(self.dirty.slices(from, to));
        pieces
    }

    /// Marks long runs as in flight. Returns them in write order, with the number of in-flight bytes that they replace.
    /// `block_offset` is the block offset of their first byte.
    pub(crate) fn take_runs(&mut self, block_offset: u64) -> (Vec<Piece>, usize) {
        debug_assert!(self.is_pumping(), "only the pump takes runs");
        if self.pump == Pump::Waiting {
            return (Vec::new(), 0);
        }
        let before = self.bytes();
        let pieces = self
            .dirty
            .take(block_offset, |run| match min_run_at(run.start) {
                min_run if run.length < min_run => 0,
                _ if run.length >= LONG_PIECE => run.aligned_len(LONG_PIECE),
                min_run => run.aligned_len(min_run),
            });
        if pieces.is_empty() {
            self.pump = Pump::Waiting;
        }
        let replaced = self.in_flight.add(&pieces);
        self.assert_accounted(before, replaced);
        (pieces, replaced)
    }

    /// Marks the data selected by `scope` as in flight. Returns the pieces to write (after a writer failure, all in
    /// flight) and the number of in-flight bytes replaced. `block_offset` is the block offset of the first byte.
    pub(crate) fn take(&mut self, scope: Commit, block_offset: u64) -> (Vec<Piece>, usize) {
        self.queued = None;
        let before = self.bytes();
        let pieces = match scope {
            Commit::All => self.dirty.take_all(),
            Commit::Pages => self.take_pages(block_offset),
            Commit::Aged => match self.take_pages(block_offset) {
                pages if pages.is_empty() && self.in_flight.map().is_empty() => {
                    self.dirty.take_all()
                }
                pages => pages,
            },
            Commit::Sent => Vec::new(),
        };
        let replaced = self.in_flight.add(&pieces);
        self.assert_accounted(before, replaced);
        if let InFlight::Resend(map) = &self.in_flight {
            return (map.all(), replaced);
        }
        (pieces, replaced)
    }

    fn take_pages(&mut self, block_offset: u64) -> Vec<Piece> {
        self.dirty.take(block_offset, |run| {
            match run.continues_stream || run.length >= MIN_RUN {
                true => run.aligned_len(PAGE_SIZE),
                false => run.length,
            }
        })
    }

    pub(crate) fn is_pumping(&self) -> bool {
        self.pump != Pump::Stopped
    }

    /// Records the end of the pump. Returns false if it must continue, because a run has arrived.
    pub(crate) fn stop_pump(&mut self) -> bool {
        if self.pump == Pump::Waiting {
            self.pump = Pump::Stopped;
        }
        !self.is_pumping()
    }

    /// Whether the pump is committing data, and all other data continues that stream. A flush would only interrupt it.
    pub(crate) fn is_streaming(&self) -> bool {
        self.is_pumping()
            && matches!(self.in_flight, InFlight::Sent(_))
            && self.dirty.only_continues_stream()
    }

    /// Whether durable ranges may be committed before the rest. That requires that they hold the newest in-flight data.
    pub(crate) fn allows_partial_commit(&self) -> bool {
        self.in_flight.allows_partial_commit()
    }

    /// Removes committed in-flight ranges. Returns the number of bytes freed, and whether the buffer is now clean.
    pub(crate) fn commit_ranges(
        &mut self,
        ranges: impl Iterator<Item = Range<u64>>,
    ) -> (usize, bool) {
        let before = self.bytes();
        let freed = self.in_flight.commit_ranges(ranges);
        self.since = self.since.filter(|_| !self.is_clean());
        self.unmark_if_clean();
        self.assert_accounted(before, freed);
        (freed, self.is_clean())
    }

    /// Marks all in-flight data to be sent again.
    pub(crate) fn writer_failed(&mut self) {
        self.in_flight.writer_failed();
        self.queued.take_if(|_| self.dirty.is_empty());
    }

    /// Marks the writer as in use. Returns true if the previous use was cancelled: the writer's state is then unknown,
    /// and the caller must discard it.
    pub(crate) fn begin_use(&mut self) -> bool {
        let cancelled = std::mem::replace(&mut self.writer, WriterUse::Active) == WriterUse::Active;
        if cancelled {
            self.in_flight.writer_failed();
        }
        cancelled
    }

    /// Ends the use of the writer, whether or not it succeeded.
    pub(crate) fn end_use(&mut self) {
        debug_assert_eq!(self.writer, WriterUse::Active, "unpaired end_use");
        self.writer = WriterUse::Idle;
    }

    /// Drops all in-flight data after a flush of `scope` has committed or lost it, at monotonic time `now`. Returns the
    /// number of bytes freed.
    pub(crate) fn finish_flush(&mut self, scope: Commit, now: Duration) -> usize {
        let before = self.bytes();
        let freed = self.in_flight.clear().bytes();
        self.queued.take_if(|_| self.dirty.is_empty());
        // After `Commit::Sent`, the remaining data may be older than the committed data, so it keeps its age.
        let younger = freed > 0 && scope != Commit::Sent;
        self.since = match self.dirty.is_empty() {
            true => None,
            false if younger => Some(now),
            false => self.since,
        };
        self.unmark_if_clean();
        self.assert_accounted(before, freed);
        freed
    }

    /// Discards all buffered data. Returns the number of bytes freed.
    pub(crate) fn abandon(&mut self) -> usize {
        let dirty: usize = self.take(Commit::All, 0).1;
        dirty + self.finish_flush(Commit::All, Duration::ZERO)
    }

    /// Invariant: each of `total` bytes is either dirty, in flight, or among those `freed` for the dirty budget.
    fn assert_accounted(&self, total: usize, freed: usize) {
        assert_eq!(
            self.bytes() + freed,
            total,
            "a buffered byte was dropped or counted twice"
        );
        assert!(
            self.is_clean() || self.since.is_some(),
            "uncommitted data has no age and would never be flushed"
        );
    }
}

/// Returns the minimum length of a run that is streamed at file offset `offset`.
fn min_run_at(offset: u64) -> usize {
    match offset < LONG_RUN_OFFSET {
        true => MIN_RUN,
        false => LONG_PIECE,
    }
}

#[cfg(test)]
mod tests;
