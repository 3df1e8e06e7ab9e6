//! The clients that use each bucket. A change in a bucket without other users needs no revocation.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use parking_lot::Mutex;

use super::LEASE_DURATION;

/// Unused buckets are swept once the table has doubled since the last sweep, counting from at least this size.
const MIN_SWEEP_SIZE: usize = 1024;

/// The users of each bucket.
#[derive(Default)]
pub(super) struct BucketUsers(Mutex<State>);

#[derive(Default)]
struct State {
    /// Current and past users, by bucket and session. Clients without a session share the key 0.
    buckets: HashMap<u64, BTreeMap<u64, BucketUser>>,
    /// Number of buckets after the last sweep.
    swept: usize,
}

#[derive(Default)]
struct BucketUser {
    /// Number of active requests.
    active: usize,
    /// Monotonic time at which the last request ended.
    last: Duration,
}

impl BucketUsers {
    /// Registers an active request of `session`. Returns whether `is_mount` is true for a user of one of the buckets.
    pub(super) fn enter(
        &self,
        buckets: &[u64],
        session: u64,
        is_mount: impl Fn(u64) -> bool,
    ) -> bool {
        let mut state = self.0.lock();
        let mut has_mount = false;
        for bucket in buckets {
            let users = state.buckets.entry(*bucket).or_default();
            users.entry(session).or_default().active += 1;
            has_mount |= users.keys().any(|id| *id != 0 && is_mount(*id));
        }
        has_mount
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
            if let Some(user) = bucket.and_then(|users| users.get_mut(&session)) {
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

    /// Removes an ended session.
    pub(super) fn session_closed(&self, session: u64, now: Duration) {
        let mut state = self.0.lock();
        state.buckets.retain(|_, users| {
            if users.get(&session).is_some_and(|it| it.active == 0) {
                users.remove(&session);
            }
            // Clients without a session matter only for one lease period.
            if users.get(&0).is_some_and(|it| it.is_idle(now)) {
                users.remove(&0);
            }
            !users.is_empty()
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
        let mut users = state.buckets.get(&bucket).into_iter().flatten();
        users.any(|(id, user)| matters(*id, !user.is_idle(now)))
    }

    #[cfg(test)]
    pub(super) fn bucket_count(&self) -> usize {
        self.0.lock().buckets.len()
    }
}

impl State {
    /// Evicts the users that `keep` rejects, and the buckets that have no users.
    fn sweep(&mut self, keep: impl Fn(u64, &BucketUser) -> bool) {
        self.buckets.retain(|_, users| {
            users.retain(|id, user| keep(*id, user));
            !users.is_empty()
        });
    }
}

impl BucketUser {
    fn is_idle(&self, now: Duration) -> bool {
        self.active == 0 && now >= self.last + LEASE_DURATION
    }
}
