//! The validity of the mount's leases (docs/design/caching.md). The mount may cache a reply that the OM marks as leased, until
//! it is invalidated or renewals stop.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use ozone_common::clock::Clock;
use tokio::sync::Notify;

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
    /// The same for the last renewal that has brought a lease. The OM counts its wait for open files from that one.
    granted_until: AtomicU64,
    /// Number of changes by this mount whose outcome is unknown.
    suspended: AtomicU64,
    /// The epoch of the last change of the rules of any bucket.
    rules_changed: AtomicU64,
    /// The epoch of the last end of the lease on the names of snapshots.
    snapshot_names_ended: AtomicU64,
    /// The id of the current session.
    session: Arc<AtomicU64>,
    /// Whether a call has wanted a lease since [`Self::take_use`].
    is_used: AtomicBool,
    first_use: Notify,
}

impl Leases {
    /// The leases count as expired until the first renewal.
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        Self {
            clock,
            epoch: AtomicU64::new(0),
            generation: AtomicU64::new(1),
            until: AtomicU64::new(0),
            granted_until: AtomicU64::new(0),
            suspended: AtomicU64::new(0),
            rules_changed: AtomicU64::new(0),
            snapshot_names_ended: AtomicU64::new(0),
            session: Arc::default(),
            is_used: AtomicBool::new(false),
            first_use: Notify::new(),
        }
    }

    pub(crate) fn session(&self) -> u64 {
        self.session.load(Ordering::Acquire)
    }

    /// Sets the id of the first session. The result takes those of the later ones.
    pub(crate) fn begin_session(&self, id: u64) -> Arc<AtomicU64> {
        self.session.store(id, Ordering::Release);
        self.session.clone()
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
        if !self.is_used.load(Ordering::Relaxed) {
            self.is_used.store(true, Ordering::Release);
            self.first_use.notify_waiters();
        }
        self.suspended.load(Ordering::Acquire) == 0 && self.is_current(generation) && self.alive()
    }

    /// Returns whether a call has asked for the validity of a lease since the last time.
    pub(crate) fn take_use(&self) -> bool {
        self.is_used.swap(false, Ordering::AcqRel)
    }

    /// Waits until [`Self::take_use`] would return true.
    pub(crate) async fn wait_for_use(&self) {
        let used = self.first_use.notified();
        if !self.is_used.load(Ordering::Acquire) {
            used.await;
        }
    }

    /// Whether no cache reset has followed `generation`. The OM then still has the delegations from that time.
    pub(crate) fn is_current(&self, generation: u64) -> bool {
        generation == self.generation.load(Ordering::Acquire)
    }

    /// Whether the guards that were requested at `issued` are still valid.
    pub(crate) fn are_guards_valid(&self, issued: RequestEpoch) -> bool {
        self.is_valid(issued.generation)
            && self.rules_changed.load(Ordering::Acquire) <= issued.epoch
    }

    /// Voids all guards requested so far.
    pub(crate) fn invalidate_guards(&self) {
        self.rules_changed
            .fetch_max(self.next_epoch(), Ordering::AcqRel);
    }

    /// Whether the name of a snapshot that was requested at `issued` is still valid, and so is the right to look it up.
    pub(crate) fn is_snapshot_name_valid(&self, issued: RequestEpoch) -> bool {
        self.are_guards_valid(issued)
            && self.snapshot_names_ended.load(Ordering::Acquire) <= issued.epoch
    }

    /// Voids all names of snapshots requested so far.
    pub(crate) fn invalidate_snapshot_names(&self) {
        self.snapshot_names_ended
            .fetch_max(self.next_epoch(), Ordering::AcqRel);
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
        let is_granted = until > self.now();
        let until = u64::try_from(until.as_nanos()).unwrap_or(u64::MAX);
        self.until.fetch_max(until, Ordering::AcqRel);
        if is_granted {
            self.granted_until.fetch_max(until, Ordering::AcqRel);
        }
    }

    /// Returns the end of the last lease that has been valid.
    pub(crate) fn last_end(&self) -> Duration {
        Duration::from_nanos(self.granted_until.load(Ordering::Acquire))
    }

    /// Voids all leases granted or requested so far.
    pub(crate) fn invalidate_all(&self) {
        self.generation.fetch_add(1, Ordering::AcqRel);
        self.next_epoch();
    }
}
