//! Read-ahead: prefetches data for sequential readers.
//!
//! The window doubles with each sequential read, up to a limit that grows with the product of bandwidth and delay.
//! Reads may be slightly out of order, as the kernel sends them. The
//! window bounds the memory of a reader, and a shared budget that of the client. When the budget is exhausted, reads
//! proceed without prefetching.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

/// Bytes per prefetch request.
const SEGMENT_BYTES: u64 = 1 << 20;
/// Maximum distance in bytes from the expected offset at which a read still counts as sequential.
const SEQUENTIAL_DISTANCE: u64 = 2 * SEGMENT_BYTES;
/// The same for a large window. The kernel has this many bytes in flight, and the mount's threads reorder them.
const REORDER_DISTANCE: u64 = 8 * SEGMENT_BYTES;
/// A first read at offset 0 counts as sequential if it has at least this many bytes.
const MIN_FIRST_READ: u64 = 64 << 10;
/// The window may cover this many round trips, and grow to this multiple of the configured size for that.
const ROUND_TRIPS: u64 = 3;
const MAX_GROWTH: u64 = 4;
/// Free bytes in a large window at which it is filled again.
const REFILL_BYTES: u64 = 2 * SEGMENT_BYTES;

/// The shortest time that the fetch of a whole segment has taken, in microseconds. Longer ones include queueing.
#[derive(Debug)]
pub(super) struct Delay(AtomicU64);

/// A running or completed prefetch. One that the datanodes have failed tells since when it had made no progress.
pub(super) type Fetch = Shared<BoxFuture<'static, Result<Arc<Vec<Bytes>>, Option<Instant>>>>;

/// The read-ahead state of one reader.
#[derive(Debug)]
pub(super) struct ReadAhead {
    /// The largest window: as configured, and for the measured bandwidth and delay.
    base_limit: u64,
    limit: u64,
    delay: Arc<Delay>,
    /// The time and offset from which the bandwidth is measured.
    mark: (Instant, u64),
    budget: Arc<Semaphore>,
    /// The end of the furthest sequential read.
    next: Option<u64>,
    has_read_start: bool,
    window: u64,
    segments: BTreeMap<u64, Segment>,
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
    pub(super) fn new(limit: usize, budget: Arc<Semaphore>) -> Self {
        Self {
            base_limit: limit as u64,
            limit: limit as u64,
            delay: Arc::new(Delay(AtomicU64::new(u64::MAX))),
            mark: (Instant::now(), 0),
            budget,
            next: None,
            has_read_start: false,
            window: 0,
            segments: BTreeMap::new(),
        }
    }

    /// Drops all prefetched data.
    pub(super) fn clear(&mut self) {
        self.segments.clear();
    }

    /// Records a read, calls `start` for each segment to prefetch, and returns the sources of the read's bytes.
    pub(super) fn plan(
        &mut self,
        read: Range<u64>,
        size: u64,
        start: impl Fn(Range<u64>, &Arc<Delay>) -> Fetch,
    ) -> Vec<Part> {
        self.record_read(&read);
        let parts = self.parts(read.clone());
        self.start_segments(size, start);
        parts
    }

    fn record_read(&mut self, read: &Range<u64>) {
        let start_distance = match self.has_read_start {
            true => SEQUENTIAL_DISTANCE,
            false => REORDER_DISTANCE,
        };
        self.has_read_start |= read.start == 0;
        if read.start == 0 && self.next.is_some_and(|next| next > start_distance) {
            // A new pass over a short file would otherwise look like reordered reads.
            self.segments.clear();
            (self.next, self.window, self.mark) = (None, 0, (Instant::now(), 0));
        }
        let length = read.end - read.start;
        let distance = (4 * self.window).clamp(SEQUENTIAL_DISTANCE, REORDER_DISTANCE);
        let sequential = match self.next {
            None => read.start == 0 && length >= MIN_FIRST_READ,
            // Only a read at or just after the end of the previous one opens the window.
            Some(next) if self.window == 0 => (next..=next + length).contains(&read.start),
            Some(next) => read.start.abs_diff(next) <= distance,
        };
        // The kernel's first reads arrive in any order too. Taking one for a seek would fetch the others again.
        let is_near = |next| read.start.abs_diff(next) <= REORDER_DISTANCE;
        let may_be_reordered = length >= MIN_FIRST_READ && self.next.is_some_and(is_near);
        if !sequential && may_be_reordered && self.window == 0 {
            self.next = self.next.max(Some(read.end));
            return;
        }
        if !sequential && !may_be_reordered {
            self.segments.clear();
            self.window = 0;
            self.mark = (Instant::now(), read.end);
            self.next = Some(read.end);
            return;
        }
        let next = self.next.unwrap_or(0).max(read.end);
        self.next = Some(next);
        self.adapt_limit(next, Instant::now());
        self.window = (self.window * 2).max(length * 2).min(self.limit);
        self.segments.retain(|start, segment| {
            let kept = if segment.unread > 0 {
                REORDER_DISTANCE.max(length)
            } else {
                SEQUENTIAL_DISTANCE
            };
            let overlap = segment
                .end
                .min(read.end)
                .saturating_sub(read.start.max(*start));
            segment.unread = segment.unread.saturating_sub(overlap);
            segment.end > next.saturating_sub(kept)
        });
    }

    /// Measures the bandwidth once for each window that the reader has consumed.
    fn adapt_limit(&mut self, offset: u64, now: Instant) {
        let bytes = offset.saturating_sub(self.mark.1);
        let delay = self.delay.0.load(Ordering::Relaxed);
        if bytes < self.limit || delay == u64::MAX {
            return;
        }
        let micros = ((now - self.mark.0).as_micros() as u64).max(1);
        let wanted = bytes.saturating_mul(ROUND_TRIPS * delay) / micros;
        self.limit =
            (wanted - wanted % SEGMENT_BYTES).clamp(self.base_limit, self.base_limit * MAX_GROWTH);
        self.mark = (now, offset);
    }

    fn parts(&self, read: Range<u64>) -> Vec<Part> {
        debug_assert!(
            self.segments
                .iter()
                .is_sorted_by(|(_, segment), (next, _)| segment.end <= **next),
            "prefetched segments overlap"
        );
        let mut parts = Vec::new();
        let mut at = read.start;
        for (start, segment) in &self.segments {
            let want = at.max(*start)..segment.end.min(read.end);
            if want.is_empty() {
                continue;
            }
            if want.start > at {
                parts.push(Part::Direct(at..want.start));
            }
            at = want.end;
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

    fn start_segments(&mut self, size: u64, start: impl Fn(Range<u64>, &Arc<Delay>) -> Fetch) {
        let Some(next) = self.next.filter(|_| self.window > 0) else {
            return;
        };
        let fetched = self
            .segments
            .last_key_value()
            .map_or(0, |(_, segment)| segment.end);
        if fetched + (self.window / 2).min(REFILL_BYTES) > next + self.window {
            return;
        }
        let mut at = fetched.max(next);
        // Aligned segments cut all cells of a stripe alike, so that a degraded read fetches each cell once.
        let alignment = if self.window > REFILL_BYTES {
            SEGMENT_BYTES
        } else {
            1
        };
        let align = |offset: u64| offset - offset % alignment;
        let until = align(next + self.window).min(size);
        while at < until {
            let end = align(at + SEGMENT_BYTES).min(until);
            let kib = u32::try_from((end - at).div_ceil(1024)).unwrap_or(u32::MAX);
            let Ok(permit) = self.budget.clone().try_acquire_many_owned(kib) else {
                return;
            };
            let segment = Segment {
                end,
                unread: end - at,
                fetch: start(at..end, &self.delay),
                _permit: permit,
            };
            self.segments.insert(at, segment);
            at = end;
        }
    }
}

/// Runs a fetch in the background. Several reads can await the result. Dropping the last handle cancels it.
pub(super) fn spawn(
    fetch: impl Future<Output = Result<Vec<Bytes>, Option<Instant>>> + Send + 'static,
    delay: Arc<Delay>,
) -> Fetch {
    let began = Instant::now();
    let timed = fetch.map(move |data| {
        let bytes: usize = data.iter().flatten().map(Bytes::len).sum();
        if bytes as u64 == SEGMENT_BYTES {
            delay
                .0
                .fetch_min(began.elapsed().as_micros() as u64, Ordering::Relaxed);
        }
        data
    });
    let task = AbortOnDropHandle::new(tokio::spawn(ozone_common::request::carry(timed)));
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

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;

    use super::*;

    fn read_ahead() -> ReadAhead {
        ReadAhead::new(8 << 20, Arc::new(Semaphore::new(64 << 10)))
    }

    fn fetches(read_ahead: &mut ReadAhead, read: Range<u64>) -> Vec<Range<u64>> {
        let started = Mutex::new(Vec::new());
        read_ahead.plan(read, 1 << 30, |range, _| {
            started.lock().push(range);
            futures::future::pending().boxed().shared()
        });
        started.into_inner()
    }

    #[tokio::test]
    async fn a_dropped_prefetch_is_cancelled() {
        let (mut datanode, reply) = tokio::sync::oneshot::channel();
        let delay = Arc::new(Delay(AtomicU64::new(0)));
        drop(spawn(async { reply.await.unwrap() }, delay));
        datanode.closed().await;
    }

    #[test]
    fn sequential_reads_trigger_prefetching() {
        let mut read_ahead = read_ahead();
        let first = fetches(&mut read_ahead, 0..1 << 20);
        assert_eq!(first, [1 << 20..2 << 20, 2 << 20..3 << 20]);
        let second = fetches(&mut read_ahead, 1 << 20..2 << 20);
        assert_eq!(second.len(), 3, "{second:?}");
        let parts = read_ahead.parts(2 << 20..3 << 20);
        assert!(matches!(parts[..], [Part::Prefetched { .. }]), "{parts:?}");
    }

    #[test]
    fn reordered_and_long_reads_fetch_each_byte_once() {
        let reordered = (0..64).map(|n: u64| if n < 4 { n..n + 1 } else { n ^ 3..(n ^ 3) + 1 });
        let long = (0..16).map(|n| 4 * n..4 * n + 4);
        let starts = [
            [3, 0, 1, 2, 4, 5, 6, 7],
            [7, 1, 2, 3, 0, 4, 5, 6],
            [1, 2, 3, 4, 5, 6, 7, 0],
        ];
        let starts = starts.map(|it| it.into_iter().chain(8..64).map(|n| n..n + 1).collect());
        for reads in [reordered.collect::<Vec<_>>(), long.collect()]
            .into_iter()
            .chain(starts)
        {
            let (mut read_ahead, fetched) = (read_ahead(), Mutex::new(0_u64));
            let count = |range: Range<u64>| *fetched.lock() += range.end - range.start;
            for mib in reads {
                let parts =
                    read_ahead.plan(mib.start << 20..mib.end << 20, 64 << 20, |range, _| {
                        count(range);
                        futures::future::pending().boxed().shared()
                    });
                for part in parts {
                    if let Part::Direct(range) = part {
                        count(range);
                    }
                }
            }
            assert_eq!(fetched.into_inner(), 64_u64 << 20);
        }
    }

    #[test]
    fn a_second_pass_over_a_short_range_prefetches_like_the_first() {
        let mut read_ahead = read_ahead();
        let mut pass = || [0_u64, 1, 2].map(|n| fetches(&mut read_ahead, n << 20..(n + 1) << 20));
        let first = pass();
        assert_eq!(pass(), first);
    }

    #[test]
    fn a_stream_of_odd_reads_fetches_aligned_segments() {
        let mut read_ahead = read_ahead();
        let all = Vec::from_iter(
            (0..200).flat_map(|n| fetches(&mut read_ahead, n * 100_001..(n + 1) * 100_001)),
        );
        assert!(all.is_sorted_by(|a, b| a.end == b.start), "{all:?}");
        assert!(
            all[10..].iter().all(|it| it.end % SEGMENT_BYTES == 0),
            "{all:?}"
        );
    }

    #[test]
    fn random_reads_do_not_prefetch() {
        let mut read_ahead = read_ahead();
        for at in [5 << 20, 4 << 20, 500 << 20, 90 << 20, 0, 700 << 20] {
            assert!(fetches(&mut read_ahead, at..at + 4096).is_empty(), "{at}");
        }
    }

    #[test]
    fn the_limit_follows_bandwidth_and_delay() {
        // The delay and the time for 8 MiB in milliseconds, and the limit in MiB.
        for (delay, took, limit) in [(1, 20, 8), (20, 20, 24), (20, 1, 32), (20, 5000, 8)] {
            let mut read_ahead = read_ahead();
            read_ahead.delay.0.store(delay * 1000, Ordering::Relaxed);
            let now = read_ahead.mark.0 + std::time::Duration::from_millis(took);
            read_ahead.adapt_limit(8 << 20, now);
            assert_eq!(read_ahead.limit, limit << 20);
        }
    }

    #[test]
    fn the_window_is_bounded() {
        let mut read_ahead = read_ahead();
        for n in 0..100 {
            fetches(&mut read_ahead, n << 20..(n + 1) << 20);
            let held: u64 = read_ahead
                .segments
                .iter()
                .map(|(start, s)| s.end - start)
                .sum();
            assert!(
                held <= (8 << 20) + SEQUENTIAL_DISTANCE + SEGMENT_BYTES,
                "{held}"
            );
        }
    }

    #[test]
    fn reads_proceed_without_prefetch_budget() {
        let mut read_ahead = ReadAhead::new(8 << 20, Arc::new(Semaphore::new(0)));
        assert!(fetches(&mut read_ahead, 0..1 << 20).is_empty());
        let parts = read_ahead.parts(1 << 20..2 << 20);
        assert!(matches!(parts[..], [Part::Direct(_)]), "{parts:?}");
    }

    #[test]
    fn slice_fails_if_the_data_is_too_short() {
        let data = [Bytes::from_static(b"abc"), Bytes::from_static(b"def")];
        assert_eq!(slice(&data, 10, &(12..15)).unwrap().concat(), b"cde");
        assert!(slice(&data, 10, &(12..17)).is_none());
    }
}
