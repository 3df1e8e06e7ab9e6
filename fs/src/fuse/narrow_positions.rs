//! Directory positions for 32-bit programs, whose `readdir` fails with EOVERFLOW on one of more than 31 bits.
//!
//! A hash of that length would collide in a large directory. A handle of such a program numbers the positions instead, in
//! the order in which it returns them.

use std::collections::VecDeque;
use std::sync::Arc;

use dashmap::DashMap;
use parking_lot::Mutex;
use prost::Message;

use crate::ledger::{Kind, Ledger};

/// Positions that a handle remembers. A seek to an older one starts the listing over.
const CAPACITY: usize = 1 << 18;
/// Numbers run from 1 to this one, and then wrap.
const LAST: u64 = i32::MAX as u64;

/// The numberings of the directories that 32-bit programs have open, by handle.
#[derive(Default)]
pub(super) struct NarrowPositions(DashMap<u64, Numbering>);

/// The record of a [`Window`]. It is empty except during a handover, so after a crash the listing starts over.
#[derive(Clone, PartialEq, Message)]
struct WindowRecord {
    #[prost(uint64, tag = "1")]
    evicted: u64,
    #[prost(fixed64, repeated, tag = "2")]
    positions: Vec<u64>,
}

impl NarrowPositions {
    pub(super) fn restore(ledger: &Ledger) -> Self {
        let all = Self::default();
        for (handle, record) in ledger.all::<WindowRecord>(Kind::Numbering) {
            let window = Window {
                evicted: record.evicted,
                positions: record.positions.into(),
            };
            all.0
                .insert(handle, Numbering(Some(Arc::new(Mutex::new(window)))));
            ledger.put(Kind::Numbering, handle, WindowRecord::default);
        }
        all
    }

    pub(super) fn save(&self, ledger: &Ledger) {
        for entry in self.0.iter() {
            if let Some(window) = &entry.value().0 {
                let window = window.lock();
                ledger.replace(Kind::Numbering, *entry.key(), || WindowRecord {
                    evicted: window.evicted,
                    positions: window.positions.iter().copied().collect(),
                });
            }
        }
    }

    pub(super) fn open(&self, handle: u64, ledger: &Ledger) {
        ledger.put(Kind::Numbering, handle, WindowRecord::default);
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
}

impl Numbering {
    /// Returns the offset that the program gets for `position`.
    pub(super) fn offset(&self, position: u64) -> u64 {
        let Some(window) = &self.0 else {
            return position;
        };
        let mut window = window.lock();
        if window.positions.len() == CAPACITY {
            window.positions.pop_front();
            window.evicted = (window.evicted + 1) % LAST;
        }
        let offset = (window.evicted + window.positions.len() as u64) % LAST + 1;
        window.positions.push_back(position);
        offset
    }

    /// Reverses [`offset`](Self::offset).
    pub(super) fn position(&self, offset: u64) -> u64 {
        let Some(window) = self.0.as_ref().filter(|_| (1..=LAST).contains(&offset)) else {
            return offset;
        };
        let window = window.lock();
        let index = (offset - 1 + LAST - window.evicted) % LAST;
        window.positions.get(index as usize).copied().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_wrap_within_31_bits_and_an_evicted_one_starts_over() {
        let window = Window {
            evicted: LAST - 1,
            ..Window::default()
        };
        let numbering = Numbering(Some(Arc::new(Mutex::new(window))));
        assert_eq!([numbering.offset(70), numbering.offset(80)], [LAST, 1]);
        assert_eq!(
            [0, LAST, 1].map(|offset| numbering.position(offset)),
            [0, 70, 80]
        );
        for _ in 1..CAPACITY {
            numbering.offset(90);
        }
        assert_eq!([LAST, 1].map(|offset| numbering.position(offset)), [0, 80]);
    }
}
