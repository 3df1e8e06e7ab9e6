//! Admission of requests. A request counts as active in its buckets and its footprint until it completes, and proceeds
//! once no other session holds a conflicting delegation.
//!
//! An active request only prevents new delegations. It does not exclude other requests, so the guards cannot deadlock.

use std::ops::Range;
use std::sync::Arc;

use parking_lot::Mutex;

use super::Grants;
use super::footprint::{Footprint, Scope, Use, hull};
use super::table::{Claim, Table, UnsentWrites};
use super::users::Requester;

/// Marks a request as active until dropped.
#[must_use]
pub struct AccessGuard<'a> {
    pub(super) grants: &'a Grants,
    buckets: Vec<u64>,

    session: u64,
    meets_mounts: bool,
    covered: Mutex<Covered>,
}

#[derive(Default)]
struct Covered {
    footprint: Footprint,
    /// The table's count of events at the first recall, and at the last.
    began: u64,
    since: u64,
    is_batch: bool,
    /// Whether the request takes its turn among those for ranges of its file.
    has_ticket: bool,
    /// Whether the request proceeds beside the delegations of others.
    passes: bool,
    /// Set if the reports of stalled files serve the request. Those that the last recall has not waited for.
    unsent: Option<Vec<Arc<UnsentWrites>>>,
}

impl Covered {
    fn requester(&self, session: u64, used: &Use) -> Requester {
        let ticket = if self.has_ticket && used.is_file {
            self.began
        } else {
            0
        };
        Requester { session, ticket }
    }

    /// Whether the last recall has included the bytes of the file.
    fn has_recalled(&self, file: Scope, bytes: &Range<u64>) -> bool {
        let includes = |scope| {
            let used = self.footprint.uses.get(&scope);
            used.is_some_and(|used| bytes.is_empty() || hull(&used.bytes, bytes) == used.bytes)
        };
        self.footprint.shown.get(&file) == Some(bytes)
            || includes(file)
            || includes(Scope::all(file.bucket))
    }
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

    /// Whether a mount uses one of the buckets. If not, [`cover_all`](Self::cover_all) disturbs no client, and is cheaper
    /// than finding the request's footprint.
    pub(crate) fn meets_mounts(&self) -> bool {
        self.meets_mounts
    }

    /// Whether another session has a delegation anywhere in the buckets.
    pub(crate) fn meets_delegations(&self) -> bool {
        let table = self.grants.table.lock();
        let has_any = |bucket: &u64| table.foreign_in(*bucket, self.session).next().is_some();
        self.buckets.iter().any(has_any)
    }

    /// Makes this a request for a range of a file. Must precede the first recall.
    pub(crate) fn take_ticket(&self) {
        self.covered.lock().has_ticket = true;
    }

    /// From now on, the request recalls nothing and waits for no delegation.
    pub(crate) fn pass(&self) {
        self.covered.lock().passes = true;
    }

    pub(crate) fn passes(&self) -> bool {
        self.covered.lock().passes
    }

    /// From now on, the request waits for no stalled file. It must show their [`unsent`](Self::unsent) writes.
    pub(crate) fn accept_unsent(&self) {
        self.covered.lock().unsent = Some(Vec::new());
    }

    /// Returns the writes that the last recall has not waited for.
    pub(crate) fn unsent(&self) -> Vec<Arc<UnsentWrites>> {
        self.covered.lock().unsent.clone().unwrap_or_default()
    }

    /// Takes the `unapplied` writes, which have not met their row. Returns false if the `footprint` shows one of their
    /// files: the request must recall again, and then waits for the next report.
    pub(crate) fn check_unsent(
        &self,
        unapplied: &[Arc<UnsentWrites>],
        footprint: &Footprint,
    ) -> bool {
        let is_shown = |writes: &&Arc<UnsentWrites>| {
            let scope = |bucket: &u64| Scope::new(*bucket, writes.file.object_id);
            (self.buckets.iter().map(scope)).any(|file| footprint.shown.contains_key(&file))
        };
        let outdated = Vec::from_iter(unapplied.iter().filter(is_shown));
        for writes in &outdated {
            self.grants.table.lock().outdate(writes);
        }
        outdated.is_empty()
    }

    /// Adds to the request's footprint. Returns false if the rows that it has read since the last
    /// [`recall`](Self::recall) may lack buffered changes: it must then recall, and start again.
    pub(crate) fn cover(&self, footprint: &Footprint) -> bool {
        let (covered, now) = (&mut *self.covered.lock(), self.grants.clock.monotonic());
        let has_all = |bucket: &u64| covered.footprint.contains(Scope::all(*bucket));
        let since = if self.buckets.iter().all(has_all) {
            u64::MAX
        } else {
            covered.since
        };
        let (mut table, mut is_free) = (self.grants.table.lock(), true);
        let is_inside = |scope: &Scope| self.buckets.contains(&scope.bucket);
        let mut lagging = Footprint::default();
        for (file, bytes) in footprint.shown.iter().filter(|(it, _)| is_inside(it)) {
            if !bytes.is_empty()
                && let Some(holder) = self.grants.holder(self.session)
            {
                // The reply may fill pages. A later grant of these bytes must find the reader.
                table.add_cache(self.session, file.object, holder.cache_state(now).1);
            }
            if covered.has_recalled(*file, bytes) {
                continue;
            }
            let began = if bytes.is_empty() {
                covered.began
            } else {
                u64::MAX
            };
            if table.has_ended(*file, covered.since)
                || !table
                    .in_the_way(*file, self.session, bytes, began)
                    .is_empty()
            {
                match bytes.is_empty() {
                    true => covered.footprint.show(*file, bytes),
                    // Otherwise a busy writer would get the bytes again before each attempt.
                    false => lagging.access(*file, bytes),
                }
                is_free = false;
            }
        }
        for (scope, used) in footprint
            .uses
            .iter()
            .chain(&lagging.uses)
            .filter(|(it, _)| is_inside(it))
        {
            let (id, is_new) = (
                covered.requester(self.session, used),
                !covered.footprint.contains(*scope),
            );
            let known = covered
                .footprint
                .uses
                .entry(*scope)
                .or_insert_with(|| used.clone());
            let bytes = hull(&known.bytes, &used.bytes);
            if is_new || bytes != known.bytes {
                is_free &= table.enter((*scope, &bytes), (id, usize::from(is_new)), since, now);
            }
            *known = Use {
                changes: known.changes.max(used.changes),
                is_file: known.is_file && used.is_file,
                bytes,
            };
        }
        is_free
    }

    /// Makes the request active in all directories of its buckets, and in `bytes` of all files. A
    /// [`recall`](Self::recall) must follow.
    pub(crate) fn cover_all(&self, bytes: &Range<u64>) {
        let mut all = Footprint::default();
        for bucket in &self.buckets {
            all.access(Scope::all(*bucket), bytes);
        }
        self.cover(&all);
    }

    /// Recalls the conflicting delegations of other sessions. Returns the holder and the scope of those that have not
    /// ended yet: the request must wait for [`Grants::changed`], and call this again.
    pub(crate) fn recall(&self) -> Vec<(u64, Scope)> {
        let covered = &mut *self.covered.lock();
        if self.buckets.is_empty() || covered.passes {
            return Vec::new();
        }
        let mut table = self.grants.table.lock();
        covered.since = table.tick();
        if covered.began == 0 {
            covered.began = covered.since;
        }
        let mut found = self.in_the_way(covered, &table);
        if let Some(unsent) = &mut covered.unsent {
            unsent.clear();
            found.retain(|(holder, file)| {
                let writes = table.unsent_writes(*holder, file.object);
                writes.map(|it| unsent.push(it)).is_none()
            });
        }
        if !found.is_empty() {
            table.count_recalls(&found);
            table.recall(&found, &|holder, objects| {
                self.grants.send_recall(holder, objects)
            });
        }
        found
    }

    /// Whether no other session holds a conflicting delegation.
    pub(crate) fn is_clear(&self) -> bool {
        let covered = self.covered.lock();
        self.in_the_way(&covered, &self.grants.table.lock())
            .is_empty()
    }

    fn in_the_way(&self, covered: &Covered, table: &Table) -> Vec<(u64, Scope)> {
        let mut found = Vec::new();
        for bucket in &self.buckets {
            let holders = table.inherited_in(*bucket, self.session);
            found.extend(holders.map(|holder| (holder, Scope::all(*bucket))));
        }
        for (scope, used) in &covered.footprint.uses {
            found.extend(table.in_the_way(*scope, self.session, &used.bytes, u64::MAX));
        }
        for (file, bytes) in &covered.footprint.shown {
            found.extend(table.in_the_way(*file, self.session, bytes, covered.began));
        }
        found.sort_unstable();
        found.dedup();
        found
    }

    /// Counts the changes of a batch. Returns whether all covered directories are delegated to the caller.
    /// `new_files` is `None` if the batch removes a name.
    pub(crate) fn count_batch(&self, new_files: Option<&Footprint>) -> bool {
        let (mut covered, now) = (self.covered.lock(), self.grants.clock.monotonic());
        covered.is_batch = true;
        let mut table = self.grants.table.lock();
        table.count_batch(&covered.footprint, new_files, self.session, now)
    }

    /// Makes the caller a holder of the covered directories, after it has got leases. An offer of a directory thereby
    /// finds the sessions that cache its files.
    pub(crate) fn register_directories(&self) {
        let covered = self.covered.lock();
        let directories = covered.footprint.directories().map(|(dir, _)| dir.object);
        let directories: Vec<_> = directories.filter(|object| *object != 0).collect();
        self.grants
            .lease(self.session, self.grants.read_stamp(), &directories);
    }

    /// Returns the caller's claim of a file in its call `call`.
    pub(super) fn claim(&self, file: Scope, call: u64) -> Claim {
        let covered = self.covered.lock();
        Claim {
            file,
            session: self.session,
            ticket: if covered.has_ticket {
                covered.began
            } else {
                u64::MAX
            },
            call,
        }
    }
}

impl Drop for AccessGuard<'_> {
    fn drop(&mut self) {
        let (grants, now) = (self.grants, self.grants.clock.monotonic());
        let covered = &*self.covered.get_mut();
        if !covered.footprint.uses.is_empty() {
            let mut table = grants.table.lock();
            for (scope, used) in &covered.footprint.uses {
                // Those changes count when the delegation ends.
                let changed =
                    used.changes > 0 && !(covered.is_batch && table.holds(*scope, self.session));
                table.leave(*scope, covered.requester(self.session, used), changed, now);
            }
        }
        grants
            .users
            .leave(&self.buckets, self.session, now, |id| grants.may_cache(id));
    }
}

impl Grants {
    /// Admits a change by `session` to `buckets`, which must be distinct. Waits until no other session caches under the
    /// leases of an earlier leader.
    pub async fn enter(&self, buckets: Vec<u64>, session: u64) -> AccessGuard<'_> {
        if !buckets.is_empty() {
            self.grace.wait_until_over(session, &*self.clock).await;
        }
        self.enter_during_grace(buckets, session).await
    }

    /// Like [`enter`](Self::enter), for a read or for buffered changes, which contradict no such lease.
    pub async fn enter_during_grace(&self, buckets: Vec<u64>, session: u64) -> AccessGuard<'_> {
        let meets_mounts = self
            .users
            .enter(&buckets, session, |id| self.has_renewed(id));

        let guard = AccessGuard {
            grants: self,
            // After a change of leader, a holder may have sent no request for the bucket yet.
            meets_mounts: !buckets.is_empty() && (meets_mounts || self.is_delegated_in(&buckets)),
            buckets,
            session,
            covered: Mutex::default(),
        };
        for bucket in &guard.buckets {
            self.join(*bucket, session).await;
        }
        guard
    }

    fn is_delegated_in(&self, buckets: &[u64]) -> bool {
        let table = self.table.lock();
        buckets.iter().any(|bucket| {
            table.foreign_in(*bucket, 0).next().is_some()
                || table.inherited_in(*bucket, 0).next().is_some()
        })
    }
}
