//! Directory positions for 32-bit programs, whose `readdir` fails with EOVERFLOW on one of more than 31 bits.
//!
//! A hash of that length would collide in a large directory. A handle of such a program numbers the positions instead, in
//! the order in which it returns them.

use std::collections::VecDeque;
use std::sync::Arc;

use dashmap::DashMap;
use parking_lot::Mutex;
use prost::Message;

use crate::ledger::{Kind, Ledger, Record};

/// Positions that a handle remembers. A seek to an older one fails the listing.
const CAPACITY: usize = 1 << 18;
/// Numbers run from 1 to this one, and then wrap.
const LAST: u64 = i32::MAX as u64;

/// The numberings of the directories that 32-bit programs have open, by handle.
#[derive(Default)]
pub(super) struct NarrowPositions(DashMap<u64, Numbering>);

/// The record of the positions in one reply.
#[derive(Clone, PartialEq, Message)]
struct RunRecord {
    #[prost(uint64, tag = "1")]
    handle: u64,
    /// Number of earlier positions, modulo [`LAST`].
    #[prost(uint64, tag = "2")]
    start: u64,
    #[prost(fixed64, repeated, tag = "3")]
    positions: Vec<u64>,
}

impl NarrowPositions {
    pub(super) fn restore(ledger: &Ledger) -> Self {
        let all = Self::default();
        for (handle, ()) in ledger.all(Kind::Numbering) {
            all.open(handle, ledger);
        }
        for (id, run) in ledger.all::<RunRecord>(Kind::Numbered) {
            let record = ledger.adopt(Kind::Numbered, id);
            if let Some(window) = all.of(run.handle).0 {
                let mut window = window.lock();
                if window.positions.is_empty() {
                    window.evicted = run.start;
                }
                for position in run.positions {
                    window.push(position);
                }
                window.end_run(Some(record));
            }
        }
        all
    }

    pub(super) fn open(&self, handle: u64, ledger: &Ledger) {
        ledger.put(Kind::Numbering, handle, || ());
        self.0.insert(handle, Numbering(Some(Arc::default())));
    }

    pub(super) fn close(&self, handle: u64, ledger: &Ledger) {
        if self.0.remove(&handle).is_some() {
            ledger.remove(Kind::Numbering, handle);
        }
    }

    pub(super) fn of(&self, handle: u64) -> Numbering {
        self.0
            .get(&handle)
            .map_or(Numbering(None), |found| found.value().clone())
    }
}

/// Translates the positions of one handle. Those of other programs stay as they are.
#[derive(Clone)]
pub(super) struct Numbering(Option<Arc<Mutex<Window>>>);

#[derive(Default)]
struct Window {
    /// Number of evicted positions, modulo [`LAST`].
    evicted: u64,
    positions: VecDeque<u64>,
    /// Number of positions that this server has added, and that number at the end of the last run.
    added: usize,
    recorded: usize,
    /// The records of the runs, each with the value of `added` at its end.
    runs: VecDeque<(usize, Record)>,
}

impl Window {
    /// Returns the offset of the new position.
    fn push(&mut self, position: u64) -> u64 {
        if self.positions.len() == CAPACITY {
            self.positions.pop_front();
            self.evicted = (self.evicted + 1) % LAST;
        }
        let offset = (self.evicted + self.positions.len() as u64) % LAST + 1;
        self.positions.push_back(position);
        self.added += 1;
        offset
    }

    fn end_run(&mut self, record: Option<Record>) {
        self.recorded = self.added;
        self.runs.extend(record.map(|it| (self.added, it)));
        let evicted = self
            .runs
            .partition_point(|(end, _)| end + CAPACITY <= self.added);
        self.runs.drain(..evicted);
    }
}

impl Numbering {
    /// Returns the offset that the program gets for `position`.
    pub(super) fn offset(&self, position: u64) -> u64 {
        self.0
            .as_ref()
            .map_or(position, |it| it.lock().push(position))
    }

    /// Precedes a reply with new offsets.
    pub(super) fn record(&self, handle: u64, ledger: &Ledger) {
        let Some(window) = &self.0 else { return };
        let mut window = window.lock();
        if window.added > window.recorded {
            let first = window
                .positions
                .len()
                .saturating_sub(window.added - window.recorded);
            let record = ledger.add(Kind::Numbered, || RunRecord {
                handle,
                start: (window.evicted + first as u64) % LAST,
                positions: window.positions.range(first..).copied().collect(),
            });
            window.end_run(record);
        }
    }

    /// Reverses [`offset`](Self::offset). `None` for an offset that the handle does not remember.
    pub(super) fn position(&self, offset: u64) -> Option<u64> {
        let Some(window) = self.0.as_ref().filter(|_| (1..=LAST).contains(&offset)) else {
            return Some(offset);
        };
        let window = window.lock();
        let index = (offset - 1 + LAST - window.evicted) % LAST;
        window.positions.get(index as usize).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_wrap_within_31_bits_and_an_evicted_one_is_refused() {
        let window = Window {
            evicted: LAST - 1,
            ..Window::default()
        };
        let numbering = Numbering(Some(Arc::new(Mutex::new(window))));
        assert_eq!([numbering.offset(70), numbering.offset(80)], [LAST, 1]);
        assert_eq!(
            [0, LAST, 1].map(|offset| numbering.position(offset)),
            [0, 70, 80].map(Some)
        );
        for _ in 1..CAPACITY {
            numbering.offset(90);
        }
        assert_eq!(
            [LAST, 1].map(|offset| numbering.position(offset)),
            [None, Some(80)]
        );
    }

    #[test]
    fn offsets_survive_a_crash_and_their_records_are_bounded() {
        let (ledger, run) = (
            Ledger::open(Arc::new(tempfile::tempfile().unwrap())).unwrap(),
            CAPACITY as u64 / 2,
        );
        let dead = NarrowPositions::default();
        dead.open(7, &ledger);
        let numbering = dead.of(7);
        for offset in 1..=3 * run {
            assert_eq!(numbering.offset(offset * 10), offset);
            if offset.is_multiple_of(run) {
                numbering.record(7, &ledger);
            }
        }
        let ledger = ledger.freeze();
        let next = NarrowPositions::restore(&ledger);
        assert_eq!(next.of(7).position(3 * run), Some(30 * run));
        assert_eq!(next.of(7).offset(5), 3 * run + 1);
        assert_eq!(ledger.count(Kind::Numbered), 2);
        next.close(7, &ledger);
        assert_eq!(ledger.count(Kind::Numbered), 0);
    }
}
