//! The leader's soft state about file locks: waiting requests, their order, and recalls of delegations.
//!
//! Example: mount A holds the lock delegation of `db`, and has locked it in memory. Mount B asks for the same lock. The
//! leader recalls the delegation, and A writes its lock to the durable table. B waits here until A unlocks, and then
//! goes before other sessions.
//!
//! Mutual exclusion depends on the durable table alone ([`crate::ops::session::lock`]). A mount repeats a waiting
//! request every [`POLL_TIMEOUT`], so a new leader needs nothing from the old one.

mod deadlock;
mod expiring;

use std::time::Duration;

use ozone_model::LockRules;
use ozone_proto::ids::{BucketId, ObjectId};
use ozone_proto::namespace::{
    DelegatedLocks, FileLock, LockOutcome, LockQuery, LockResponse, QueryLockRequest, Recall,
    SetLocksRequest,
};
use tokio::sync::Notify;

use self::deadlock::Waiters;
use self::expiring::Expiring;
use crate::error::{Result, refuse};
use crate::leader::Leader;
use crate::leader::waits::Wait;
use crate::state::locks::{bucket_locks, conflict, file_locks, reply};
use crate::store::layout_version::Feature;

/// Longest time that a query waits.
const POLL_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a woken waiter has precedence over other sessions.
const PRECEDENCE: Duration = Duration::from_millis(50);
/// How long a test waits for the release that may follow a close.
const CLOSE_GRACE: Duration = Duration::from_millis(250);
/// How long a lock request keeps its file from being delegated to another session.
const CONTENTION_WINDOW: Duration = Duration::from_secs(10);
/// Deadline: how long a test waits for the eviction of a holder.
const EVICTION_WAIT: Duration = Duration::from_secs(3);
const STRIPES: u64 = 256;

pub struct Locks {
    /// By file id modulo [`STRIPES`]: signals a change of locks.
    changed: Vec<Notify>,
    waiters: Waiters,
    /// By file: the session whose waiter was woken first.
    woken: Expiring<u64>,
    /// Files of which a descriptor with locks was just closed.
    closing: Expiring<()>,
    /// By file: the session of the last request.
    last_user: Expiring<u64>,
    /// Files that must not be delegated.
    contended: Expiring<()>,
}

impl Default for Locks {
    fn default() -> Self {
        Self {
            changed: (0..STRIPES).map(|_| Notify::new()).collect(),
            waiters: Waiters::default(),
            woken: Expiring::new(PRECEDENCE),
            closing: Expiring::new(CLOSE_GRACE),
            last_user: Expiring::new(CONTENTION_WINDOW),
            contended: Expiring::new(CONTENTION_WINDOW),
        }
    }
}

impl Locks {
    /// Wakes the waiters of a file after the request was applied.
    pub fn applied(&self, request: &SetLocksRequest) {
        self.woken.remove(request.object_id, request.session);
        self.stripe(request.object_id).notify_waiters();
    }

    /// Wakes all waiters, after the end of a session or a delegation.
    pub fn wake_all(&self) {
        self.changed.iter().for_each(Notify::notify_waiters);
    }

    fn stripe(&self, file: u64) -> &Notify {
        &self.changed[usize::try_from(file % STRIPES).unwrap_or(0)]
    }

    fn note_use(&self, file: u64, session: u64, now: Duration) {
        let last = self.last_user.get(file, now);
        if last.is_some_and(|(last, _)| last != session) {
            self.contended.insert(file, (), now);
        }
        self.last_user.insert(file, session, now);
    }
}

/// Decides whether the file may be delegated, and lets a woken waiter go first. Otherwise a process that unlocks and
/// locks in a loop would starve other mounts.
pub(crate) async fn prepare_set(request: &mut SetLocksRequest, leader: &Leader) -> Result<()> {
    let (locks, now) = (&leader.locks, leader.now());
    // A return needs no right, so only this keeps strangers from filling the log.
    if request.returns && leader.open_files.keep_alive(request.session, now).is_none() {
        return Err(refuse::session(request.session));
    }
    locks.note_use(request.object_id, request.session, now);
    request.contended = locks.contended.get(request.object_id, now).is_some();
    if !leader.common_layout().has(Feature::FileLockDelegations) {
        (request.delegate, request.returns) = (false, false);
    }
    let changed = locks.stripe(request.object_id).notified();
    if let Some((first, until)) = locks.woken.get(request.object_id, now)
        && first != request.session
    {
        tokio::select! {
            () = changed => {}
            () = leader.clock.sleep(until.saturating_sub(now)) => {}
        }
    }
    Ok(())
}

/// Answers QueryLock within [`POLL_TIMEOUT`]. Fails if the session has ended.
pub(crate) async fn query(request: &QueryLockRequest, leader: &Leader) -> Result<LockResponse> {
    let (locks, now, file) = (&leader.locks, leader.now(), request.object_id);
    if leader.open_files.keep_alive(request.session, now).is_none() {
        return Err(refuse::session(request.session));
    }
    locks.note_use(file, request.session, now);
    match request.query() {
        LockQuery::Closing => {
            locks.closing.insert(file, (), now);
            Ok(reply(LockOutcome::Granted))
        }
        LockQuery::Test => {
            let until = locks.closing.get(file, now).map_or(now, |((), end)| end);
            wait_until_free(request, until, leader).await
        }
        LockQuery::Wait => {
            locks.contended.insert(file, (), now);
            let response = tokio::select! {
                biased;
                response = wait_until_free(request, now + POLL_TIMEOUT, leader) => response?,
                found = locks.waiters.detect(request, leader) => found.map(|()| reply(LockOutcome::Deadlock))?,
            };
            let now = leader.now();
            if response.outcome() == LockOutcome::Granted {
                leader.waits.end(file, request.session);
                if locks.woken.get(file, now).is_none() {
                    locks.woken.insert(file, request.session, now);
                }
            }
            Ok(response)
        }
    }
}

/// Waits for conflicting locks until `until`, and for the return of a delegation for [`POLL_TIMEOUT`].
async fn wait_until_free(
    request: &QueryLockRequest,
    until: Duration,
    leader: &Leader,
) -> Result<LockResponse> {
    let (began, mut recalled) = (leader.now(), None);
    // A mount tests its own locks itself. It waits for them here only for the sake of deadlock detection.
    let counts = |session| request.query() == LockQuery::Wait || session != request.session;
    let note_wait = |holder, pid| {
        let wait = Wait {
            file: request.object_id,
            waiter: request.session,
            holder,
            lock_pid: Some(pid),
        };
        leader.waits.note(wait, leader.now());
    };
    loop {
        let changed = leader.locks.stripe(request.object_id).notified();
        let (response, until) = match blockers(request.clone(), leader).await? {
            Blockers::Delegate(session, locks) if counts(session) => {
                if recalled.replace((session, locks)) == Some((session, locks)) {
                    note_wait(session, 0);
                } else if locks.is_some() {
                    let recall = Recall {
                        locks,
                        ..Default::default()
                    };
                    leader.grants.recall_logged(session, recall);
                }
                leader.note_rival(session);
                (reply(LockOutcome::Delegated), began + POLL_TIMEOUT)
            }
            Blockers::Delegate(..) => return Ok(reply(LockOutcome::Granted)),
            Blockers::Locks(mut held) => {
                held.retain(|lock| counts(lock.session));
                let Some(lock) = held.first().copied() else {
                    return Ok(reply(LockOutcome::Granted));
                };
                if request.query() == LockQuery::Wait {
                    note_wait(lock.session, lock.pid);
                }
                // A program that does not wait gets the lock of a dead mount with its first attempt.
                held.retain(|lock| !leader.note_rival(lock.session));
                (
                    conflict(lock),
                    if held.is_empty() {
                        began + EVICTION_WAIT
                    } else {
                        until
                    },
                )
            }
        };
        let left = until.saturating_sub(leader.now());
        if left.is_zero() {
            return Ok(response);
        }
        tokio::select! {
            () = changed => {}
            () = leader.clock.sleep(left) => {}
        }
    }
}

enum Blockers {
    /// Only this session knows the locks of the file or, without one, of the whole bucket. The latter is left from release
    /// 0.5.0, and ends with its session.
    Delegate(u64, Option<DelegatedLocks>),
    /// The conflicting locks.
    Locks(Vec<FileLock>),
}

fn wanted(request: &QueryLockRequest) -> FileLock {
    FileLock {
        session: request.session,
        ..request.lock.unwrap_or_default()
    }
}

async fn blockers(request: QueryLockRequest, leader: &Leader) -> Result<Blockers> {
    let wanted = wanted(&request);
    let (bucket_id, object_id) = (request.bucket_id, request.object_id);
    let found = leader.read_cached(move |rows| {
        let delegate = bucket_locks(rows, BucketId(bucket_id))?.delegate;
        if delegate != 0 {
            return Ok(Blockers::Delegate(delegate, None));
        }
        let mut row = file_locks(rows, BucketId(bucket_id), ObjectId(object_id))?;
        row.locks.retain(|lock| lock.conflicts_with(&wanted));
        Ok(match row.delegate {
            0 => Blockers::Locks(row.locks),
            session => Blockers::Delegate(
                session,
                Some(DelegatedLocks {
                    bucket_id,
                    object_id,
                }),
            ),
        })
    });
    found.await
}
