//! Exponential backoff for retry loops.

use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBackoff, ExponentialBuilder};

/// An endless series of delays in whole milliseconds, which double up to a limit.
///
/// The caller sleeps on its own clock and adds any jitter from its own generator, so a simulation stays deterministic.
#[derive(Debug)]
pub struct Backoff {
    initial: Duration,
    max: Duration,
    delays: ExponentialBackoff,
}

impl Backoff {
    /// The first delay is `initial`, and none exceeds `max`.
    pub fn new(initial: Duration, max: Duration) -> Self {
        let delays = ExponentialBuilder::new()
            .with_min_delay(initial)
            .with_max_delay(max)
            .without_max_times()
            // Without a seed, backon draws one even if jitter is off.
            .with_jitter_seed(0)
            .build();
        Self {
            initial,
            max,
            delays,
        }
    }

    /// Returns the delay before the next attempt.
    pub fn next_delay(&mut self) -> Duration {
        let delay = self.delays.next().unwrap_or(self.max);
        // backon multiplies in `f32`: twice 200 ms is 400.000006 ms, and a timer would round that up.
        let millis = (delay.as_secs_f64() * 1e3).round() as u64;
        Duration::from_millis(millis.max(1)).min(self.max)
    }

    /// Starts again from the initial delay.
    pub fn reset(&mut self) {
        *self = Self::new(self.initial, self.max);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_double_exactly_up_to_the_limit_until_a_reset() {
        let max = Duration::from_secs(60);
        for initial in [1, 20, 50, 200, 1000].map(Duration::from_millis) {
            let mut backoff = Backoff::new(initial, max);
            for doublings in 0..30 {
                assert_eq!(backoff.next_delay(), max.min(initial * (1 << doublings)));
            }
            backoff.reset();
            assert_eq!(backoff.next_delay(), initial);
        }
    }
}
