//! Detects jumps of the wall clock, across which a difference of wall times is no duration.

use std::time::Duration;

use ozone_common::clock::Clock;

/// The smallest jump that counts, in ms.
const MIN_JUMP_MS: u128 = 1000;

/// Compares the wall clock with the monotonic clock.
pub struct SteadyClock {
    /// The monotonic time of the start, or at which the last jump was noticed.
    since: Duration,
    /// The wall time minus the monotonic time at the last call, in ms.
    offset_ms: i128,
}

impl SteadyClock {
    pub fn new(clock: &dyn Clock) -> Self {
        let since = clock.monotonic();
        Self {
            since,
            offset_ms: i128::from(clock.wall_ms()) - since.as_millis() as i128,
        }
    }

    /// Returns for how long the wall clock is known not to have jumped.
    pub fn steady_for(&mut self, clock: &dyn Clock) -> Duration {
        let now = Self::new(clock);
        if now.offset_ms.abs_diff(self.offset_ms) >= MIN_JUMP_MS {
            self.since = now.since;
        }
        self.offset_ms = now.offset_ms;
        now.since.saturating_sub(self.since)
    }
}

#[cfg(test)]
mod tests {
    use ozone_common::clock::ManualClock;

    use super::*;

    #[test]
    fn a_jump_restarts_the_steady_time() {
        let clock = ManualClock::new(0);
        let mut steady = SteadyClock::new(&clock);
        clock.advance(Duration::from_secs(5));
        assert_eq!(steady.steady_for(&clock), Duration::from_secs(5));
        clock.set_wall_ms(3_600_000);
        assert_eq!(steady.steady_for(&clock), Duration::ZERO);
    }
}
