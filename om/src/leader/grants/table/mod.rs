//! The table of directory delegations, and of the requests that are active in each directory.
//!
//! A request counts as active before it starts to wait, so its directories cannot be delegated again ahead of it.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::time::Duration;

use ozone_common::metric;

use super::directory::{Delegation, Directory, Phase, READ_QUIET};
use crate::leader::leases::footprint::{DirectoryId, Footprint};
use crate::leader::leases::{LEASE_DURATION, POLL_TIMEOUT};

/// Unused directories are swept once the table has doubled since the last sweep, counting from at least this size.
const MIN_SWEEP_SIZE: usize = 1024;
/// A delegation without a change for this long is recalled.
pub(super) const IDLE_TIME: Duration = Duration::from_secs(5);
/// Beyond this many delegations of one session, those used least recently are recalled.
pub(super) const MAX_DELEGATIONS: usize = 4096;

/// Queues the recall of directories for a session. Returns its sequence number, or `None` if the session is gone.
pub(crate) type SendRecall<'a> = &'a dyn Fn(u64, &[DirectoryId]) -> Option<u64>;

#[derive(Default)]
pub(crate) struct Table {
    directories: HashMap<DirectoryId, Directory>,
    /// Index of the delegations: bucket, session and directory.
    by_bucket: BTreeSet<(u64, u64, u64)>,
    by_session: HashMap<u64, Holdings>,
    /// By session.
    in_flight: HashMap<u64, Batches>,
    /// Counts offers, and the ends of delegations.
    events: u64,
    /// The highest [`Directory::ended`] among the swept directories.
    forgotten: u64,
    /// Number of directories after the last sweep.
    swept: usize,
}

#[derive(Default)]
struct Holdings {
    directories: BTreeSet<DirectoryId>,
    /// The open recalls, by ascending sequence number.
    recalled: VecDeque<(u64, DirectoryId)>,
    next_trim: Duration,
    /// Whether another client has met an idle delegation since the last trim. It is likely to meet the others too.
    is_in_the_way: bool,
}

/// The batches of a session that were proposed under its delegations, and are not applied yet.
#[derive(Default)]
struct Batches {
    count: usize,
    /// The delegations that have expired meanwhile. The batches may move or remove those directories.
    expired: Vec<DirectoryId>,
}

impl Table {
    pub(crate) fn events(&self) -> u64 {
        self.events
    }

    /// Registers an active request, and cancels the offers to other sessions. Returns whether no other session has had a
    /// delegation of the directory since the count of events was `since`.
    pub(crate) fn enter(
        &mut self,
        dir: DirectoryId,
        session: u64,
        since: u64,
        now: Duration,
    ) -> bool {
        let directory = self.entry(dir);
        directory.enter(session);
        let mut is_free = directory.ended <= since;
        for foreign in self.foreign(dir, session) {
            let Some(delegation) = self.delegation(foreign) else {
                continue;
            };
            if !dir.is_all() {
                delegation.contested = Some(now);
            }
            let (holder, is_idle) = (delegation.session, delegation.used + LEASE_DURATION <= now);
            match delegation.phase {
                Phase::Offered(_) => self.end(foreign),
                Phase::Held if is_idle => {
                    let holdings = self.by_session.entry(holder).or_default();
                    (holdings.is_in_the_way, holdings.next_trim) = (true, now);
                    is_free = false;
                }
                _ => is_free = false,
            }
        }
        is_free
    }

    /// Unregisters a request. Clients can name arbitrary ids, so this also evicts unused directories.
    pub(crate) fn leave(
        &mut self,
        footprint: &Footprint,
        session: u64,
        is_batch: bool,
        now: Duration,
    ) {
        for (dir, changes) in footprint.changes() {
            // Those changes count when the delegation ends.
            let is_buffered = is_batch && self.holds(dir, session);
            self.entry(dir)
                .leave(session, changes > 0 && !is_buffered, now);
        }
        if self.directories.len() >= 2 * self.swept.max(MIN_SWEEP_SIZE) {
            for (_, unused) in self.directories.extract_if(|_, it| it.is_unused(now)) {
                self.forgotten = self.forgotten.max(unused.ended);
            }
            self.swept = self.directories.len();
        }
    }

    /// Recalls other sessions' delegations in the footprint. Returns `None` if there are none, or else the sequence
    /// number that each holder has to return. That list is empty if only their batches remain.
    pub(crate) fn recall(
        &mut self,
        footprint: &Footprint,
        session: u64,
        send: SendRecall<'_>,
    ) -> Option<BTreeMap<u64, u64>> {
        let directories = footprint.directories();
        let foreign: BTreeSet<_> = directories
            .flat_map(|dir| self.foreign(dir, session))
            .collect();
        let mut held: BTreeMap<u64, Vec<DirectoryId>> = BTreeMap::new();
        for dir in &foreign {
            if let Some(delegation) = self.delegation(*dir).filter(|it| it.phase == Phase::Held) {
                held.entry(delegation.session).or_default().push(*dir);
            }
        }
        for (holder, directories) in held {
            metrics::counter!(metric::OM_DIRECTORY_RECALLS).increment(directories.len() as u64);
            self.recall_from(holder, &directories, send);
        }
        let mut awaited: Option<BTreeMap<u64, u64>> = None;
        for dir in foreign {
            let Some(delegation) = self.delegation(dir) else {
                continue;
            };
            let awaited = awaited.get_or_insert_default();
            if let Phase::Recalled(number) = delegation.phase {
                let last = awaited.entry(delegation.session).or_default();
                *last = number.max(*last);
            }
        }
        awaited
    }

    /// Recalls the idle delegations of the session, and the oldest ones beyond the number `keep`.
    pub(super) fn trim(&mut self, session: u64, keep: usize, now: Duration, send: SendRecall<'_>) {
        let Some(holdings) = self
            .by_session
            .get_mut(&session)
            .filter(|it| it.next_trim <= now)
        else {
            return;
        };
        holdings.next_trim = now + POLL_TIMEOUT;
        let idle_time = if std::mem::take(&mut holdings.is_in_the_way) {
            LEASE_DURATION
        } else {
            IDLE_TIME
        };
        let last_use = |dir: &DirectoryId| {
            let delegation = self.directories.get(dir)?.delegation.as_ref()?;
            (delegation.phase == Phase::Held).then_some((delegation.used, *dir))
        };
        let mut held: Vec<_> = holdings.directories.iter().filter_map(last_use).collect();
        held.sort_unstable();
        let idle = held.partition_point(|(used, _)| *used + idle_time <= now);
        held.truncate(idle.max(held.len().saturating_sub(keep)));
        let surplus: Vec<_> = held.into_iter().map(|(_, dir)| dir).collect();
        if !surplus.is_empty() {
            self.recall_from(session, &surplus, send);
        }
    }

    fn recall_from(&mut self, session: u64, directories: &[DirectoryId], send: SendRecall<'_>) {
        let Some(number) = send(session, directories) else {
            return self.end_all(session);
        };
        for dir in directories {
            if let Some(delegation) = self.delegation(*dir) {
                delegation.phase = Phase::Recalled(number);
            }
        }
        let recalled = &mut self.by_session.entry(session).or_default().recalled;
        recalled.extend(directories.iter().map(|dir| (number, *dir)));
    }

    /// Ends the session's delegations that were recalled with sequence numbers up to `last`.
    pub(crate) fn returned(&mut self, session: u64, last: u64) {
        let Some(Holdings { recalled, .. }) = self.by_session.get_mut(&session) else {
            return;
        };
        let count = recalled.partition_point(|(number, _)| *number <= last);
        let returned: Vec<_> = recalled.drain(..count).collect();
        for (_, dir) in returned {
            self.end(dir);
        }
    }

    /// Like [`end_all`](Self::end_all), if the recall with the sequence number `last` is still open.
    pub(crate) fn expire(&mut self, session: u64, last: u64) {
        let oldest = self
            .by_session
            .get(&session)
            .and_then(|it| it.recalled.front());
        if oldest.is_some_and(|(number, _)| *number <= last) {
            self.end_all(session);
        }
    }

    /// Ends all delegations of a session whose lease has ended.
    pub(crate) fn end_all(&mut self, session: u64) {
        let held = self.by_session.remove(&session).unwrap_or_default();
        for dir in held.directories {
            if let Some(batches) = self.in_flight.get_mut(&session)
                && let Some(delegation) = self
                    .directories
                    .get_mut(&dir)
                    .and_then(|it| it.delegation.as_mut())
            {
                batches.expired.push(dir);
                delegation.batches += 1;
            }
            self.end(dir);
        }
    }

    /// Offers the directory to the session. Returns the number of the offer, `None` if the session has the delegation
    /// already, or as an error the time before which another attempt is useless.
    pub(super) fn offer(
        &mut self,
        dir: DirectoryId,
        session: u64,
        now: Duration,
    ) -> Result<Option<u64>, Duration> {
        match self.delegation(dir) {
            Some(held) if held.session == session && held.phase == Phase::Held => {
                held.used = now;
                return Ok(None);
            }
            Some(_) => return Err(READ_QUIET),
            None => {}
        }
        let [here, anywhere] =
            [dir, DirectoryId::all(dir.bucket)].map(|dir| self.entry(dir).busy_for(session, now));
        if !here.max(anywhere).is_zero() {
            return Err(here.max(anywhere));
        }
        if self
            .by_session
            .get(&session)
            .is_some_and(|it| it.directories.len() >= 2 * MAX_DELEGATIONS)
        {
            return Err(POLL_TIMEOUT);
        }
        self.events += 1;
        self.insert(dir, session, Phase::Offered(self.events), now);
        Ok(Some(self.events))
    }

    /// Turns an offer into a delegation. Returns false if it was cancelled.
    pub(super) fn confirm(&mut self, dir: DirectoryId, offer: u64) -> bool {
        let Some(offered) = self
            .delegation(dir)
            .filter(|it| it.phase == Phase::Offered(offer))
        else {
            return false;
        };
        offered.phase = Phase::Held;
        metrics::counter!(metric::OM_DIRECTORY_DELEGATIONS).increment(1);
        true
    }

    pub(super) fn withdraw(&mut self, dir: DirectoryId, offer: u64) {
        if self
            .delegation(dir)
            .is_some_and(|it| it.phase == Phase::Offered(offer))
        {
            self.end(dir);
        }
    }

    /// Delegates a directory that the session is about to create in `parent`, if it holds that.
    pub(super) fn inherit(
        &mut self,
        parent: DirectoryId,
        object: u64,
        session: u64,
        now: Duration,
    ) {
        let dir = DirectoryId::new(parent.bucket, object);
        if !dir.is_all() && self.holds(parent, session) && self.delegation(dir).is_none() {
            self.insert(dir, session, Phase::Held, now);
            metrics::counter!(metric::OM_DIRECTORY_DELEGATIONS).increment(1);
        }
    }

    /// Whether a client other than `session` uses the directory.
    pub(crate) fn is_busy(&self, dir: DirectoryId, session: u64, now: Duration) -> bool {
        self.directories
            .get(&dir)
            .is_some_and(|it| !it.busy_for(session, now).is_zero())
    }

    /// Whether the directory is delegated to the session, even if it is recalled.
    pub(super) fn holds(&self, dir: DirectoryId, session: u64) -> bool {
        let found = self
            .directories
            .get(&dir)
            .and_then(|it| it.delegation.as_ref());
        found.is_some_and(|it| {
            it.session == session && matches!(it.phase, Phase::Held | Phase::Recalled(_))
        })
    }

    /// Counts the changes of a batch. If the session holds all its directories, keeps those delegations from ending until
    /// [`end_batch`](Self::end_batch), and returns true.
    pub(super) fn begin_batch(
        &mut self,
        footprint: &Footprint,
        new_files: Option<&Footprint>,
        session: u64,
        now: Duration,
    ) -> bool {
        let holds_all =
            !footprint.is_empty() && footprint.directories().all(|dir| self.holds(dir, session));
        for (dir, changes) in footprint.changes() {
            if let Some(held) = self.delegation(dir).filter(|it| it.session == session) {
                held.batches += usize::from(holds_all);
                (held.changes, held.used) = (held.changes.saturating_add(changes), now);
                held.new_files = held
                    .new_files
                    .zip(new_files)
                    .map(|(count, more)| count.saturating_add(more.changes_in(dir)));
            }
        }
        if holds_all {
            self.in_flight.entry(session).or_default().count += 1;
        }
        holds_all
    }

    pub(super) fn end_batch(&mut self, footprint: &Footprint, session: u64) {
        let batches = self.in_flight.entry(session).or_default();
        batches.count -= 1;
        let last = if batches.count == 0 {
            self.in_flight.remove(&session)
        } else {
            None
        };
        for dir in footprint
            .directories()
            .chain(last.unwrap_or_default().expired)
        {
            if let Some(delegation) = self.delegation(dir) {
                delegation.batches -= 1;
                if delegation.phase == Phase::Ending {
                    self.end(dir);
                }
            }
        }
    }

    /// Returns the buckets in which the session has delegations.
    pub(crate) fn buckets_of(&self, session: u64) -> Vec<u64> {
        let held = self
            .by_session
            .get(&session)
            .into_iter()
            .flat_map(|it| &it.directories);
        let mut buckets: Vec<_> = held.map(|dir| dir.bucket).collect();
        buckets.dedup();
        buckets
    }

    /// Returns the directories of the bucket that are delegated or offered to other sessions.
    pub(crate) fn foreign_in(
        &self,
        bucket: u64,
        session: u64,
    ) -> impl Iterator<Item = DirectoryId> {
        let below = self.by_bucket.range((bucket, 0, 0)..(bucket, session, 0));
        let above = self
            .by_bucket
            .range((bucket, session, u64::MAX)..=(bucket, u64::MAX, u64::MAX));
        below
            .chain(above)
            .map(|(bucket, _, object)| DirectoryId::new(*bucket, *object))
    }

    pub(super) fn foreign(&self, dir: DirectoryId, session: u64) -> Vec<DirectoryId> {
        if dir.is_all() {
            return self.foreign_in(dir.bucket, session).collect();
        }
        let found = self
            .directories
            .get(&dir)
            .and_then(|it| it.delegation.as_ref());
        Vec::from_iter(found.filter(|it| it.session != session).map(|_| dir))
    }

    fn entry(&mut self, dir: DirectoryId) -> &mut Directory {
        let forgotten = self.forgotten;
        self.directories
            .entry(dir)
            .or_insert_with(|| Directory::new(forgotten))
    }

    fn delegation(&mut self, dir: DirectoryId) -> Option<&mut Delegation> {
        self.directories.get_mut(&dir)?.delegation.as_mut()
    }

    fn insert(&mut self, dir: DirectoryId, session: u64, phase: Phase, now: Duration) {
        self.entry(dir).delegation = Some(Delegation {
            session,
            phase,
            batches: 0,
            changes: 0,
            new_files: Some(0),
            used: now,
            contested: None,
        });
        self.by_bucket.insert((dir.bucket, session, dir.object));
        self.by_session
            .entry(session)
            .or_default()
            .directories
            .insert(dir);
    }

    fn end(&mut self, dir: DirectoryId) {
        if let Some(busy) = self.delegation(dir).filter(|it| it.batches > 0) {
            busy.phase = Phase::Ending;
            return;
        }
        let Some(ended) = self.entry(dir).take_delegation() else {
            return;
        };
        self.events += 1;
        self.entry(dir).ended = self.events;
        self.by_bucket
            .remove(&(dir.bucket, ended.session, dir.object));
        if let Some(holdings) = self.by_session.get_mut(&ended.session) {
            holdings.directories.remove(&dir);
        }
    }

    #[cfg(test)]
    pub(super) fn directory_count(&self) -> usize {
        self.directories.len()
    }
}
