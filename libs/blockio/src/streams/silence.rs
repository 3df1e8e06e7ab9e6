//! Tells for how long a client has tried in vain to reach any datanode.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// A longer time without a waiting call ends a silence: the client has stopped trying. Longer than its backoffs.
const MAX_GAP: Duration = Duration::from_secs(10);

/// The first and the last time at which a call has waited, since the last sign of progress.
#[derive(Debug, Default)]
pub(super) struct Silence(Mutex<Option<(Instant, Instant)>>);

impl Silence {
    /// Records that a call waits for a datanode.
    pub(super) fn extend(&self, now: Instant) {
        let mut span = self.0.lock();
        let current = span.filter(|(_, last)| now < *last + MAX_GAP);
        *span = Some((current.map_or(now, |(first, _)| first), now));
    }

    /// Records that a datanode has answered, or has taken data.
    pub(super) fn end(&self) {
        *self.0.lock() = None;
    }

    pub(super) fn length(&self, now: Instant) -> Duration {
        let current = self.0.lock().filter(|(_, last)| now < *last + MAX_GAP);
        current.map_or(Duration::ZERO, |(first, last)| last - first)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_silence_lasts_only_while_calls_wait_and_none_advances() {
        let (silence, began) = (Silence::default(), Instant::now());
        let at = |seconds| began + Duration::from_secs(seconds);
        let length = |seconds| silence.length(at(seconds)).as_secs();
        for seconds in [0, 5, 12] {
            silence.extend(at(seconds));
        }
        assert_eq!((length(13), length(30)), (12, 0));
        silence.extend(at(30));
        silence.extend(at(32));
        assert_eq!(length(32), 2);
        silence.end();
        assert_eq!(length(32), 0);
    }
}
