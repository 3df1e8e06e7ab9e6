//! Changes in flight, and the leases that they exclude.
//!
//! A change in a shared bucket holds a [`Revocation`]: the holders have invalidated their caches, and get no new lease
//! on the same objects until it is applied. A change in a bucket that no other client uses holds an [`UnsharedChange`], which
//! costs no message. The next client that enters the bucket waits for it instead.

use std::collections::{BTreeMap, HashMap};

use dashmap::DashMap;
use futures::future::join_all;
use ozone_model::prefixes::NEW_RIGHTS;
use ozone_proto::namespace::Change;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::Grants;
use super::table::Returned;

/// The client that requests a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Author {
    /// Its session, 0 for none.
    pub session: u64,
    /// Whether its cache shows the old state until the reply arrives.
    pub caches_old_state: bool,
}

impl Author {
    /// The session that keeps its leases, 0 for none.
    fn exempt(self) -> u64 {
        match self.caches_old_state {
            true => 0,
            false => self.session,
        }
    }
}

#[derive(Default)]
pub(super) struct InFlight {
    /// By object id, the exempt session of each revocation.
    revoked: DashMap<u64, Vec<u64>>,
    /// By bucket.
    unshared: Mutex<HashMap<u64, UnsharedChanges>>,
    applied: Notify,
    /// By bucket id, modulo the length.
    retries: [tokio::sync::Mutex<()>; 31],
}

/// Changes of one bucket that were proposed without a revocation.
#[derive(Default)]
struct UnsharedChanges {
    /// The authors of the changes that are not applied yet.
    authors: Vec<Author>,
    /// The session that may still be waiting for a reply, and so show the old state.
    stale_author: Option<u64>,
}

impl UnsharedChanges {
    fn is_empty(&self) -> bool {
        self.authors.is_empty() && self.stale_author.is_none()
    }
}

impl InFlight {
    /// Whether `session` may get a lease on the object.
    pub(super) fn allows(&self, object: u64, session: u64) -> bool {
        let exempt = self.revoked.get(&object);
        exempt.is_none_or(|exempt| exempt.iter().all(|id| *id == session))
    }

    pub(super) fn session_closed(&self, session: u64) {
        self.unshared.lock().retain(|_, bucket| {
            bucket.stale_author.take_if(|id| *id == session);
            !bucket.is_empty()
        });
    }

    fn update(&self, bucket: u64, change: impl FnOnce(&mut UnsharedChanges)) {
        let mut unshared = self.unshared.lock();
        let entry = unshared.entry(bucket).or_default();
        change(entry);
        if entry.is_empty() {
            unshared.remove(&bucket);
        }
    }
}

/// Excludes leases on some objects until it is dropped.
#[must_use]
pub struct Revocation<'a> {
    grants: &'a Grants,
    objects: Vec<u64>,
    exempt: u64,
}

impl Drop for Revocation<'_> {
    fn drop(&mut self) {
        // Counted first: a reader that no longer finds the revocation finds the count.
        self.grants.count(self.objects.iter().copied(), self.exempt);
        let revoked = &self.grants.in_flight.revoked;
        for object in &self.objects {
            revoked.remove_if_mut(object, |_, exempt| {
                remove_one(exempt, &self.exempt);
                exempt.is_empty()
            });
        }
    }
}

/// Registers a change that needs no revocation, until dropped.
#[must_use]
pub struct UnsharedChange<'a> {
    grants: &'a Grants,
    buckets: Vec<u64>,
    author: Author,
}

impl UnsharedChange<'_> {
    /// Records the effects of the change.
    pub fn applied(self, changes: &[Change]) {
        let (grants, session) = (self.grants, self.author.session);
        grants.count(changes.iter().map(|change| change.object_id), session);
        if self.author.caches_old_state && !changes.is_empty() {
            for id in &self.buckets {
                grants
                    .in_flight
                    .update(*id, |b| b.stale_author = Some(session));
            }
        }
    }
}

impl Drop for UnsharedChange<'_> {
    fn drop(&mut self) {
        let in_flight = &self.grants.in_flight;
        for id in &self.buckets {
            in_flight.update(*id, |b| remove_one(&mut b.authors, &self.author));
        }
        in_flight.applied.notify_waiters();
    }
}

fn remove_one<T: PartialEq>(list: &mut Vec<T>, item: &T) {
    let at = list.iter().position(|other| other == item);
    debug_assert!(at.is_some(), "each guard has one entry");
    if let Some(at) = at {
        list.swap_remove(at);
    }
}

impl Grants {
    /// Revokes the leases that `changes` contradict. Returns when each holder has acknowledged or its lease has expired.
    pub async fn revoke(&self, changes: &[Change], author: Author) -> Revocation<'_> {
        let exempt = author.exempt();
        let objects: Vec<u64> = changes.iter().map(|change| change.object_id).collect();
        for object in &objects {
            let revoked = self.in_flight.revoked.entry(*object);
            revoked.or_default().push(exempt);
        }
        let revocation = Revocation {
            grants: self,
            objects,
            exempt,
        };
        let mut notices: BTreeMap<u64, Vec<Change>> = BTreeMap::new();
        for change in changes {
            for session in self
                .table
                .lock()
                .caching(change.object_id)
                .filter(|id| *id != exempt)
            {
                notices.entry(session).or_default().push(Change {
                    revoke: true,
                    own: session == author.session,
                    ..change.clone()
                });
            }
        }
        let notices = notices.into_iter();
        let revoke = async |(session, changes)| match session != author.session
            && self.is_resting(session)
        {
            true => self.take_from_resting(session, changes).await,
            false => drop(self.revoke_from(session, changes).await),
        };
        join_all(notices.map(revoke)).await;
        revocation
    }

    /// Ends a resting session's leases on the changed objects, which it would return too late.
    ///
    /// Suppose that 10,000 mounts have once listed a directory, in which a job now creates files. Each gets one notice for
    /// all names, and no further ones. It applies that notice before it trusts its cache again.
    async fn take_from_resting(&self, session: u64, changes: Vec<Change>) {
        let mut objects = BTreeMap::<u64, (Change, bool)>::new();
        // That notice concerns all directories of an object store, and a mount knows it by its name.
        let (mut notices, changes): (Vec<_>, Vec<_>) =
            changes.into_iter().partition(|it| it.name == NEW_RIGHTS);
        for change in changes {
            let (whole, has_names) = objects.entry(change.object_id).or_default();
            *has_names |= !change.name.is_empty();
            whole.content |= change.content;
            (whole.object_id, whole.revoke, whole.all_names) = (change.object_id, true, true);
        }
        notices.extend(objects.values().map(|(whole, _)| whole.clone()));
        let Some(number) = self.revoke_from(session, notices).await else {
            return;
        };
        let mut table = self.table.lock();
        for (object, (_, has_names)) in objects {
            match has_names {
                true => table.take_back(session, object, number, Returned::Directory),
                false => table.cache_dropped(session, object, number),
            }
        }
    }

    /// Sends revocations to one session, and waits like [`Self::revoke`]. Returns the number of the last one.
    pub(super) async fn revoke_from(&self, session: u64, changes: Vec<Change>) -> Option<u64> {
        let holder = self.holder(session)?;
        let number = holder.push(changes);
        holder.wait_revoked(number, &*self.clock).await;
        Some(number)
    }

    /// Serializes a bucket's commands whose prediction was wrong, so that they do not defeat one another again.
    pub async fn retry_turn(&self, bucket: u64) -> tokio::sync::MutexGuard<'_, ()> {
        let retries = &self.in_flight.retries;
        let stripe = usize::try_from(bucket % retries.len() as u64).unwrap_or_default();
        retries[stripe].lock().await
    }

    /// Begins a change that needs no revocation. `None` if another client uses one of the buckets.
    pub fn begin_unshared(
        &self,
        buckets: Vec<u64>,
        mut author: Author,
    ) -> Option<UnsharedChange<'_>> {
        author.caches_old_state &= self.may_cache(author.session);
        // Registered first: a client that the check misses finds the entry.
        for id in &buckets {
            self.in_flight.update(*id, |b| b.authors.push(author));
        }
        let unshared = UnsharedChange {
            grants: self,
            buckets,
            author,
        };
        let now = self.clock.monotonic();
        let matters = |user, active| {
            user != author.session && (self.may_cache(user) || (active && author.caches_old_state))
        };
        let shared = |id: &u64| self.users.any_user(*id, now, matters);
        (!unshared.buckets.iter().any(shared)).then_some(unshared)
    }

    /// Whether the session uses its cache, or will do so again after the notices that it has missed.
    pub(super) fn may_cache(&self, session: u64) -> bool {
        let holder = self.holder(session);
        holder.is_some_and(|holder| !holder.is_lost(self.clock.monotonic()))
    }

    /// Waits until other clients' unshared changes in the bucket are applied, and their authors no longer show the old
    /// state. `session` is already registered in the bucket, so no further such change begins.
    pub(super) async fn join(&self, bucket: u64, session: u64) {
        let stale_author = loop {
            let applied = self.in_flight.applied.notified();
            let matters = |author: &Author| {
                author.session != session && (author.caches_old_state || self.may_cache(session))
            };
            match self.in_flight.unshared.lock().get(&bucket) {
                None => return,
                Some(found) if found.authors.iter().any(matters) => {}
                Some(found) => break found.stale_author,
            }
            applied.await;
        };
        let Some(author) = stale_author.filter(|id| *id != session) else {
            return;
        };
        let joined = Change {
            object_id: bucket,
            revoke: true,
            joined: true,
            ..Default::default()
        };
        self.revoke_from(author, vec![joined]).await;
        self.in_flight.update(bucket, |b| b.stale_author = None);
    }
}

#[cfg(test)]
mod tests;
