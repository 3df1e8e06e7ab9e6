//! Decides from the positions that datanodes have witnessed whether the leader lacks committed changes. Does no I/O.

use std::collections::BTreeMap;
use std::time::Duration;

use ozone_common::ids::DatanodeId;
use ozone_proto::scm::ScmPosition;

/// Larger numbers in a report are false, and would exhaust the counters.
const MAX_NUMBER: u64 = 1 << 52;
/// A number that is further ahead of the clock needs a second witness.
pub(super) const MAX_LEAD_MS: u64 = 3_600_000;
/// Allows for the containers that were created after the last heartbeat.
const MARGIN: u64 = 1000;

/// How the leader's state relates to the history that the datanodes know.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Standing {
    Current,
    /// The only datanode that has reported claims a loss, and others are about to report.
    Undecided,
    /// No other datanode confirms the claim of this one. The leader serves, but deletes nothing.
    Disputed(DatanodeId),
    /// It needs a new epoch. A deposed leader also seems behind, but cannot commit one.
    Behind,
    /// Another SCM may be serving a later epoch. The two would take the datanodes from each other without end.
    Superseded,
}

/// The state with which the reports are compared.
pub(super) struct Leader<'a> {
    /// Has the index at the start of the tenure.
    pub(super) position: &'a ScmPosition,
    pub(super) now_ms: u64,
    pub(super) has_issued: &'a dyn Fn(u64) -> bool,
}

impl Leader<'_> {
    /// Returns the highest number that one witness can establish.
    fn plausible(&self) -> u64 {
        (self.now_ms + MAX_LEAD_MS).max(self.position.last_container)
    }
}

/// The highest values that a datanode has reported since its registration.
#[derive(Debug, Default, Clone, Copy)]
struct Witness {
    epoch: u64,
    /// Within `epoch`, and without the tenures of this process.
    term: u64,
    index: u64,
    last_container: u64,
    /// A replica whose id this SCM had not issued at the time of the report, or 0.
    unknown_container: u64,
    /// Monotonic time.
    heard_at: Duration,
}

impl Witness {
    fn highest(&self) -> u64 {
        self.epoch
            .max(self.last_container)
            .max(self.unknown_container)
    }

    fn claims_loss(&self, leader: &Leader<'_>) -> bool {
        let (own, unknown) = (leader.position, self.unknown_container);
        (self.epoch, self.term) > (own.epoch, own.term)
            || (self.epoch == own.epoch && self.index > own.index)
            || self.last_container > own.last_container
            || (unknown > own.epoch && !(leader.has_issued)(unknown))
    }
}

/// The reports of the datanodes that are not dead.
#[derive(Debug, Default)]
pub(super) struct Evidence {
    witnesses: BTreeMap<DatanodeId, Witness>,
    /// Whether a datanode has followed this process.
    followed: bool,
    /// Whether witnesses have made this process begin an epoch. A single one cannot repeat that.
    heeded: bool,
}

impl Evidence {
    /// Records a report, with the highest id in it that this SCM has not issued, or 0.
    pub(super) fn add_report(&mut self, node: DatanodeId, unknown_container: u64, now: Duration) {
        let witness = self.witnesses.entry(node).or_default();
        witness.unknown_container = witness.unknown_container.max(unknown_container);
        witness.heard_at = now;
    }

    /// `is_own`: the position is from the current tenure of this process.
    pub(super) fn add_position(&mut self, node: DatanodeId, seen: &ScmPosition, is_own: bool) {
        self.followed |= is_own;
        let witness = self.witnesses.entry(node).or_default();
        if is_own || seen.epoch < witness.epoch {
            return;
        }
        if seen.epoch > witness.epoch {
            (witness.epoch, witness.term, witness.index) = (seen.epoch, 0, 0);
        }
        witness.term = witness.term.max(seen.term);
        witness.index = witness.index.max(seen.index);
        witness.last_container = witness.last_container.max(seen.last_container);
    }

    pub(super) fn forget(&mut self, node: DatanodeId) {
        self.witnesses.remove(&node);
    }

    /// Returns a datanode that claims a loss, and whose last report precedes the monotonic `time`.
    pub(super) fn claimant_before(
        &self,
        leader: &Leader<'_>,
        time: Duration,
    ) -> Option<DatanodeId> {
        let mut silent = self.witnesses.iter().filter(|(_, it)| it.heard_at < time);
        silent.find_map(|(node, it)| it.claims_loss(leader).then_some(*node))
    }

    /// Forgets the datanodes whose last report precedes the monotonic `time`.
    pub(super) fn forget_before(&mut self, time: Duration) {
        self.witnesses.retain(|_, it| it.heard_at >= time);
    }

    pub(super) fn mark_heeded(&mut self) {
        self.heeded = true;
    }

    /// Whether any datanode claims a loss.
    pub(super) fn has_claim(&self, leader: &Leader<'_>) -> bool {
        self.witnesses.values().any(|it| it.claims_loss(leader))
    }

    /// Believes two witnesses, or one if there is no other. `expected`: the datanodes that report, or are about to.
    pub(super) fn judge(
        &self,
        leader: &Leader<'_>,
        has_peers: bool,
        expected: &[DatanodeId],
    ) -> Standing {
        let claims = || {
            self.witnesses
                .iter()
                .filter(|(_, it)| it.claims_loss(leader))
        };
        let Some((&node, first)) = claims().next() else {
            return Standing::Current;
        };
        let is_alone = self.witnesses.len() == 1 && first.highest() <= leader.plausible();
        if is_alone && expected.iter().any(|other| *other != node) {
            return Standing::Undecided;
        }
        let needed = if is_alone { 1 } else { 2 };
        let valid = || claims().filter(|(_, it)| it.highest() < MAX_NUMBER);
        let later = valid().filter(|(_, it)| it.epoch > leader.position.epoch);
        if later.count() >= needed && (self.followed || has_peers) {
            Standing::Superseded
        } else if valid().count() >= needed && !(is_alone && self.heeded) {
            Standing::Behind
        } else {
            Standing::Disputed(node)
        }
    }

    /// Returns the number for a new epoch. The clock covers absent datanodes, and the reports cover a wrong clock.
    pub(super) fn next_epoch(&self, leader: &Leader<'_>) -> u64 {
        let mut numbers: Vec<_> = self.witnesses.values().map(Witness::highest).collect();
        numbers.retain(|it| *it < MAX_NUMBER);
        numbers.sort_unstable();
        numbers.pop_if(|highest| *highest > leader.plausible());
        let reported = numbers.pop().unwrap_or(0);
        leader
            .now_ms
            .max(reported.max(leader.position.last_container) + MARGIN)
    }
}

#[cfg(test)]
mod tests {
    use super::Standing::{Behind, Current, Disputed, Superseded, Undecided};
    use super::*;
    use crate::testing::node_id;

    const FAR: u64 = 1 << 50;

    fn at(epoch: u64, term: u64, index: u64) -> ScmPosition {
        ScmPosition {
            epoch,
            term,
            index,
            last_container: epoch,
            ..ScmPosition::default()
        }
    }

    fn leader(position: &ScmPosition) -> Leader<'_> {
        Leader {
            position,
            now_ms: 50,
            has_issued: &|_| false,
        }
    }

    fn heard(positions: &[ScmPosition]) -> Evidence {
        let mut evidence = Evidence::default();
        for (n, seen) in (1..).zip(positions) {
            evidence.add_position(node_id(n), seen, false);
        }
        evidence
    }

    fn judge(evidence: &Evidence, has_peers: bool) -> Standing {
        evidence.judge(&leader(&at(5, 3, 10)), has_peers, &[])
    }

    #[test]
    fn only_a_position_outside_the_inherited_log_shows_a_loss() {
        for (seen, is_own, has_peers, expected) in [
            (at(5, 2, 10), false, true, Current),
            (at(5, 3, 99), true, true, Current),
            (at(4, 9, 99), false, true, Current),
            (at(FAR, 1, 1), false, false, Disputed(node_id(1))),
            (at(5, 2, 11), false, true, Behind),
            (at(5, 4, 1), false, true, Behind),
            (at(6, 1, 1), false, false, Behind),
            (at(6, 1, 1), false, true, Superseded),
        ] {
            let mut evidence = Evidence::default();
            evidence.add_position(node_id(1), &seen, is_own);
            assert_eq!(judge(&evidence, has_peers), expected, "{seen:?}");
        }
    }

    #[test]
    fn a_claim_needs_a_second_witness_if_there_is_another_datanode() {
        for (claim, confirmed) in [
            (at(5, 2, 11), Behind),
            (at(6, 1, 1), Superseded),
            (at(u64::MAX, 1, 1), Disputed(node_id(1))),
        ] {
            let mut evidence = heard(&[claim.clone(), at(5, 2, 10)]);
            assert_eq!(judge(&evidence, true), Disputed(node_id(1)));
            evidence.add_position(node_id(3), &claim, false);
            assert_eq!(judge(&evidence, true), confirmed);
            evidence.forget_before(Duration::from_secs(1));
            assert_eq!(judge(&evidence, true), Current);
        }
    }

    #[test]
    fn a_sole_witness_is_believed_once_and_only_if_no_other_is_expected() {
        let (mut evidence, own) = (heard(&[at(5, 4, 1)]), at(5, 3, 10));
        assert_eq!(
            evidence.judge(&leader(&own), false, &[node_id(2)]),
            Undecided
        );
        assert_eq!(evidence.judge(&leader(&own), false, &[node_id(1)]), Behind);
        evidence.mark_heeded();
        assert_eq!(judge(&evidence, false), Disputed(node_id(1)));
    }

    #[test]
    fn a_sole_scm_does_not_take_its_datanodes_back_from_a_later_epoch() {
        let mut evidence = heard(&[at(6, 1, 1)]);
        evidence.add_position(node_id(1), &at(5, 3, 11), true);
        assert_eq!(judge(&evidence, false), Superseded);
    }

    #[test]
    fn an_epoch_begins_above_the_reported_containers_but_far_ahead_only_for_two_witnesses() {
        let (mut evidence, own) = (Evidence::default(), at(0, 1, 1));
        for (n, reported, floor) in [(1, 70_000, 70_000), (2, FAR, 70_000), (3, FAR, FAR)] {
            evidence.add_report(node_id(n), reported, Duration::ZERO);
            assert_eq!(judge(&evidence, false), Behind);
            assert_eq!(evidence.next_epoch(&leader(&own)), floor + MARGIN);
        }
    }
}
