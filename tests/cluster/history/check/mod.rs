//! Decides whether a recorded history is correct. Nothing here touches a cluster.

pub(crate) mod model;
mod relax;
mod search;
#[cfg(test)]
mod tests;

use std::fmt;
use std::time::Duration;

use model::{Op, Outcome, State};

/// The end of an operation that may still take effect.
pub(crate) const NEVER: Duration = Duration::MAX;
/// A call that takes this long may have held up an invalidation, or shows an overloaded machine.
pub(crate) const STALL: Duration = Duration::from_millis(400);
/// Assumption: the time in which a mount finishes an invalidation that nothing holds up any more.
pub(crate) const CATCH_UP: Duration = Duration::from_secs(1);
/// The module and the debug messages with which a mount logs that its leases have lapsed.
pub(crate) const RESET_TARGET: &str = "ozone_fs::coherence::renewal";
pub(crate) const LAPSE_MESSAGES: [&str; 2] = [
    "the OM demands a cache reset",
    "the mount has missed notices",
];

/// The interface of a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Via {
    /// A mount gets a new number when it is started again.
    Mount(usize),
    S3,
    Shell,
}

/// One operation. Times count from the start of the round, and enclose the call.
#[derive(Debug, Clone)]
pub(crate) struct Event {
    pub(crate) client: usize,
    pub(crate) via: Via,
    pub(crate) start: Duration,
    pub(crate) end: Duration,
    pub(crate) op: Op,
    pub(crate) outcome: Outcome,
}

impl Event {
    pub(crate) fn failed(&self) -> bool {
        matches!(self.outcome, Outcome::Failed(_))
    }

    pub(crate) fn is_slow(&self) -> bool {
        self.end - self.start >= STALL
    }

    /// Whether the operation has, or may have, changed the state.
    fn changes(&self) -> bool {
        self.op.is_change() && (self.outcome == Outcome::Done || self.failed())
    }

    fn overlaps(&self, start: Duration, end: Duration) -> bool {
        self.start <= end && start <= self.end
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            client,
            via,
            op,
            outcome,
            ..
        } = self;
        let end = match self.end {
            NEVER => f64::INFINITY,
            end => end.as_secs_f64(),
        };
        write!(f, "{:8.4} to {end:7.4} s  ", self.start.as_secs_f64())?;
        write!(f, "client {client} {via:?}: {op:?} -> {outcome:?}")
    }
}

/// A time in which other clients may change a file although the kernel of this mount still has its pages.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Lapse {
    pub(crate) via: Via,
    pub(crate) since: Duration,
    pub(crate) until: Duration,
}

impl Lapse {
    pub(crate) fn during(call: &Event, via: Via) -> Self {
        Self {
            via,
            since: call.start,
            until: call.end + CATCH_UP,
        }
    }
}

/// The record of one round.
#[derive(Default)]
pub(crate) struct History {
    pub(crate) initial: State,
    /// Sorted by start.
    pub(crate) events: Vec<Event>,
    pub(crate) lapses: Vec<Lapse>,
    /// The mounts that were killed or evicted, each with the time from which it may have been dead.
    pub(crate) killed: Vec<(Via, Duration)>,
    /// Those of them that have outlived their eviction, and so may send their queued changes late.
    pub(crate) returned: Vec<(Via, Duration)>,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// With the number of results that the order explains.
    Linearizable(usize),
    /// The search reached its bound.
    Undecided,
    /// With a counterexample.
    Violation(String),
}

impl History {
    /// The first call that has failed although its own mount was alive.
    pub(crate) fn error_of_survivor(&self) -> Option<&Event> {
        let is_dead = |e: &Event| {
            self.killed
                .iter()
                .any(|&(via, since)| via == e.via && since <= e.end)
        };
        self.events.iter().find(|e| e.failed() && !is_dead(e))
    }

    pub(crate) fn check(&self) -> Verdict {
        search::linearize(&self.initial, &relax::relax(self))
    }
}
