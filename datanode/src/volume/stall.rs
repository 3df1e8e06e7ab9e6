//! Detects a stalled disk: operations are running, but none has succeeded for a while. A slow disk that makes progress
//! is not stalled, however long its queue is.

use std::sync::Arc;
use std::time::Duration;

use ozone_common::clock::Clock;
use parking_lot::Mutex;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The threshold at which a disk counts as stalled.
#[derive(Debug, Clone)]
pub(crate) struct StallLimit {
    pub clock: Arc<dyn Clock>,
    /// Time without progress.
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
}

/// Counts as a running operation until dropped, including by a panic.
struct Running<'a>(&'a Watchdog);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        debug_assert!(state.running > 0, "operation count underflow");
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
        work().inspect(|_| self.state.lock().progress = self.limit.clock.monotonic())
    }

    fn begin(&self) -> Running<'_> {
        let mut state = self.state.lock();
        if state.running == 0 {
            state.progress = self.limit.clock.monotonic();
        }
        state.running += 1;
        Running(self)
    }

    pub(crate) fn is_stalled(&self) -> bool {
        let state = self.state.lock();
        state.running > 0 && self.limit.clock.monotonic() >= state.progress + self.limit.after
    }
}

/// Returns once `is_stalled` holds.
pub(crate) async fn until_stalled(clock: &dyn Clock, is_stalled: impl Fn() -> bool) {
    while !is_stalled() {
        clock.sleep(POLL_INTERVAL).await;
    }
}
