//! The mount's record of its write delegation of one file (docs/design/caching.md).

use std::ops::Range;
use std::time::Duration;

use ozone_client::model::RangeSet;

use crate::cache::inode::Inode;
use crate::cache::leases::RequestEpoch;
use crate::ledger::Record;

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

#[derive(Debug)]
struct SplitAppend {
    /// `None` while no server takes the next part.
    last_part: Option<Duration>,
    recalled: Option<Duration>,
    /// Whether an earlier server has begun it.
    is_inherited: bool,
    _record: Option<Record>,
}

impl Inode {
    /// Continues the split append of the last server.
    pub(crate) fn inherit_append(&self, record: Record) {
        self.data().delegation.lock().inherit_append(record);
        self.context.appending.lock().insert(self.id);
    }

    /// Ends an overdue split append, and returns whether one is left. Must precede the return of the delegation, on which
    /// its record relies.
    pub(crate) fn keep_or_expire_append(&self, now: Duration) -> bool {
        self.data_if_any().is_some_and(|data| {
            let mut delegation = data.delegation.lock();
            delegation.expire_append(now);
            delegation.is_appending(now)
        })
    }
}

impl Delegation {
    /// Generation of the leases under which writes may be buffered.
    pub(crate) fn generation(&self) -> u64 {
        self.generation
    }

    /// Returns a value that stays the same for as long as the mount gives up no bytes.
    pub(crate) fn tenure(&self) -> (u64, u64) {
        (self.generation, self.revoked)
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

    /// Records that a new leader has taken over the buffered writes, under the leases of `generation`.
    pub(crate) fn confirm(&mut self, generation: u64) {
        self.granted = self.granted.max(generation);
    }

    /// Ends the delegation. A split append may still finish.
    pub(crate) fn revoke(&mut self, epoch: u64, now: Duration) {
        (self.generation, self.revoked, self.bytes) = (0, epoch, RangeSet::default());
        if let Some(append) = &mut self.append {
            append.recalled.get_or_insert(now);
        }
    }

    /// Records that a further part of an append may follow. `record` tells the next server.
    pub(crate) fn continue_append(
        &mut self,
        now: Duration,
        record: impl FnOnce() -> Option<Record>,
    ) {
        self.expire_append(now);
        let append = self.append.get_or_insert_with(|| SplitAppend {
            last_part: None,
            recalled: None,
            is_inherited: false,
            _record: record(),
        });
        append.last_part = Some(now);
    }

    /// Continues the append of the last server. It does not expire before [`resume_append`](Self::resume_append).
    fn inherit_append(&mut self, record: Record) {
        self.append = Some(SplitAppend {
            last_part: None,
            recalled: None,
            is_inherited: true,
            _record: Some(record),
        });
    }

    pub(crate) fn resume_append(&mut self, now: Duration) {
        if let Some(append) = &mut self.append {
            append.last_part.get_or_insert(now);
        }
    }

    /// Ends an append whose next part is overdue.
    fn expire_append(&mut self, now: Duration) {
        if !self.is_appending(now) {
            self.end_append();
        }
    }

    /// Whether the next part may be buffered without a lease. This server has seen no grant for an inherited append, so the OM
    /// chooses the offsets of its parts.
    pub(crate) fn may_buffer_part(&self, now: Duration) -> bool {
        self.is_appending(now) && self.append.as_ref().is_some_and(|it| !it.is_inherited)
    }

    /// Records that no further part follows.
    pub(crate) fn end_append(&mut self) {
        self.append = None;
    }

    /// Whether the next part of a split append is expected.
    pub(crate) fn is_appending(&self, now: Duration) -> bool {
        self.append.as_ref().is_some_and(|append| {
            append.last_part.is_none_or(|last| now < last + PART_GAP)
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
        delegation.continue_append(now, || None);
        delegation.revoke(1, now);
        while now < RECALL_DELAY {
            assert!(delegation.is_appending(now));
            delegation.continue_append(now, || None);
            now += PART_GAP / 2;
        }
        assert!(!delegation.is_appending(now));
    }
}
