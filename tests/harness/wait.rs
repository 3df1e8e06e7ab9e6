//! Polling with a timeout, and stopping background threads.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Calls `poll` until it succeeds. Panics with its last error after `timeout`.
pub fn wait_for<T>(timeout: Duration, mut poll: impl FnMut() -> Result<T, String>) -> T {
    let deadline = Instant::now() + timeout;
    loop {
        match poll() {
            Ok(found) => return found,
            Err(reason) => assert!(
                Instant::now() < deadline,
                "timed out after {} s: {reason}",
                timeout.as_secs()
            ),
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Lets a fault last for `time`, and keeps calling `check` meanwhile.
pub fn outlast(time: Duration, mut check: impl FnMut()) {
    let began = Instant::now();
    while began.elapsed() < time {
        std::thread::sleep(POLL_INTERVAL);
        check();
    }
}

/// Sets a stop flag on drop, so that a panicking test does not wait forever for its threads.
pub struct SetOnDrop<'a>(pub &'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Release);
    }
}
