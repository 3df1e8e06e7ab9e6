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
        let cost = Duration::from_secs_f64(amount as f64 / self.per_second as f64);
        let now = Instant::now();
        *paid_at = now.max(*paid_at) + cost;
        if *paid_at > now + BURST {
            sleep_until(*paid_at - BURST).await;
        }
    }
}
