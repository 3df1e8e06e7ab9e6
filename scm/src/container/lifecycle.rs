//! Legal state transitions of a container.
//!
//! OPEN → CLOSING → (QUASI_CLOSED →) CLOSED → DELETING → DELETED. A container that was never written goes from CLOSING
//! to DELETING. No transition goes backwards.

use ozone_proto::hdds::LifeCycleState::{
    self, Closed, Closing, Deleted, Deleting, Open, QuasiClosed,
};

/// The effect of a requested transition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    Move,
    /// The container is already in or past the requested state, which makes retries idempotent.
    NoOp,
    /// The transition is illegal.
    Refused,
}

/// Position of a state in the lifecycle.
fn rank(state: LifeCycleState) -> u8 {
    match state {
        Open => 0,
        Closing => 1,
        QuasiClosed => 2,
        Closed => 3,
        Deleting => 4,
        Deleted => 5,
        LifeCycleState::Recovering => u8::MAX,
    }
}

/// Classifies the transition from `from` to `to`.
pub(crate) fn step(from: LifeCycleState, to: LifeCycleState) -> Step {
    let transitions = [
        (Open, Closing),
        (Closing, QuasiClosed),
        (Closing, Closed),
        (QuasiClosed, Closed),
        (Closing, Deleting),
        (Closed, Deleting),
        (Deleting, Deleted),
    ];
    if transitions.contains(&(from, to)) {
        return Step::Move;
    }
    let known = rank(from) != u8::MAX && rank(to) != u8::MAX;
    match known && rank(to) <= rank(from) {
        true => Step::NoOp,
        false => Step::Refused,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forward_transitions_are_allowed() {
        for pair in [Open, Closing, QuasiClosed, Closed, Deleting, Deleted].windows(2) {
            assert_eq!(step(pair[0], pair[1]), Step::Move, "{pair:?}");
        }
        assert_eq!(step(Closing, Closed), Step::Move);
    }

    #[test]
    fn late_requests_change_nothing_and_jumps_are_refused() {
        assert_eq!(step(Closed, Closing), Step::NoOp);
        assert_eq!(step(Deleted, Deleted), Step::NoOp);
        assert_eq!(step(Open, Closed), Step::Refused);
        assert_eq!(step(Open, Deleted), Step::Refused);
        assert_eq!(step(QuasiClosed, Deleting), Step::Refused);
        assert_eq!(step(Open, LifeCycleState::Recovering), Step::Refused);
    }
}
