//! The mount's memory budget for uncommitted data. It applies backpressure to writers until commits free memory.

use parking_lot::Mutex;
use tokio::sync::Notify;

/// A bounded count of bytes.
#[derive(Debug)]
pub(crate) struct Budget {
    limit: usize,
    used: Mutex<usize>,
    freed: Notify,
}

impl Budget {
    /// Returns an unused budget of `limit` bytes.
    pub(crate) fn new(limit: usize) -> Self {
        Self {
            limit,
            used: Mutex::new(0),
            freed: Notify::new(),
        }
    }

    /// Returns the limit in bytes.
    pub(crate) fn limit(&self) -> usize {
        self.limit
    }

    /// Returns the number of bytes in use.
    pub(crate) fn used(&self) -> usize {
        *self.used.lock()
    }

    /// Charges `bytes`, even beyond the limit. Returns false if they do not fit: the caller must then
    /// [wait](Self::wait) before it charges more. Any amount fits into an unused budget.
    pub(crate) fn charge(&self, bytes: usize) -> bool {
        let mut used = self.used.lock();
        let fits = *used == 0 || *used + bytes <= self.limit;
        *used += bytes;
        fits
    }

    /// Waits until the usage is within the limit, or the caller `has_no_charge` left. The bytes of others may be stuck.
    pub(crate) async fn wait(&self, has_no_charge: impl Fn() -> bool) {
        loop {
            let freed = self.freed.notified();
            tokio::pin!(freed);
            // Registers before the check, so that no wakeup is missed.
            freed.as_mut().enable();
            if self.used() <= self.limit || has_no_charge() {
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
    fn an_oversized_charge_fits_an_unused_budget() {
        let budget = Budget::new(100);
        assert!(budget.charge(500));
        assert!(!budget.charge(1));
        budget.release(501);
        assert!(budget.charge(1));
    }
}
