//! The validity of the mount's leases (docs/internals/leases.md). The mount may cache a reply that the OM marks as leased, until
//! it is invalidated or renewals stop.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use ozone_common::clock::Clock;

/// The OM counts as unavailable after this long without a reply to a renewal. It normally replies every 250 ms.
const OUTAGE_DELAY: Duration = Duration::from_millis(900);

/// The logical time at which a request was sent. Its reply is not cached if a later change affects it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RequestEpoch {
    /// Number of own changes and invalidations before the request.
    pub(crate) epoch: u64,
    /// Generation of the leases that the reply may grant.
    pub(crate) generation: u64,
}

/// The leases of a mount.
#[derive(Debug)]
pub(crate) struct Leases {
    clock: Arc<dyn Clock>,
    epoch: AtomicU64,
    /// Leases of earlier generations are void. Starts at 1, so that 0 can mean no lease.
    generation: AtomicU64,
    /// Expiry time, in monotonic nanoseconds.
    until: AtomicU64,
    /// Number of changes by this mount whose outcome is unknown.
    suspended: AtomicU64,
    /// Number of replies to renewals, counted from 1.
    replies: AtomicU64,
    /// The value of `replies` when the OM was last found unavailable.
    outage_at: AtomicU64,
    /// Whether the mount is invalidating all its caches.
    resetting: AtomicBool,
}

impl Leases {
    /// The leases count as expired until the first renewal.
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        Self {
            clock,
            epoch: AtomicU64::new(0),
            generation: AtomicU64::new(1),
            until: AtomicU64::new(0),
            suspended: AtomicU64::new(0),
            replies: AtomicU64::new(1),
            outage_at: AtomicU64::new(0),
            resetting: AtomicBool::new(false),
        }
    }

    /// Returns the epoch for a request that is about to be sent.
    pub(crate) fn request_epoch(&self) -> RequestEpoch {
        RequestEpoch {
            epoch: self.epoch.load(Ordering::Acquire),
            generation: self.generation.load(Ordering::Acquire),
        }
    }

    /// Counts a change and returns its epoch.
    pub(crate) fn next_epoch(&self) -> u64 {
        self.epoch.fetch_add(1, Ordering::AcqRel) + 1
    }

    /// Like [`request_epoch`](Self::request_epoch), with an epoch that no other call returns.
    pub(crate) fn change_epoch(&self) -> RequestEpoch {
        RequestEpoch {
            epoch: self.next_epoch(),
            ..self.request_epoch()
        }
    }

    /// Returns the time until the leases expire.
    pub(crate) fn remaining(&self) -> Duration {
        let until = Duration::from_nanos(self.until.load(Ordering::Acquire));
        until.saturating_sub(self.clock.monotonic())
    }

    pub(crate) fn alive(&self) -> bool {
        !self.remaining().is_zero()
    }

    /// Whether a lease granted in `generation` is still valid.
    pub(crate) fn is_valid(&self, generation: u64) -> bool {
        self.suspended.load(Ordering::Acquire) == 0
            && generation == self.generation.load(Ordering::Acquire)
            && self.alive()
    }

    /// Treats all leases as invalid until [`resume`](Self::resume).
    pub(crate) fn suspend(&self) {
        self.suspended.fetch_add(1, Ordering::AcqRel);
    }

    /// Ends one suspension. Only leases requested from now on are valid.
    pub(crate) fn resume(&self) {
        self.invalidate_all();
        self.suspended.fetch_sub(1, Ordering::AcqRel);
    }

    /// The time on the clock of leases.
    pub(crate) fn now(&self) -> Duration {
        self.clock.monotonic()
    }

    /// Extends the leases to `until`. Never shortens them.
    pub(crate) fn renewed(&self, until: Duration) {
        let until = u64::try_from(until.as_nanos()).unwrap_or(u64::MAX);
        self.until.fetch_max(until, Ordering::AcqRel);
    }

    /// Records a reply to a renewal, even one that extends no lease.
    pub(crate) fn replied(&self) {
        self.replies.fetch_add(1, Ordering::AcqRel);
    }

    /// Completes when the OM is found unavailable; at once if it has not replied since then. Expired leases do not
    /// prove an outage: they also expire during a cache reset, and while the mount is paused.
    pub(crate) async fn outage(&self) {
        loop {
            let replies = self.replies.load(Ordering::Acquire);
            if self.outage_at.load(Ordering::Acquire) >= replies {
                return;
            }
            self.clock.sleep(OUTAGE_DELAY).await;
            self.outage_at.fetch_max(replies, Ordering::AcqRel);
        }
    }

    /// Whether a cache reset is in progress.
    pub(crate) fn is_resetting(&self) -> bool {
        self.resetting.load(Ordering::Acquire)
    }

    pub(crate) fn set_resetting(&self, resetting: bool) {
        self.resetting.store(resetting, Ordering::Release);
    }

    /// Voids all leases granted or requested so far.
    pub(crate) fn invalidate_all(&self) {
        self.generation.fetch_add(1, Ordering::AcqRel);
        self.next_epoch();
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::poll;
    use ozone_common::clock::ManualClock;

    use super::*;

    #[tokio::test]
    async fn an_outage_begins_with_silence_and_ends_with_a_reply() {
        let clock = Arc::new(ManualClock::new(0));
        let leases = Leases::new(clock.clone());
        let mut outage = pin!(leases.outage());
        assert!(!leases.alive() && poll!(&mut outage).is_pending());
        leases.replied();
        clock.advance(OUTAGE_DELAY);
        assert!(poll!(&mut outage).is_pending());
        clock.advance(OUTAGE_DELAY);
        assert!(poll!(&mut outage).is_ready());
        assert!(poll!(pin!(leases.outage())).is_ready());
        leases.replied();
        assert!(poll!(pin!(leases.outage())).is_pending());
    }
}
