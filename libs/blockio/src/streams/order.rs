//! The admitted calls of one lane: which leaves next, and which have made progress.
//!
//! A response is progress for its call and for all calls behind it, and overtakes those ahead of it. One mark records that
//! for all of them.

use std::collections::{BTreeMap, BTreeSet};

use tokio::time::Instant;

/// The place of a call in its lane.
#[derive(Debug, Clone, Copy)]
pub(super) struct Place {
    rank: u64,
    /// The number of responses before its admission.
    responses: u64,
}

/// A response, and its number.
type Mark = (Instant, u64);

#[derive(Debug, Default)]
pub(super) struct Order {
    last_rank: u64,
    responses: u64,
    ranks: BTreeSet<u64>,
    /// The ids of the calls that have not left, by rank.
    unsent: BTreeMap<u64, u64>,
    /// Each mark holds from its rank to that of the next mark. All keys are in `ranks`.
    marks: BTreeMap<u64, Mark>,
}

impl Order {
    pub(super) fn push(&mut self, id: u64) -> Place {
        self.last_rank += 1;
        self.ranks.insert(self.last_rank);
        self.unsent.insert(self.last_rank, id);
        Place {
            rank: self.last_rank,
            responses: self.responses,
        }
    }

    /// Returns the id of the call that leaves next.
    pub(super) fn peek(&self) -> Option<u64> {
        self.unsent.values().next().copied()
    }

    pub(super) fn pop(&mut self) -> Option<u64> {
        self.unsent.pop_first().map(|(_, id)| id)
    }

    pub(super) fn record_response(&mut self, to: Place, now: Instant) {
        self.responses += 1;
        drop(self.marks.split_off(&to.rank));
        self.marks.insert(to.rank, (now, self.responses));
    }

    /// Returns the time of the latest response to a call or to one ahead of it, if there is one since its admission, and
    /// the number of responses to the calls behind it since then.
    pub(super) fn progress(&self, of: Place) -> (Option<Instant>, u64) {
        match self.marks.range(..=of.rank).next_back() {
            Some((_, &(at, number))) if number > of.responses => {
                (Some(at), self.responses - number)
            }
            _ => (None, self.responses - of.responses),
        }
    }

    pub(super) fn remove(&mut self, place: Place) {
        self.ranks.remove(&place.rank);
        self.unsent.remove(&place.rank);
        if let Some(mark) = self.marks.remove(&place.rank)
            && let Some(next) = self.ranks.range(place.rank..).next()
        {
            // A mark that the next call has already is a later one.
            self.marks.entry(*next).or_insert(mark);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_result_remains_progress_for_the_calls_that_were_behind_it() {
        let (mut order, first) = (Order::default(), Instant::now());
        let second = first + Duration::from_secs(1);
        let [a, b, c, d] = [1, 2, 3, 4].map(|id| order.push(id));
        order.record_response(b, first);
        order.remove(b);
        order.record_response(d, second);
        let e = order.push(5);
        assert_eq!(
            [a, c, d, e].map(|it| order.progress(it)),
            [(None, 2), (Some(first), 1), (Some(second), 0), (None, 0)]
        );
        for place in [c, a, d, e] {
            order.remove(place);
        }
        assert!(order.marks.is_empty() && order.peek().is_none());
    }
}
