//! The mount's memory budget for uncommitted data. It applies backpressure to writers until commits free memory.

use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use tokio::sync::Notify;

/// The limit in bytes while no stream needs more. It absorbs bursts.
const BASE_LIMIT: usize = 32 << 20;

/// A bounded count of bytes.
#[derive(Debug)]
pub(crate) struct Budget {
    max: usize,
    limit: AtomicUsize,
    used: Mutex<usize>,
    freed: Notify,
    exceeded: Notify,
}

impl Budget {
    /// Returns an unused budget whose limit never exceeds `max` bytes.
    pub(crate) fn new(max: usize) -> Self {
        Self {
            max,
            limit: BASE_LIMIT.min(max).into(),
            used: Mutex::new(0),
            freed: Notify::new(),
            exceeded: Notify::new(),
        }
    }

    /// Returns the limit in bytes.
    pub(crate) fn limit(&self) -> usize {
        self.limit.load(Ordering::SeqCst)
    }

    /// Adapts the limit to streams that keep `demand` bytes in flight. Half as much again waits for the OM.
    pub(crate) fn follow(&self, demand: usize) {
        let limit = (demand + demand / 2).max(BASE_LIMIT).min(self.max);
        if self.limit.swap(limit, Ordering::SeqCst) < limit {
            self.freed.notify_waiters();
        }
    }

    pub(crate) fn is_exceeded(&self) -> bool {
        self.used() > self.limit()
    }

    /// Returns when a charge has exceeded the limit.
    pub(crate) async fn exceeded(&self) {
        let exceeded = self.exceeded.notified();
        if !self.is_exceeded() {
            exceeded.await;
        }
    }

    /// Whether one of so many `files`, which holds `bytes`, need not wait for the others. Their bytes may be stuck, or
    /// go to slower disks. Such files can add half of the limit.
    pub(crate) fn is_within_share(&self, bytes: usize, files: usize) -> bool {
        let limit = self.limit();
        bytes == 0 || (bytes < limit / files.max(1) && self.used() <= limit + limit / 2)
    }

    /// Returns the number of bytes in use.
    pub(crate) fn used(&self) -> usize {
        *self.used.lock()
    }

    /// Charges `bytes`, even beyond the limit. Returns false if they do not fit: the caller must then
    /// [wait](Self::wait) before it charges more. Any amount fits into an unused budget.
    pub(crate) fn charge(&self, bytes: usize) -> bool {
        let mut used = self.used.lock();
        let fits = *used == 0 || *used + bytes <= self.limit();
        *used += bytes;
        drop(used);
        if !fits {
            self.exceeded.notify_waiters();
        }
        fits
    }

    /// Waits until the usage is within the limit, or the caller `is_exempt`.
    pub(crate) async fn wait(&self, is_exempt: impl Fn() -> bool) {
        loop {
            let freed = self.freed.notified();
            tokio::pin!(freed);
            // Registers before the check, so that no wakeup is missed.
            freed.as_mut().enable();
            if !self.is_exceeded() || is_exempt() {
                return;
            }
            freed.await;
        }
    }

    /// Releases `bytes` and wakes the waiters.
    pub(crate) fn release(&self, bytes: usize) {
        if bytes == 0 {
            return;
        }
        let mut used = self.used.lock();
        debug_assert!(
            bytes <= *used,
            "{bytes} bytes returned to a dirty budget that has {used} in use"
        );
        *used = used.saturating_sub(bytes);
        drop(used);
        self.freed.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[tokio::test]
    async fn a_writer_waits_until_usage_is_within_the_limit() {
        let budget = Arc::new(Budget::new(100));
        assert!(budget.charge(80));
        assert!(!budget.charge(30));
        let waiter = tokio::spawn({
            let budget = budget.clone();
            async move { budget.wait(|| false).await }
        });
        tokio::task::yield_now().await;
        assert!(!waiter.is_finished());
        budget.release(5);
        tokio::task::yield_now().await;
        assert!(!waiter.is_finished());
        budget.release(75);
        waiter.await.unwrap();
        assert_eq!(budget.used(), 30);
    }

    #[test]
    fn the_limit_follows_the_demand_between_its_bounds() {
        let budget = Budget::new(200 << 20);
        for (demand, limit) in [(64, 96), (1000, 200), (1, 32)] {
            budget.follow(demand << 20);
            assert_eq!(budget.limit(), limit << 20);
        }
    }

    #[test]
    fn a_small_file_passes_a_stream_until_the_reserve_is_used_up() {
        let budget = Budget::new(100);
        budget.charge(111);
        assert!(budget.is_within_share(1, 2) && !budget.is_within_share(110, 2));
        budget.charge(40);
        assert!(budget.is_within_share(0, 2) && !budget.is_within_share(1, 2));
    }

    #[test]
    fn an_oversized_charge_fits_an_unused_budget() {
        let budget = Budget::new(100);
        assert!(budget.charge(500));
        assert!(!budget.charge(1));
        budget.release(501);
        assert!(budget.charge(1));
    }
}
