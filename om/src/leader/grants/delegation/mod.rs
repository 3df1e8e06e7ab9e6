//! Grants delegations. This module has those of directories (docs/design/caching.md).
//!
//! Example: mount A asks for the directory `out` before its first create there. The leader offers it, and mount B drops
//! its lease on `out`. A then creates 100 files in memory. When B lists `out`, the leader holds that request until A
//! has sent the 100 creates and returned the delegation.
//!
//! Such a delegation covers the directory's entries, its own row, and the rows of the files on which its holder has a
//! lease. No other session has a lease on any of them.

mod files;
mod turns;

use std::time::Duration;

use futures::future::join_all;
use ozone_model::grants::NO_BYTES;
use ozone_proto::namespace::{Change, UpdateSessionRequest};

pub(crate) use self::files::Grantor;
pub(super) use self::turns::Turns;
use super::Grants;
use super::footprint::{Footprint, Scope};
use super::users::READ_QUIET;
use crate::error::Result;

/// How long a request for a delegation waits for readers to leave, and its polling interval.
const READER_WAIT: Duration = Duration::from_millis(30);
const READER_POLL: Duration = Duration::from_millis(3);
/// How long an offer waits for other sessions to drop their caches.
const OFFER_TIMEOUT: Duration = Duration::from_millis(500);
/// Most leases that an offer takes from one session. Its queue of notices must not overflow, which would reset its cache.
const MAX_REVOKED: usize = super::lease_holder::MAX_PENDING / 2;
/// The pause after a refusal whose cause has no known end.
pub(crate) const RETRY_DELAY: Duration = Duration::from_millis(100);

/// A delegation that is about to be granted. Any request of another client for the directory cancels it.
#[must_use]
pub(crate) struct Offer<'a> {
    grants: &'a Grants,
    dir: Scope,
    session: u64,
    number: u64,
    /// The other sessions that may cache the directory or its files.
    rivals: Vec<u64>,
}

/// How a session has answered the offer of a directory that it may cache.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Answer {
    /// It has dropped its leases, and has reported the files that it has opened under them.
    Accepted,
    /// Its kernel still has valid names of the directory, or it caches too many of the files.
    Declined,
    /// Its lease has expired. It keeps its grants, because it may have files open of which the OM does not know.
    None,
}

impl Offer<'_> {
    /// Whether the grant takes leases from other sessions.
    pub(crate) fn has_rivals(&self) -> bool {
        !self.rivals.is_empty()
    }

    /// Takes the other sessions' leases on the directory and its `files`. Returns whether the directory is
    /// delegated now. A session stays a holder of the files for which `is_open` is true.
    pub(crate) async fn confirm(self, files: &[u64], is_open: impl Fn(u64, u64) -> bool) -> bool {
        let grants = self.grants;
        let dropped = join_all(
            self.rivals
                .iter()
                .map(|rival| self.invalidate(*rival, files)),
        );
        let answers = tokio::select! {
            biased;
            answers = dropped => answers,
            () = grants.clock.sleep(OFFER_TIMEOUT) => return false,
        };
        if answers.contains(&Answer::Declined) {
            return false;
        }
        // The lock keeps the rivals from getting new leases before they are unregistered.
        let mut table = grants.table.lock();
        if !table.confirm(self.dir, self.session, self.number) {
            return false;
        }
        let rivals = self.rivals.iter().zip(answers);
        for (rival, _) in rivals.filter(|(_, answer)| *answer == Answer::Accepted) {
            let files = files.iter().copied();
            for object in files
                .filter(|file| !is_open(*rival, *file))
                .chain([self.dir.object])
            {
                table.forget(*rival, object, u64::MAX);
            }
        }
        true
    }

    async fn invalidate(&self, session: u64, files: &[u64]) -> Answer {
        let grants = self.grants;
        let Some(holder) = grants.holder(session) else {
            return Answer::None;
        };
        let answer = |number| match holder.has_revoked(number) {
            _ if holder.has_declined(number) => Answer::Declined,
            true => Answer::Accepted,
            false => Answer::None,
        };
        let is_cached = |file: &u64| grants.table.lock().has_grant(session, *file);
        let revocation = |object_id| Change {
            object_id,
            revoke: true,
            all_names: object_id == self.dir.object,
            offered: object_id == self.dir.object,
            ..Default::default()
        };
        let objects = files
            .iter()
            .copied()
            .filter(is_cached)
            .chain([self.dir.object]);
        let revocations = Vec::from_iter(objects.map(revocation));
        if revocations.len() > MAX_REVOKED {
            return Answer::Declined;
        }
        let revoked = grants.revoke_from(session, revocations);
        revoked.await.map_or(Answer::None, answer)
    }
}

impl Drop for Offer<'_> {
    fn drop(&mut self) {
        self.grants
            .table
            .lock()
            .withdraw(self.dir, self.session, self.number);
    }
}

impl Grants {
    /// Begins to delegate a directory. Returns `None` if the session has the delegation already, or as an error the time
    /// after which it may ask again.
    pub(crate) async fn offer(
        &self,
        dir: Scope,
        session: u64,
    ) -> std::result::Result<Option<Offer<'_>>, Duration> {
        let deadline = self.clock.monotonic() + READER_WAIT;
        loop {
            match self.try_offer(dir, session) {
                Err(busy) if busy <= READ_QUIET && self.clock.monotonic() < deadline => {}
                outcome => return outcome.map_err(|busy| busy.max(RETRY_DELAY)),
            }
            self.clock.sleep(READER_POLL).await;
        }
    }

    fn try_offer(
        &self,
        dir: Scope,
        session: u64,
    ) -> std::result::Result<Option<Offer<'_>>, Duration> {
        let now = self.clock.monotonic();
        let has_lease = self.holder(session).is_some_and(|it| it.cache_state(now).0);
        if dir.is_all() || !has_lease || !self.grace.is_over(session, now) {
            return Err(RETRY_DELAY);
        }
        let number = self.table.lock().offer(dir, session, now)?;
        let is_rival = |id: &u64| *id != session && self.may_cache(*id);
        Ok(number.map(|number| Offer {
            grants: self,
            dir,
            session,
            number,
            rivals: self.holders(dir.object).filter(is_rival).collect(),
        }))
    }

    /// Whether a client other than `session` holds or uses the directory.
    pub(crate) fn is_taken(&self, dir: Scope, session: u64) -> bool {
        let table = self.table.lock();
        dir.is_all()
            || !table
                .in_the_way(dir, session, &NO_BYTES, u64::MAX)
                .is_empty()
            || table.inherited_in(dir.bucket, session).next().is_some()
            || !table
                .busy_for(dir, session, self.clock.monotonic())
                .is_zero()
    }

    /// Delegates the directories that a batch creates in delegated ones. Each is given by its parent and its id.
    pub(crate) fn inherit_delegations(&self, session: u64, created: &[(Scope, u64)]) {
        let (mut table, now) = (self.table.lock(), self.clock.monotonic());
        for (parent, object) in created {
            table.inherit(*parent, *object, session, now);
        }
    }

    /// Ends the delegation of a directory that its holder has removed.
    pub(crate) fn end_delegation(&self, dir: u64) {
        self.table.lock().end_delegation(dir);
        self.changed.notify_waiters();
    }

    /// Returns those of the `candidates` that are delegated to the session.
    pub(crate) fn delegated_among(&self, candidates: &Footprint, session: u64) -> Footprint {
        let table = self.table.lock();
        candidates
            .directories()
            .map(|(dir, _)| dir)
            .filter(|dir| table.holds(*dir, session))
            .collect()
    }

    /// Keeps the session's delegations of `objects` from counting as idle.
    pub(crate) fn note_use(&self, session: u64, objects: &[u64]) {
        let (mut table, now) = (self.table.lock(), self.clock.monotonic());
        objects
            .iter()
            .for_each(|object| table.note_use(session, *object, now));
    }

    /// Makes sure that the next leader knows of the session's delegations in the bucket. Must precede each grant.
    pub(crate) async fn record<F: Future<Output = Result<()>>>(
        &self,
        session: u64,
        bucket: u64,
        propose: impl FnOnce(UpdateSessionRequest) -> F,
    ) -> Result<()> {
        if !self.has_renewed(session)
            || !self
                .table
                .lock()
                .lacks_bucket(session, bucket, self.clock.monotonic())
        {
            return Ok(());
        }
        let _adding = self.recording.read().await;
        let command = self.table.lock().addition(session, bucket);
        if let Some(command) = command {
            Box::pin(propose(command)).await?;
        }
        self.table
            .lock()
            .add_bucket(session, bucket, self.clock.monotonic());
        Ok(())
    }

    /// Removes the buckets without delegations from the rows of the sessions.
    pub(crate) async fn clear_records<F: Future<Output = Result<()>>>(
        &self,
        propose: impl Fn(UpdateSessionRequest) -> F,
    ) -> Result<()> {
        let _removing = self.recording.write().await;
        let commands = self
            .table
            .lock()
            .remove_idle_buckets(self.clock.monotonic());
        join_all(commands.into_iter().map(propose))
            .await
            .into_iter()
            .collect()
    }
}

#[cfg(test)]
mod tests;
