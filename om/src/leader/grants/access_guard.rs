//! Admission of requests. A request counts as active in its buckets and directories until it completes, and waits until
//! no other session holds a delegation of those directories.
//!
//! An active request only prevents new delegations. It does not exclude other requests, so the guards cannot deadlock.

use std::collections::BTreeMap;

use futures::future::join_all;
use ozone_proto::ids::BucketId;
use parking_lot::Mutex;

use super::Leases;
use super::directory_delegation::DelegatedBatch;
use super::footprint::{DirectoryId, Footprint};

/// Marks a request as active until dropped.
#[must_use]
pub struct AccessGuard<'a> {
    leases: &'a Leases,
    buckets: Vec<u64>,
    /// Those of `buckets` that have directories.
    trees: Vec<u64>,
    session: u64,
    meets_mounts: bool,
    covered: Mutex<Covered>,
}

#[derive(Default)]
struct Covered {
    footprint: Footprint,
    /// The table's count of events at the end of the last recall.
    since: u64,
    is_batch: bool,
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

    /// Whether a mount uses one of the buckets. If not, [`cover_all`](Self::cover_all) disturbs no client, and is cheaper
    /// than finding the request's directories.
    pub(crate) fn meets_mounts(&self) -> bool {
        self.meets_mounts
    }

    /// Whether another session has a delegation anywhere in the buckets.
    pub(crate) fn meets_delegations(&self) -> bool {
        let table = self.leases.delegations.lock();
        let has_any = |bucket: &u64| table.foreign_in(*bucket, self.session).next().is_some();
        self.trees.iter().any(has_any)
    }

    /// Makes the request active in further directories. Returns false if the rows that it has read since the last
    /// [`recall`](Self::recall) may lack buffered changes: it must then recall, and start again.
    pub(crate) fn cover(&self, footprint: &Footprint) -> bool {
        let mut covered = self.covered.lock();
        let has_all = |bucket: &u64| covered.footprint.contains(DirectoryId::all(*bucket));
        let since = if self.trees.iter().all(has_all) {
            u64::MAX
        } else {
            covered.since
        };
        let new = covered.footprint.merge(footprint, &self.trees);
        if new.is_empty() {
            return true;
        }
        let now = self.leases.clock.monotonic();
        let (mut table, mut is_free) = (self.leases.delegations.lock(), true);
        for dir in new {
            is_free &= table.enter(dir, self.session, since, now);
        }
        is_free
    }

    /// Whether the request is active in all directories of the bucket.
    pub(crate) fn covers_all(&self, bucket: u64) -> bool {
        self.covered
            .lock()
            .footprint
            .contains(DirectoryId::all(bucket))
    }

    /// Makes the request active in all directories of its buckets. A [`recall`](Self::recall) must follow.
    pub(crate) fn cover_all(&self) {
        self.cover(&self.trees.iter().copied().map(DirectoryId::all).collect());
    }

    /// Recalls other sessions' delegations of the covered directories, and waits until they have ended.
    pub(crate) async fn recall(&self) {
        if self.trees.is_empty() {
            return;
        }
        loop {
            let batch_applied = self.leases.batch_applied.notified();
            match self.send_recalls() {
                None => return,
                Some(awaited) if awaited.is_empty() => batch_applied.await,
                Some(awaited) => {
                    join_all(
                        awaited
                            .into_iter()
                            .map(|(holder, last)| self.wait_returned(holder, last)),
                    )
                    .await;
                }
            }
        }
    }

    fn send_recalls(&self) -> Option<BTreeMap<u64, u64>> {
        let mut covered = self.covered.lock();
        let mut table = self.leases.delegations.lock();
        let send =
            |holder, directories: &[DirectoryId]| self.leases.send_recall(holder, directories);
        let awaited = table.recall(&covered.footprint, self.session, &send);
        covered.since = table.events();
        awaited
    }

    async fn wait_returned(&self, session: u64, last: u64) {
        if let Some(holder) = self.leases.holder(session) {
            holder.wait_returned(last, &*self.leases.clock).await;
        }
        let mut table = self.leases.delegations.lock();
        if self
            .leases
            .holder(session)
            .is_some_and(|it| it.has_returned(last))
        {
            table.returned(session, last);
        } else {
            // One buffered change may rely on several delegations, so they expire together.
            table.expire(session, last);
        }
    }

    /// Counts the changes of a batch. Returns `None` unless all covered directories are delegated to the caller.
    /// `new_files` is `None` if the batch removes a name.
    pub(crate) fn begin_batch(&self, new_files: Option<&Footprint>) -> Option<DelegatedBatch<'_>> {
        let mut covered = self.covered.lock();
        covered.is_batch = true;
        self.leases
            .begin_batch(covered.footprint.clone(), new_files, self.session)
    }

    /// Makes the caller a holder of the covered directories, after it has got leases. An offer of a directory thereby
    /// finds the sessions that cache its files.
    pub(crate) fn register_directories(&self) {
        if let Some(holder) = self.leases.holder(self.session) {
            let covered = self.covered.lock();
            let is_new =
                |dir: &DirectoryId| !dir.is_all() && self.leases.register(self.session, dir.object);
            holder.count(covered.footprint.directories().filter(is_new).count());
        }
    }
}

impl Drop for AccessGuard<'_> {
    fn drop(&mut self) {
        let (leases, now) = (self.leases, self.leases.clock.monotonic());
        let Covered {
            footprint,
            is_batch,
            ..
        } = &*self.covered.get_mut();
        if !footprint.is_empty() {
            leases
                .delegations
                .lock()
                .leave(footprint, self.session, *is_batch, now);
        }
        leases
            .users
            .leave(&self.buckets, self.session, now, |id| leases.may_cache(id));
    }
}

impl Leases {
    /// Admits a request of `session` to `buckets`, which must be distinct. Waits until no other session holds a
    /// delegation from an earlier leader.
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
        let meets_mounts = self
            .users
            .enter(&buckets, session, |id| self.sessions.contains_key(&id));
        let mut trees = buckets.clone();
        trees.retain(|bucket| !BucketId(*bucket).is_object_store());
        let guard = AccessGuard {
            leases: self,
            meets_mounts: meets_mounts && !trees.is_empty(),
            buckets,
            trees,
            session,
            covered: Mutex::default(),
        };
        for bucket in &guard.buckets {
            self.join(*bucket, session).await;
        }
        guard
    }
}
