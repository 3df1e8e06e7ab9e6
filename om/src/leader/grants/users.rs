//! The delegation and the recent users of one directory.

use std::time::Duration;

use crate::leader::leases::LEASE_DURATION;

/// How long another client's read keeps a directory from being delegated. A change does so for a lease period.
pub(super) const READ_QUIET: Duration = Duration::from_millis(10);
/// A delegation that another client recalls before this many changes has cost more than it saved.
const USEFUL_CHANGES: u32 = 3;
/// After a delegation that has filled this many new files and removed no name, the next mount may have its turn at once.
/// Lock files and job queues thus stay synchronous: a buffered claim would not bind others during a pause.
const TURN_FILES: u32 = 4;
/// The pause after the second such delegation in a row. It doubles with each further one, so many times.
const BACKOFF: Duration = Duration::from_millis(100);
const MAX_DOUBLINGS: u32 = 5;
/// How long after that pause the series is remembered.
const BACKOFF_MEMORY: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    /// Other sessions still drop their caches. The number identifies the offer.
    Offered(u64),
    Held,
    /// With the sequence number of the recall.
    Recalled(u64),
    /// Ends when its batches are applied.
    Ending,
}

pub(super) struct Delegation {
    pub(super) session: u64,
    pub(super) phase: Phase,
    /// Number of batches that were proposed under it and are not applied yet.
    pub(super) batches: usize,
    pub(super) changes: u32,
    /// `None` once a batch has removed a name.
    pub(super) new_files: Option<u32>,
    /// Time of the grant or of the last batch.
    pub(super) used: Duration,
    /// When another client asked for this very directory.
    pub(super) contested: Option<Duration>,
}

struct User {
    session: u64,
    requests: usize,
    quiet_at: Duration,
}

#[derive(Default)]
pub(super) struct Directory {
    pub(super) delegation: Option<Delegation>,
    /// The table's count of events when the last delegation ended.
    pub(super) ended: u64,
    users: Vec<User>,
    /// Number of useless delegations in a row, and the end of the pause after them.
    useless: u32,
    paused_until: Duration,
}

impl Directory {
    pub(super) fn new(ended: u64) -> Self {
        Self {
            ended,
            ..Self::default()
        }
    }

    pub(super) fn enter(&mut self, session: u64) {
        match self.users.iter_mut().find(|user| user.session == session) {
            Some(user) => user.requests += 1,
            None => self.users.push(User {
                session,
                requests: 1,
                quiet_at: Duration::ZERO,
            }),
        }
    }

    pub(super) fn leave(&mut self, session: u64, changed: bool, now: Duration) {
        let quiet_at = now + if changed { LEASE_DURATION } else { READ_QUIET };
        self.users.retain_mut(|user| {
            if user.session == session {
                debug_assert!(user.requests > 0, "a request leaves a directory twice");
                user.requests = user.requests.saturating_sub(1);
                user.quiet_at = user.quiet_at.max(quiet_at);
            }
            !user.busy_for(now).is_zero()
        });
    }

    /// Returns how long other clients keep the directory from being delegated to `session`, at least.
    pub(super) fn busy_for(&self, session: u64, now: Duration) -> Duration {
        let others = self.users.iter().filter(|user| user.session != session);
        others
            .map(|user| user.busy_for(now))
            .fold(self.paused_until.saturating_sub(now), Duration::max)
    }

    /// Removes the delegation, and learns from its use.
    pub(super) fn take_delegation(&mut self) -> Option<Delegation> {
        let ended = self.delegation.take()?;
        if ended.changes > 0 && ended.new_files.is_none_or(|count| count < TURN_FILES) {
            self.enter(ended.session);
            self.leave(ended.session, true, ended.used);
        }
        if ended.changes >= USEFUL_CHANGES {
            self.useless = 0;
        } else if let Some(at) = ended.contested {
            if at > self.paused_until + BACKOFF_MEMORY {
                self.useless = 0;
            }
            self.paused_until = at + BACKOFF * ((1_u32 << self.useless) / 2);
            self.useless = self.useless.min(MAX_DOUBLINGS) + 1;
        }
        Some(ended)
    }

    pub(super) fn is_unused(&self, now: Duration) -> bool {
        self.delegation.is_none()
            && self.users.iter().all(|user| user.busy_for(now).is_zero())
            && (self.useless == 0 || now > self.paused_until + BACKOFF_MEMORY)
    }
}

impl User {
    fn busy_for(&self, now: Duration) -> Duration {
        let left = self.quiet_at.saturating_sub(now);
        if self.requests > 0 {
            left.max(READ_QUIET)
        } else {
            left
        }
    }
}
