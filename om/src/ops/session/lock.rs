//! The durable lock table: SetLocks, DelegateLocks, and the end of a session's locks.
//!
//! A mount splits and merges ranges itself and sends all its locks on a file, so both commands are idempotent.

use std::collections::HashSet;

use ozone_common::ids::SessionId;
use ozone_model::LockRules;
use ozone_om_schema::{BucketLocksKey, FileId, FileLocksKey, SessionLockKey, SessionScoped};
use ozone_proto::ids::{BucketId, ObjectId};
use ozone_proto::namespace::{
    DelegateLocksRequest, FileLock, FileLocksRow, InodeRef, LockOutcome, LockResponse,
    LockingSession, QueryLockRequest, SessionRow, SetLocksRequest,
};

use crate::access::rights::{Access, Mounts, Right};
use crate::error::{Result, refuse};
use crate::leader::{Leader, locks};
use crate::ops::operation::{
    LeaderOperation, Operation, Plan, Prepare, RowBound, Serve, Space, Targets, Verb,
    WriteOperation,
};
use crate::state::apply::Apply;
use crate::state::locks::{bucket_locks, conflict, file_locks, reply};
use crate::state::namespace::ROW_VERSION;
use crate::state::target::Target;
use crate::tables;

/// Locks and delegations of one session. While a mount returns a delegation, the table holds old and new locks.
const MAX_PER_SESSION: u64 = 3 * FileLock::MAX_PER_MOUNT as u64;
/// Files and locks that one command visits for an ended session.
const PAGE_FILES: usize = 1000;
const PAGE_LOCKS: usize = 20_000;

/// Returns the file of a lock by its `location`, if the request has the right one.
fn locked_file(location: Option<&InodeRef>, bucket: u64, object: u64) -> Target<'_> {
    let location = location
        .filter(|it| it.object_id == object && it.dir.is_some_and(|dir| dir.bucket_id == bucket));
    location.map_or(Target::ObjectId(object), |it| Target::Inode(Some(it)))
}

impl Operation for SetLocksRequest {
    type Reply = LockResponse;
    const VERB: Verb = Verb {
        needed_by: Mounts::All,
        unblocks_others: true,
        ..Verb::write(
            Access::Right(Right::Lock),
            RowBound::PerItem(0),
            Space::Frees,
        )
    };

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.name(Target::Session(self.session));
        targets.name(Target::ObjectId(self.object_id));
        if self.returns {
            // Others wait for the locks that the delegate has granted, even if it has lost its right since.
        } else if self.locks.is_empty() {
            targets.need(Right::Name, Target::ObjectId(self.bucket_id));
        } else {
            targets.need(Right::Enter, Target::ObjectId(self.bucket_id));
            targets.need(
                Right::Lock,
                locked_file(self.file.as_ref(), self.bucket_id, self.object_id),
            );
        }
    }

    fn plan(&self) -> Plan {
        Plan {
            rows: RowBound::PerItem(self.locks.len()),
            ..Self::VERB.plan()
        }
    }
}

impl WriteOperation for SetLocksRequest {
    fn validate(&self) -> Result<()> {
        // That id stands for the delegation of the whole bucket.
        if ObjectId(self.object_id) == BucketLocksKey::OBJECT {
            return Err(refuse::invalid("a lock needs the id of a file"));
        }
        Ok(())
    }

    async fn prepare(&mut self, ctx: &mut Prepare<'_>) -> Result<()> {
        locks::prepare_set(self, ctx.leader).await
    }

    fn apply(&self, ctx: &mut Apply<'_>) -> Result<Self::Reply> {
        set(self, ctx)
    }

    async fn finish(
        &self,
        _reply: Option<&Self::Reply>,
        _client: &[u8],
        leader: &Leader,
    ) -> Result<()> {
        leader.locks.applied(self);
        Ok(())
    }
}

impl Operation for DelegateLocksRequest {
    type Reply = LockResponse;
    const VERB: Verb = Verb {
        needed_by: Mounts::All,
        ..Verb::write(Access::Right(Right::Own), RowBound::Few, Space::Frees)
    };

    /// Without the right, `apply` answers with a conflict, after which a mount takes its locks at the OM.
    fn targets(&self, targets: &mut Targets<'_>) {
        targets.name(Target::Session(self.session));
        targets.name(Target::ObjectId(self.bucket_id));
        targets.need(Right::Name, Target::ObjectId(self.bucket_id));
    }
}

impl WriteOperation for DelegateLocksRequest {
    /// Only the replay of a stored log delegates a whole bucket. A mount of release 0.6.0 may still return one.
    async fn prepare(&mut self, _: &mut Prepare<'_>) -> Result<()> {
        self.contended = true;
        Ok(())
    }

    fn apply(&self, ctx: &mut Apply<'_>) -> Result<Self::Reply> {
        delegate(self, ctx)
    }

    async fn finish(
        &self,
        _reply: Option<&Self::Reply>,
        _client: &[u8],
        leader: &Leader,
    ) -> Result<()> {
        if !self.acquire {
            leader.locks.wake_all();
        }
        Ok(())
    }
}

impl Operation for QueryLockRequest {
    type Reply = LockResponse;
    const VERB: Verb = Verb {
        needed_by: Mounts::All,
        // A wait must end with its caller, or it would count in deadlock detection.
        is_cancellable: true,
        ..Verb::leader(Access::Right(Right::Lock), RowBound::Limited)
    };

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.name(Target::Session(self.session));
        targets.name(Target::ObjectId(self.object_id));
        targets.need(Right::Enter, Target::ObjectId(self.bucket_id));
        targets.need(
            Right::Lock,
            locked_file(self.file.as_ref(), self.bucket_id, self.object_id),
        );
    }
}

impl LeaderOperation for QueryLockRequest {
    async fn serve(&self, ctx: &Serve<'_>) -> Result<Self::Reply> {
        Box::pin(locks::query(self, ctx.leader)).await
    }
}

/// Applies SetLocks: all locks of the request are stored, or nothing changes. A file is delegated only while no other
/// session holds a lock on it.
pub fn set(request: &SetLocksRequest, apply: &mut Apply<'_>) -> Result<LockResponse> {
    let (session, bucket, file) = (
        request.session,
        BucketId(request.bucket_id),
        ObjectId(request.object_id),
    );
    let row = session_row(apply, session)?;
    if request.locks.iter().any(|lock| lock.start > lock.end) {
        return Err(refuse::invalid("a lock ends before its start"));
    }
    let delegate = bucket_locks(apply, bucket)?.delegate;
    if delegate != 0 && delegate != session && !request.locks.is_empty() {
        return Ok(reply(LockOutcome::Delegated));
    }
    let before = file_locks(apply, bucket, file)?;
    let was_delegate = before.delegate == session;
    if request.returns && !was_delegate {
        return Ok(reply(LockOutcome::Conflict));
    }
    if before.delegate != 0 && !was_delegate {
        // The session has no locks there that it could release.
        return Ok(reply(match request.locks.is_empty() {
            true => LockOutcome::Granted,
            false => LockOutcome::Delegated,
        }));
    }
    let (old, mut locks): (Vec<_>, Vec<_>) = before
        .locks
        .into_iter()
        .partition(|lock| lock.session == session);
    if locks.len() + request.locks.len() > FileLock::MAX_PER_FILE {
        return Ok(reply(LockOutcome::TooMany));
    }
    let new = request
        .locks
        .iter()
        .map(|lock| FileLock { session, ..*lock });
    let granted: HashSet<_> = old.iter().collect();
    for lock in new.clone().filter(|lock| !granted.contains(lock)) {
        if let Some(held) = locks.iter().find(|held| held.conflicts_with(&lock)) {
            return Ok(conflict(*held));
        }
    }
    // Only a request with locks has proved its right.
    let is_free = locks.is_empty() && !request.locks.is_empty() && !request.contended;
    let delegated = request.delegate && !request.returns && (was_delegate || is_free);
    let removed = old.len() + usize::from(was_delegate);
    let added = new.len() + usize::from(delegated);
    if !account(apply, row, removed, added) {
        return Ok(reply(LockOutcome::TooMany));
    }
    locks.extend(new);
    let delegate = if delegated { session } else { 0 };
    store_file(apply, FileId::new(bucket, file), locks, delegate);
    if (removed > 0) != (added > 0) {
        index(apply, session, bucket, file, added > 0)?;
    }
    Ok(LockResponse {
        delegated,
        ..reply(LockOutcome::Granted)
    })
}

/// Applies DelegateLocks. A bucket is delegated only while no other session holds a lock in it.
pub fn delegate(request: &DelegateLocksRequest, apply: &mut Apply<'_>) -> Result<LockResponse> {
    let (session, hold) = (request.session, request.acquire);
    let row = session_row(apply, session)?;
    let bucket = bucket_locks(apply, BucketId(request.bucket_id))?;
    if (bucket.delegate == session) == hold {
        return Ok(reply(LockOutcome::Granted));
    }
    if hold && (request.contended || bucket.sessions.iter().any(|s| s.session != session)) {
        return Ok(reply(LockOutcome::Conflict));
    }
    if let Some(principal) = apply.command.principal.as_ref().filter(|_| hold)
        && !principal.controls(apply, request.bucket_id)?
    {
        return Ok(reply(LockOutcome::Conflict));
    }
    if !account(apply, row, usize::from(!hold), usize::from(hold)) {
        return Ok(reply(LockOutcome::TooMany));
    }
    index(
        apply,
        session,
        BucketId(request.bucket_id),
        BucketLocksKey::OBJECT,
        hold,
    )?;
    Ok(reply(LockOutcome::Granted))
}

/// Removes one page of the locks and delegations of an ended session.
pub fn end_session(apply: &mut Apply<'_>, session: u64) -> Result<()> {
    let mut visited = 0;
    let held = SessionLockKey::of_session(SessionId(session));
    for key in tables::SESSION_LOCK.scan_keys(apply, &held, PAGE_FILES)? {
        let (bucket, file) = (key.file.bucket, key.file.object);
        if file != BucketLocksKey::OBJECT {
            // A file with a delegate is in the index of no other session.
            let mut locks = file_locks(apply, bucket, file)?.locks;
            visited += locks.len();
            locks.retain(|lock| lock.session != session);
            store_file(apply, key.file, locks, 0);
        }
        index(apply, session, bucket, file, false)?;
        if visited >= PAGE_LOCKS {
            break;
        }
    }
    Ok(())
}

fn session_row(apply: &Apply<'_>, session: u64) -> Result<SessionRow> {
    let row = tables::SESSION.get(apply, &SessionId(session))?;
    row.ok_or_else(|| refuse::session(session))
}

/// Updates the session's number of locks. Returns false, and changes nothing, above the limit.
fn account(apply: &mut Apply<'_>, mut row: SessionRow, removed: usize, added: usize) -> bool {
    row.locks = apply.adjust("lock count", row.locks, -(removed as i64)) + added as u64;
    let fits = row.locks <= MAX_PER_SESSION;
    if fits {
        apply.put(tables::SESSION, &SessionId(row.id), &row);
    }
    fits
}

fn store_file(apply: &mut Apply<'_>, file: FileId, locks: Vec<FileLock>, delegate: u64) {
    let (key, version) = (FileLocksKey::new(file), ROW_VERSION);
    match locks.is_empty() && delegate == 0 {
        true => apply.delete(tables::LOCK, &key),
        false => apply.put(
            tables::LOCK,
            &key,
            &FileLocksRow {
                version,
                locks,
                delegate,
            },
        ),
    }
}

/// Records that a session begins or ceases to hold locks or a delegation of a file, or the delegation of a bucket.
fn index(
    apply: &mut Apply<'_>,
    session: u64,
    bucket: BucketId,
    file: ObjectId,
    holds: bool,
) -> Result<()> {
    let held = SessionLockKey::new(SessionId(session), FileId::new(bucket, file));
    let mut row = bucket_locks(apply, bucket)?;
    row.version = ROW_VERSION;
    if file == BucketLocksKey::OBJECT {
        row.delegate = if holds { session } else { 0 };
    }
    let at = row.sessions.iter().position(|s| s.session == session);
    let before = at.map_or(0, |at| row.sessions.swap_remove(at).rows);
    let rows = if holds {
        apply.put(tables::SESSION_LOCK, &held, &());
        before + 1
    } else {
        apply.delete(tables::SESSION_LOCK, &held);
        apply.adjust("count of locked files", before, -1)
    };
    if rows > 0 {
        row.sessions.push(LockingSession { session, rows });
    }
    debug_assert!(
        apply.is_trial()
            || row.delegate == 0
            || row.sessions.iter().map(|s| s.session).eq([row.delegate]),
        "the delegate is not the only session with locks in bucket {bucket}: {row:?}"
    );
    let key = BucketLocksKey(bucket);
    if row.sessions.is_empty() {
        apply.delete(tables::BUCKET_LOCK, &key);
    } else {
        apply.put(tables::BUCKET_LOCK, &key, &row);
    }
    Ok(())
}
