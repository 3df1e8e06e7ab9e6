//! The table of grants, and of the requests that are active in each scope. It has no clock, and never waits.
//!
//! A request counts as active before it starts to wait, so its scopes cannot be delegated again ahead of it.

mod buckets;
mod delegations;
mod returns;
mod stalls;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::ops::Range;
use std::time::Duration;

use ozone_model::RangeSet;
use ozone_model::grants::{Caps, Intent, conflicts};
use ozone_telemetry::metric;

pub(super) use self::delegations::{Claim, RangeRefusal};
#[cfg(test)]
pub(super) use self::delegations::{IDLE_TIME, MAX_DIRECTORIES};
pub(super) use self::returns::{Age, Returned};
pub(crate) use self::stalls::{Blockage, UnsentWrites};
use super::LEASE_DURATION;
use super::footprint::Scope;
use super::users::{Benefit, Requester, Users};

/// Unused scopes are swept once their number has doubled since the last sweep, counting from at least this size.
const MIN_SWEEP_SIZE: usize = 1024;

/// Queues a recall of objects for a session. Returns its number, or `None` if the session has not renewed its leases yet.
pub(super) type SendRecall<'a> = &'a dyn Fn(u64, Vec<u64>) -> Option<u64>;

/// The capabilities of one session for one inode. Even without any, the session gets notices of the changes that were applied.
struct Grant {
    session: u64,
    caps: Caps,
    /// The number of the session's next notice when it last got [`Caps::CACHE`]. Earlier notices do not take that away.
    sequence: u64,
    /// The same number when it last got a lease that it can return, or 0 if it has none.
    leased: u64,
    delegation: Option<Box<Delegation>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// Other sessions still drop their caches of the directory. The number identifies the offer.
    Offered(u64),
    Held,
    /// With the number of the recall.
    Recalled(u64),
}

/// The details of the capabilities [`Caps::BUFFER`].
struct Delegation {
    bucket: u64,
    phase: Phase,
    bytes: RangeSet,
    /// The count of events before the first change that it covers.
    began: u64,
    /// The id of the session's last call that has got it.
    call: u64,
    /// The number of grants of ranges whose replies wait for other caches. A recall would overtake them.
    replies: u32,
    /// Time of the grant or of the last change.
    used: Duration,
    benefit: Benefit,
    stall: Option<Box<stalls::Stall>>,
}

/// The grants of one session.
#[derive(Default)]
struct Holdings {
    objects: HashSet<u64>,
    delegated: BTreeSet<Scope>,
    next_trim: Duration,
    /// When the session may next be asked to return leases.
    next_ask: Duration,
    /// Whether another client has met an idle delegation since the last trim. It is likely to meet the others too.
    is_in_the_way: bool,
    buckets: buckets::Buckets,
}

#[derive(Default)]
pub(super) struct Table {
    /// By object id and session.
    grants: BTreeMap<(u64, u64), Grant>,
    /// In the place of grants of returned directories, with their last `sequence`. The session may still cache files there,
    /// which concerns only an offer.
    traces: BTreeMap<(u64, u64), u64>,
    /// The keys of the grants with more than [`Caps::CACHE`]. A lease looks only at these, however many sessions read.
    writers: BTreeSet<(u64, u64)>,
    sessions: HashMap<u64, Holdings>,
    /// Index of the delegations: bucket, session and object.
    by_bucket: BTreeSet<(u64, u64, u64)>,
    /// Bucket and session of the delegations from earlier leaders. Bucket 0 stands for all.
    inherited: BTreeSet<(u64, u64)>,
    /// Holder and object of the stalled files for which a client has recently waited.
    awaited_stalls: BTreeSet<(u64, u64)>,
    users: HashMap<Scope, Users>,
    /// Counts requests, and the beginnings and ends of delegations.
    events: u64,
    /// The highest [`Users::ended`] among the swept scopes.
    forgotten: u64,
    /// Number of scopes after the last sweep.
    swept: usize,
}

impl Grant {
    fn writes(&self) -> bool {
        !(self.caps - Caps::CACHE).is_empty()
    }

    fn conflicts(&self, wanted: &Intent) -> Caps {
        match &self.delegation {
            Some(delegation) => conflicts(self.caps, &delegation.bytes, wanted),
            None => conflicts(self.caps, &RangeSet::default(), wanted),
        }
    }
}

impl Table {
    /// Counts an event, and returns its number.
    pub(super) fn tick(&mut self) -> u64 {
        self.events += 1;
        self.events
    }

    /// Ends the delegations of the session, and returns the objects whose grants [`forget`](Self::forget) must remove.
    pub(super) fn close_session(&mut self, session: u64) -> Vec<u64> {
        self.inherited.retain(|(_, holder)| *holder != session);
        let holdings = self.sessions.remove(&session).unwrap_or_default();
        for scope in holdings.delegated {
            self.end(session, scope.object);
        }
        holdings.objects.into_iter().collect()
    }

    pub(super) fn has_grant(&self, session: u64, object: u64) -> bool {
        self.grants.contains_key(&(object, session))
    }

    /// Returns the sessions that have a grant or a trace.
    pub(super) fn holders(&self, object: u64) -> impl Iterator<Item = u64> {
        let traces = self.traces.range((object, 0)..=(object, u64::MAX));
        self.listeners(object).chain(traces.map(|(key, _)| key.1))
    }

    /// Returns the sessions that get notices of the object's changes.
    pub(super) fn listeners(&self, object: u64) -> impl Iterator<Item = u64> {
        self.of(object).map(|grant| grant.session)
    }

    /// Returns the sessions that must drop their caches before the object changes.
    pub(super) fn caching(&self, object: u64) -> impl Iterator<Item = u64> {
        let wanted = Intent::Change(Range::default());
        self.of(object)
            .filter(move |grant| grant.conflicts(&wanted).contains(Caps::CACHE))
            .map(|grant| grant.session)
    }

    /// Returns the capabilities of other sessions that exclude local opens.
    pub(super) fn foreign(&self, object: u64, session: u64) -> Caps {
        let others = self.writers_of(object).filter(|it| it.session != session);
        others.fold(Caps::empty(), |all, it| {
            all | it.conflicts(&Intent::OpenLocally)
        })
    }

    pub(super) fn objects_of(&self, session: u64) -> impl ExactSizeIterator<Item = u64> {
        let objects = self.sessions.get(&session).map(|it| it.objects.iter());
        objects.unwrap_or_default().copied()
    }

    /// Records that the session may cache the object. `sequence` is the number of its next notice. Returns false if the
    /// session has ended.
    pub(super) fn add_cache(&mut self, session: u64, object: u64, sequence: u64) -> bool {
        let grant = self.add(session, object, Caps::CACHE);
        grant.map(|grant| grant.sequence = sequence).is_some()
    }

    /// Records that the session has dropped its cache of the object on the notice `number`.
    pub(super) fn cache_dropped(&mut self, session: u64, object: u64, number: u64) {
        if let Some(grant) = self
            .grant(session, object)
            .filter(|it| it.sequence <= number)
        {
            grant.caps -= Caps::CACHE;
        }
    }

    /// Removes a grant or a trace that is not newer than the notice `number`, unless an open session still writes under it.
    pub(super) fn forget(&mut self, session: u64, object: u64, number: u64) {
        let key = (object, session);
        let (sequence, writes) = match (self.grants.get(&key), self.traces.get(&key)) {
            (Some(grant), _) => (grant.sequence, grant.writes()),
            (None, Some(sequence)) => (*sequence, false),
            (None, None) => return,
        };
        if let Some(holdings) = self.sessions.get_mut(&session) {
            if sequence > number || writes {
                return;
            }
            holdings.objects.remove(&object);
        }
        if self.grants.remove(&key).is_none() {
            self.traces.remove(&key);
        } else if writes {
            self.writers.remove(&key);
        }
    }

    /// Registers a request as active, and cancels the offers to other sessions. `requests` is that of [`Users::enter`].
    /// Returns whether no other session has had a conflicting delegation since the count of events was `since`.
    pub(super) fn enter(
        &mut self,
        (scope, bytes): (Scope, &Range<u64>),
        (id, requests): (Requester, usize),
        since: u64,
        now: Duration,
    ) -> bool {
        let users = self.users_of(scope);
        users.enter(id, requests, bytes);
        let mut is_free = users.ended <= since;
        for (holder, found) in self.in_the_way(scope, id.session, bytes, u64::MAX) {
            let Some(delegation) = self.delegation(holder, found.object) else {
                continue;
            };
            if !scope.is_all() {
                delegation.benefit.contested = Some(now);
            }
            let is_idle = delegation.used + LEASE_DURATION <= now;
            match delegation.phase {
                Phase::Offered(_) => self.end(holder, found.object),
                Phase::Held if is_idle => {
                    let holdings = self.sessions.entry(holder).or_default();
                    (holdings.is_in_the_way, holdings.next_trim) = (true, now);
                    is_free = false;
                }
                _ => is_free = false,
            }
        }
        is_free
    }

    /// Unregisters a request. Clients can name arbitrary ids, so this also evicts unused scopes.
    pub(super) fn leave(&mut self, scope: Scope, id: Requester, changed: bool, now: Duration) {
        self.users_of(scope).leave(id, changed, now);
        if self.users.len() >= 2 * self.swept.max(MIN_SWEEP_SIZE) {
            for (_, unused) in self.users.extract_if(|_, it| it.is_unused(now)) {
                self.forgotten = self.forgotten.max(unused.ended);
            }
            self.swept = self.users.len();
        }
    }

    /// Whether a delegation of the scope may have ended after the count of events was `since`.
    pub(super) fn has_ended(&self, scope: Scope, since: u64) -> bool {
        self.users.get(&scope).map_or(self.forgotten, |it| it.ended) > since
    }

    /// Returns the holder and the scope of each delegation that conflicts with a request of `session` for `bytes` of
    /// `scope`, unless it began after the count of events was `began`.
    pub(super) fn in_the_way(
        &self,
        scope: Scope,
        session: u64,
        bytes: &Range<u64>,
        began: u64,
    ) -> Vec<(u64, Scope)> {
        let (wanted, bucket) = (Intent::Read(bytes.clone()), scope.bucket);
        let conflicts = |grant: &&Grant| {
            let delegation = grant.delegation.as_ref();
            delegation.is_some_and(|it| it.bucket == bucket && it.began <= began)
                && grant.session != session
                && !grant.conflicts(&wanted).is_empty()
        };
        if !scope.is_all() {
            let found = self.writers_of(scope.object).filter(conflicts);
            return found.map(|grant| (grant.session, scope)).collect();
        }
        let is_conflict = |(holder, found): &(u64, Scope)| {
            let mut grants = self.writers_of(found.object).filter(conflicts);
            grants.any(|grant| grant.session == *holder)
        };
        self.foreign_in(bucket, session)
            .filter(is_conflict)
            .collect()
    }

    /// Returns the holder and the scope of other sessions' delegations in the bucket.
    pub(super) fn foreign_in(
        &self,
        bucket: u64,
        session: u64,
    ) -> impl Iterator<Item = (u64, Scope)> {
        let below = self.by_bucket.range((bucket, 0, 0)..(bucket, session, 0));
        let above = (bucket, session, u64::MAX)..=(bucket, u64::MAX, u64::MAX);
        below
            .chain(self.by_bucket.range(above))
            .map(|(bucket, holder, object)| (*holder, Scope::new(*bucket, *object)))
    }

    /// Recalls those of the `delegations` that are not recalled yet. Each is given by its holder and its scope.
    pub(super) fn recall(&mut self, delegations: &[(u64, Scope)], send: SendRecall<'_>) {
        let mut due: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
        for (holder, scope) in delegations {
            let found = self.delegation(*holder, scope.object);
            if found.is_some_and(|it| it.phase == Phase::Held && it.replies == 0) {
                due.entry(*holder).or_default().push(scope.object);
            }
        }
        for (holder, objects) in due {
            let Some(number) = send(holder, objects.clone()) else {
                continue;
            };
            for object in objects {
                if let Some(delegation) = self.delegation(holder, object) {
                    delegation.phase = Phase::Recalled(number);
                }
            }
        }
    }

    /// Counts the directories among the `delegations` that a request is about to recall.
    pub(super) fn count_recalls(&self, delegations: &[(u64, Scope)]) {
        let is_new =
            |(holder, dir): &&(u64, Scope)| self.phase_of(*dir, *holder) == Some(Phase::Held);
        let count = delegations.iter().filter(is_new).count();
        metrics::counter!(metric::OM_DIRECTORY_RECALLS).increment(count as u64);
    }

    /// Ends a delegation that was recalled with `number`. A late copy of an earlier return ends no newer one.
    pub(super) fn returned(&mut self, session: u64, object: u64, number: u64) {
        let found = self.delegation(session, object);
        if found.is_some_and(|it| it.phase == Phase::Recalled(number)) {
            self.end(session, object);
        }
    }

    pub(super) fn end_delegation(&mut self, object: u64) {
        for session in Vec::from_iter(self.writers_of(object).map(|grant| grant.session)) {
            self.end(session, object);
        }
    }

    fn of(&self, object: u64) -> impl Iterator<Item = &Grant> {
        let all = self.grants.range((object, 0)..=(object, u64::MAX));
        all.map(|(_, grant)| grant)
    }

    fn writers_of(&self, object: u64) -> impl Iterator<Item = &Grant> {
        let keys = self.writers.range((object, 0)..=(object, u64::MAX));
        keys.filter_map(|key| self.grants.get(key))
    }

    fn grant(&mut self, session: u64, object: u64) -> Option<&mut Grant> {
        self.grants.get_mut(&(object, session))
    }

    fn delegation(&mut self, session: u64, object: u64) -> Option<&mut Delegation> {
        self.grant(session, object)?.delegation.as_deref_mut()
    }

    /// Returns the phase of the session's delegation of a directory.
    fn phase_of(&self, dir: Scope, session: u64) -> Option<Phase> {
        let grant = self.grants.get(&(dir.object, session));
        let grant = grant.filter(|it| it.caps.contains(Caps::BUFFER_NAMES))?;
        let delegation = grant.delegation.as_ref()?;
        (delegation.bucket == dir.bucket).then_some(delegation.phase)
    }

    fn users_of(&mut self, scope: Scope) -> &mut Users {
        let forgotten = self.forgotten;
        self.users
            .entry(scope)
            .or_insert_with(|| Users::new(forgotten))
    }

    /// Adds capabilities. Returns `None` if the session has ended.
    fn add(&mut self, session: u64, object: u64, caps: Caps) -> Option<&mut Grant> {
        if !self.sessions.get_mut(&session)?.objects.insert(object) {
            self.traces.remove(&(object, session));
        }
        let grant = self.grants.entry((object, session)).or_insert(Grant {
            session,
            caps,
            sequence: 0,
            leased: 0,
            delegation: None,
        });
        grant.caps |= caps;
        if grant.writes() {
            self.writers.insert((object, session));
        }
        Some(grant)
    }

    /// Removes capabilities from a grant, and returns it.
    fn remove(&mut self, session: u64, object: u64, caps: Caps) -> Option<&mut Grant> {
        let grant = self.grants.get_mut(&(object, session))?;
        grant.caps -= caps;
        if !grant.writes() {
            self.writers.remove(&(object, session));
        }
        Some(grant)
    }

    /// Ends the session's delegation of the object.
    fn end(&mut self, session: u64, object: u64) {
        let Some(grant) = self.grant(session, object) else {
            return;
        };
        let is_directory = grant.caps.contains(Caps::BUFFER_NAMES);
        let grant = self.remove(session, object, Caps::BUFFER);
        let Some(ended) = grant.and_then(|it| it.delegation.take()) else {
            return;
        };
        let (scope, event) = (Scope::new(ended.bucket, object), self.tick());
        let users = self.users_of(scope);
        users.ended = event;
        if is_directory {
            users.learn(session, &ended.benefit, ended.used);
        }
        self.by_bucket.remove(&(scope.bucket, session, object));
        if let Some(holdings) = self.sessions.get_mut(&session) {
            holdings.delegated.remove(&scope);
        }
    }

    #[cfg(test)]
    pub(super) fn scope_count(&self) -> usize {
        self.users.len()
    }
}
