//! Detects a stalled disk: operations are running, but none has succeeded for a while. A slow disk that makes progress
//! is not stalled, however long its queue is.

use std::sync::Arc;
use std::time::Duration;

use ozone_common::clock::Clock;
use ozone_common::latency::Latency;
use parking_lot::Mutex;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

const MAX_STRETCH: u32 = 8;
/// Pacing: the time constant of the moving average of the utilization.
const UTILIZATION_TIME: Duration = Duration::from_millis(150);

/// The threshold at which a disk counts as stalled.
#[derive(Debug, Clone)]
pub(crate) struct StallLimit {
    pub clock: Arc<dyn Clock>,
    /// Time without progress. A disk that is slow again and again gets up to [`MAX_STRETCH`] times as much.
    pub after: Duration,
}

/// Watches one kind of operation on one disk.
#[derive(Debug)]
pub(crate) struct Watchdog {
    limit: StallLimit,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    running: usize,
    /// Monotonic time of the last success, or of the end of the last idle period.
    progress: Duration,
    /// The times from `progress` to the next success.
    steps: Latency,
    /// The share of the time with running operations, and the monotonic time up to which it is measured.
    utilization: (f64, Duration),
}

impl State {
    /// Updates the utilization and returns it. Must precede each change of `running`.
    fn measure(&mut self, now: Duration) -> f64 {
        let ((before, since), present) = (self.utilization, f64::from(self.running > 0));
        let weight = (-now.saturating_sub(since).div_duration_f64(UTILIZATION_TIME)).exp();
        self.utilization = (present + (before - present) * weight, now);
        self.utilization.0
    }
}

/// Counts as a running operation until dropped, including by a panic.
struct Running<'a>(&'a Watchdog);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        debug_assert!(state.running > 0, "operation count underflow");
        state.measure(self.0.limit.clock.monotonic());
        state.running -= 1;
    }
}

impl Watchdog {
    pub(crate) fn new(limit: &StallLimit) -> Self {
        Self {
            limit: limit.clone(),
            state: Mutex::default(),
        }
    }

    /// Runs blocking work. A failure does not count as progress, because most failures are rejections that never reach
    /// the disk.
    pub(crate) fn watch<T, E>(&self, work: impl FnOnce() -> Result<T, E>) -> Result<T, E> {
        let _running = self.begin();
        work().inspect(|_| self.note_progress())
    }

    /// Records that a running operation has completed a step.
    pub(super) fn note_progress(&self) {
        let (mut state, now) = (self.state.lock(), self.limit.clock.monotonic());
        if state.running > 0 {
            let before = std::mem::replace(&mut state.progress, now);
            state.steps.record(now, now.saturating_sub(before));
        }
    }

    fn begin(&self) -> Running<'_> {
        let mut state = self.state.lock();
        if state.running == 0 {
            state.progress = self.limit.clock.monotonic();
        }
        state.measure(self.limit.clock.monotonic());
        state.running += 1;
        Running(self)
    }

    /// Returns the recent share of the time with running operations, from 0 to 1.
    pub(super) fn utilization(&self) -> f64 {
        self.state.lock().measure(self.limit.clock.monotonic())
    }

    pub(crate) fn is_stalled(&self) -> bool {
        let state = self.state.lock();
        let (now, least) = (self.limit.clock.monotonic(), self.limit.after);
        let waited = now.saturating_sub(state.progress);
        // The median outlasts the pauses between rare operations.
        let usual = || state.steps.recurring(now).max(state.steps.typical());
        state.running > 0 && waited >= least && waited >= (usual() * 4).min(least * MAX_STRETCH)
    }
}

/// Returns once `is_stalled` holds.
pub(crate) async fn until_stalled(clock: &dyn Clock, is_stalled: impl Fn() -> bool) {
    while !is_stalled() {
        clock.sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use ozone_common::clock::ManualClock;

    use super::*;

    #[test]
    fn the_utilization_counts_a_running_operation_and_fades_after_it() {
        let clock = Arc::new(ManualClock::new(0));
        let watchdog = Watchdog::new(&StallLimit {
            clock: clock.clone(),
            after: Duration::MAX,
        });
        clock.advance(UTILIZATION_TIME * 3);
        let running = watchdog.begin();
        assert!(watchdog.utilization() < 0.1);
        clock.advance(UTILIZATION_TIME * 3);
        assert!(watchdog.utilization() > 0.9);
        drop(running);
        clock.advance(UTILIZATION_TIME * 3);
        assert!(watchdog.utilization() < 0.1);
    }

    #[test]
    fn a_disk_with_slow_steps_stalls_later_than_a_fast_one() {
        for (step_ms, limit_ms) in [(1, 1000), (900, 3600), (60_000, 8000)] {
            let (clock, ms) = (Arc::new(ManualClock::new(0)), Duration::from_millis);
            let watchdog = Watchdog::new(&StallLimit {
                clock: clock.clone(),
                after: ms(1000),
            });
            let _running = watchdog.begin();
            for _ in 0..3 {
                clock.advance(ms(step_ms));
                watchdog.note_progress();
            }
            clock.advance(ms(limit_ms - 1));
            assert!(!watchdog.is_stalled());
            clock.advance(ms(1));
            assert!(watchdog.is_stalled());
        }
    }
}
