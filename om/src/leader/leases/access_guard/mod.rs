//! Admission of requests to buckets. A request waits until no other session holds a delegation of its buckets, and
//! counts as active in them until it completes.
//!
//! An active request only prevents new delegations. It does not exclude other requests, so the guards cannot deadlock.

use std::time::Duration;

use ozone_proto::namespace::{Change, RenewLeasesRequest};

use super::Leases;
use super::lease_holder::LeaseHolder;

/// Maximum number of bucket delegations that one renewal can request.
const MAX_REQUESTED_BUCKETS: usize = 64;

/// Marks a request as active in its buckets until dropped.
#[must_use]
pub struct AccessGuard<'a> {
    leases: &'a Leases,
    buckets: Vec<u64>,
    session: u64,
}

impl AccessGuard<'_> {
    /// Returns the caller's session, or 0.
    pub fn session(&self) -> u64 {
        self.session
    }

    /// The buckets that the request has entered.
    pub fn buckets(&self) -> &[u64] {
        &self.buckets
    }

    /// Whether the request has entered the bucket.
    pub fn holds(&self, bucket: u64) -> bool {
        self.buckets.contains(&bucket)
    }
}

impl Drop for AccessGuard<'_> {
    fn drop(&mut self) {
        let (leases, now) = (self.leases, self.leases.clock.monotonic());
        let may_cache = |id| {
            leases
                .holder(id)
                .is_some_and(|holder| !holder.is_expired(now))
        };
        leases
            .delegations
            .leave(&self.buckets, self.session, now, may_cache);
    }
}

impl Leases {
    /// Admits a request of `session` to `buckets`, which must be distinct. Waits until no other session holds a
    /// delegation of them, from this leader or an earlier one.
    pub async fn enter(&self, buckets: Vec<u64>, session: u64) -> AccessGuard<'_> {
        if !buckets.is_empty() {
            self.grace.wait_until_over(session, &*self.clock).await;
        }
        self.enter_during_grace(buckets, session).await
    }

    /// Like [`enter`](Self::enter), for a read. Other sessions may still cache their earlier reads.
    pub async fn enter_to_read(&self, buckets: Vec<u64>, session: u64) -> AccessGuard<'_> {
        if !buckets.is_empty() {
            self.grace.wait_for_changes(session, &*self.clock).await;
        }
        self.enter_during_grace(buckets, session).await
    }

    /// Like [`enter`](Self::enter), but ignores the grace period, so that sessions can flush buffered changes during
    /// it.
    pub async fn enter_during_grace(&self, buckets: Vec<u64>, session: u64) -> AccessGuard<'_> {
        let foreign = self.delegations.enter(&buckets, session);
        let guard = AccessGuard {
            leases: self,
            buckets,
            session,
        };
        if foreign {
            for bucket in &guard.buckets {
                self.recall_and_wait(*bucket, session).await;
            }
        }
        for bucket in &guard.buckets {
            self.join(*bucket, session).await;
        }
        guard
    }

    /// Recalls another session's delegation of the bucket, and waits until it has ended.
    async fn recall_and_wait(&self, bucket: u64, session: u64) {
        let change = Change {
            object_id: bucket,
            recall: true,
            ..Default::default()
        };
        let send_recall = |owner| Some(self.holder(owner)?.push(vec![change]));
        let Some(awaited) = self.delegations.recall(bucket, session, send_recall) else {
            return;
        };
        if let Some(holder) = self.holder(awaited.0) {
            holder.wait_acked(awaited.1, &*self.clock).await;
        }
        self.delegations.end_recalled(bucket, awaited);
    }

    /// Recalls all bucket delegations of `session` without waiting.
    pub(super) fn recall_delegations(&self, session: u64) {
        let send_recall = |buckets: &[u64]| {
            let recall = |bucket: &u64| Change {
                object_id: *bucket,
                recall: true,
                ..Default::default()
            };
            Some(
                self.holder(session)?
                    .push(buckets.iter().map(recall).collect()),
            )
        };
        self.delegations.recall_owned(session, send_recall);
    }

    /// Delegates the requested buckets that no other client uses. Returns whether it granted any.
    pub(super) fn grant_delegations(&self, request: &RenewLeasesRequest, now: Duration) -> bool {
        let session = request.session;
        let may_cache = |holder: &LeaseHolder| holder.cache_epoch(now).is_some();
        if !self.holder(session).is_some_and(|h| may_cache(&h)) || !self.grace.is_over(session, now)
        {
            return false;
        }
        let ensure_reset = |user: u64, reset_seq: &mut Option<u64>| {
            let Some(holder) = self.holder(user) else {
                return true;
            };
            holder.is_expired(now)
                || holder.has_acked(*reset_seq.get_or_insert_with(|| holder.invalidate_all()))
        };
        let mut gained = false;
        let has_no_cache = |user: u64, _: &mut Option<u64>| {
            self.holder(user)
                .is_none_or(|holder| holder.is_expired(now))
        };
        for bucket in request.optional_buckets.iter().take(MAX_REQUESTED_BUCKETS) {
            gained |= self
                .delegations
                .try_grant(*bucket, session, now, has_no_cache);
        }
        for bucket in request.requested_buckets.iter().take(MAX_REQUESTED_BUCKETS) {
            gained |= self
                .delegations
                .try_grant(*bucket, session, now, ensure_reset);
        }
        gained
    }
}

#[cfg(test)]
mod tests;
