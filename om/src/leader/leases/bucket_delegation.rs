//! The table of bucket delegations and of the clients that use each bucket.
//!
//! While a session owns a delegation, requests of other clients for that bucket wait: they would miss the files that
//! the owner has buffered. A request counts as active before it starts to wait, so the bucket cannot be delegated again
//! ahead of it.
//!
//! A bucket is delegated only after no other client has used it for one lease period, and its earlier users have reset
//! their caches.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use parking_lot::Mutex;

use super::LEASE_DURATION;

/// Unused buckets are swept once the table has doubled since the last sweep, counting from at least this size.
const MIN_SWEEP_SIZE: usize = 1024;

/// The owner and the users of each bucket.
#[derive(Default)]
pub(super) struct BucketDelegations(Mutex<State>);

#[derive(Default)]
struct State {
    buckets: HashMap<u64, Bucket>,
    /// Index of the delegations: (session, bucket).
    owned: BTreeSet<(u64, u64)>,
    /// Number of buckets after the last sweep.
    swept: usize,
}

#[derive(Default)]
struct Bucket {
    owner: Option<Owner>,
    /// Current and past users by session, including the owner. Clients without a session share the key 0.
    users: BTreeMap<u64, BucketUser>,
}

struct Owner {
    session: u64,
    /// Sequence number of the recall. Its acknowledgement returns the delegation.
    recalled: Option<u64>,
}

#[derive(Default)]
struct BucketUser {
    /// Number of active requests.
    active: usize,
    /// Monotonic time at which the last request ended.
    last: Duration,
    /// Sequence number of a cache reset that was requested since then.
    reset_seq: Option<u64>,
}

impl BucketDelegations {
    /// Registers an active request of `session`. Returns whether another session owns one of the buckets. No other
    /// session can gain a delegation of them while the request is active.
    pub(super) fn enter(&self, buckets: &[u64], session: u64) -> bool {
        let mut state = self.0.lock();
        let mut foreign = false;
        for bucket in buckets {
            let bucket = state.buckets.entry(*bucket).or_default();
            let user = bucket.users.entry(session).or_default();
            user.active += 1;
            user.reset_seq = None;
            foreign |= bucket.owned_by_another(session);
        }
        foreign
    }

    /// Unregisters a request. Clients can name arbitrary bucket and session ids, so this also evicts idle users, except
    /// the sessions for which `may_cache` is true.
    pub(super) fn leave(
        &self,
        buckets: &[u64],
        session: u64,
        now: Duration,
        may_cache: impl Fn(u64) -> bool,
    ) {
        let mut state = self.0.lock();
        for bucket in buckets {
            let bucket = state.buckets.get_mut(bucket);
            if let Some(user) = bucket.and_then(|b| b.users.get_mut(&session)) {
                debug_assert!(user.active > 0, "a request leaves a bucket twice");
                user.active = user.active.saturating_sub(1);
                user.last = now;
            }
        }
        if state.buckets.len() >= 2 * state.swept.max(MIN_SWEEP_SIZE) {
            state.sweep(|id, user| !user.is_idle(now) || (id != 0 && may_cache(id)));
            state.swept = state.buckets.len();
        }
    }

    /// Recalls another session's delegation. Returns the owner and the sequence number that it must acknowledge. `send_recall`
    /// queues the recall and returns that number, or `None` if the owner is gone.
    pub(super) fn recall(
        &self,
        bucket: u64,
        session: u64,
        send_recall: impl FnOnce(u64) -> Option<u64>,
    ) -> Option<(u64, u64)> {
        let mut state = self.0.lock();
        let found = state.buckets.get_mut(&bucket)?;
        let owner = found.owner.as_mut().filter(|o| o.session != session)?;
        let number = owner.recalled.or_else(|| send_recall(owner.session));
        owner.recalled = number;
        let owner = owner.session;
        if number.is_none() {
            state.end_delegation(owner, bucket);
        }
        number.map(|number| (owner, number))
    }

    /// Like [`recall`](Self::recall), for all delegations of `session` that are not recalled yet.
    pub(super) fn recall_owned(
        &self,
        session: u64,
        send_recall: impl FnOnce(&[u64]) -> Option<u64>,
    ) {
        let mut state = self.0.lock();
        let mut owned = state.owned_by(session);
        owned.retain(|bucket| state.recalled(*bucket).is_none());
        if owned.is_empty() {
            return;
        }
        if let Some(number) = send_recall(&owned) {
            state.recall_all(&owned, number);
        }
    }

    /// Ends a delegation after its owner has acknowledged the recall `number`, or the owner's lease has expired.
    pub(super) fn end_recalled(&self, bucket: u64, (session, number): (u64, u64)) {
        let mut state = self.0.lock();
        let owner = state.buckets.get(&bucket).and_then(|b| b.owner.as_ref());
        if owner.is_some_and(|o| o.session == session && o.recalled == Some(number)) {
            state.end_delegation(session, bucket);
        }
    }

    /// Ends the delegations of `session` whose recalls are acknowledged by `seen`.
    pub(super) fn acknowledge(&self, session: u64, seen: u64) {
        let mut state = self.0.lock();
        for bucket in state.owned_by(session) {
            if state.recalled(bucket).is_some_and(|number| number <= seen) {
                state.end_delegation(session, bucket);
            }
        }
    }

    /// Ends all delegations of a session whose lease has expired.
    pub(super) fn end_session_delegations(&self, session: u64) {
        let mut state = self.0.lock();
        for bucket in state.owned_by(session) {
            state.end_delegation(session, bucket);
        }
    }

    /// Removes an ended session.
    pub(super) fn session_closed(&self, session: u64, now: Duration) {
        self.end_session_delegations(session);
        let mut state = self.0.lock();
        state.sweep(|id, user| match id {
            // Clients without a session matter only for one lease period.
            0 => !user.is_idle(now),
            id => id != session || user.active > 0,
        });
    }

    /// Returns whether `matters` is true for a user of the bucket. Its arguments are the session, and whether the user
    /// was active within the last lease period.
    pub(super) fn any_user(
        &self,
        bucket: u64,
        now: Duration,
        matters: impl Fn(u64, bool) -> bool,
    ) -> bool {
        let state = self.0.lock();
        let mut users = state
            .buckets
            .get(&bucket)
            .into_iter()
            .flat_map(|b| &b.users);
        users.any(|(id, user)| matters(*id, !user.is_idle(now)))
    }

    #[cfg(test)]
    pub(super) fn bucket_count(&self) -> usize {
        self.0.lock().buckets.len()
    }

    /// Delegates the bucket to `session` unless another client uses it. `ensure_reset` returns whether an earlier user's
    /// cache is invalid. If not, it requests a cache reset and stores the reset's sequence number.
    pub(super) fn try_grant(
        &self,
        bucket: u64,
        session: u64,
        now: Duration,
        ensure_reset: impl Fn(u64, &mut Option<u64>) -> bool,
    ) -> bool {
        let mut state = self.0.lock();
        let found = state.buckets.entry(bucket).or_default();
        let mut others = found.users.iter().filter(|(id, _)| **id != session);
        if found.owner.is_some() || !others.all(|(_, user)| user.is_idle(now)) {
            return false;
        }
        // Request all resets at once, instead of stopping at the first pending one.
        found.users.retain(|id, user| {
            *id == session || (*id != 0 && !ensure_reset(*id, &mut user.reset_seq))
        });
        if found.users.keys().any(|id| *id != session) {
            return false;
        }
        found.owner = Some(Owner {
            session,
            recalled: None,
        });
        state.owned.insert((session, bucket));
        true
    }

    /// Returns the delegations of `session` that are not recalled. `pending_reset` is the sequence number of a pending
    /// cache reset, which recalls all of them.
    pub(super) fn owned(&self, session: u64, pending_reset: Option<u64>) -> Vec<u64> {
        let mut state = self.0.lock();
        let mut owned = state.owned_by(session);
        if let Some(number) = pending_reset {
            state.recall_all(&owned, number);
        }
        owned.retain(|bucket| state.recalled(*bucket).is_none());
        owned
    }
}

impl State {
    fn owned_by(&self, session: u64) -> Vec<u64> {
        let owned = self.owned.range((session, 0)..=(session, u64::MAX));
        owned.map(|(_, bucket)| *bucket).collect()
    }

    /// Evicts the users that `keep` rejects, and the buckets that have neither users nor an owner.
    fn sweep(&mut self, keep: impl Fn(u64, &BucketUser) -> bool) {
        self.buckets.retain(|_, bucket| {
            bucket.users.retain(|id, user| keep(*id, user));
            bucket.owner.is_some() || !bucket.users.is_empty()
        });
    }

    fn recalled(&self, bucket: u64) -> Option<u64> {
        self.buckets.get(&bucket)?.owner.as_ref()?.recalled
    }

    fn recall_all(&mut self, buckets: &[u64], number: u64) {
        for bucket in buckets {
            let bucket = self.buckets.get_mut(bucket);
            if let Some(owner) = bucket.and_then(|b| b.owner.as_mut()) {
                owner.recalled.get_or_insert(number);
            }
        }
    }

    fn end_delegation(&mut self, session: u64, bucket: u64) {
        let owned = self.owned.remove(&(session, bucket));
        debug_assert!(owned, "bucket {bucket} is not delegated to {session}");
        if let Some(bucket) = self.buckets.get_mut(&bucket) {
            bucket.owner = None;
        }
    }
}

impl Bucket {
    fn owned_by_another(&self, session: u64) -> bool {
        self.owner.as_ref().is_some_and(|o| o.session != session)
    }
}

impl BucketUser {
    fn is_idle(&self, now: Duration) -> bool {
        self.active == 0 && now >= self.last + LEASE_DURATION
    }
}
