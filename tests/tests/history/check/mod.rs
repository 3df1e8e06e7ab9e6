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
const NEVER: Duration = Duration::MAX;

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

/// The record of one round.
#[derive(Default)]
pub(crate) struct History {
    pub(crate) initial: State,
    /// Sorted by start.
    pub(crate) events: Vec<Event>,
    /// When a mount or the OM was first stopped, killed or cut off.
    pub(crate) lease_fault: Option<Duration>,
    /// The mounts that were killed or evicted, each with the time from which it may have been dead.
    pub(crate) killed: Vec<(Via, Duration)>,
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
    pub(crate) fn check(&self) -> Verdict {
        search::linearize(&self.initial, &relax::relax(self))
    }
}
