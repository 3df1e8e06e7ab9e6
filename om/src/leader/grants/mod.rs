//! Leases: the leader's soft state about the caches of sessions (docs/internals/leases.md).
//!
//! A read that carries a session id also grants that session a lease on the result. Before the leader proposes a
//! change, it revokes the conflicting leases ([`crate::request::runner::revoke`]): it sends invalidations to the
//! holders, and waits until they acknowledge or have been silent for [`LEASE_DURATION`]. No client therefore sees a
//! change while a mount still shows the old state.
//!
//! Leases are keyed by object id. They cover a file's attributes and content, and also a directory's entries. A session
//! stays registered as a holder after an invalidation, until it resets its whole cache or the object is delegated.
//!
//! A session can also hold directory delegations. No other client then reads or changes those directories until the
//! session has sent its buffered changes and returned them, or its lease has expired.

mod access_guard;
mod bucket_users;
mod directory_delegation;
mod footprint;
mod grace;
mod lease_holder;
mod replies;
mod revocation;
mod row_delegation;
mod stripes;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use dashmap::DashMap;
use futures::future::join_all;
use ozone_common::clock::Clock;
use ozone_proto::namespace::{Change, RenewLeasesRequest, RenewLeasesResponse};
use parking_lot::{Mutex, RwLock};
use tokio::sync::Notify;

use crate::leader::leases::bucket_users::BucketUsers;
use crate::leader::leases::grace::GracePeriod;
use crate::leader::leases::lease_holder::LeaseHolder;
use crate::leader::leases::revocation::InFlight;
use crate::leader::leases::stripes::Stripes;

pub use crate::leader::leases::access_guard::AccessGuard;
pub(crate) use crate::leader::leases::directory_delegation::RETRY_DELAY;
pub(crate) use crate::leader::leases::footprint::{DirectoryId, Footprint};
pub(crate) use crate::leader::leases::replies::Leasable;
pub use crate::leader::leases::revocation::{Author, Revocation, UnsharedChange};
pub(crate) use crate::leader::leases::row_delegation::Files;

/// Lifetime of a lease after a renewal. It bounds a writer's wait for a dead mount, and the delay of the first write
/// after a crash.
pub const LEASE_DURATION: Duration = Duration::from_secs(1);
/// Longest time that a renewal waits for invalidations.
const POLL_TIMEOUT: Duration = Duration::from_millis(250);
/// Gap in sequence numbers between leaders. Far exceeds the invalidations that one reply can carry.
const SEQUENCE_GAP: u64 = 1 << 20;
/// Highest valid sequence number: numbering starts at the leader's clock in ns. Higher values from a session are
/// clamped to prevent overflow.
const MAX_SEQUENCE: u64 = i64::MAX as u64;
/// Maximum number of leased inodes for one session. Beyond it, the session must reset its cache.
const MAX_LEASED_INODES: usize = 500_000;

/// The value of the change counter before a read. [`Leases::grant`] uses it to detect concurrent changes.
#[derive(Debug, Clone, Copy)]
pub struct ReadStamp(u64);

/// How a holder is notified of a change that was applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Notice {
    /// The reply to the change does not wait for the holder.
    Sent,
    /// The reply waits for the holder's acknowledgement.
    Awaited,
}

/// The leases of one session.
pub(crate) struct Held {
    /// Time since they were last extended.
    pub(crate) age: Duration,
    pub(crate) inodes: usize,
    /// The buckets in which it has directory delegations.
    pub(crate) buckets: Vec<u64>,
}

/// The leases and directory delegations of all sessions.
pub struct Leases {
    clock: Arc<dyn Clock>,
    /// By object id: the sessions that may cache the object.
    holders: DashMap<u64, Vec<u64>>,
    sessions: DashMap<u64, Arc<LeaseHolder>>,
    /// Counts changes.
    changes: AtomicU64,
    stripes: Stripes,
    in_flight: InFlight,
    users: BucketUsers,
    delegations: Mutex<directory_delegation::Table>,
    turns: directory_delegation::Turns,
    rows: RwLock<row_delegation::Table>,
    /// Wakes the requests that wait for the last batch of an ended delegation.
    batch_applied: Notify,
    /// The grace period for the leases of the previous leader.
    grace: GracePeriod,
    /// Lowest sequence number of this leader's invalidations.
    first: AtomicU64,
}

impl Leases {
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        Self {
            clock,
            holders: DashMap::new(),
            sessions: DashMap::new(),
            changes: AtomicU64::new(1),
            stripes: Stripes::new(),
            in_flight: InFlight::default(),
            users: BucketUsers::default(),
            delegations: Mutex::default(),
            turns: directory_delegation::Turns::default(),
            rows: RwLock::default(),
            batch_applied: Notify::new(),
            grace: GracePeriod::default(),
            first: AtomicU64::new(1),
        }
    }

    /// Starts the tenure of these leases. `sessions` may hold leases that the previous leader granted no later than `since`.
    pub fn take_over(&self, sessions: &[u64], since: Duration) {
        // Start above the sequence numbers of earlier leaders.
        self.first.store(self.clock.wall_ns(), Ordering::Release);
        self.grace.begin(sessions, since);
    }

    /// Drops the leases of an ended session, and wakes the requests that wait for it.
    pub fn session_closed(&self, session: u64) {
        if let Some((_, holder)) = self.sessions.remove(&session) {
            holder.close();
        }
        self.grace.end_for(session);
        self.unregister(session, |_| false);
        let now = self.clock.monotonic();
        self.delegations.lock().end_all(session);
        self.rows.write().end_all(session);
        self.users.session_closed(session, now);
        self.in_flight.session_closed(session);
    }

    /// Returns whether this renewal is the first to acknowledge a cache reset. The reset has discarded the session's
    /// earlier invalidations. Must be called before [`renew`](Self::renew).
    pub fn acks_reset(&self, request: &RenewLeasesRequest) -> bool {
        let holder = self.holder(request.session);
        holder.is_some_and(|holder| holder.acks_reset(holder.own_number(request.acked_seq)))
    }

    /// Extends the session's leases. Replies once there are invalidations, or after
    /// [`POLL_TIMEOUT`]. If `may_delegate` is false, recalls its directory delegations.
    pub async fn renew(
        &self,
        request: &RenewLeasesRequest,
        may_delegate: bool,
    ) -> RenewLeasesResponse {
        let session = request.session;
        let now = self.clock.monotonic();
        self.directories_returned(session, request.returned_seq());
        let holder = self.record_renewal(session, request.acked_seq, now);
        let acked =
            [request.revoked_seq, request.acked_seq].map(|number| holder.own_number(number));
        holder.acknowledge_revocations(acked[0].max(acked[1]));
        if holder.own_number(request.flushed_seq) >= holder.first {
            self.grace.flushed(session);
        }
        if holder.own_number(request.lapsed_seq) >= holder.first {
            self.grace.lapsed(session);
        }
        self.trim_delegations(session, may_delegate, now);
        tokio::select! {
            () = holder.wait_pending() => {}
            () = self.clock.sleep(POLL_TIMEOUT) => {}
        }
        let pending = holder.pending_invalidations();
        RenewLeasesResponse {
            seq: pending.seq,
            invalidations: pending.changes,
            invalidate_all: pending.reset_seq.is_some(),
            lease_ms: u64::try_from(pending.lease.as_millis()).unwrap_or(u64::MAX),
        }
    }

    /// Records a renewal at `now` that acknowledges the invalidations up to `seen`.
    fn record_renewal(&self, session: u64, seen: u64, now: Duration) -> Arc<LeaseHolder> {
        let first = self.first.load(Ordering::Acquire);
        let entry = self.sessions.entry(session);
        // An earlier leader with a faster clock used higher numbers, and its last reply may still be in flight.
        let first = first.max(seen.min(MAX_SEQUENCE) + SEQUENCE_GAP);
        let holder = entry
            .or_insert_with(|| Arc::new(LeaseHolder::new(first)))
            .clone();
        let seen = holder.own_number(seen);
        match seen >= holder.first {
            true => self.grace.end_for(session),
            false => self.grace.extend_for(session, now),
        }
        if holder.begin_unregister(seen) {
            self.unregister(session, |object| holder.was_read_during_reset(object));
            holder.finish_unregister();
        }
        if holder.renew(now, seen) {
            self.delegations.lock().end_all(session);
        }
        holder
    }

    /// Asks `session` to return the lock delegation of a bucket. Delivery is not guaranteed: callers repeat it.
    pub fn recall_locks(&self, session: u64, bucket: u64) {
        let recall = Change {
            object_id: bucket,
            recall: true,
            recall_locks: true,
            ..Default::default()
        };
        self.notify(session, recall);
    }

    /// Returns `None` if the session has not renewed its leases at this leader.
    pub(crate) fn held_by(&self, session: u64) -> Option<Held> {
        let holder = self.holder(session)?;
        Some(Held {
            age: self.clock.monotonic().saturating_sub(holder.renewed()),
            inodes: holder.count(0),
            buckets: self.delegations.lock().buckets_of(session),
        })
    }

    fn holder(&self, session: u64) -> Option<Arc<LeaseHolder>> {
        self.sessions.get(&session).map(|h| h.value().clone())
    }

    /// Sends `change` with the session's next renewal, without waiting for an acknowledgement.
    pub fn notify(&self, session: u64, change: Change) {
        if let Some(holder) = self.holder(session) {
            holder.push(vec![change]);
        }
    }

    /// Sends `change` to all sessions, and waits until each has acknowledged it or its lease has expired.
    pub(crate) async fn broadcast(&self, change: Change) {
        let holders: Vec<_> = self.sessions.iter().map(|it| it.value().clone()).collect();
        let waits = holders
            .iter()
            .map(|holder| holder.wait_acked(holder.push(vec![change.clone()]), &*self.clock));
        join_all(waits).await;
    }

    /// Returns the sessions that may cache the inode.
    pub fn holders(&self, object: u64) -> impl Iterator<Item = u64> + use<> {
        let held = self.holders.get(&object).map(|held| held.clone());
        held.unwrap_or_default().into_iter()
    }

    /// Whether the session's leases are valid, and no cache reset is pending.
    pub(crate) fn is_current(&self, session: u64) -> bool {
        self.holder(session)
            .is_some_and(|holder| holder.cache_epoch(self.clock.monotonic()).is_some())
    }

    /// Returns the current change counter. Call this before reading the rows to be leased.
    pub fn read_stamp(&self) -> ReadStamp {
        ReadStamp(self.changes.load(Ordering::SeqCst))
    }

    /// Grants `session` leases on `objects`, which were read after `read_stamp`. Returns false if the session's lease has
    /// expired, a cache reset is pending, or an object may have changed since.
    pub fn grant(&self, session: u64, read_stamp: ReadStamp, objects: &[u64]) -> bool {
        let Some(holder) = self.holder(session) else {
            return false;
        };
        let Some(epoch) = holder.cache_epoch(self.clock.monotonic()) else {
            for object in objects {
                if holder.record_unleased_read(*object) {
                    self.register(session, *object);
                }
            }
            return false;
        };
        let new = objects.iter().filter(|id| self.register(session, **id));
        let new = new.count();
        if holder.count(new) > MAX_LEASED_INODES {
            holder.invalidate_all();
        }
        if holder.cache_epoch(self.clock.monotonic()) != Some(epoch) {
            return false;
        }
        // Checked after registering: a change that missed the new holder is still in flight, or already counted.
        let rows = self.rows.read();
        objects.iter().all(|object| {
            self.in_flight.allows(*object, session)
                && !rows.is_foreign(*object, session)
                && self
                    .stripes
                    .unchanged_by_others(*object, session, read_stamp.0)
        })
    }

    /// Adds the session to the holders of `object`. Returns false if it was one already.
    fn register(&self, session: u64, object: u64) -> bool {
        let mut held = self.holders.entry(object).or_default();
        let new = !held.contains(&session);
        if new {
            held.push(session);
        }
        new
    }

    /// Removes the session from the holders of every object, except those to `keep`.
    fn unregister(&self, session: u64, keep: impl Fn(u64) -> bool) {
        self.holders.retain(|object, held| {
            held.retain(|s| *s != session || keep(*object));
            !held.is_empty()
        });
    }

    /// Removes the session from the holders of `objects`.
    fn unregister_from(&self, session: u64, objects: impl Iterator<Item = u64>) {
        let mut gone = 0;
        for object in objects {
            self.holders.remove_if_mut(&object, |_, held| {
                gone += held.extract_if(.., |id| *id == session).count();
                held.is_empty()
            });
        }
        if let Some(holder) = self.holder(session) {
            holder.discount(gone);
        }
    }

    /// Counts a change by the session `by`: replies that were read before it get no lease on these objects.
    fn count(&self, objects: impl Iterator<Item = u64>, by: u64) {
        let number = self.changes.fetch_add(1, Ordering::SeqCst) + 1;
        objects.for_each(|object| self.stripes.note(object, by, number));
    }

    #[cfg(test)]
    async fn changed(&self, changes: Vec<Change>, by: u64) {
        self.announce(changes, by, |_, _| Some(Notice::Awaited))
            .await;
    }

    /// Notifies the holders other than `by` of changes that were applied. `notice` decides for each holder and change.
    ///
    /// Returns the session and the object id of each notice of an unlink.
    pub async fn announce(
        &self,
        changes: Vec<Change>,
        by: u64,
        notice: impl Fn(u64, &Change) -> Option<Notice>,
    ) -> BTreeSet<(u64, u64)> {
        let mut unlinks = BTreeSet::new();
        if changes.is_empty() {
            return unlinks;
        }
        self.count(changes.iter().map(|change| change.object_id), by);
        let mut concerned: BTreeMap<u64, (Vec<Change>, bool)> = BTreeMap::new();
        for change in changes {
            for session in self.holders(change.object_id).filter(|id| *id != by) {
                if let Some(notice) = notice(session, &change) {
                    let (changes, awaited) = concerned.entry(session).or_default();
                    changes.push(change.clone());
                    unlinks.extend(change.unlinked.then_some((session, change.object_id)));
                    *awaited |= notice == Notice::Awaited;
                }
            }
        }
        let waits = concerned
            .into_iter()
            .filter_map(|(session, (changes, awaited))| {
                let holder = self.holder(session)?;
                let number = holder.push(changes);
                awaited.then_some(async move { holder.wait_acked(number, &*self.clock).await })
            });
        join_all(waits).await;
        self.wait_grace_period(by).await;
        unlinks
    }

    /// Whether no session other than `session` can have a lease or a buffered change from an earlier leader.
    pub(crate) fn is_grace_over(&self, session: u64) -> bool {
        self.grace.is_over(session, self.clock.monotonic())
    }

    /// Waits until no session other than `session` can hold a lease of an earlier leader.
    pub(crate) async fn wait_grace_period(&self, session: u64) {
        self.grace.wait_for_leases(session, &*self.clock).await;
    }
}

#[cfg(test)]
mod tests;
