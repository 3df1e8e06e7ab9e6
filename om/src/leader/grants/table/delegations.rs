//! When the table grants a delegation, and when it recalls one unasked.

use std::ops::Range;
use std::time::Duration;

use ozone_model::RangeSet;
use ozone_model::grants::{ALL_BYTES, Caps, Intent};
use ozone_model::prefixes::is_directory_id;
use ozone_telemetry::metric;

use super::{Delegation, Grant, Phase, SendRecall, Table};
use crate::leader::grants::footprint::{Footprint, Scope};
use crate::leader::grants::users::{Benefit, READ_QUIET, Requester};
use crate::leader::grants::{LEASE_DURATION, POLL_TIMEOUT};

/// Pacing: a delegation without a change for this long is recalled.
pub(crate) const IDLE_TIME: Duration = Duration::from_secs(5);
/// Beyond this many directories of one session, those used least recently are recalled.
pub(crate) const MAX_DIRECTORIES: usize = 4096;
/// A session with this many delegations is refused further ones.
pub(super) const MAX_DELEGATIONS: usize = 100_000;
/// A delegation with this many separate ranges is recalled before it gets another.
const MAX_RANGES: usize = 16_384;

/// A request for the delegation of a file.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Claim {
    pub(crate) file: Scope,
    pub(crate) session: u64,
    /// As in [`Requester`].
    pub(crate) ticket: u64,
    /// The id of the session's call.
    pub(crate) call: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RangeRefusal {
    /// The session must return its delegation of the file first.
    Recalled,
    /// Another client's request for the file is ahead.
    Busy,
    /// Waiting would not help.
    Taken,
}

impl Table {
    /// Offers the directory to the session. Returns the number of the offer, `None` if the session has the delegation
    /// already, or as an error the time before which another attempt is useless.
    pub(crate) fn offer(
        &mut self,
        dir: Scope,
        session: u64,
        now: Duration,
    ) -> Result<Option<u64>, Duration> {
        if self.phase_of(dir, session) == Some(Phase::Held) {
            self.note_use(session, dir.object, now);
            return Ok(None);
        }
        if self
            .writers_of(dir.object)
            .any(|it| it.delegation.is_some())
        {
            return Err(READ_QUIET);
        }
        let busy = self.busy_for(dir, session, now);
        if !busy.is_zero() {
            return Err(busy);
        }
        if !self.has_room(dir.bucket, session) {
            return Err(POLL_TIMEOUT);
        }
        let number = self.tick();
        if let Some(offered) = self.delegate(session, dir, Caps::BUFFER_NAMES, now) {
            offered.phase = Phase::Offered(number);
        }
        Ok(Some(number))
    }

    /// Turns an offer into a delegation. Returns false if it was cancelled.
    pub(crate) fn confirm(&mut self, dir: Scope, session: u64, offer: u64) -> bool {
        let found = self.delegation(session, dir.object);
        let Some(offered) = found.filter(|it| it.phase == Phase::Offered(offer)) else {
            return false;
        };
        offered.phase = Phase::Held;
        metrics::counter!(metric::OM_DIRECTORY_DELEGATIONS).increment(1);
        true
    }

    pub(crate) fn withdraw(&mut self, dir: Scope, session: u64, offer: u64) {
        if self.phase_of(dir, session) == Some(Phase::Offered(offer)) {
            self.end(session, dir.object);
        }
    }

    /// Delegates a directory that the session is about to create in `parent`, if it holds that.
    pub(crate) fn inherit(&mut self, parent: Scope, object: u64, session: u64, now: Duration) {
        let dir = Scope::new(parent.bucket, object);
        // The client chooses the id, and could name an existing inode. Others may still be registered for an earlier
        // directory with the same prefix, of which they cache nothing.
        let is_new = self.of(object).all(|it| {
            (it.session == session || is_directory_id(object)) && it.delegation.is_none()
        });
        if is_new && !dir.is_all() && self.holds(parent, session) {
            self.delegate(session, dir, Caps::BUFFER_NAMES, now);
            metrics::counter!(metric::OM_DIRECTORY_DELEGATIONS).increment(1);
        }
    }

    /// Returns how long other clients keep the directory from being delegated to `session`, at least.
    pub(crate) fn busy_for(&self, dir: Scope, session: u64, now: Duration) -> Duration {
        let scopes = [dir, Scope::all(dir.bucket)];
        let users = scopes.iter().filter_map(|scope| self.users.get(scope));
        users
            .map(|it| it.busy_for(session, now))
            .max()
            .unwrap_or_default()
    }

    /// Whether the directory is delegated to the session, even if it is recalled.
    pub(crate) fn holds(&self, dir: Scope, session: u64) -> bool {
        matches!(
            self.phase_of(dir, session),
            Some(Phase::Held | Phase::Recalled(_))
        )
    }

    /// Counts the changes of a batch, and returns whether the session holds all its directories. `new_files` is `None` if
    /// the batch removes a name.
    pub(crate) fn count_batch(
        &mut self,
        footprint: &Footprint,
        new_files: Option<&Footprint>,
        session: u64,
        now: Duration,
    ) -> bool {
        let mut holds_all = footprint.directories().next().is_some();
        for (dir, changes) in footprint.directories() {
            holds_all &= self.holds(dir, session);
            if let Some(Delegation { benefit, used, .. }) = self.delegation(session, dir.object) {
                let more = new_files.map_or(0, |files| files.changes_in(dir));
                (benefit.changes, *used) = (benefit.changes.saturating_add(changes), now);
                benefit.new_files = benefit.new_files.saturating_add(more);
                benefit.has_removed |= new_files.is_none();
            }
        }
        holds_all
    }

    pub(crate) fn note_use(&mut self, session: u64, object: u64, now: Duration) {
        if let Some(delegation) = self.delegation(session, object) {
            delegation.used = now;
        }
    }

    /// The session counts as a writer again with its next delegation.
    pub(crate) fn forget_writer(&mut self, session: u64) {
        for object in Vec::from_iter(self.objects_of(session)) {
            self.remove(session, object, Caps::WRITER);
        }
    }

    pub(crate) fn add_writer(&mut self, session: u64, object: u64) {
        self.add(session, object, Caps::WRITER);
    }

    /// Records the session's last close of a file, in its call `call`. A late copy of that call ends no newer delegation.
    pub(crate) fn release(&mut self, session: u64, object: u64, call: u64) {
        let Some(grant) = self.grant(session, object) else {
            return;
        };
        let is_newer = grant.delegation.as_ref().is_some_and(|it| it.call > call);
        if !is_newer && !grant.caps.contains(Caps::BUFFER_NAMES) {
            self.remove(session, object, Caps::WRITER);
            self.end(session, object);
        }
    }

    /// Delegates all bytes of a file, and with `has_row` its row, if no other client caches or uses it.
    pub(crate) fn delegate_unshared(&mut self, claim: Claim, has_row: bool, now: Duration) -> Caps {
        let (file, session) = (claim.file, claim.session);
        if !self.is_unshared(claim) {
            return Caps::empty();
        }
        let mut caps = Caps::BUFFER_DATA;
        caps.set(
            Caps::BUFFER_ATTRS,
            has_row && self.busy_for(file, session, now).is_zero(),
        );
        self.delegate_bytes(claim, caps, ALL_BYTES, now);
        caps
    }

    /// Delegates only the row of a file, if no other client caches or uses it. Such delegations come in pages,
    /// so they leave half of the session's room to the others.
    pub(crate) fn delegate_row(&mut self, claim: Claim, now: Duration) -> bool {
        let (file, session) = (claim.file, claim.session);
        let held = self.sessions.get(&session).map(|it| it.delegated.len());
        if held.is_none_or(|count| count >= MAX_DELEGATIONS / 2)
            || !self.is_unshared(claim)
            || !self.busy_for(file, session, now).is_zero()
        {
            return false;
        }
        let found = self.delegate(session, file, Caps::BUFFER_ATTRS, now);
        found
            .map(|it| (it.call, it.used) = (it.call.max(claim.call), now))
            .is_some()
    }

    fn is_unshared(&mut self, claim: Claim) -> bool {
        let (object, session) = (claim.file.object, claim.session);
        let wanted = Intent::Change(ALL_BYTES);
        let is_harmless = |it: &Grant| it.session == session || it.conflicts(&wanted).is_empty();
        let is_alone = self.of(object).all(is_harmless);
        is_alone
            && !self.has_other_writer(object, session)
            && self.check_range(claim, &ALL_BYTES).is_ok()
    }

    /// Delegates a file in which the session has buffered writes already, under a delegation that is about to end.
    pub(crate) fn take_over_file(&mut self, claim: Claim, now: Duration) -> bool {
        let is_recorded = self.is_recorded(claim.file.bucket, claim.session);
        let found =
            is_recorded.then(|| self.delegate_bytes(claim, Caps::BUFFER_DATA, ALL_BYTES, now));
        found.flatten().map(|it| it.began = 0).is_some()
    }

    /// Delegates `bytes` of a file of `size` bytes, or more, and returns the range. [`Self::replied`] must follow.
    ///
    /// The only writer gets all bytes from the end on if it extends the file, so that readers of the rest recall nothing.
    pub(crate) fn delegate_range(
        &mut self,
        claim: Claim,
        bytes: &Range<u64>,
        size: u64,
        now: Duration,
    ) -> Result<Range<u64>, RangeRefusal> {
        self.check_range(claim, bytes)?;
        let more = if bytes.start >= size {
            size..u64::MAX
        } else {
            ALL_BYTES
        };
        let is_alone = !self.has_other_writer(claim.file.object, claim.session);
        let granted = match is_alone && self.check_range(claim, &more).is_ok() {
            true => more,
            false => bytes.clone(),
        };
        let found = self.delegate_bytes(claim, Caps::BUFFER_DATA, granted.clone(), now);
        found.ok_or(RangeRefusal::Taken)?.replies += 1;
        Ok(granted)
    }

    /// Permits recalls again after [`Self::delegate_range`].
    pub(crate) fn replied(&mut self, claim: Claim) {
        if let Some(delegation) = self.delegation(claim.session, claim.file.object) {
            delegation.replies = delegation.replies.saturating_sub(1);
        }
    }

    pub(crate) fn has_other_writer(&self, object: u64, session: u64) -> bool {
        self.foreign(object, session).contains(Caps::WRITER)
    }

    /// Recalls the session's delegations that are idle or have too many ranges, and its oldest directories beyond the
    /// limit. Unless it `may_keep` directories, recalls them all.
    pub(crate) fn trim(
        &mut self,
        session: u64,
        may_keep: bool,
        now: Duration,
        send: SendRecall<'_>,
    ) {
        let Some(holdings) = self
            .sessions
            .get_mut(&session)
            .filter(|it| it.next_trim <= now)
        else {
            return;
        };
        holdings.next_trim = now + POLL_TIMEOUT;
        let is_in_the_way = std::mem::take(&mut holdings.is_in_the_way);
        let (mut due, mut directories) = (Vec::new(), Vec::new());
        for scope in self.delegated_to(session) {
            let grant = self.grants.get(&(scope.object, session));
            let Some(held) = grant
                .and_then(|it| it.delegation.as_ref())
                .filter(|it| it.phase == Phase::Held)
            else {
                continue;
            };
            let is_directory = grant.is_some_and(|it| it.caps.contains(Caps::BUFFER_NAMES));
            let idle_time = if is_directory && is_in_the_way {
                LEASE_DURATION
            } else {
                IDLE_TIME
            };
            if held.used + idle_time <= now || held.bytes.iter().len() >= MAX_RANGES {
                due.push((session, scope));
            } else if is_directory {
                directories.push((held.used, scope));
            }
        }
        directories.sort_unstable();
        directories.truncate(
            directories
                .len()
                .saturating_sub(usize::from(may_keep) * MAX_DIRECTORIES),
        );
        due.extend(directories.into_iter().map(|(_, dir)| (session, dir)));
        self.recall(&due, send);
    }

    pub(crate) fn delegated_to(&self, session: u64) -> impl Iterator<Item = Scope> {
        let holdings = self.sessions.get(&session).into_iter();
        holdings.flat_map(|it| &it.delegated).copied()
    }

    fn check_range(&mut self, claim: Claim, bytes: &Range<u64>) -> Result<(), RangeRefusal> {
        let Claim {
            file,
            session,
            ticket,
            ..
        } = claim;
        let own = self.delegation(session, file.object);
        if own.is_some_and(|it| it.phase != Phase::Held || it.bytes.iter().len() >= MAX_RANGES) {
            return Err(RangeRefusal::Recalled);
        }
        let is_behind = |scope: Scope| {
            let users = self.users.get(&scope);
            users.is_some_and(|it| it.precede(Requester { session, ticket }, bytes))
        };
        if !self.has_room(file.bucket, session)
            || !self.in_the_way(file, session, bytes, u64::MAX).is_empty()
            || is_behind(Scope::all(file.bucket))
        {
            return Err(RangeRefusal::Taken);
        }
        match is_behind(file) {
            true => Err(RangeRefusal::Busy),
            false => Ok(()),
        }
    }

    /// Whether the session may get a further delegation in the bucket.
    fn has_room(&self, bucket: u64, session: u64) -> bool {
        self.is_recorded(bucket, session)
            && self.inherited_in(bucket, session).next().is_none()
            && self
                .sessions
                .get(&session)
                .is_some_and(|it| it.delegated.len() < MAX_DELEGATIONS)
    }

    fn delegate_bytes(
        &mut self,
        claim: Claim,
        caps: Caps,
        bytes: Range<u64>,
        now: Duration,
    ) -> Option<&mut Delegation> {
        let delegation = self.delegate(claim.session, claim.file, caps | Caps::WRITER, now)?;
        delegation.bytes.insert(bytes);
        delegation.stall = None;
        (delegation.call, delegation.used) = (delegation.call.max(claim.call), now);
        Some(delegation)
    }

    /// Adds capabilities to the session's delegation of the scope, or begins one.
    fn delegate(
        &mut self,
        session: u64,
        scope: Scope,
        caps: Caps,
        now: Duration,
    ) -> Option<&mut Delegation> {
        if self
            .delegation(session, scope.object)
            .is_some_and(|it| it.bucket != scope.bucket)
        {
            return None;
        }
        self.sessions.get_mut(&session)?.delegated.insert(scope);
        self.by_bucket.insert((scope.bucket, session, scope.object));
        let began = self.tick();
        let new = || Delegation {
            bucket: scope.bucket,
            phase: Phase::Held,
            bytes: RangeSet::default(),
            began,
            call: 0,
            replies: 0,
            used: now,
            benefit: Benefit::default(),
            stall: None,
        };
        let grant = self.add(session, scope.object, caps)?;
        Some(grant.delegation.get_or_insert_with(|| Box::new(new())))
    }
}
