//! The lease state of one session: its expiry time and its pending invalidations.
//!
//! A *cache reset* invalidates the session's whole cache, and replaces all invalidations queued before it.

use std::collections::HashSet;
use std::time::Duration;

use ozone_common::clock::Clock;
use ozone_proto::namespace::Change;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use super::LEASE_DURATION;

/// Maximum number of pending invalidations. An overflow becomes a cache reset.
const MAX_PENDING: usize = 10_000;
/// Maximum number of objects that are tracked as read during a cache reset.
const MAX_READ_DURING_RESET: usize = 10_000;
/// How long a session that keeps renewing may leave a notice unacknowledged. Then its lease is no longer extended.
pub(super) const ACK_TIMEOUT: Duration = Duration::from_secs(15);

pub(super) struct LeaseHolder {
    /// First sequence number under this leader.
    pub(super) first: u64,
    state: Mutex<State>,
    /// Wakes a waiting renewal.
    wakeup: Notify,
    /// Highest sequence number that the session has acknowledged.
    seen: watch::Sender<u64>,
    /// Highest sequence number up to which the session has acknowledged revocations.
    revoked: watch::Sender<u64>,
    /// Highest sequence number up to which the session has carried out the recalls of directories.
    returned: watch::Sender<u64>,
}

struct State {
    /// When the leases end, unless they are renewed.
    until: Duration,
    /// The lease was found expired, so changes may have proceeded without this session. It must reset its cache.
    expired: bool,
    /// The leases have expired, and none was granted since.
    void: bool,
    /// The lease is not extended until the session acknowledges this number.
    overdue: Option<u64>,
    next: u64,
    /// Sequence number of a cache reset that is not acknowledged yet.
    reset_seq: Option<u64>,
    /// Sequence number of the latest cache reset.
    epoch: u64,
    queue: Vec<(u64, Change)>,
    inodes: usize,
    /// The session is being removed from the holders of all objects.
    unregistering: bool,
    /// The objects read during a cache reset. The kernel caches their pages without a lease, so the session stays their
    /// holder.
    read_during_reset: HashSet<u64>,
}

/// The content of the reply to a renewal.
pub(super) struct RenewalReply {
    pub(super) seq: u64,
    /// By how much the renewal extended the lease.
    pub(super) lease: Duration,
    pub(super) changes: Vec<Change>,
    /// Sequence number of a pending cache reset.
    pub(super) reset_seq: Option<u64>,
}

impl LeaseHolder {
    /// Creates a holder without a valid lease. Its sequence numbers start at `first`.
    pub(super) fn new(first: u64) -> Self {
        Self {
            first,
            state: Mutex::new(State {
                until: Duration::ZERO,
                expired: true,
                void: true,
                overdue: None,
                next: first,
                reset_seq: None,
                epoch: 0,
                queue: Vec::new(),
                inodes: 0,
                unregistering: false,
                read_during_reset: HashSet::new(),
            }),
            wakeup: Notify::new(),
            seen: watch::Sender::new(0),
            revoked: watch::Sender::new(0),
            returned: watch::Sender::new(0),
        }
    }

    /// Returns `number`, or 0 if this leader has not issued it yet: an earlier one with a faster clock has.
    pub(super) fn own_number(&self, number: u64) -> u64 {
        if number < self.state.lock().next {
            number
        } else {
            0
        }
    }

    /// Returns whether `seen` acknowledges a pending cache reset.
    pub(super) fn acks_reset(&self, seen: u64) -> bool {
        self.state.lock().acks_reset(seen)
    }

    /// Returns true if `seen` acknowledges a pending cache reset and the caller must now unregister the session's
    /// leases. The session then gets no lease until the caller calls [`finish_unregister`](Self::finish_unregister).
    pub(super) fn begin_unregister(&self, seen: u64) -> bool {
        let mut state = self.state.lock();
        let acked = state.acks_reset(seen);
        let registered = state.inodes > 0 || !state.read_during_reset.is_empty();
        let first = acked && registered && !state.unregistering;
        state.unregistering |= first;
        first
    }

    /// Records a read of `object` that gets no lease. Returns whether the session must become a holder nevertheless.
    pub(super) fn record_unleased_read(&self, object: u64) -> bool {
        let mut state = self.state.lock();
        let tracked = state.read_during_reset.len() < MAX_READ_DURING_RESET;
        if tracked {
            state.read_during_reset.insert(object);
        }
        tracked
    }

    /// Whether the session stays a holder of `object` after its cache reset.
    pub(super) fn was_read_during_reset(&self, object: u64) -> bool {
        self.state.lock().read_during_reset.contains(&object)
    }

    /// Records that all leases of the session are unregistered.
    pub(super) fn finish_unregister(&self) {
        let mut state = self.state.lock();
        state.inodes = std::mem::take(&mut state.read_during_reset).len();
        state.unregistering = false;
    }

    /// Records a renewal at `now` that acknowledges the invalidations up to `seen`. Returns whether the lease had
    /// expired.
    pub(super) fn renew(&self, now: Duration, seen: u64) -> bool {
        let done = seen.min(*self.returned.borrow());
        let mut state = self.state.lock();
        let lapsed = state.is_expired(now);
        if lapsed {
            state.queue_reset();
        }
        state.overdue.take_if(|number| *number <= done);
        if state.overdue.is_none() {
            state.expired = false;
            state.until = now + LEASE_DURATION;
        }
        state.queue.retain(|(number, _)| *number > seen);
        state.reset_seq = state.reset_seq.filter(|number| *number > seen);
        state.void = (state.void || lapsed) && state.reset_seq.is_some();
        drop(state);
        self.seen
            .send_if_modified(|known| seen > std::mem::replace(known, seen.max(*known)));
        self.wakeup.notify_one();
        lapsed
    }

    /// Returns whether the lease has expired. The next renewal then resets the session's cache.
    pub(super) fn is_expired(&self, now: Duration) -> bool {
        self.state.lock().is_expired(now)
    }

    /// Returns the sequence number of the latest cache reset, or `None` if the session may not get leases now.
    pub(super) fn cache_epoch(&self, now: Duration) -> Option<u64> {
        let mut state = self.state.lock();
        let may_cache = !state.is_expired(now) && state.reset_seq.is_none() && !state.unregistering;
        may_cache.then_some(state.epoch)
    }

    /// Returns when the leases were last extended.
    pub(super) fn renewed(&self) -> Duration {
        self.state.lock().until.saturating_sub(LEASE_DURATION)
    }

    /// Adds to the number of leased inodes, and returns the total.
    pub(super) fn count(&self, new: usize) -> usize {
        let mut state = self.state.lock();
        state.inodes += new;
        state.inodes
    }

    /// Requests a cache reset unless one is pending. Returns the sequence number that acknowledges it.
    pub(super) fn invalidate_all(&self) -> u64 {
        let mut state = self.state.lock();
        let number = match state.reset_seq {
            Some(number) => number,
            None => state.queue_reset(),
        };
        drop(state);
        self.wakeup.notify_one();
        number
    }

    /// Subtracts from the number of leased inodes.
    pub(super) fn discount(&self, gone: usize) {
        let mut state = self.state.lock();
        state.inodes = state.inodes.saturating_sub(gone);
    }

    /// Queues invalidations, and returns the sequence number that acknowledges all of them.
    pub(super) fn push(&self, changes: Vec<Change>) -> u64 {
        let mut state = self.state.lock();
        if state.queue.len() + changes.len() > MAX_PENDING {
            state.queue_reset();
        } else {
            for change in changes {
                let number = state.number();
                state.queue.push((number, change));
            }
        }
        let last = state.next - 1;
        drop(state);
        self.wakeup.notify_one();
        last
    }

    /// Waits until the session has acknowledged `number` or its lease has expired.
    pub(super) async fn wait_acked(&self, number: u64, clock: &dyn Clock) {
        self.wait_for(self.seen.subscribe(), number, clock).await;
    }

    /// Like [`wait_acked`](Self::wait_acked), for a revocation.
    pub(super) async fn wait_revoked(&self, number: u64, clock: &dyn Clock) {
        if !self.state.lock().void {
            self.wait_for(self.revoked.subscribe(), number, clock).await;
        }
    }

    /// The session has carried out the revocations up to `last`.
    pub(super) fn acknowledge_revocations(&self, last: u64) {
        let open = |(number, change): &(u64, Change)| *number > last || !change.revoke;
        self.state.lock().queue.retain(open);
        self.revoked
            .send_if_modified(|known| last > std::mem::replace(known, last.max(*known)));
    }

    /// Like [`wait_acked`](Self::wait_acked), for the recall of a directory.
    pub(super) async fn wait_returned(&self, number: u64, clock: &dyn Clock) {
        self.wait_for(self.returned.subscribe(), number, clock)
            .await;
    }

    pub(super) fn has_returned(&self, number: u64) -> bool {
        *self.returned.borrow() >= number
    }

    /// The session has carried out the recalls of directories up to `last`.
    pub(super) fn acknowledge_returns(&self, last: u64) {
        self.returned
            .send_if_modified(|known| last > std::mem::replace(known, last.max(*known)));
    }

    async fn wait_for(&self, mut seen: watch::Receiver<u64>, number: u64, clock: &dyn Clock) {
        let deadline = clock.monotonic() + ACK_TIMEOUT;
        loop {
            if *seen.borrow_and_update() >= number {
                return;
            }
            let left = {
                let mut state = self.state.lock();
                let now = clock.monotonic();
                if state.is_expired(now) {
                    return;
                }
                if now >= deadline {
                    state.overdue = state.overdue.max(Some(number));
                }
                state.until.saturating_sub(now)
            };
            tokio::select! {
                _ = seen.changed() => {}
                () = clock.sleep(left) => {}
            }
        }
    }

    /// Waits until an invalidation or a cache reset is pending.
    pub(super) async fn wait_pending(&self) {
        loop {
            if self.state.lock().has_pending() {
                return;
            }
            self.wakeup.notified().await;
        }
    }

    /// Returns the unacknowledged invalidations. They stay queued.
    pub(super) fn pending_invalidations(&self) -> RenewalReply {
        let state = self.state.lock();
        debug_assert!(state.numbers_grow(), "sequence numbers do not grow");
        RenewalReply {
            seq: state.next - 1,
            lease: state.overdue.map_or(LEASE_DURATION, |_| Duration::ZERO),
            changes: state.queue.iter().map(|(_, c)| c.clone()).collect(),
            reset_seq: state.reset_seq,
        }
    }

    /// Ends the lease, and wakes all requests that wait for an acknowledgement.
    pub(super) fn close(&self) {
        self.state.lock().until = Duration::ZERO;
        self.seen.send_replace(u64::MAX);
        self.revoked.send_replace(u64::MAX);
        self.returned.send_replace(u64::MAX);
    }
}

impl State {
    fn number(&mut self) -> u64 {
        self.next += 1;
        self.next - 1
    }

    /// Latches the expiry, so that a concurrent renewal with an earlier timestamp cannot undo it.
    fn is_expired(&mut self, now: Duration) -> bool {
        self.expired |= now >= self.until;
        self.expired
    }

    fn queue_reset(&mut self) -> u64 {
        self.queue.clear();
        self.epoch = self.number();
        self.reset_seq = Some(self.epoch);
        self.epoch
    }

    fn acks_reset(&self, seen: u64) -> bool {
        self.reset_seq.is_some_and(|number| number <= seen)
    }

    /// Returns whether the sequence numbers grow strictly, from a pending reset through the queue to `next`.
    fn numbers_grow(&self) -> bool {
        let queued = self.queue.iter().map(|(number, _)| *number);
        let all = self.reset_seq.into_iter().chain(queued).chain([self.next]);
        all.is_sorted_by(|a, b| a < b)
    }

    fn has_pending(&self) -> bool {
        self.reset_seq.is_some() || !self.queue.is_empty()
    }
}
