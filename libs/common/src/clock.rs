//! An injectable clock: wall time for timestamps, monotonic time for timeouts and leases, and sleeping.
//!
//! Code takes a `&dyn Clock` instead of reading the system clock, so that tests and simulations control time.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::LazyLock;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
use tokio::sync::watch;

use crate::preemption;

/// Assumption: a wall time that has advanced by at most this much between two records of it is right. A downtime of a
/// night thus raises no doubt.
pub const PLAUSIBLE_GAP: Duration = Duration::from_hours(24);
/// Assumption: a smaller step of the wall clock, in ms, matters to no age.
const MIN_JUMP_MS: u128 = 1000;

/// Returns the part of the gap between two wall times that may be a jump: what exceeds both the time that is `known` to
/// have passed and [`PLAUSIBLE_GAP`]. All values are in ms. The OM, SCM and mirrors judge their stored times by this rule.
pub fn implausible_ms(earlier_ms: u64, later_ms: u64, known_ms: u64) -> u64 {
    later_ms
        .saturating_sub(earlier_ms)
        .saturating_sub(known_ms)
        .saturating_sub(PLAUSIBLE_GAP.as_millis() as u64)
}

/// Pacing. The periods of an idle process are multiples of this, so that its checks share their wake-ups (docs/design/architecture.md).
pub const TICK: Duration = Duration::from_millis(250);

/// Returns the time until the next multiple of `period` in the life of this process: at most `period`, and possibly far
/// less. It suits cheap checks, but no backoff and no rate limit.
pub fn until_tick(period: Duration) -> Duration {
    static ORIGIN: LazyLock<tokio::time::Instant> = LazyLock::new(tokio::time::Instant::now);
    let past = ORIGIN.elapsed().as_nanos().checked_rem(period.as_nanos());
    period - Duration::from_nanos(past.unwrap_or(0) as u64)
}

/// Sleeps for [`until_tick`].
pub fn tick(period: Duration) -> tokio::time::Sleep {
    tokio::time::sleep(until_tick(period))
}

/// The future returned by [`Clock::sleep`].
pub type Sleep = Pin<Box<dyn Future<Output = ()> + Send>>;

/// A source of time.
pub trait Clock: fmt::Debug + Send + Sync {
    /// Wall time: nanoseconds since 1970. May jump.
    fn wall_ns(&self) -> u64;

    /// Wall time: milliseconds since 1970. May jump.
    fn wall_ms(&self) -> u64 {
        self.wall_ns() / 1_000_000
    }

    /// Returns the time since a fixed point in this process's life. Never decreases.
    fn monotonic(&self) -> Duration;

    /// Completes after `duration` of monotonic time.
    fn sleep(&self, duration: Duration) -> Sleep;

    /// Returns the pause of a check that runs once in each `period`. Real clocks use [`until_tick`].
    fn until_tick(&self, period: Duration) -> Duration {
        period
    }
}

/// The system's clocks.
#[derive(Debug, Clone, Copy)]
pub struct SystemClock {
    start: Instant,
}

impl SystemClock {
    /// Monotonic time starts at zero with this call.
    pub fn new() -> Self {
        Self {
            start: Instant::now(),
        }
    }
}

impl Default for SystemClock {
    fn default() -> Self {
        Self::new()
    }
}

impl Clock for SystemClock {
    fn wall_ns(&self) -> u64 {
        // Saturates before 1970 and after 2554.
        let since = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        preemption::point();
        u64::try_from(since.as_nanos()).unwrap_or(u64::MAX)
    }

    fn monotonic(&self) -> Duration {
        let elapsed = self.start.elapsed();
        preemption::point();
        elapsed
    }

    fn sleep(&self, duration: Duration) -> Sleep {
        Box::pin(tokio::time::sleep(duration))
    }

    fn until_tick(&self, period: Duration) -> Duration {
        until_tick(period)
    }
}

#[derive(Debug, Clone, Copy)]
struct Now {
    wall_ns: u64,
    monotonic: Duration,
}

/// A clock that moves only when a test advances it. Sleeps complete when it reaches their deadline.
#[derive(Debug)]
pub struct ManualClock {
    now: watch::Sender<Now>,
}

impl ManualClock {
    /// Starts at `wall_ms` milliseconds since 1970, with monotonic time zero.
    pub fn new(wall_ms: u64) -> Self {
        let now = Now {
            wall_ns: wall_ms * 1_000_000,
            monotonic: Duration::ZERO,
        };
        Self {
            now: watch::Sender::new(now),
        }
    }

    /// Advances wall time and monotonic time.
    pub fn advance(&self, by: Duration) {
        self.now.send_modify(|now| {
            now.monotonic += by;
            now.wall_ns += u64::try_from(by.as_nanos()).unwrap_or(u64::MAX);
        });
    }

    /// Sets only the wall time, as an operator or NTP would.
    pub fn set_wall_ms(&self, wall_ms: u64) {
        self.now
            .send_modify(|now| now.wall_ns = wall_ms * 1_000_000);
    }
}

impl Clock for ManualClock {
    fn wall_ns(&self) -> u64 {
        self.now.borrow().wall_ns
    }

    fn monotonic(&self) -> Duration {
        self.now.borrow().monotonic
    }

    fn sleep(&self, duration: Duration) -> Sleep {
        let mut watcher = self.now.subscribe();
        let until = self.monotonic() + duration;
        Box::pin(async move {
            // An error means that the clock was dropped, so the sleep can never complete.
            if watcher
                .wait_for(|now| now.monotonic >= until)
                .await
                .is_err()
            {
                std::future::pending::<()>().await;
            }
        })
    }
}

/// Detects jumps of the wall clock, across which a difference of wall times is no duration. Its creation counts as a jump,
/// because earlier timestamps may come from another clock.
#[derive(Debug)]
pub struct JumpDetector(Mutex<Reading>);

/// One comparison of the wall clock with the monotonic clock.
#[derive(Debug, Clone, Copy)]
pub struct Reading {
    /// Milliseconds since 1970.
    pub wall_ms: u64,
    pub monotonic: Duration,
    /// The monotonic time at which the last jump was noticed.
    steady_since: Duration,
}

impl Reading {
    fn of(clock: &dyn Clock) -> Self {
        let (wall_ms, monotonic) = (clock.wall_ms(), clock.monotonic());
        Self {
            wall_ms,
            monotonic,
            steady_since: monotonic,
        }
    }

    fn offset_ms(self) -> i128 {
        i128::from(self.wall_ms) - self.monotonic.as_millis() as i128
    }

    /// Returns the timestamp up to which all are at least `age` old, in ms, or `None` if the clock has jumped within `age`.
    ///
    /// The result holds for a wrong clock too: a timestamp from before the jump is that old whatever its value, and a later
    /// one has the same error as this reading.
    pub fn cutoff_ms(self, age: Duration) -> Option<u64> {
        let is_steady = self.monotonic.saturating_sub(self.steady_since) >= age;
        is_steady.then(|| self.wall_ms.saturating_sub(age.as_millis() as u64))
    }
}

impl JumpDetector {
    pub fn new(clock: &dyn Clock) -> Self {
        Self(Mutex::new(Reading::of(clock)))
    }

    /// Reads `clock`. A jump that is undone before the next reading goes unnoticed.
    pub fn read(&self, clock: &dyn Clock) -> Reading {
        let mut now = Reading::of(clock);
        let mut last = self.0.lock();
        now.steady_since = match now.offset_ms().abs_diff(last.offset_ms()) < MIN_JUMP_MS {
            true => last.steady_since,
            false => last.steady_since.max(now.monotonic),
        };
        *last = now;
        now
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_age_spans_a_start_or_a_jump() {
        let (clock, age) = (ManualClock::new(70_000), Duration::from_secs(5));
        let jumps = JumpDetector::new(&clock);
        for wall_ms in [70_000, 3_600_000, 10_000] {
            clock.set_wall_ms(wall_ms);
            assert_eq!(jumps.read(&clock).cutoff_ms(age), None);
            clock.advance(age);
            assert_eq!(jumps.read(&clock).cutoff_ms(age), Some(wall_ms));
        }
    }

    #[test]
    fn only_a_gap_beyond_the_known_time_and_a_day_is_implausible() {
        let day_ms = PLAUSIBLE_GAP.as_millis() as u64;
        let excess = [0, day_ms + 12, day_ms + 15].map(|later_ms| implausible_ms(5, later_ms, 7));
        assert_eq!(excess, [0, 0, 3]);
    }

    #[test]
    fn system_time_is_sane() {
        let clock = SystemClock::new();
        assert!(clock.wall_ms() > 1_600_000_000_000);
        let first = clock.monotonic();
        assert!(clock.monotonic() >= first);
    }

    #[test]
    fn wall_jumps_leave_monotonic_time_alone() {
        let clock = ManualClock::new(1_000);
        clock.advance(Duration::from_secs(2));
        clock.set_wall_ms(5);
        assert_eq!(clock.wall_ms(), 5);
        assert_eq!(clock.monotonic(), Duration::from_secs(2));
    }

    #[tokio::test]
    async fn sleepers_wake_exactly_when_time_passes() {
        let clock = ManualClock::new(0);
        let mut sleep = clock.sleep(Duration::from_secs(10));
        clock.advance(Duration::from_millis(9_999));
        assert!(futures_poll(&mut sleep).await.is_none());
        clock.advance(Duration::from_millis(1));
        assert!(futures_poll(&mut sleep).await.is_some());
    }

    async fn futures_poll(sleep: &mut Sleep) -> Option<()> {
        std::future::poll_fn(|cx| {
            std::task::Poll::Ready(match sleep.as_mut().poll(cx) {
                std::task::Poll::Ready(()) => Some(()),
                std::task::Poll::Pending => None,
            })
        })
        .await
    }
}
