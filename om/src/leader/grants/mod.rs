//! Grants: the leader's soft state about the caches and buffers of sessions (docs/design/caching.md).
//!
//! Example: mount A has looked up `report`, and caches it under a lease. Bob replaces `report` through S3. The leader
//! sends A an invalidation, waits for its acknowledgement, and only then proposes Bob's command. If A is silent, the
//! leader waits until the lease has ended.
//!
//! A read that carries a session id also grants that session a *lease* on the result. Before the leader proposes a
//! change, it revokes the conflicting leases ([`crate::request::runner::revoke`]): it sends invalidations to the
//! holders, and waits until they acknowledge or have been silent for [`LEASE_DURATION`]. No client therefore sees a
//! change while a mount still shows the old state. A lease covers a file's attributes and content, and also a directory's
//! entries. A session keeps its grant after an invalidation, until it returns the lease, resets its whole cache, or the
//! object is delegated.
//!
//! A *delegation* lets a session buffer changes. Conflicting requests wait until the session has sent them and returned
//! the delegation, or until it is evicted.

mod access_guard;
mod bucket_users;
mod budget;
mod delegation;
mod footprint;
mod grace;
mod lease_holder;
mod replies;
mod revocation;
mod stripes;
mod table;
mod users;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use dashmap::DashMap;
use futures::future::join_all;
use ozone_common::clock::Clock;
use ozone_model::RangeSet;
use ozone_model::grants::{Caps, Intent, conflicts};
use ozone_proto::namespace::{
    Change, Recall, RenewLeasesRequest, RenewLeasesResponse, ReturnDelegationRequest,
    ReturnDelegationResponse, SessionRow,
};
use parking_lot::Mutex;
use tokio::sync::futures::Notified;
use tokio::sync::{Notify, RwLock};

use crate::leader::grants::bucket_users::BucketUsers;
use crate::leader::grants::budget::Budget;
use crate::leader::grants::grace::GracePeriod;
use crate::leader::grants::lease_holder::{LeaseHolder, Poll};
use crate::leader::grants::revocation::InFlight;
use crate::leader::grants::stripes::Stripes;
use crate::leader::grants::table::Table;

pub use crate::leader::grants::access_guard::AccessGuard;
pub(crate) use crate::leader::grants::delegation::{Grantor, RETRY_DELAY};
pub(crate) use crate::leader::grants::footprint::{Footprint, Scope};
pub(crate) use crate::leader::grants::replies::Leasable;
pub use crate::leader::grants::revocation::{Author, Revocation, UnsharedChange};
pub(crate) use crate::leader::grants::table::{Blockage, UnsentWrites};

/// Lifetime of a lease after a renewal. It bounds a writer's wait for a dead mount, and the delay of the first write
/// after a crash.
pub const LEASE_DURATION: Duration = Duration::from_secs(1);
/// Longest time that a renewal waits for invalidations.
const POLL_TIMEOUT: Duration = Duration::from_millis(250);
/// The same for a resting session among few mounts. Shorter than the lease of the session, which its deadline exceeds.
const REST_TIMEOUT: Duration = Duration::from_secs(8);
/// Pacing: each mount adds this to the rests of all, up to [`MAX_REST`].
const REST_PER_MOUNT: Duration = Duration::from_millis(16);
const MAX_REST: Duration = Duration::from_secs(40);
/// Gap in sequence numbers between leaders. Far exceeds the invalidations that one reply can carry.
const SEQUENCE_GAP: u64 = 1 << 20;
/// Leaders whose clocks are behind a session's numbers add their start time to the gap, modulo so many ns.
const SEQUENCE_SPREAD: u64 = 1 << 40;
/// Highest valid sequence number: numbering starts at the leader's clock in ns. Higher values from a session are
/// clamped to prevent overflow.
const MAX_SEQUENCE: u64 = i64::MAX as u64;
/// So many grants beyond its limit are tracked during the reset of a session, and so many grants are removed under one lock.
const PAGE: usize = 10_000;

/// The value of the change counter before a read. [`Grants::lease`] uses it to detect concurrent changes.
#[derive(Debug, Clone, Copy)]
pub struct ReadStamp(u64);

/// How a holder is notified of a change that was applied.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Notice {
    /// The reply to the change does not wait for the holder.
    #[default]
    Sent,
    /// The reply waits for the holder's acknowledgement, or for the end of its lease.
    Awaited,
    /// The reply waits for that acknowledgement, or until a silent holder has dropped its pages.
    OfOpenFile,
}

/// The grants of one session.
pub(crate) struct Held {
    /// Time since its leases were last extended; `Duration::MAX` if this leader has never done that.
    pub(crate) age: Duration,
    pub(crate) inodes: usize,
    /// The buckets in which it has delegations.
    pub(crate) buckets: Vec<u64>,
}

/// The grants of all sessions.
pub struct Grants {
    clock: Arc<dyn Clock>,
    /// Locked before the state of a [`LeaseHolder`].
    table: Mutex<Table>,
    budget: Budget,
    /// Signals that a delegation has ended, or can be recalled.
    changed: Notify,
    /// Held shared while a bucket is added to the row of a session, and exclusively while buckets are removed.
    recording: RwLock<()>,
    sessions: DashMap<u64, Arc<LeaseHolder>>,
    /// Counts changes.
    changes: AtomicU64,
    stripes: Stripes,
    in_flight: InFlight,
    users: BucketUsers,
    turns: delegation::Turns,
    /// The grace period for the leases of the previous leader.
    grace: GracePeriod,
    /// Lowest sequence number of this leader's notices.
    first: AtomicU64,
}

impl Grants {
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        Self {
            clock,
            table: Mutex::default(),
            budget: Budget::default(),
            changed: Notify::new(),
            recording: RwLock::default(),
            sessions: DashMap::new(),
            changes: AtomicU64::new(1),
            stripes: Stripes::new(),
            in_flight: InFlight::default(),
            users: BucketUsers::default(),
            turns: delegation::Turns::default(),
            grace: GracePeriod::default(),
            first: AtomicU64::new(1),
        }
    }

    /// Starts the tenure. `sessions` may hold delegations, and leases that were granted no later than `since`.
    pub fn take_over(&self, sessions: &[&SessionRow], since: Duration) {
        // Start above the sequence numbers of earlier leaders.
        self.first.store(self.clock.wall_ns(), Ordering::Release);
        self.grace.begin(sessions, since);
        let (mut table, now) = (self.table.lock(), self.clock.monotonic());
        sessions
            .iter()
            .for_each(|row| table.inherit_session(row, now));
    }

    /// Registers a new session that will renew leases. Its row must list the buckets of its delegations.
    pub(crate) fn session_opened(&self, session: u64) {
        self.table.lock().open_session(session);
    }

    /// Drops the grants of an ended session, and wakes the requests that wait for it.
    pub fn session_closed(&self, session: u64) {
        if let Some((_, holder)) = self.sessions.remove(&session) {
            holder.close();
        }
        self.grace.end_for(session);
        let objects = self.table.lock().close_session(session);
        self.changed.notify_waiters();
        self.forget(session, &objects, u64::MAX);
        self.users.session_closed(session, self.clock.monotonic());
        self.in_flight.session_closed(session);
    }

    /// Returns when the session no longer answers from its cache, buffers changes or takes locks in memory, and never will.
    pub(crate) async fn end_lease(&self, session: u64) {
        self.holder_or_new(session, 0).expire(&*self.clock).await;
        self.wait_grace_period(0).await;
    }

    /// Removes the leases of a session without a valid one, which must then reset its cache. Others no longer count it
    /// as a writer.
    pub(crate) fn forget_expired(&self, session: u64) {
        let holder = self.holder(session);
        if let Some(reset) = holder.and_then(|it| it.reset_if_expired(self.clock.monotonic())) {
            self.table.lock().forget_writer(session);
            self.forget_all(session, reset);
        }
    }

    /// Completes when a request that waits for delegations should look again.
    pub(crate) fn changed(&self) -> Notified<'_> {
        self.changed.notified()
    }

    /// Returns whether this renewal is the first to acknowledge a cache reset. The reset has discarded the session's
    /// earlier invalidations. Must be called before [`renew`](Self::renew).
    pub fn acks_reset(&self, request: &RenewLeasesRequest) -> bool {
        let holder = self.holder(request.session);
        holder.is_some_and(|it| it.acked_reset(it.own_number(request.acked_seq)).is_some())
    }

    /// Makes the reply to this renewal demand a cache reset. Must be called before [`renew`](Self::renew).
    pub(crate) fn demand_reset(&self, request: &RenewLeasesRequest) {
        self.holder_or_new(request.session, request.acked_seq)
            .invalidate_all();
    }

    /// Extends the session's leases. Replies once there are notices, or after
    /// [`POLL_TIMEOUT`]. If `may_delegate` is false, recalls its directory delegations.
    pub async fn renew(
        &self,
        request: &RenewLeasesRequest,
        may_delegate: bool,
    ) -> RenewLeasesResponse {
        let session = request.session;
        let now = self.clock.monotonic();
        let holder = self.holder_or_new(session, request.acked_seq);
        holder.decline_offers(holder.own_number(request.declined_seq));
        let mounts = u32::try_from(self.table.lock().size().1).unwrap_or(u32::MAX);
        let rest = REST_PER_MOUNT.saturating_mul(mounts).min(MAX_REST);
        let empty = RenewLeasesResponse {
            seq: request.acked_seq,
            protocol: ozone_proto::CLIENT_VERSION,
            rest_ms: rest.as_millis() as u64,
            ..Default::default()
        };
        let timeout = holder.swap_rest(rest).max(REST_TIMEOUT);
        let rest_end = request.is_resting.then_some(now + timeout);
        if request.is_resting {
            self.grace.has_no_open_file(session);
        }
        if rest_end.is_some_and(|end| holder.rest_before_reset(end)) {
            self.wait_at_rest(&holder, timeout).await;
            return empty;
        }
        let poll = self.record_renewal(request, &holder, (now, rest_end));
        let acked =
            [request.revoked_seq, request.acked_seq].map(|number| holder.own_number(number));
        holder.acknowledge_revocations(acked[0].max(acked[1]));
        if holder.own_number(request.lapsed_seq) >= holder.first {
            self.grace.lapsed(session);
        }
        let send = |holder, objects| self.send_recall(holder, objects);
        self.table.lock().trim(session, may_delegate, now, &send);
        let wanted_back = self.wanted_back(session, holder.cache_state(now).1, now);
        match poll {
            Poll::None => {}
            _ if !wanted_back.is_empty() => {}
            // The next leader would wait for a session whose row lists a bucket.
            Poll::Long if !self.table.lock().lists_buckets(session) => {
                self.wait_at_rest(&holder, timeout).await;
            }
            Poll::Long | Poll::Short | Poll::Unleased => tokio::select! {
                () = holder.wait_pending() => {}
                () = self.clock.sleep(POLL_TIMEOUT) => {}
            },
        }
        let pending = holder.reply(poll);
        RenewLeasesResponse {
            seq: pending.seq,
            invalidations: pending.changes,
            recalls: pending.recalls,
            invalidate_all: pending.reset_seq.is_some(),
            wanted_back,
            lease_ms: u64::try_from(pending.lease.as_millis()).unwrap_or(u64::MAX),
            ..empty
        }
    }

    async fn wait_at_rest(&self, holder: &LeaseHolder, timeout: Duration) {
        tokio::select! {
            () = holder.wait_urgent() => {}
            () = self.clock.sleep(timeout) => {}
        }
    }

    /// Records a renewal that has arrived at `now`. That of a resting session gets its reply by `rest_end`.
    fn record_renewal(
        &self,
        request: &RenewLeasesRequest,
        holder: &LeaseHolder,
        (now, rest_end): (Duration, Option<Duration>),
    ) -> Poll {
        let (session, seen) = (request.session, holder.own_number(request.acked_seq));
        match seen >= holder.first {
            true => self.grace.end_for(session),
            false => self.grace.extend_for(session, now),
        }
        if let Some(reset) = holder.acked_reset(seen) {
            // The kernel caches pages without a lease, so the grants from during the reset stay.
            self.forget_all(session, reset);
        }
        holder.renew(now, seen, rest_end)
    }

    /// `seen` is the last sequence number that the session has acknowledged to any leader.
    ///
    /// No two leaders may issue the same number, even if both start from the same `seen`. Suppose that leader A has a fast
    /// clock, and that a mount still carries out the reset of its successor B when C takes over. If C numbered like B,
    /// it would take the acknowledgement of B's reset for that of its own, and of its recall.
    fn holder_or_new(&self, session: u64, seen: u64) -> Arc<LeaseHolder> {
        if let Some(holder) = self.holder(session) {
            return holder;
        }
        let start = self.first.load(Ordering::Acquire);
        let first = match seen.min(MAX_SEQUENCE) + SEQUENCE_GAP {
            lowest if lowest <= start => start,
            lowest => lowest + start % SEQUENCE_SPREAD,
        };
        let new = LeaseHolder::new(first);
        if self.table.lock().is_inherited(session) {
            new.recall(Vec::new(), true);
        }
        self.sessions
            .entry(session)
            .or_insert(Arc::new(new))
            .clone()
    }

    fn send_recall(&self, session: u64, objects: Vec<u64>) -> Option<u64> {
        Some(self.holder(session)?.recall(objects, false))
    }

    /// Ends the delegations that a session returns in its call `call`. Returns false if it names too many unsent files.
    pub(crate) fn returned(&self, request: &ReturnDelegationRequest, call: u64) -> bool {
        let (session, number) = (request.session, request.number);
        // An answer to an earlier leader proves nothing: the session may have got new delegations since.
        if self
            .holder(session)
            .is_none_or(|it| it.own_number(number) < it.first)
        {
            return true;
        }
        let (mut table, now) = (self.table.lock(), self.clock.monotonic());
        for object in &request.object_ids {
            table.returned(session, *object, number);
        }
        let unsent = request.unsent.as_ref();
        let is_done = unsent.is_none_or(|it| table.reclaim(session, &it.files, call, now));
        self.changed.notify_waiters();
        is_done
    }

    /// Records the files of a recall whose data the session has not sent yet.
    pub(crate) fn report_stalls(
        &self,
        request: &ReturnDelegationRequest,
    ) -> ReturnDelegationResponse {
        if request.stalled.is_empty() {
            return ReturnDelegationResponse::default();
        }
        let (now, wall_ms) = (self.clock.monotonic(), self.clock.wall_ms());
        let response = self.table.lock().report_stalls(request, now, wall_ms);
        self.changed.notify_waiters();
        response
    }

    /// Returns those of the `delegations` that are stalled files whose holder reaches no datanode.
    pub(crate) fn cut_off_among(&self, delegations: &[(u64, Scope)]) -> Vec<(u64, Scope)> {
        let (mut table, all) = (self.table.lock(), delegations.iter().copied());
        all.filter(|(holder, file)| table.is_cut_off(*holder, file.object))
            .collect()
    }

    /// Records that a client waits for the data of these stalled files.
    pub(crate) fn note_stall_rival(&self, files: &[(u64, Scope)]) {
        let (mut table, now) = (self.table.lock(), self.clock.monotonic());
        for (holder, file) in files {
            table.note_rival(*holder, file.object, now);
        }
    }

    /// Returns the stalled files for which a client waits, and whose holder reaches no datanode.
    pub(crate) fn blockages(&self) -> Vec<Blockage> {
        self.table.lock().blockages(self.clock.monotonic())
    }

    /// Makes the holder drop its unsent writes to the file.
    pub(crate) fn forfeit(&self, blockage: &Blockage) {
        self.table.lock().forfeit(blockage.holder, blockage.object);
    }

    /// Recalls a grant that is a row in the database. The session may not have the reply that grants it yet, so callers
    /// repeat this while the row lasts.
    pub(crate) fn recall_logged(&self, session: u64, recall: Recall) {
        if let Some(holder) = self.holder(session) {
            holder.recall_logged(recall);
        }
    }

    pub(crate) fn held_by(&self, session: u64) -> Held {
        let renewed = self.holder(session).map(|holder| holder.renewed());
        let table = self.table.lock();
        Held {
            age: renewed.map_or(Duration::MAX, |it| {
                self.clock.monotonic().saturating_sub(it)
            }),
            inodes: table.objects_of(session).len(),
            buckets: table.buckets_of(session),
        }
    }

    /// Returns the ids of up to `limit` inodes in which the session may have buffered changes. Buckets come last.
    pub(crate) fn delegated_to(&self, session: u64, limit: usize) -> Vec<u64> {
        let table = self.table.lock();
        let objects = table.delegated_to(session).map(|scope| scope.object);
        let inherited = table
            .is_inherited(session)
            .then(|| table.buckets_of(session));
        objects
            .chain(inherited.unwrap_or_default())
            .take(limit)
            .collect()
    }

    /// Whether the session has renewed its leases at this leader.
    pub(crate) fn has_renewed(&self, session: u64) -> bool {
        self.sessions.contains_key(&session)
    }

    /// Whether the session is silent only because the leader holds its poll.
    pub(crate) fn is_resting(&self, session: u64) -> bool {
        self.holder(session)
            .is_some_and(|it| it.is_resting(self.clock.monotonic()))
    }

    /// Whether changes have stopped waiting for the session. It may have opened files that it has not reported.
    pub(crate) fn is_silent(&self, session: u64) -> bool {
        let now = self.clock.monotonic();
        self.holder(session)
            .is_some_and(|it| !it.cache_state(now).0 && !it.is_resting(now))
    }

    fn holder(&self, session: u64) -> Option<Arc<LeaseHolder>> {
        self.sessions.get(&session).map(|h| h.value().clone())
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
    pub(crate) fn listeners(&self, object: u64) -> impl Iterator<Item = u64> + use<> {
        Vec::from_iter(self.table.lock().listeners(object)).into_iter()
    }

    /// Returns the sessions that may cache the inode, or a file in it.
    pub fn holders(&self, object: u64) -> impl Iterator<Item = u64> + use<> {
        Vec::from_iter(self.table.lock().holders(object)).into_iter()
    }

    /// Returns the current change counter. Call this before reading the rows to be leased.
    pub fn read_stamp(&self) -> ReadStamp {
        ReadStamp(self.changes.load(Ordering::SeqCst))
    }

    /// Grants `session` leases on `objects`, which were read after `read_stamp`. Returns whether it has got them all.
    pub fn lease(&self, session: u64, read_stamp: ReadStamp, objects: &[u64]) -> bool {
        let found = self.lease_each(session, read_stamp, objects, &[]);
        found.iter().all(|it| it.is_some_and(permits_lease))
    }

    /// Registers the session as a holder of `objects`, and returns for each the capabilities of other sessions that exclude
    /// local opens. Returns `None` instead if the session's lease has expired, a cache reset is pending, or the object
    /// may have changed since `read_stamp` although no other session buffers it. The session is never asked for the
    /// `lasting` objects, which are no inodes.
    fn lease_each(
        &self,
        session: u64,
        read_stamp: ReadStamp,
        objects: &[u64],
        lasting: &[u64],
    ) -> Vec<Option<Caps>> {
        let mut table = self.table.lock();
        let count = table.objects_of(session).len();
        let (holder, limit) = (self.holder(session), self.budget.limit());
        if let Some(holder) = holder.as_ref().filter(|_| count + objects.len() > limit) {
            holder.invalidate_all();
        }
        let Some(holder) = holder.filter(|_| count < limit + PAGE) else {
            return vec![None; objects.len()];
        };
        let (may_cache, next) = holder.cache_state(self.clock.monotonic());
        let lease = |object: &u64| {
            let is_open = match lasting.contains(object) {
                true => table.add_cache(session, *object, next),
                false => table.add_lease(session, *object, next),
            };
            let foreign = table.foreign(*object, session);
            // Checked after registering: a change that missed the new holder is still in flight, or already counted.
            let is_known =
                !permits_lease(foreign) || self.is_unchanged(*object, session, read_stamp);
            (is_open && may_cache && is_known).then_some(foreign)
        };
        objects.iter().map(lease).collect()
    }

    /// Whether no other client has changed the object since `read_stamp`, or is about to.
    fn is_unchanged(&self, object: u64, session: u64, read_stamp: ReadStamp) -> bool {
        self.in_flight.allows(object, session)
            && self
                .stripes
                .unchanged_by_others(object, session, read_stamp.0)
    }

    fn forget_all(&self, session: u64, number: u64) {
        let objects = Vec::from_iter(self.table.lock().objects_of(session));
        self.forget(session, &objects, number);
    }

    /// Removes the session's grants that are not newer than its notice `number`.
    fn forget(&self, session: u64, objects: &[u64], number: u64) {
        for page in objects.chunks(PAGE) {
            let mut table = self.table.lock();
            page.iter()
                .for_each(|object| table.forget(session, *object, number));
        }
    }

    /// Counts a change by the session `by`: replies that were read before it get no lease on these objects.
    fn count(&self, objects: impl Iterator<Item = u64>, by: u64) {
        let number = self.changes.fetch_add(1, Ordering::SeqCst) + 1;
        objects.for_each(|object| self.stripes.note(object, by, number));
    }

    #[cfg(test)]
    async fn applied(&self, changes: Vec<Change>, by: u64) {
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
        let mut concerned: BTreeMap<u64, (Vec<Change>, Notice)> = BTreeMap::new();
        for change in changes {
            for session in self.listeners(change.object_id).filter(|id| *id != by) {
                if let Some(notice) = notice(session, &change) {
                    let (changes, longest) = concerned.entry(session).or_default();
                    changes.push(change.clone());
                    unlinks.extend(change.unlinked.then_some((session, change.object_id)));
                    *longest = notice.max(*longest);
                }
            }
        }
        let waits = concerned
            .into_iter()
            .filter_map(|(session, (changes, notice))| {
                let holder = self.holder(session)?;
                let number = holder.push(changes);
                Some(async move { holder.wait(notice, number, &*self.clock).await })
            });
        join_all(waits).await;
        self.wait_grace_period(by).await;
        unlinks
    }

    /// Whether no session other than `session` can have a lease from an earlier leader.
    pub(crate) fn is_grace_over(&self, session: u64) -> bool {
        self.grace.is_over(session, self.clock.monotonic())
    }

    /// Waits until no session other than `session` can have pages of which only an earlier leader knew.
    pub(crate) async fn wait_inherited_pages(&self, session: u64) {
        self.grace.wait_for_pages(session, &*self.clock).await;
    }

    /// Waits until no session other than `session` can hold a lease of an earlier leader.
    pub(crate) async fn wait_grace_period(&self, session: u64) {
        self.grace.wait_for_leases(session, &*self.clock).await;
    }
}

/// Whether a session may get a lease while others hold `foreign`.
fn permits_lease(foreign: Caps) -> bool {
    conflicts(foreign, &RangeSet::default(), &Intent::Cache).is_empty()
}

#[cfg(test)]
mod tests;
