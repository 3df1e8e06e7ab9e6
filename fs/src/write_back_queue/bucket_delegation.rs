//! The bucket delegations that the mount wants and holds, and its reserved object ids. They share the queue's lock.

use std::collections::HashMap;
use std::ops::Range;
use std::time::Duration;

use ozone_client::WantedBuckets;

use crate::write_back_queue::{DelegationState, WriteBackQueue};

/// How long the mount keeps requesting a bucket delegation after a change that it could have queued.
const REQUEST_WINDOW: Duration = Duration::from_secs(3);

impl WriteBackQueue {
    /// Requests the delegation of `bucket` with the next lease renewals.
    pub(crate) fn want(&self, bucket: u64) {
        let now = self.clock.monotonic();
        let mut state = self.state.lock();
        if bucket != 0 && !state.buckets.contains_key(&bucket) {
            state.wanted.insert(bucket, now);
        }
    }

    /// Like [`want`](Self::want), if the delegation costs other clients nothing.
    pub(crate) fn want_for_reading(&self, bucket: u64) {
        let now = self.clock.monotonic();
        let mut state = self.state.lock();
        if bucket != 0 && !state.buckets.contains_key(&bucket) {
            state.wanted_for_reading.insert(bucket, now);
        }
    }

    /// Returns the buckets whose delegation the mount wants and does not hold.
    pub(crate) fn wanted(&self) -> WantedBuckets {
        let now = self.clock.monotonic();
        let recent = |wanted: &mut HashMap<u64, Duration>| {
            wanted.retain(|_, at| now.saturating_sub(*at) < REQUEST_WINDOW);
            wanted.keys().copied().collect()
        };
        let mut state = self.state.lock();
        WantedBuckets {
            for_writing: recent(&mut state.wanted),
            for_reading: recent(&mut state.wanted_for_reading),
        }
    }

    /// Records that the OM has delegated `buckets` to this mount.
    pub(crate) fn add_delegations(&self, buckets: &[u64]) {
        let mut state = self.state.lock();
        for bucket in buckets {
            state.wanted.remove(bucket);
            state.wanted_for_reading.remove(bucket);
            state
                .buckets
                .entry(*bucket)
                .or_insert_with(|| DelegationState::Active(self.leases.next_epoch()));
        }
        let lacks_ids = state.ids.is_empty() && !buckets.is_empty();
        drop(state);
        if lacks_ids {
            self.due.notify_one();
        }
    }

    /// Whether changes in the bucket may be buffered.
    pub(crate) fn is_delegated(&self, bucket: u64) -> bool {
        self.while_delegated(bucket, |_| Some(())).is_some()
    }

    /// Runs `work` with the epoch in which the bucket's delegation began, if the mount holds it. A return of the
    /// delegation waits for `work`.
    pub(crate) fn while_delegated<T>(
        &self,
        bucket: u64,
        work: impl FnOnce(u64) -> Option<T>,
    ) -> Option<T> {
        let state = self.state.lock();
        match state.buckets.get(&bucket)? {
            DelegationState::Active(since) if self.leases.alive() => work(*since),
            _ => None,
        }
    }

    /// Returns the delegated buckets that are not in `kept`.
    pub(crate) fn delegated_except(&self, kept: &[u64]) -> Vec<u64> {
        let state = self.state.lock();
        let delegated = state.buckets.keys();
        delegated
            .filter(|bucket| !kept.contains(bucket))
            .copied()
            .collect()
    }

    /// Starts to return the delegations. Only file content is queued from now on.
    pub(crate) fn begin_return(&self, buckets: &[u64]) {
        let mut state = self.state.lock();
        for bucket in buckets {
            if let Some(delegation) = state.buckets.get_mut(bucket) {
                *delegation = DelegationState::Returning;
            }
        }
    }

    /// Drops the delegations.
    pub(crate) fn finish_return(&self, buckets: &[u64]) {
        let mut state = self.state.lock();
        state.buckets.retain(|bucket, _| !buckets.contains(bucket));
    }

    /// Drops all delegations and reserved ids, which end with the session.
    pub(crate) fn session_expired(&self) {
        let mut state = self.state.lock();
        state.buckets.clear();
        state.ids = 0..0;
    }

    /// Whether the mount holds a delegation but has no reserved object ids.
    pub(crate) fn lacks_ids(&self) -> bool {
        let state = self.state.lock();
        state.ids.is_empty()
            && state
                .buckets
                .values()
                .any(|delegation| *delegation != DelegationState::Returning)
    }

    /// Replaces the range of reserved object ids.
    pub(crate) fn set_ids(&self, ids: Range<u64>) {
        self.state.lock().ids = ids;
    }
}
