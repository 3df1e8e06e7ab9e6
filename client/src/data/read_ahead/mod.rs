//! Read-ahead: prefetches data for the sequential readers of a file (docs/design/data-path.md).
//!
//! Each reader has a cursor, which prefetches no more than it has delivered, unless the caller has announced its range.
//! The prefetched segments serve all reads of the file. A shared budget bounds the memory of the client. When it is
//! exhausted, reads proceed without prefetching.

mod budget;
mod cursors;
mod limit;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use cursors::{Cursors, Position};

pub(super) use budget::Budget;

/// Bytes per prefetch request.
const SEGMENT_BYTES: u64 = 1 << 20;
/// Free bytes in a large window at which it is filled again.
const REFILL_BYTES: u64 = 2 * SEGMENT_BYTES;

/// A running or completed prefetch. One that the datanodes have failed tells since when it had made no progress.
pub(super) type Fetch = Shared<BoxFuture<'static, Result<Arc<Vec<Bytes>>, Option<Instant>>>>;

/// The read-ahead state of one file.
#[derive(Debug)]
pub(super) struct ReadAhead {
    /// One permit for each KiB.
    budget: Arc<Semaphore>,
    cursors: Cursors,
    /// The offset up to which the caller will read.
    announced_end: Option<u64>,
    segments: BTreeMap<u64, Segment>,
    /// The budget has cut the window of the latest read.
    is_short: bool,
    /// The [`Budget`] lists this file.
    is_holder: bool,
    /// An idle cursor has lost data. Even an announced stream then needs proof, or a slow one would fetch a window for each read.
    was_idle: bool,
}

#[derive(Debug)]
struct Segment {
    end: u64,
    /// Bytes that no read has asked for yet.
    unread: u64,
    fetch: Fetch,
    _permit: OwnedSemaphorePermit,
}

/// The source of one part of a read.
#[derive(Debug)]
pub(super) enum Part {
    /// A prefetched segment that begins at file offset `start`.
    Prefetched {
        fetch: Fetch,
        start: u64,
        want: Range<u64>,
    },
    /// A range to read from the datanodes now.
    Direct(Range<u64>),
}

impl ReadAhead {
    fn new(limit: usize, budget: Arc<Semaphore>) -> Self {
        Self {
            budget,
            cursors: Cursors::new(limit as u64),
            announced_end: None,
            segments: BTreeMap::new(),
            is_short: false,
            is_holder: false,
            was_idle: false,
        }
    }

    /// Opens the window at the next read, and ends it at `end`.
    pub(super) fn announce(&mut self, end: u64) {
        self.announced_end = Some(end);
    }

    /// Drops all prefetched data.
    pub(super) fn clear(&mut self) {
        self.segments.clear();
        self.cursors.rewind();
    }

    /// Records a read, calls `start` for each segment to prefetch, and returns the sources of the read's bytes.
    fn plan(
        &mut self,
        read: Range<u64>,
        size: u64,
        start: impl Fn(Range<u64>) -> Fetch,
    ) -> Vec<Part> {
        let is_announced = self.announced_end.is_some() && !self.was_idle;
        let position = self.cursors.record(&read, is_announced);
        let parts = self.parts(read);
        self.drop_unneeded();
        let end = size.min(self.announced_end.unwrap_or(size));
        self.start_segments(&position, end, start);
        parts
    }

    fn drop_unneeded(&mut self) {
        self.segments
            .retain(|start, it| self.cursors.needs(&(*start..it.end), it.unread > 0));
    }

    /// Drops the idle cursors and their segments. Returns whether the file stays a holder.
    fn release_idle(&mut self, now: Instant) -> bool {
        let before = self.segments.len();
        self.cursors.remove_idle(now);
        self.drop_unneeded();
        self.was_idle |= self.segments.len() < before;
        self.is_holder = !self.segments.is_empty();
        self.is_holder
    }

    fn parts(&mut self, read: Range<u64>) -> Vec<Part> {
        debug_assert!(
            self.segments
                .iter()
                .is_sorted_by(|(_, segment), (next, _)| segment.end <= **next),
            "prefetched segments overlap"
        );
        let mut parts = Vec::new();
        let mut at = read.start;
        for (start, segment) in self.segments.range_mut(..read.end) {
            let want = at.max(*start)..segment.end.min(read.end);
            if want.is_empty() {
                continue;
            }
            if want.start > at {
                parts.push(Part::Direct(at..want.start));
            }
            at = want.end;
            segment.unread = segment.unread.saturating_sub(want.end - want.start);
            parts.push(Part::Prefetched {
                fetch: segment.fetch.clone(),
                start: *start,
                want,
            });
        }
        if at < read.end {
            parts.push(Part::Direct(at..read.end));
        }
        parts
    }

    fn start_segments(&mut self, cursor: &Position, end: u64, start: impl Fn(Range<u64>) -> Fetch) {
        let (mut at, held) = (cursor.fetched, cursor.fetched - cursor.next);
        // A cursor leaves as much of the budget free as it holds, so that the first streams cannot keep all of it.
        let free = self.budget.available_permits() as u64 * 1024;
        let window = cursor.window.min(held.midpoint(free));
        self.is_short = window < cursor.window;
        // Under a short budget, tiny segments would cost more requests than they save.
        if window < cursor.window.min(SEGMENT_BYTES)
            || held + (window / 2).min(REFILL_BYTES) > window
        {
            return;
        }
        // Aligned segments cut all cells of a stripe alike, so that a degraded read fetches each cell once.
        let align = |offset: u64| offset - offset % SEGMENT_BYTES;
        let until = match cursor.next + window {
            until if window >= SEGMENT_BYTES => align(until),
            until => until,
        };
        let until = until.min(end).min(cursor.barrier);
        while at < until {
            if let Some((_, shared)) = self.segments.range(..=at).next_back()
                && shared.end > at
            {
                at = shared.end;
                continue;
            }
            let following = self.segments.range(at..until).next();
            let end = align(at + SEGMENT_BYTES).min(following.map_or(until, |(start, _)| *start));
            let kib = u32::try_from((end - at).div_ceil(1024)).unwrap_or(u32::MAX);
            let Ok(permit) = self.budget.clone().try_acquire_many_owned(kib) else {
                break;
            };
            let segment = Segment {
                end,
                unread: end - at,
                fetch: start(at..end),
                _permit: permit,
            };
            self.segments.insert(at, segment);
            at = end;
        }
        self.cursors.set_fetched(at);
    }
}

/// Runs a fetch in the background. Several reads can await the result. Dropping the last handle cancels it.
pub(super) fn spawn(
    fetch: impl Future<Output = Result<Vec<Bytes>, Option<Instant>>> + Send + 'static,
) -> Fetch {
    let task = AbortOnDropHandle::new(tokio::spawn(ozone_telemetry::request::carry(Box::pin(
        fetch,
    ))));
    let wait = async move { task.await.unwrap_or(Err(None)).map(Arc::new) };
    wait.boxed().shared()
}

/// Returns the range `want` of `data`, which begins at offset `start`, or `None` if `data` ends too early.
pub(super) fn slice(data: &[Bytes], start: u64, want: &Range<u64>) -> Option<Vec<Bytes>> {
    let mut out = Vec::new();
    let mut at = start;
    for piece in data {
        let end = at + piece.len() as u64;
        let (from, to) = (want.start.max(at), want.end.min(end));
        if from < to {
            out.push(piece.slice((from - at) as usize..(to - at) as usize));
        }
        at = end;
    }
    (at >= want.end).then_some(out)
}
