//! A limit on work per second.

use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::{Instant, sleep_until};

/// The work of this period may start at once.
const BURST: Duration = Duration::from_millis(100);

/// Admits its callers in order of arrival.
#[derive(Debug)]
pub struct RateLimit {
    per_second: u64,
    /// The time by which all admitted work is paid for.
    paid_at: Mutex<Instant>,
}

impl RateLimit {
    /// `per_second` must not be 0.
    pub fn new(per_second: u64) -> Self {
        Self {
            per_second,
            paid_at: Mutex::new(Instant::now()),
        }
    }

    /// Waits until `amount` more units keep within the rate.
    pub async fn acquire(&self, amount: u64) {
        let mut paid_at = self.paid_at.lock().await;
        let now = Instant::now();
        let due = charge(&mut paid_at, amount, self.per_second, now);
        if due > now {
            sleep_until(due).await;
        }
    }

    /// Counts work that began at `started`, without waiting. Returns the time at which further work may begin.
    pub fn record(&mut self, amount: u64, started: Instant) -> Instant {
        charge(self.paid_at.get_mut(), amount, self.per_second, started)
    }

    /// Changes the rate of further work. `per_second` must not be 0.
    pub fn set_rate(&mut self, per_second: u64) {
        self.per_second = per_second;
    }
}

/// Adds the cost of `amount` to `paid_at`, and returns the end of the pause.
fn charge(paid_at: &mut Instant, amount: u64, per_second: u64, now: Instant) -> Instant {
    *paid_at = now.max(*paid_at) + Duration::from_secs_f64(amount as f64 / per_second as f64);
    (now + BURST).max(*paid_at) - BURST
}
