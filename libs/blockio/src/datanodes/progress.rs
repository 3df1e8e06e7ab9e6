//! Distinguishes a call that waits behind earlier ones from a call that is stuck.

use std::collections::VecDeque;

use parking_lot::Mutex;
use tokio::time::Instant;

/// A call that this many responses have overtaken counts as stuck.
const CAPACITY: usize = 64;

/// The call ids and times of the latest responses on a stream, oldest first.
#[derive(Debug, Default)]
pub(super) struct Progress(Mutex<VecDeque<(u64, Instant)>>);

impl Progress {
    pub(super) fn record(&self, call: u64, now: Instant) {
        let mut responses = self.0.lock();
        if responses.len() == CAPACITY {
            responses.pop_front();
        }
        responses.push_back((call, now));
    }

    /// Returns the time of the latest response to `call` or to an earlier one.
    pub(super) fn up_to(&self, call: u64) -> Option<Instant> {
        let responses = self.0.lock();
        responses
            .iter()
            .rfind(|(id, _)| *id <= call)
            .map(|(_, at)| *at)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn responses_to_later_calls_are_no_progress() {
        let (progress, start) = (Progress::default(), Instant::now());
        let at = |second| start + Duration::from_secs(second);
        for (call, second) in [(3, 1), (2, 2), (5, 3)] {
            progress.record(call, at(second));
        }
        assert_eq!(
            [1, 4, 5].map(|call| progress.up_to(call)),
            [None, Some(at(2)), Some(at(3))]
        );
    }
}
