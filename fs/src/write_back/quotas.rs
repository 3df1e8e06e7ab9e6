//! The quota that this mount may spend on buffered changes, by bucket and scope (docs/design/metadata.md).
//!
//! The OM has reserved this *credit* for the mount's session, so it cannot refuse an acknowledged change. A call
//! without enough credit goes to the OM, and gets its answer.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use dashmap::DashMap;
use ozone_client::model::Redundancy;
use tokio::sync::Notify;

use crate::cache::inode::{Inode, QuotaAccount};
use crate::ledger::{Kind, Ledger};
use crate::wire::{Amount, DirRef, QuotaMode, ReserveQuotaResponse, ReservedScope};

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
    ledger: Ledger,
}

#[derive(Debug, Default)]
struct Bucket {
    root: DirRef,
    /// `None` if the OM must be asked.
    mode: Option<QuotaMode>,
    /// The newest known epoch of scopes. `None` if the OM reserves nothing under directory quotas.
    epoch: Option<u64>,
    /// By the directory of the scope.
    credits: BTreeMap<u64, Credit>,
}

#[derive(Debug, Default)]
struct Credit {
    left: Amount,
    /// The credit after the last renewal, or `None` if the OM holds no reservation.
    share: Option<Amount>,
    /// Whether a call has needed credit since the last renewal.
    is_used: bool,
    /// Whether the next renewal must return the reservation.
    is_recalled: bool,
    is_renewing: bool,
}

/// A renewal of a reservation in progress.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Renewal {
    pub(crate) root: DirRef,
    pub(crate) scope: u64,
    /// Bounds the growth that the mount buffers from the start of the renewal on.
    pub(crate) keep: Amount,
    pub(crate) wants_more: bool,
    generation: u64,
}

impl Quotas {
    /// Begins with the reservations of the last server, which the first renewals return.
    pub(crate) fn restore(ledger: Ledger) -> Self {
        let quotas = Self {
            ledger,
            ..Self::default()
        };
        for (scope, root) in quotas.ledger.all(Kind::Reservation) {
            quotas.adopt(root, scope);
        }
        quotas
    }

    /// Records that the OM holds a reservation for the session. Unless a call uses it, the next renewal returns it.
    fn adopt(&self, root: DirRef, scope: u64) {
        let mut bucket = self.buckets.entry(root.bucket_id).or_default();
        bucket.root = root;
        let credit = bucket.credits.entry(scope).or_default();
        credit.share.get_or_insert_default();
    }

    /// Has a reservation returned in the background.
    pub(crate) fn recall(&self, reserved: ReservedScope) {
        let root = reserved.root.unwrap_or_default();
        self.adopt(root, reserved.scope);
        if !reserved.only_if_idle {
            self.forget(Some(root.bucket_id));
        }
    }

    pub(crate) fn generation(&self) -> u64 {
        self.generation.load(Ordering::SeqCst)
    }

    pub(crate) fn mode(&self, bucket: u64) -> Option<QuotaMode> {
        self.buckets.get(&bucket)?.mode
    }

    /// Whether the OM has nothing to add about the account.
    pub(crate) fn knows(&self, account: QuotaAccount) -> bool {
        self.buckets
            .get(&account.bucket)
            .is_some_and(|bucket| match bucket.mode {
                Some(QuotaMode::Directories) => {
                    bucket.epoch.is_none() || bucket.epoch == account.scope.map(|scope| scope.epoch)
                }
                mode => mode.is_some(),
            })
    }

    /// Records the answer to a request that was sent in `generation`.
    pub(crate) fn learn(&self, root: DirRef, mode: QuotaMode, epoch: Option<u64>, generation: u64) {
        let mut bucket = self.buckets.entry(root.bucket_id).or_default();
        if generation == self.generation() {
            (bucket.root, bucket.mode) = (root, Some(mode));
            bucket.epoch = bucket.epoch.max(epoch);
        }
    }

    /// Drops the mode and the credits of one bucket, or of all, and has their reservations returned.
    pub(crate) fn forget(&self, only: Option<u64>) {
        self.generation.fetch_add(1, Ordering::SeqCst);
        self.buckets.retain(|id, bucket| {
            if only.is_some_and(|only| only != *id) {
                return true;
            }
            (bucket.mode, bucket.epoch) = (None, None);
            bucket.credits.retain(|_, credit| {
                (credit.left, credit.is_recalled) = (Amount::default(), true);
                credit.share.is_some()
            });
            !bucket.credits.is_empty()
        });
        self.low.notify_one();
    }

    /// Whether [`spend`](Self::spend) would succeed.
    pub(crate) fn can_spend(&self, account: QuotaAccount, cost: Amount) -> bool {
        self.buckets.get(&account.bucket).is_some_and(|bucket| {
            let credit = bucket
                .scope_of(account)
                .and_then(|scope| bucket.credits.get(&scope));
            bucket.mode == Some(QuotaMode::Unlimited)
                || credit.is_some_and(|credit| credit.allows(cost))
        })
    }

    /// Pays for growth that is about to be buffered. Returns false if it must not be buffered.
    pub(crate) fn spend(&self, account: QuotaAccount, cost: Amount) -> bool {
        let Some(mut bucket) = self.buckets.get_mut(&account.bucket) else {
            return false;
        };
        let Some(scope) = bucket.scope_of(account) else {
            return bucket.mode == Some(QuotaMode::Unlimited);
        };
        let credit = bucket.credits.entry(scope).or_default();
        let is_allowed = credit.allows(cost);
        if is_allowed {
            credit.left = credit.left - cost;
        }
        credit.is_used = true;
        if credit.is_low() {
            self.low.notify_one();
        }
        is_allowed
    }

    /// Whether two accounts of a bucket have the same quotas, and keep them until a change that is buffered now is sent.
    pub(crate) fn share_scope(&self, one: QuotaAccount, other: QuotaAccount) -> bool {
        match self.mode(one.bucket) {
            Some(QuotaMode::Directories) => one == other && self.spend(one, Amount::default()),
            mode => mode.is_some(),
        }
    }

    /// Begins the renewals of all reservations that are held or wanted. An idle scope loses its credit, unless
    /// `only_used` skips it.
    pub(crate) fn begin_renewals(&self, only_used: bool) -> Vec<Renewal> {
        let (generation, mut renewals) = (self.generation(), Vec::new());
        for mut bucket in self.buckets.iter_mut() {
            if !only_used && bucket.epoch.is_none() {
                // No reply has named a scope yet, so the next change asks again.
                bucket.mode = bucket.mode.filter(|mode| *mode != QuotaMode::Directories);
            }
            let root = bucket.root;
            bucket
                .credits
                .retain(|_, credit| credit.is_used || credit.share.is_some());
            for (scope, credit) in &mut bucket.credits {
                if credit.is_renewing {
                    continue;
                }
                let is_recalled = std::mem::take(&mut credit.is_recalled);
                let wants_more = std::mem::take(&mut credit.is_used) && !is_recalled;
                if !wants_more {
                    if only_used && !is_recalled {
                        continue;
                    }
                    credit.left = Amount::default();
                }
                // The OM may grant the request even if its reply is lost.
                credit.share.get_or_insert_default();
                self.ledger.put(Kind::Reservation, *scope, || root);
                credit.is_renewing = true;
                renewals.push(Renewal {
                    root,
                    scope: *scope,
                    keep: credit.left,
                    wants_more,
                    generation,
                });
            }
        }
        renewals
    }

    /// Ends a renewal. `None` means that the OM has refused it: the mount has no credit, but may still have to return one.
    pub(crate) fn end_renewal(&self, renewal: Renewal, reply: Option<ReserveQuotaResponse>) {
        let Some(mut bucket) = self.buckets.get_mut(&renewal.root.bucket_id) else {
            return;
        };
        let is_current = renewal.generation == self.generation();
        if let Some(reply) = reply.filter(|_| is_current) {
            bucket.mode = Some(reply.mode());
            bucket.epoch = bucket.epoch.max(reply.scope_epoch);
        }
        let reply = reply.unwrap_or_default();
        let share = reply.share.unwrap_or_default();
        let granted = reply.granted.filter(|_| is_current).unwrap_or_default();
        let credit = bucket.credits.entry(renewal.scope).or_default();
        credit.share = renewal.wants_more.then_some(share);
        credit.left = (credit.left + granted).zip(share, u64::min);
        credit.is_renewing = false;
        if !renewal.wants_more {
            self.ledger.remove(Kind::Reservation, renewal.scope);
        }
        if credit.is_recalled || (credit.is_used && credit.is_low()) {
            self.low.notify_one();
        }
    }

    /// Ends a renewal whose outcome is unknown.
    pub(crate) fn abandon_renewal(&self, renewal: Renewal) {
        if let Some(mut bucket) = self.buckets.get_mut(&renewal.root.bucket_id) {
            bucket.credits.entry(renewal.scope).or_default().is_renewing = false;
        }
    }
}

impl Bucket {
    /// Returns the directory in which the account needs a reservation, if it can get one.
    fn scope_of(&self, account: QuotaAccount) -> Option<u64> {
        match self.mode? {
            QuotaMode::Unlimited => None,
            QuotaMode::Bucket => Some(account.bucket),
            QuotaMode::Directories => {
                let scope = account.scope?;
                (Some(scope.epoch) == self.epoch && scope.directory != 0).then_some(scope.directory)
            }
        }
    }
}

impl Credit {
    fn is_low(&self) -> bool {
        self.share
            .is_none_or(|share| !(self.left + self.left).covers(share))
    }

    /// Even a change without a cost needs a reservation: only that keeps inodes in their scope.
    fn allows(&self, cost: Amount) -> bool {
        self.left != Amount::default() && self.left.covers(cost)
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

    const ACCOUNT: QuotaAccount = QuotaAccount {
        bucket: 3,
        scope: None,
    };

    fn names(names: u64) -> Amount {
        Amount { space: 0, names }
    }

    fn reply(granted: u64, share: u64) -> Option<ReserveQuotaResponse> {
        Some(ReserveQuotaResponse {
            granted: Some(names(granted)),
            share: Some(names(share)),
            mode: QuotaMode::Bucket.into(),
            scope_epoch: None,
        })
    }

    /// Returns quotas with a renewal in progress.
    fn renewing() -> (Quotas, Renewal) {
        let quotas = Quotas::default();
        quotas.learn(ROOT, QuotaMode::Bucket, None, 0);
        assert!(!quotas.spend(ACCOUNT, NAME));
        let renewal = quotas.begin_renewals(false)[0];
        (quotas, renewal)
    }

    #[test]
    fn a_credit_serves_only_the_inodes_whose_scope_is_as_new_as_its_grant() {
        let account = |directory, epoch| QuotaAccount {
            scope: Some(crate::wire::QuotaScope { directory, epoch }),
            ..ACCOUNT
        };
        let quotas = Quotas::default();
        quotas.learn(ROOT, QuotaMode::Directories, Some(1), 0);
        assert!(!quotas.share_scope(account(7, 1), account(7, 1)));
        let granted = reply(10, 10).map(|reply| ReserveQuotaResponse {
            mode: QuotaMode::Directories.into(),
            scope_epoch: Some(2),
            ..reply
        });
        quotas.end_renewal(quotas.begin_renewals(true)[0], granted);
        assert!(!quotas.knows(account(7, 1)) && !quotas.spend(account(7, 1), NAME));
        assert!(quotas.spend(account(7, 2), NAME) && !quotas.spend(account(8, 2), NAME));
        assert!(quotas.share_scope(account(7, 2), account(7, 2)));
        assert!(!quotas.share_scope(account(7, 2), account(8, 2)));
    }

    #[test]
    fn a_renewal_keeps_what_may_be_spent_while_it_runs() {
        let (quotas, first) = renewing();
        quotas.end_renewal(first, reply(10, 10));
        assert!(quotas.spend(ACCOUNT, names(4)));
        let second = quotas.begin_renewals(false)[0];
        assert_eq!(second.keep, names(6));
        assert!(quotas.spend(ACCOUNT, names(6)) && !quotas.spend(ACCOUNT, NAME));
        quotas.end_renewal(second, reply(2, 8));
        assert!(quotas.spend(ACCOUNT, names(2)) && !quotas.spend(ACCOUNT, NAME));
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
    fn the_next_server_returns_the_reservations_of_the_last() {
        let ledger = Ledger::open(tempfile::tempfile().unwrap().into()).unwrap();
        let last = Quotas::restore(ledger.clone());
        last.learn(ROOT, QuotaMode::Bucket, None, 0);
        last.spend(ACCOUNT, NAME);
        last.begin_renewals(false);
        let next = Quotas::restore(ledger.clone());
        let returned = next.begin_renewals(false)[0];
        assert_eq!((returned.root, returned.wants_more), (ROOT, false));
        next.end_renewal(returned, reply(0, 0));
        assert_eq!(ledger.count(Kind::Reservation), 0);
    }

    #[test]
    fn a_recall_returns_an_unknown_reservation_while_the_renewal_of_another_waits() {
        for only_if_idle in [false, true] {
            let (quotas, _waiting) = renewing();
            quotas.recall(ReservedScope {
                root: Some(ROOT),
                scope: 7,
                only_if_idle,
            });
            let begun = quotas.begin_renewals(!only_if_idle).into_iter();
            let begun = Vec::from_iter(begun.map(|it| (it.scope, it.wants_more)));
            assert_eq!(begun, [(7, false)]);
        }
    }

    #[test]
    fn replies_from_before_a_change_of_the_quota_allow_nothing() {
        let (quotas, renewal) = renewing();
        quotas.forget(Some(3));
        quotas.learn(ROOT, QuotaMode::Unlimited, None, 0);
        quotas.end_renewal(renewal, reply(10, 10));
        assert!(!quotas.spend(ACCOUNT, NAME));
    }
}
