//! The mount's record of its write delegation of one file (docs/adr/0068).

use std::ops::Range;
use std::time::Duration;

use ozone_client::model::RangeSet;

use crate::cache::leases::RequestEpoch;

/// Assumption: the longest gap between two parts of one append.
const PART_GAP: Duration = Duration::from_secs(3);
/// Assumption: the longest time for which an append in several parts delays a recall.
const RECALL_DELAY: Duration = Duration::from_secs(10);

/// All times are monotonic.
#[derive(Debug, Default)]
pub(crate) struct Delegation {
    /// Generation of the leases under which the delegation is valid; 0 for no delegation.
    generation: u64,
    /// The generation of the last grant. The OM keeps a recalled delegation until its writes are committed.
    granted: u64,
    bytes: RangeSet,
    /// Time of the last buffered write.
    pub(crate) used: Duration,
    /// Epoch of the last revocation. Grants that were requested before it are void.
    revoked: u64,
    /// An append that the kernel has split, and whose last part has not arrived.
    append: Option<SplitAppend>,
}

#[derive(Debug, Clone, Copy)]
struct SplitAppend {
    last_part: Duration,
    recalled: Option<Duration>,
}

impl Delegation {
    /// Generation of the leases under which writes may be buffered.
    pub(crate) fn generation(&self) -> u64 {
        self.generation
    }

    pub(crate) fn last_granted(&self) -> u64 {
        self.granted
    }

    pub(crate) fn covers(&self, bytes: &Range<u64>) -> bool {
        self.bytes.covers(bytes)
    }

    /// Accepts the grant of `bytes` in the reply to a request that was sent at `issued`.
    pub(crate) fn grant(&mut self, issued: RequestEpoch, bytes: Range<u64>) {
        if self.revoked > issued.epoch || self.generation > issued.generation {
            return;
        }
        if std::mem::replace(&mut self.generation, issued.generation) != issued.generation {
            self.bytes = RangeSet::default();
        }
        self.granted = issued.generation;
        self.bytes.insert(bytes);
    }

    /// Ends the delegation. A split append may still finish.
    pub(crate) fn revoke(&mut self, epoch: u64, now: Duration) {
        (self.generation, self.revoked, self.bytes) = (0, epoch, RangeSet::default());
        if let Some(append) = &mut self.append {
            append.recalled.get_or_insert(now);
        }
    }

    /// Records that a further part of an append may follow.
    pub(crate) fn continue_append(&mut self, now: Duration) {
        let current = self.append.filter(|_| self.is_appending(now));
        self.append = Some(SplitAppend {
            last_part: now,
            recalled: current.and_then(|append| append.recalled),
        });
    }

    /// Records that no further part follows.
    pub(crate) fn end_append(&mut self) {
        self.append = None;
    }

    /// Whether the next part of a split append is expected.
    pub(crate) fn is_appending(&self, now: Duration) -> bool {
        self.append.is_some_and(|append| {
            now < append.last_part + PART_GAP
                && append
                    .recalled
                    .is_none_or(|since| now < since + RECALL_DELAY)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_grant_that_a_recall_has_overtaken_is_void() {
        let issued = |epoch| RequestEpoch {
            epoch,
            generation: 3,
        };
        let mut delegation = Delegation::default();
        delegation.revoke(5, Duration::ZERO);
        delegation.grant(issued(4), 0..10);
        assert_eq!(delegation.generation(), 0);
        delegation.grant(issued(5), 10..20);
        assert_eq!(delegation.generation(), 3);
        assert!(delegation.covers(&(10..20)) && !delegation.covers(&(9..20)));
    }

    #[test]
    fn an_endless_append_delays_a_recall_for_a_bounded_time() {
        let (mut delegation, mut now) = (Delegation::default(), Duration::ZERO);
        delegation.continue_append(now);
        delegation.revoke(1, now);
        while now < RECALL_DELAY {
            assert!(delegation.is_appending(now));
            delegation.continue_append(now);
            now += PART_GAP / 2;
        }
        assert!(!delegation.is_appending(now));
    }
}
