//! Decides from the positions that datanodes have witnessed whether the leader lacks committed changes. Does no I/O.

use ozone_proto::scm::ScmPosition;

/// Larger numbers in a report are false, and would exhaust the counters.
const MAX_NUMBER: u64 = 1 << 52;
/// Allows for the containers that were created after the last heartbeat.
const MARGIN: u64 = 1000;

/// How the leader's state relates to the history that the datanodes know.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Standing {
    Current,
    /// It needs a new epoch. A deposed leader also seems behind, but cannot commit one.
    Behind,
    /// Another SCM may be serving a later epoch. The two would take the datanodes from each other without end.
    Superseded,
}

/// The highest values that datanodes have reported.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct Evidence {
    epoch: u64,
    /// Within `epoch`, and without the tenures of this process.
    term: u64,
    index: u64,
    last_container: u64,
    /// Whether a datanode has followed this process.
    followed: bool,
}

impl Evidence {
    /// `is_own`: the position is from the current tenure of this process.
    pub(super) fn add(&mut self, seen: &ScmPosition, is_own: bool) {
        self.followed |= is_own;
        if is_own || !(self.epoch..MAX_NUMBER).contains(&seen.epoch) {
            return;
        }
        if seen.epoch > self.epoch {
            (self.epoch, self.term, self.index) = (seen.epoch, 0, 0);
        }
        self.term = self.term.max(seen.term);
        self.index = self.index.max(seen.index);
        self.add_container(seen.last_container);
    }

    pub(super) fn add_container(&mut self, id: u64) {
        if id < MAX_NUMBER {
            self.last_container = self.last_container.max(id);
        }
    }

    /// Judges a leader. The index of `own` is that at the start of its tenure.
    pub(super) fn judge(&self, own: &ScmPosition, has_peers: impl FnOnce() -> bool) -> Standing {
        let lacks_entries =
            self.epoch == own.epoch && (self.term > own.term || self.index > own.index);
        if self.epoch > own.epoch && (self.followed || has_peers()) {
            Standing::Superseded
        } else if self.epoch > own.epoch
            || lacks_entries
            || self.last_container > own.last_container
        {
            Standing::Behind
        } else {
            Standing::Current
        }
    }

    /// Returns the number for a new epoch. The clock covers absent datanodes, and the reports cover a wrong clock.
    pub(super) fn next_epoch(&self, last_container: u64, now_ms: u64) -> u64 {
        now_ms.max(last_container.max(self.last_container).max(self.epoch) + MARGIN)
    }
}

#[cfg(test)]
mod tests {
    use super::Standing::{Behind, Current, Superseded};
    use super::*;

    fn at(epoch: u64, term: u64, index: u64) -> ScmPosition {
        ScmPosition {
            epoch,
            term,
            index,
            last_container: epoch,
            ..ScmPosition::default()
        }
    }

    #[test]
    fn only_a_position_outside_the_inherited_log_shows_a_loss() {
        for (seen, is_own, has_peers, expected) in [
            (at(5, 2, 10), false, true, Current),
            (at(5, 3, 99), true, true, Current),
            (at(4, 9, 99), false, true, Current),
            (at(u64::MAX, 1, 1), false, false, Current),
            (at(5, 2, 11), false, true, Behind),
            (at(5, 4, 1), false, true, Behind),
            (at(6, 1, 1), false, false, Behind),
            (at(6, 1, 1), false, true, Superseded),
        ] {
            let mut evidence = Evidence::default();
            evidence.add(&seen, is_own);
            assert_eq!(
                evidence.judge(&at(5, 3, 10), || has_peers),
                expected,
                "{seen:?}"
            );
        }
    }

    #[test]
    fn a_sole_scm_does_not_take_its_datanodes_back_from_a_later_epoch() {
        let mut evidence = Evidence::default();
        evidence.add(&at(5, 3, 11), true);
        evidence.add(&at(6, 1, 1), false);
        assert_eq!(evidence.judge(&at(5, 3, 10), || false), Superseded);
    }

    #[test]
    fn an_epoch_begins_above_all_reported_containers_although_the_clock_is_behind() {
        let mut evidence = Evidence::default();
        evidence.add_container(70_000);
        assert_eq!(evidence.judge(&at(0, 1, 1), || false), Behind);
        assert!(evidence.next_epoch(3, 50) > 70_000);
    }
}
