//! The quota that this mount may spend on buffered changes, by bucket (docs/guide/quotas.md).
//!
//! The OM has reserved this *credit* for the mount's session, so it cannot refuse an acknowledged change. A call
//! without enough credit goes to the OM, and gets its answer.

use std::sync::atomic::{AtomicU64, Ordering};

use dashmap::DashMap;
use ozone_client::model::Redundancy;
use tokio::sync::Notify;

use crate::cache::inode::Inode;
use crate::wire::{Amount, DirRef, QuotaMode, ReserveQuotaResponse};

/// The cost of a new name.
pub(crate) const NAME: Amount = Amount { space: 0, names: 1 };
/// Assumed for a file whose create is still queued.
const MAX_REDUNDANCY: Redundancy = Redundancy::THREE;

#[derive(Debug, Default)]
pub(crate) struct Quotas {
    buckets: DashMap<u64, Bucket>,
    /// Counts the calls of [`Quotas::forget`]. A reply to an earlier request is stale.
    generation: AtomicU64,
    /// Signals that a credit is running out.
    pub(crate) low: Notify,
}

#[derive(Debug, Default)]
struct Bucket {
    root: DirRef,
    /// `None` if the OM must be asked.
    mode: Option<QuotaMode>,
    credit: Amount,
    /// The credit after the last renewal, or `None` if the OM holds no reservation.
    share: Option<Amount>,
    /// Whether a call has needed credit since the last renewal.
    is_used: bool,
}

/// A renewal of a reservation in progress.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Renewal {
    pub(crate) root: DirRef,
    /// Bounds the growth that the mount buffers from the start of the renewal on.
    pub(crate) keep: Amount,
    pub(crate) wants_more: bool,
    generation: u64,
}

impl Quotas {
    pub(crate) fn generation(&self) -> u64 {
        self.generation.load(Ordering::SeqCst)
    }

    pub(crate) fn mode(&self, bucket: u64) -> Option<QuotaMode> {
        self.buckets.get(&bucket)?.mode
    }

    /// Records the answer to a request that was sent in `generation`.
    pub(crate) fn learn(&self, root: DirRef, mode: QuotaMode, generation: u64) {
        let mut bucket = self.buckets.entry(root.bucket_id).or_default();
        if generation == self.generation() {
            (bucket.root, bucket.mode) = (root, Some(mode));
        }
    }

    /// Drops the mode and the credit of one bucket, or of all.
    pub(crate) fn forget(&self, only: Option<u64>) {
        self.generation.fetch_add(1, Ordering::SeqCst);
        self.buckets.retain(|id, bucket| {
            if only.is_some_and(|only| only != *id) {
                return true;
            }
            (bucket.mode, bucket.credit) = (None, Amount::default());
            // The next renewal returns the reservation.
            bucket.share.is_some()
        });
    }

    /// Whether [`spend`](Self::spend) would succeed.
    pub(crate) fn can_spend(&self, bucket: u64, cost: Amount) -> bool {
        self.buckets
            .get(&bucket)
            .is_some_and(|bucket| bucket.allows(cost))
    }

    /// Pays for growth that is about to be buffered. Returns false if it must not be buffered.
    pub(crate) fn spend(&self, bucket: u64, cost: Amount) -> bool {
        let Some(mut bucket) = self.buckets.get_mut(&bucket) else {
            return false;
        };
        let is_allowed = bucket.allows(cost);
        if bucket.mode == Some(QuotaMode::Bucket) {
            if is_allowed {
                bucket.credit = bucket.credit - cost;
            }
            bucket.is_used = true;
            if bucket
                .share
                .is_none_or(|share| !(bucket.credit + bucket.credit).covers(share))
            {
                self.low.notify_one();
            }
        }
        is_allowed
    }

    /// Begins the renewals of all reservations that are held or wanted. An idle bucket loses its credit, unless
    /// `only_used` skips it.
    pub(crate) fn begin_renewals(&self, only_used: bool) -> Vec<Renewal> {
        let generation = self.generation();
        let begin = |bucket: &mut Bucket| {
            // No notice tells that the last directory quota is gone.
            bucket.mode = bucket
                .mode
                .filter(|mode| only_used || *mode != QuotaMode::Directories);
            let wants_more = std::mem::take(&mut bucket.is_used);
            if !wants_more {
                bucket.share.filter(|_| !only_used)?;
                bucket.credit = Amount::default();
            }
            // The OM may grant the request even if its reply is lost.
            bucket.share.get_or_insert_default();
            Some(Renewal {
                root: bucket.root,
                keep: bucket.credit,
                wants_more,
                generation,
            })
        };
        self.buckets
            .iter_mut()
            .filter_map(|mut bucket| begin(&mut bucket))
            .collect()
    }

    /// Ends a renewal. `None` means that the OM holds no reservation, because the bucket or the session is gone.
    pub(crate) fn end_renewal(&self, renewal: Renewal, reply: Option<ReserveQuotaResponse>) {
        let Some(mut bucket) = self.buckets.get_mut(&renewal.root.bucket_id) else {
            return;
        };
        let share = reply
            .and_then(|reply| reply.share)
            .filter(|_| renewal.wants_more);
        let granted = reply.and_then(|reply| reply.granted).unwrap_or_default();
        bucket.share = share;
        if renewal.generation == self.generation() {
            bucket.credit = (bucket.credit + granted).zip(share.unwrap_or_default(), u64::min);
            bucket.mode = reply.map(|reply| reply.mode()).or(bucket.mode);
        }
    }
}

impl Bucket {
    fn allows(&self, cost: Amount) -> bool {
        match self.mode {
            Some(QuotaMode::Unlimited) => true,
            Some(QuotaMode::Bucket) => self.credit.covers(cost),
            Some(QuotaMode::Directories) | None => false,
        }
    }
}

/// Returns the most that a write of `length` bytes can add to the usage.
pub(crate) fn write_cost(inode: &Inode, length: usize) -> Amount {
    let replication = inode.with_row(|row| row.replication);
    let redundancy = replication.map_or(MAX_REDUNDANCY, |it| Redundancy::of_row(Some(it)));
    Amount {
        space: redundancy.stored_bytes(length as u64),
        names: 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROOT: DirRef = DirRef {
        volume_id: 2,
        bucket_id: 3,
        parent_id: 3,
        snapshot: 0,
    };

    fn names(names: u64) -> Amount {
        Amount { space: 0, names }
    }

    fn reply(granted: u64, share: u64) -> Option<ReserveQuotaResponse> {
        Some(ReserveQuotaResponse {
            granted: Some(names(granted)),
            share: Some(names(share)),
            mode: QuotaMode::Bucket.into(),
        })
    }

    /// Returns quotas with a renewal in progress.
    fn renewing() -> (Quotas, Renewal) {
        let quotas = Quotas::default();
        quotas.learn(ROOT, QuotaMode::Bucket, 0);
        assert!(!quotas.spend(3, NAME));
        let renewal = quotas.begin_renewals(false)[0];
        (quotas, renewal)
    }

    #[test]
    fn a_renewal_keeps_what_may_be_spent_while_it_runs() {
        let (quotas, first) = renewing();
        quotas.end_renewal(first, reply(10, 10));
        assert!(quotas.spend(3, names(4)));
        let second = quotas.begin_renewals(false)[0];
        assert_eq!(second.keep, names(6));
        assert!(quotas.spend(3, names(6)) && !quotas.spend(3, NAME));
        quotas.end_renewal(second, reply(2, 8));
        assert!(quotas.spend(3, names(2)) && !quotas.spend(3, NAME));
    }

    #[test]
    fn an_idle_bucket_returns_its_reservation_once() {
        let (quotas, first) = renewing();
        quotas.end_renewal(first, reply(10, 10));
        assert!(quotas.begin_renewals(true).is_empty());
        let last = quotas.begin_renewals(false)[0];
        assert_eq!((last.keep, last.wants_more), (Amount::default(), false));
        quotas.end_renewal(last, reply(0, 0));
        assert!(quotas.begin_renewals(false).is_empty());
    }

    #[test]
    fn replies_from_before_a_change_of_the_quota_allow_nothing() {
        let (quotas, renewal) = renewing();
        quotas.forget(Some(3));
        quotas.learn(ROOT, QuotaMode::Unlimited, 0);
        quotas.end_renewal(renewal, reply(10, 10));
        assert!(!quotas.spend(3, NAME));
    }
}
