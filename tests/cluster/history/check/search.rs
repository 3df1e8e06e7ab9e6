//! Searches for an order of the events that respects real time and the model: depth first, with a cache of visited
//! configurations (Wing and Gong, 1993; Lowe, "Testing for linearizability", 2017).

use std::collections::HashSet;
use std::time::Duration;

use super::model::State;
use super::{Event, NEVER, Verdict};

/// Configurations after which the search gives up.
const MAX_CONFIGURATIONS: usize = 100_000;
/// Changes that a counterexample shows before the unexplained result.
const CONTEXT: usize = 6;

#[derive(Clone, PartialEq, Eq, Hash)]
struct Configuration {
    state: State,
    /// Events that are not ordered yet, and may come next.
    pending: Vec<usize>,
    /// This event and all later ones start after a pending one ends.
    next: usize,
}

impl Configuration {
    /// The pending event that ends first.
    fn due(&self, events: &[Event]) -> Option<usize> {
        self.pending
            .iter()
            .copied()
            .min_by_key(|&at| events[at].end)
    }

    fn deadline(&self, events: &[Event]) -> Duration {
        self.due(events).map_or(NEVER, |at| events[at].end)
    }

    /// Orders every observation that the state explains. That never rules out an order, so it needs no backtracking.
    fn advance(&mut self, events: &[Event]) {
        let state = &self.state;
        let stays = |e: &Event| e.changes() || state.after(e.op, &e.outcome).is_none();
        self.pending.retain(|&at| stays(&events[at]));
        let mut deadline = self.deadline(events);
        while let Some(event) = events.get(self.next).filter(|e| e.start <= deadline) {
            if stays(event) {
                self.pending.push(self.next);
                deadline = deadline.min(event.end);
            }
            self.next += 1;
        }
    }

    /// Each change that may come next, with the state after it. The most likely one is last.
    fn moves(&self, events: &[Event]) -> Vec<(usize, State)> {
        let mut moves = Vec::new();
        for &at in self.pending.iter().filter(|&&at| events[at].changes()) {
            let event = &events[at];
            if !event.failed() {
                moves.extend(
                    self.state
                        .after(event.op, &event.outcome)
                        .map(|state| (at, state)),
                );
                continue;
            }
            if self.due(events) == Some(at) {
                moves.push((at, self.state.clone()));
            }
            let mut state = self.state.clone();
            state.apply(event.op);
            if state != self.state {
                moves.push((at, state));
            }
        }
        moves.sort_by_key(|(at, _)| std::cmp::Reverse(events[*at].end));
        moves
    }
}

/// `events` are sorted by start.
pub(super) fn linearize(initial: &State, events: &[Event]) -> Verdict {
    let first = Configuration {
        state: initial.clone(),
        pending: Vec::new(),
        next: 0,
    };
    let mut furthest = (Duration::ZERO, first.clone(), Vec::new());
    let mut stack = vec![(first, Vec::new())];
    let mut visited = HashSet::new();
    while let Some((mut here, recent)) = stack.pop() {
        here.advance(events);
        let deadline = here.deadline(events);
        if deadline == NEVER {
            return Verdict::Linearizable(events.iter().filter(|e| !e.failed()).count());
        }
        if !visited.insert(here.clone()) {
            continue;
        }
        if visited.len() > MAX_CONFIGURATIONS {
            return Verdict::Undecided;
        }
        for (at, state) in here.moves(events) {
            let pending = here
                .pending
                .iter()
                .copied()
                .filter(|&other| other != at)
                .collect();
            let recent = [&recent[recent.len().saturating_sub(CONTEXT - 1)..], &[at]].concat();
            stack.push((
                Configuration {
                    state,
                    pending,
                    next: here.next,
                },
                recent,
            ));
        }
        if deadline > furthest.0 {
            furthest = (deadline, here, recent);
        }
    }
    Verdict::Violation(counterexample(events, &furthest.1, &furthest.2))
}

fn counterexample(events: &[Event], stuck: &Configuration, recent: &[usize]) -> String {
    let due = stuck.due(events).expect("an event that was not ordered");
    let line = |&at: &usize| events[at].to_string();
    let concurrent = stuck
        .pending
        .iter()
        .filter(|&&at| at != due && events[at].changes());
    let mut lines = vec!["no order explains".to_owned(), line(&due)];
    lines.push("the longest valid order ends with these changes".to_owned());
    lines.extend(recent.iter().map(line));
    lines.push(format!("and leaves {:?}; concurrent changes:", stuck.state));
    lines.extend(concurrent.map(line));
    lines.join("\n")
}
