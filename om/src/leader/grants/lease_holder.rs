//! The lease state of one session: its expiry time, and its pending invalidations and recalls.
//!
//! A *cache reset* invalidates the session's whole cache, and replaces all invalidations queued before it.
//!
//! No change waits for a session whose lease has expired, but its invalidations are still queued. It gets its next lease
//! after it has acknowledged them.

use std::time::Duration;

use ozone_common::clock::Clock;
use ozone_model::grants::PAGE_LEASE;
use ozone_proto::namespace::{Change, Recall};
use ozone_telemetry::metric;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, watch};

use super::{LEASE_DURATION, Notice};

/// Maximum number of pending invalidations. An overflow becomes a cache reset.
pub(super) const MAX_PENDING: usize = 10_000;
/// The room for invalidations that a session keeps after a burst.
const KEPT_CAPACITY: usize = 16;
/// Deadline: how long a session that keeps renewing may leave a notice unacknowledged. Then its lease is no longer extended.
pub(super) const ACK_TIMEOUT: Duration = Duration::from_secs(15);

/// How long a renewal may wait for notices.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Poll {
    /// The session waits for its lease.
    None,
    Short,
    /// Like `Short`, for a session that has begun to rest. Changes wait for it until its last lease has expired.
    Unleased,
    /// The session rests, and no change waits for it.
    Long,
}

pub(super) struct LeaseHolder {
    /// First sequence number under this leader.
    pub(super) first: u64,
    state: Mutex<State>,
    /// Wakes a waiting renewal.
    wakeup: Notify,
    /// The same for [`Poll::Long`].
    alarm: Notify,
    /// Highest sequence number that the session has acknowledged.
    seen: watch::Sender<u64>,
    /// Highest sequence number up to which the session has acknowledged revocations.
    revoked: watch::Sender<u64>,
}

struct State {
    /// When the leases end, unless they are renewed.
    until: Duration,
    /// When the next renewal of a resting session is due.
    rests_until: Duration,
    /// The length of a rest that the session was last told.
    rest: Duration,
    /// The lease was found expired, so changes may have proceeded without this session.
    expired: bool,
    /// The session was lost, and has got no lease since.
    void: bool,
    /// Changes have proceeded without the session. Its replies carry no lease until it acknowledges this number.
    missed: Option<u64>,
    /// The lease is not extended until the session acknowledges this number.
    overdue: Option<u64>,
    next: u64,
    /// The session has declined the offers up to this number.
    declined: u64,
    /// Sequence number of a cache reset that is not acknowledged yet.
    reset_seq: Option<u64>,
    queue: Vec<(u64, Change)>,
    /// Sequence number of the last invalidation that ends a [`Poll::Long`].
    urgent: u64,
    /// A cache reset does not replace these. The table sends one for each delegation at most.
    recalls: Vec<Recall>,
}

/// The content of the reply to a renewal.
pub(super) struct RenewalReply {
    pub(super) seq: u64,
    /// By how much the renewal extended the lease.
    pub(super) lease: Duration,
    pub(super) changes: Vec<Change>,
    pub(super) recalls: Vec<Recall>,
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
                rests_until: Duration::ZERO,
                rest: Duration::ZERO,
                expired: true,
                void: true,
                missed: None,
                overdue: None,
                next: first,
                declined: 0,
                reset_seq: None,
                queue: Vec::new(),
                urgent: 0,
                recalls: Vec::new(),
            }),
            wakeup: Notify::new(),
            alarm: Notify::new(),
            seen: watch::Sender::new(0),
            revoked: watch::Sender::new(0),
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

    /// Returns the number of the pending cache reset, if `seen` acknowledges it.
    pub(super) fn acked_reset(&self, seen: u64) -> Option<u64> {
        self.state.lock().reset_seq.filter(|number| *number <= seen)
    }

    /// Stores the length of a rest for the next reply, and returns that of the last one, by which the session waits.
    pub(super) fn swap_rest(&self, rest: Duration) -> Duration {
        std::mem::replace(&mut self.state.lock().rest, rest)
    }

    /// Lets a session that is new to this leader rest until `end`, unless something is urgent. It uses no cache meanwhile,
    /// so its reset can wait for its next call.
    pub(super) fn rest_before_reset(&self, end: Duration) -> bool {
        let mut state = self.state.lock();
        let may_rest = state.void && !state.has_urgent();
        if may_rest {
            state.rests_until = end;
        }
        may_rest
    }

    /// Records a renewal at `now` that acknowledges the notices up to `seen`, and may ask for a rest until `rest_end`.
    pub(super) fn renew(&self, now: Duration, seen: u64, rest_end: Option<Duration>) -> Poll {
        let mut state = self.state.lock();
        let had_expired = state.is_expired(now);
        // A server that has taken the mount over knows nothing of the notices that the last one has acknowledged.
        let is_lost = state.is_lost(now) || (had_expired && seen < self.first);
        if is_lost {
            state.queue_reset();
        }
        // A reset needs a lease, or it would be repeated for ever.
        let rest_end = rest_end.filter(|_| state.reset_seq.is_none());
        let is_resting = rest_end.is_some();
        state.rests_until = rest_end.unwrap_or_default();
        state.overdue.take_if(|number| *number <= seen);
        let was_late = state.missed.take_if(|number| *number <= seen).is_some();
        let is_extended = state.overdue.is_none() && !is_resting;
        if is_extended {
            if had_expired && !state.queue.is_empty() {
                state.missed = Some(state.number());
            }
            state.expired = false;
            state.until = now + LEASE_DURATION;
        }
        state.queue.retain(|(number, _)| *number > seen);
        state.queue.shrink_to(KEPT_CAPACITY);
        state.recalls.retain(|recall| recall.number > seen);
        state.reset_seq = state.reset_seq.filter(|number| *number > seen);
        state.void = (state.void || is_lost) && state.reset_seq.is_some();
        drop(state);
        self.seen
            .send_if_modified(|known| seen > std::mem::replace(known, seen.max(*known)));
        self.wakeup.notify_one();
        match is_resting {
            true if had_expired => Poll::Long,
            true => Poll::Unleased,
            false if is_extended && (had_expired || was_late) => Poll::None,
            false => Poll::Short,
        }
    }

    /// Returns whether the session needs no notices: its lease has expired, and its next renewal resets its cache.
    pub(super) fn is_lost(&self, now: Duration) -> bool {
        self.state.lock().is_lost(now)
    }

    /// If the session may get no leases now, requests a cache reset and returns its number.
    pub(super) fn reset_if_expired(&self, now: Duration) -> Option<u64> {
        let mut state = self.state.lock();
        let is_due = state.is_expired(now) || state.reset_seq.is_some();
        let number = is_due.then(|| state.queue_reset());
        self.wake(state);
        number
    }

    fn wake(&self, state: MutexGuard<'_, State>) {
        let is_urgent = state.has_urgent();
        drop(state);
        self.wakeup.notify_one();
        if is_urgent {
            self.alarm.notify_waiters();
        }
    }

    /// Returns whether the session may get leases now, and the number of its next notice.
    pub(super) fn cache_state(&self, now: Duration) -> (bool, u64) {
        let mut state = self.state.lock();
        (
            !state.is_expired(now) && state.reset_seq.is_none(),
            state.next,
        )
    }

    /// Returns when the leases were last extended, or when a rest ends.
    pub(super) fn renewed(&self) -> Duration {
        let state = self.state.lock();
        state
            .until
            .saturating_sub(LEASE_DURATION)
            .max(state.rests_until)
    }

    pub(super) fn is_resting(&self, now: Duration) -> bool {
        now < self.state.lock().rests_until
    }

    /// Requests a cache reset unless one is pending. Returns the sequence number that acknowledges it.
    pub(super) fn invalidate_all(&self) -> u64 {
        let mut state = self.state.lock();
        let number = match state.reset_seq {
            Some(number) => number,
            None => state.queue_reset(),
        };
        self.wake(state);
        number
    }

    /// Queues a recall, and returns its number.
    pub(super) fn recall(&self, object_ids: Vec<u64>, is_inherited: bool) -> u64 {
        let mut state = self.state.lock();
        let number = state.number();
        state.recalls.push(Recall {
            number,
            object_ids,
            is_inherited,
            ..Default::default()
        });
        self.wake(state);
        number
    }

    /// Queues the recall of a grant in the log, unless one is pending for it.
    pub(super) fn recall_logged(&self, recall: Recall) {
        let mut state = self.state.lock();
        let is_same =
            |it: &Recall| (it.reservation, it.locks) == (recall.reservation, recall.locks);
        if !state.recalls.iter().any(is_same) {
            let number = state.number();
            state.recalls.push(Recall { number, ..recall });
            self.wake(state);
        }
    }

    /// Queues invalidations, and returns the sequence number that acknowledges all of them.
    pub(super) fn push(&self, changes: Vec<Change>) -> u64 {
        let mut state = self.state.lock();
        if state.queue.len() + changes.len() > MAX_PENDING {
            state.queue_reset();
        } else {
            for change in changes {
                let number = state.number();
                // The other notices only concern the cache, or free space.
                if !change.revoke && !change.unlinked && change.name.is_empty() {
                    state.urgent = number;
                }
                state.queue.push((number, change));
            }
        }
        let last = state.next - 1;
        self.wake(state);
        last
    }

    /// Waits until the session has acknowledged `number` or its lease has expired.
    pub(super) async fn wait_acked(&self, number: u64, clock: &dyn Clock) {
        self.wait_for(self.seen.subscribe(), number, clock).await;
    }

    /// Like [`wait_acked`](Self::wait_acked), for a file that the session may have open. Its kernel serves those pages without a
    /// call, and a silent mount drops them only at the end of the [`PAGE_LEASE`].
    pub(super) async fn wait_pages_dropped(&self, number: u64, clock: &dyn Clock) {
        self.wait_acked(number, clock).await;
        let end = self.state.lock().until + (PAGE_LEASE - LEASE_DURATION);
        let mut seen = self.seen.subscribe();
        tokio::select! {
            biased;
            _ = seen.wait_for(|it| *it >= number) => {}
            () = clock.sleep(end.saturating_sub(clock.monotonic())) => {}
        }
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

    /// The session declines the offers up to `last`. Must precede their acknowledgement.
    pub(super) fn decline_offers(&self, last: u64) {
        let mut state = self.state.lock();
        state.declined = state.declined.max(last);
    }

    /// Whether the session has carried out the revocation with this number.
    pub(super) fn has_revoked(&self, number: u64) -> bool {
        (*self.revoked.borrow()).max(*self.seen.borrow()) >= number
    }

    /// Whether the session has declined the offer with this number.
    pub(super) fn has_declined(&self, number: u64) -> bool {
        self.state.lock().declined >= number
    }

    /// Extends the lease no further, and waits until it has expired.
    pub(super) async fn expire(&self, clock: &dyn Clock) {
        self.state.lock().overdue = Some(u64::MAX);
        self.wait_acked(u64::MAX, clock).await;
    }

    /// Waits for the notice `number` as its kind demands.
    pub(super) async fn wait(&self, notice: Notice, number: u64, clock: &dyn Clock) {
        match notice {
            Notice::Sent => {}
            Notice::Awaited => self.wait_acked(number, clock).await,
            Notice::OfOpenFile => self.wait_pages_dropped(number, clock).await,
        }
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

    /// Waits until something is pending that a resting session must not leave for later.
    pub(super) async fn wait_urgent(&self) {
        loop {
            let alarm = self.alarm.notified();
            if self.state.lock().has_urgent() {
                return;
            }
            alarm.await;
        }
    }

    /// Returns the unacknowledged invalidations. They stay queued.
    pub(super) fn reply(&self, poll: Poll) -> RenewalReply {
        let mut state = self.state.lock();
        debug_assert!(state.numbers_grow(), "sequence numbers do not grow");
        let has_lease =
            matches!(poll, Poll::None | Poll::Short) && state.overdue.or(state.missed).is_none();
        RenewalReply {
            // A number of its own separates the grants before this reply from the later ones.
            seq: state.number(),
            lease: LEASE_DURATION * u32::from(has_lease),
            changes: state.queue.iter().map(|(_, c)| c.clone()).collect(),
            recalls: state.recalls.clone(),
            reset_seq: state.reset_seq,
        }
    }

    /// Ends the lease, and wakes all requests that wait for an acknowledgement.
    pub(super) fn close(&self) {
        self.state.lock().until = Duration::ZERO;
        self.seen.send_replace(u64::MAX);
        self.revoked.send_replace(u64::MAX);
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

    fn is_lost(&mut self, now: Duration) -> bool {
        self.is_expired(now) && (self.void || self.reset_seq.is_some())
    }

    fn has_urgent(&self) -> bool {
        self.reset_seq.is_some()
            || !self.recalls.is_empty()
            || self.queue.len() > MAX_PENDING / 2
            || self.queue.first().is_some_and(|it| it.0 <= self.urgent)
    }

    fn queue_reset(&mut self) -> u64 {
        if !self.void && self.reset_seq.is_none() {
            metrics::counter!(metric::OM_CACHE_RESETS).increment(1);
        }
        self.queue = Vec::new();
        let number = self.number();
        *self.reset_seq.insert(number)
    }

    /// Returns whether the sequence numbers grow strictly, from a pending reset through the queue to `next`.
    fn numbers_grow(&self) -> bool {
        let queued = self.queue.iter().map(|(number, _)| *number);
        let all = self.reset_seq.into_iter().chain(queued).chain([self.next]);
        all.is_sorted_by(|a, b| a < b)
    }

    fn has_pending(&self) -> bool {
        self.reset_seq.is_some() || !self.queue.is_empty() || !self.recalls.is_empty()
    }
}
