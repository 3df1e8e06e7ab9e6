//! The limit on the traffic of repairs and moves, which all of them share.

use std::time::Duration;

use ozone_common::rate::RateLimit;
use parking_lot::Mutex;
use tokio::time::Instant;

/// After this time without traffic, the repairs that still run count as stuck.
const IDLE_AFTER: Duration = Duration::from_secs(60);

pub(crate) struct RepairBandwidth {
    limit: RateLimit,
    last_use: Mutex<Option<Instant>>,
}

impl RepairBandwidth {
    pub(crate) fn new(bytes_per_second: u64) -> Self {
        Self {
            limit: RateLimit::new(bytes_per_second),
            last_use: Mutex::default(),
        }
    }

    /// Waits until `bytes` more keep within the limit.
    pub(crate) async fn acquire(&self, bytes: u64) {
        *self.last_use.lock() = Some(Instant::now());
        self.limit.acquire(bytes).await;
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.last_use
            .lock()
            .is_none_or(|at| at.elapsed() > IDLE_AFTER)
    }
}
