//! The states of a file's write buffer.
//!
//! [`InFlight`] is the state of the data between the writer and the commit. The other enums are independent of it and
//! of each other, because an application may write, close and reopen a file at any point of a flush.

use std::ops::Range;

use crate::cache::write_buffer::dirty_map::{DirtyMap, Piece};

/// The bytes that were handed to the writer and are not committed.
///
/// | state | `add` | `add` with overlap | `writer_failed` | `commit_ranges` | `clear` |
/// |---|---|---|---|---|---|
/// | `Empty` | `Sent` | | `Resend` | `Empty` | `Empty` |
/// | `Sent` | `Sent` | `Overwritten` | `Resend` | `Sent` or `Empty` | `Empty` |
/// | `Overwritten` | `Overwritten` | `Overwritten` | `Resend` | illegal | `Empty` |
/// | `Resend` | `Resend` | `Resend` | `Resend` | illegal | `Empty` |
#[derive(Debug, Default)]
pub(super) enum InFlight {
    #[default]
    Empty,
    /// The writer has one version of each byte, so a durable range can be committed before the rest.
    Sent(DirtyMap),
    /// The writer has several versions of a byte. A durable range may hold an old one, so all are committed together.
    Overwritten(DirtyMap),
    /// The writer failed or was cancelled: the next flush sends every byte again. Only this map can be empty.
    Resend(DirtyMap),
}

impl InFlight {
    /// Returns the newest version of each byte.
    pub(super) fn map(&self) -> &DirtyMap {
        static EMPTY: DirtyMap = DirtyMap::new();
        match self {
            Self::Empty => &EMPTY,
            Self::Sent(map) | Self::Overwritten(map) | Self::Resend(map) => map,
        }
    }

    /// Adds pieces that go to the writer. Returns the number of in-flight bytes that they replace.
    pub(super) fn add(&mut self, pieces: &[Piece]) -> usize {
        if pieces.is_empty() {
            return 0;
        }
        let resend = matches!(self, Self::Resend(_));
        let overwritten = matches!(self, Self::Overwritten(_));
        let mut map = self.clear();
        let insert_shared = |(offset, data): &Piece| map.insert_shared(*offset, data.clone());
        let replaced = pieces.iter().map(insert_shared).sum();
        *self = if resend {
            Self::Resend(map)
        } else if overwritten || replaced > 0 {
            Self::Overwritten(map)
        } else {
            Self::Sent(map)
        };
        replaced
    }

    pub(super) fn writer_failed(&mut self) {
        *self = Self::Resend(self.clear());
    }

    pub(super) fn allows_partial_commit(&self) -> bool {
        matches!(self, Self::Empty | Self::Sent(_))
    }

    /// Removes committed ranges of the file. Returns the number of bytes freed.
    pub(super) fn commit_ranges(&mut self, ranges: impl Iterator<Item = Range<u64>>) -> usize {
        assert!(
            self.allows_partial_commit(),
            "partial commit of overwritten or unsent data"
        );
        let Self::Sent(map) = self else { return 0 };
        let freed = ranges
            .map(|range| map.remove_range(range.start, range.end))
            .sum();
        if map.is_empty() {
            *self = Self::Empty;
        }
        freed
    }

    /// Removes and returns all bytes.
    pub(super) fn clear(&mut self) -> DirtyMap {
        match std::mem::take(self) {
            Self::Empty => DirtyMap::new(),
            Self::Sent(map) | Self::Overwritten(map) | Self::Resend(map) => map,
        }
    }
}

/// Detects a task that was cancelled while it used the writer.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) enum WriterUse {
    #[default]
    Idle,
    /// The next holder of the writer's lock finds this state only after a cancellation.
    Active,
}

/// The task that streams long runs to the writer. A file has at most one.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) enum Pump {
    #[default]
    Stopped,
    /// The buffer may have long runs.
    Running,
    /// The pump has taken all long runs, and commits them.
    Waiting,
}

/// Whether the mount has stored the buffer in the kernel's page cache since the file was opened.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) enum PageCache {
    #[default]
    NotPopulated,
    /// Direct writes must invalidate the pages that they overlap.
    Populated,
}

#[cfg(test)]
mod tests {
    use std::iter::once;

    use bytes::Bytes;

    use super::*;

    fn add(state: &mut InFlight, offset: u64) -> usize {
        state.add(&[(offset, Bytes::from_static(b"data"))])
    }

    /// Applies `event` to each state, in the order of their definition. All but `Empty` start with bytes 0..4.
    fn after<T>(event: impl Fn(&mut InFlight) -> T) -> [(&'static str, usize); 4] {
        let map = || {
            let mut map = DirtyMap::new();
            map.copy_in(0, b"data");
            map
        };
        let states = [
            InFlight::Empty,
            InFlight::Sent(map()),
            InFlight::Overwritten(map()),
            InFlight::Resend(map()),
        ];
        states.map(|mut state| {
            event(&mut state);
            let name = match state {
                InFlight::Empty => "empty",
                InFlight::Sent(_) => "sent",
                InFlight::Overwritten(_) => "overwritten",
                InFlight::Resend(_) => "resend",
            };
            (name, state.map().bytes())
        })
    }

    #[test]
    fn adding_no_pieces_keeps_the_state() {
        assert_eq!(after(|state| state.add(&[])), after(|_| ()));
    }

    #[test]
    fn disjoint_pieces_change_only_the_empty_state() {
        let expected = [("sent", 4), ("sent", 8), ("overwritten", 8), ("resend", 8)];
        assert_eq!(after(|state| add(state, 4)), expected);
    }

    #[test]
    fn overlapping_pieces_mark_sent_data_as_overwritten() {
        let expected = [
            ("sent", 4),
            ("overwritten", 6),
            ("overwritten", 6),
            ("resend", 6),
        ];
        assert_eq!(after(|state| add(state, 2)), expected);
    }

    #[test]
    fn a_writer_failure_keeps_all_bytes_for_a_resend() {
        let expected = [0, 4, 4, 4].map(|bytes| ("resend", bytes));
        assert_eq!(after(InFlight::writer_failed), expected);
    }

    #[test]
    fn a_full_commit_empties_every_state() {
        assert_eq!(after(InFlight::clear), [("empty", 0); 4]);
    }

    #[test]
    fn only_data_that_was_sent_once_is_committed_in_parts() {
        let commit = |end| {
            after(|state| {
                state
                    .allows_partial_commit()
                    .then(|| state.commit_ranges(once(0..end)))
            })
        };
        let expected = [("empty", 0), ("sent", 1), ("overwritten", 4), ("resend", 4)];
        assert_eq!(commit(3), expected);
        assert_eq!(commit(4)[1], ("empty", 0));
    }
}
