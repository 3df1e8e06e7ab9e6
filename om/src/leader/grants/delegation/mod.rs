//! Directory delegations: the right of one mount to buffer changes in one directory (docs/adr/0028).
//!
//! A delegation covers the directory's entries, its own row, and the rows of its files. No other session has a lease on
//! those, and other clients' requests wait until the holder has sent its changes or its lease has expired.

mod directory;
mod table;
mod turns;

use std::time::Duration;

use futures::future::join_all;
use ozone_proto::namespace::Change;

use self::directory::READ_QUIET;
use self::table::MAX_DELEGATIONS;
pub(super) use self::table::Table;
pub(super) use self::turns::Turns;
use super::Leases;
use super::footprint::{DirectoryId, Footprint};

/// How long a request for a delegation waits for readers to leave, and its polling interval.
const READER_WAIT: Duration = Duration::from_millis(30);
const READER_POLL: Duration = Duration::from_millis(3);
/// How long an offer waits for other sessions to drop their caches.
const OFFER_TIMEOUT: Duration = Duration::from_millis(500);
/// The pause after a refusal whose cause has no known end.
pub(crate) const RETRY_DELAY: Duration = Duration::from_millis(100);

/// A delegation that is about to be granted. Any request of another client for the directory cancels it.
#[must_use]
pub(crate) struct Offer<'a> {
    leases: &'a Leases,
    dir: DirectoryId,
    number: u64,
    /// The other sessions that may cache the directory or its files.
    rivals: Vec<u64>,
}

impl Offer<'_> {
    /// Whether the grant takes leases from other sessions.
    pub(crate) fn has_rivals(&self) -> bool {
        !self.rivals.is_empty()
    }

    /// Takes the other sessions' leases on the directory and its `files`, or without that list all their leases. Returns
    /// whether the directory is delegated now. A session stays a holder of the files for which `is_open` is true.
    pub(crate) async fn confirm(
        self,
        files: Option<&[u64]>,
        is_open: impl Fn(u64, u64) -> bool,
    ) -> bool {
        let leases = self.leases;
        let dropped = join_all(
            self.rivals
                .iter()
                .map(|rival| self.invalidate(*rival, files)),
        );
        tokio::select! {
            biased;
            _ = dropped => {}
            () = leases.clock.sleep(OFFER_TIMEOUT) => return false,
        }
        // The lock keeps the rivals from getting new leases before they are unregistered.
        let mut table = leases.delegations.lock();
        if !table.confirm(self.dir, self.number) {
            return false;
        }
        for rival in &self.rivals {
            let files = files.unwrap_or_default().iter().copied();
            let closed = files.filter(|file| !is_open(*rival, *file));
            leases.unregister_from(*rival, closed.chain([self.dir.object]));
        }
        true
    }

    async fn invalidate(&self, session: u64, files: Option<&[u64]>) {
        let leases = self.leases;
        let Some(holder) = leases.holder(session) else {
            return;
        };
        let number = match files {
            Some(files) => holder.push(self.notices(session, files)),
            None => holder.invalidate_all(),
        };
        holder.wait_acked(number, &*leases.clock).await;
        holder.wait_returned(number, &*leases.clock).await;
    }

    fn notices(&self, session: u64, files: &[u64]) -> Vec<Change> {
        let is_cached = |file: &u64| self.leases.holders(*file).any(|id| id == session);
        let inodes = files
            .iter()
            .copied()
            .filter(is_cached)
            .chain([self.dir.object]);
        let invalidation = |object_id| Change {
            object_id,
            ..Default::default()
        };
        let names = Change {
            all_names: true,
            ..recall_of(self.dir)
        };
        inodes.map(invalidation).chain([names]).collect()
    }
}

impl Drop for Offer<'_> {
    fn drop(&mut self) {
        self.leases
            .delegations
            .lock()
            .withdraw(self.dir, self.number);
    }
}

/// A batch that contradicts no lease. Its delegations last until this is dropped, even if their holder's lease does not.
#[must_use]
pub(crate) struct DelegatedBatch<'a> {
    leases: &'a Leases,
    session: u64,
    footprint: Footprint,
}

impl Drop for DelegatedBatch<'_> {
    fn drop(&mut self) {
        self.leases
            .delegations
            .lock()
            .end_batch(&self.footprint, self.session);
        self.leases.batch_applied.notify_waiters();
    }
}

impl Leases {
    /// Begins to delegate a directory. Returns `None` if the session has the delegation already, or as an error the time
    /// after which it may ask again.
    pub(crate) async fn offer(
        &self,
        dir: DirectoryId,
        session: u64,
    ) -> Result<Option<Offer<'_>>, Duration> {
        let deadline = self.clock.monotonic() + READER_WAIT;
        loop {
            match self.try_offer(dir, session) {
                Err(busy) if busy <= READ_QUIET && self.clock.monotonic() < deadline => {}
                outcome => return outcome.map_err(|busy| busy.max(RETRY_DELAY)),
            }
            self.clock.sleep(READER_POLL).await;
        }
    }

    fn try_offer(&self, dir: DirectoryId, session: u64) -> Result<Option<Offer<'_>>, Duration> {
        let now = self.clock.monotonic();
        // Locked first: if the lease ends after the check, its end finds the offer.
        let mut table = self.delegations.lock();
        let has_lease = self
            .holder(session)
            .is_some_and(|it| it.cache_epoch(now).is_some());
        if dir.is_all() || !has_lease || !self.grace.is_over(session, now) {
            return Err(RETRY_DELAY);
        }
        let number = table.offer(dir, session, now)?;
        drop(table);
        let is_rival = |id: &u64| *id != session && self.may_cache(*id);
        Ok(number.map(|number| Offer {
            leases: self,
            dir,
            number,
            rivals: self.holders(dir.object).filter(is_rival).collect(),
        }))
    }

    /// Whether a client other than `session` holds or uses the directory.
    pub(crate) fn is_taken(&self, dir: DirectoryId, session: u64) -> bool {
        let table = self.delegations.lock();
        dir.is_all()
            || !table.foreign(dir, session).is_empty()
            || table.is_busy(dir, session, self.clock.monotonic())
    }

    /// Delegates the directories that a batch creates in delegated ones. Each is given by its parent and its id.
    pub(crate) fn inherit_delegations(&self, session: u64, created: &[(DirectoryId, u64)]) {
        let (mut table, now) = (self.delegations.lock(), self.clock.monotonic());
        for (parent, object) in created {
            // The client chooses the id, and could name an existing directory.
            if self.holders(*object).all(|holder| holder == session) {
                table.inherit(*parent, *object, session, now);
            }
        }
    }

    /// Returns those of the `candidates` that are delegated to the session.
    pub(crate) fn delegated_among(&self, candidates: &Footprint, session: u64) -> Footprint {
        let table = self.delegations.lock();
        candidates
            .directories()
            .filter(|dir| table.holds(*dir, session))
            .collect()
    }

    pub(super) fn begin_batch(
        &self,
        footprint: Footprint,
        new_files: Option<&Footprint>,
        session: u64,
    ) -> Option<DelegatedBatch<'_>> {
        let now = self.clock.monotonic();
        if !self
            .delegations
            .lock()
            .begin_batch(&footprint, new_files, session, now)
        {
            return None;
        }
        Some(DelegatedBatch {
            leases: self,
            session,
            footprint,
        })
    }

    /// Records that the session has carried out the recalls of directories up to the sequence number `last`.
    pub(crate) fn directories_returned(&self, session: u64, last: u64) {
        if let Some(holder) = self.holder(session) {
            let last = holder.own_number(last);
            self.delegations.lock().returned(session, last);
            holder.acknowledge_returns(last);
        }
    }

    /// Recalls the delegations that the session need not keep, or unless it `may_keep` any, all of them. Does not wait.
    pub(super) fn trim_delegations(&self, session: u64, may_keep: bool, now: Duration) {
        let keep = if may_keep { MAX_DELEGATIONS } else { 0 };
        let send = |holder, directories: &[DirectoryId]| self.send_recall(holder, directories);
        self.delegations.lock().trim(session, keep, now, &send);
    }

    pub(super) fn send_recall(&self, session: u64, directories: &[DirectoryId]) -> Option<u64> {
        let recalls = directories.iter().copied().map(recall_of);
        Some(self.holder(session)?.push(recalls.collect()))
    }
}

fn recall_of(dir: DirectoryId) -> Change {
    Change {
        object_id: dir.object,
        recall: true,
        directory: true,
        ..Default::default()
    }
}

#[cfg(test)]
mod tests;
