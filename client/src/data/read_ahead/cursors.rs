//! Recognises the sequential readers of a file.
//!
//! A cursor is a run of adjacent reads, and any other read starts a new one. The mount's threads reorder the kernel's
//! reads: if MiB 3 overtakes MiB 2, it gets a cursor of its own, which the stream absorbs when MiB 2 arrives.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::SEGMENT_BYTES;
use super::limit::Limit;

const MAX_CURSORS: usize = 32;
/// A read may overtake this many bytes.
const REORDER_BYTES: u64 = 8 * SEGMENT_BYTES;
/// After a seek, this many reads prove no stream: the kernel splits a piece of a few MiB, and reads ahead by itself.
const UNPROVEN_READS: u64 = 6;
/// From the start of a file, reads of this many bytes count at once.
const MIN_FIRST_READ: u64 = 64 << 10;
/// A cursor without a window may skip the length of a read, up to this many bytes.
const MAX_STRIDE: u64 = 128 << 10;
/// A cursor ends when the others have read this many bytes since its last read.
const IDLE_BYTES: u64 = 256 << 20;
/// Pacing: under a short budget, a cursor also ends this long after its last read.
pub(super) const IDLE_TIME: Duration = Duration::from_secs(2);

/// A running read. Its cursor is not idle, however slow the datanodes are.
pub(in crate::data) struct ReadGuard(Arc<Mutex<Instant>>);

impl Drop for ReadGuard {
    fn drop(&mut self) {
        *self.0.lock() = Instant::now();
    }
}

/// One sequential reader.
#[derive(Debug)]
struct Cursor {
    start: u64,
    /// The end of its furthest read.
    next: u64,
    /// The end of its prefetched range, and at least `next`.
    fetched: u64,
    /// The bytes of its reads, without gaps and overlaps.
    delivered: u64,
    longest_read: u64,
    window: u64,
    limit: Limit,
    /// [`Cursors::total`] at its last read.
    used: u64,
    /// The end of its last read. Each [`ReadGuard`] holds a clone.
    read_at: Arc<Mutex<Instant>>,
}

impl Cursor {
    fn continues_with(&self, read: &Range<u64>) -> bool {
        let stride = (read.end - read.start).min(MAX_STRIDE);
        let gap = (self.window / 4).clamp(stride, SEGMENT_BYTES);
        read.end > self.next && read.start.saturating_sub(self.next) <= gap
    }

    fn advance(&mut self, read: &Range<u64>) {
        self.delivered += read.end.saturating_sub(read.start.max(self.next));
        self.next = self.next.max(read.end);
        self.fetched = self.fetched.max(self.next);
    }

    /// Returns the delivered bytes that show a stream.
    fn proven(&self) -> u64 {
        if self.start == 0 && self.longest_read >= MIN_FIRST_READ {
            return self.delivered;
        }
        self.delivered
            .saturating_sub(UNPROVEN_READS * self.longest_read.min(SEGMENT_BYTES))
    }
}

/// The position of the cursor that a read has advanced. All fields are in bytes.
pub(super) struct Position {
    pub(super) next: u64,
    pub(super) fetched: u64,
    pub(super) window: u64,
    /// The offset at which another cursor has begun to read. The kernel is likely to have those pages.
    pub(super) barrier: u64,
}

/// The cursors of one file.
#[derive(Debug)]
pub(super) struct Cursors {
    /// Least recently used first.
    all: Vec<Cursor>,
    base_limit: u64,
    /// The bytes of all reads.
    total: u64,
}

impl Cursors {
    pub(super) fn new(base_limit: u64) -> Self {
        Self {
            all: Vec::new(),
            base_limit,
            total: 0,
        }
    }

    /// Records a read. A stream that `is_announced` needs no proof.
    pub(super) fn record(&mut self, read: &Range<u64>, is_announced: bool) -> Position {
        let continued = (0..self.all.len())
            .filter(|index| self.all[*index].continues_with(read))
            .max_by_key(|index| self.all[*index].delivered);
        let mut cursor = match continued {
            Some(index) => self.all.remove(index),
            None => self.create(read.start),
        };
        self.total += read.end - read.start;
        self.all.retain(|it| self.total - it.used <= IDLE_BYTES);
        cursor.used = self.total;
        cursor.longest_read = cursor.longest_read.max(read.end - read.start);
        cursor.advance(read);
        while let Some(index) = self.all.iter().position(|it| {
            (read.start + 1..=cursor.next).contains(&it.start)
                && it.next - it.start <= REORDER_BYTES
        }) {
            let early = self.all.remove(index);
            cursor.advance(&(early.start..early.next));
            cursor.fetched = cursor.fetched.max(early.fetched);
        }
        let proven = match continued {
            _ if is_announced => u64::MAX,
            // A program that reads backwards absorbs cursors too.
            None if read.start > 0 => 0,
            _ => cursor.proven(),
        };
        if proven >= cursor.limit.bytes() {
            cursor.limit.record(cursor.next, Instant::now());
        }
        cursor.window = proven.min(cursor.limit.bytes());
        let ahead = self.all.iter().filter(|it| {
            it.start >= cursor.fetched && (it.window > 0 || it.start - cursor.next <= REORDER_BYTES)
        });
        let position = Position {
            next: cursor.next,
            fetched: cursor.fetched,
            window: cursor.window,
            barrier: ahead.map(|it| it.start).min().unwrap_or(u64::MAX),
        };
        self.all.push(cursor);
        position
    }

    /// Makes room for a cursor. Random reads replace one another, unless streams leave them few places.
    fn create(&mut self, start: u64) -> Cursor {
        if self.all.len() >= MAX_CURSORS {
            let is_random = |it: &Cursor| it.window == 0;
            let random = self.all.iter().filter(|it| is_random(it)).count();
            let oldest = self.all.iter().position(is_random);
            self.all
                .remove(oldest.filter(|_| random >= MAX_CURSORS / 4).unwrap_or(0));
        }
        Cursor {
            start,
            next: start,
            fetched: start,
            delivered: 0,
            longest_read: 0,
            window: 0,
            limit: Limit::new(self.base_limit),
            used: self.total,
            read_at: Arc::new(Mutex::new(Instant::now())),
        }
    }

    /// Records that the cursor of the latest read has prefetched up to `end`.
    pub(super) fn set_fetched(&mut self, end: u64) {
        if let Some(cursor) = self.all.last_mut() {
            cursor.fetched = end;
        }
    }

    /// Returns a guard for the latest read.
    pub(super) fn guard(&self) -> Option<ReadGuard> {
        self.all.last().map(|it| ReadGuard(it.read_at.clone()))
    }

    pub(super) fn remove_idle(&mut self, now: Instant) {
        self.all.retain(|it| {
            Arc::strong_count(&it.read_at) > 1 || now < *it.read_at.lock() + IDLE_TIME
        });
    }

    /// Records that all prefetched data is gone.
    pub(super) fn rewind(&mut self) {
        for cursor in &mut self.all {
            cursor.fetched = cursor.next;
        }
    }

    /// Whether a cursor expects reads in `segment`. One that `has_unread` bytes may still get an overtaken read.
    pub(super) fn needs(&self, segment: &Range<u64>, has_unread: bool) -> bool {
        let behind = if has_unread { REORDER_BYTES } else { 0 };
        let needs = |it: &Cursor| {
            segment.start < it.fetched && segment.end > it.next.saturating_sub(behind)
        };
        self.all.iter().rev().any(needs)
    }
}
