//! The active requests and the recent users of one scope. They decide whether a delegation is possible, and worth its cost.

use std::ops::Range;
use std::time::Duration;

use super::LEASE_DURATION;
use super::footprint::hull;

/// Pacing: how long another client's read keeps a directory from being delegated. A change does so for a lease period.
pub(super) const READ_QUIET: Duration = Duration::from_millis(10);
/// A delegation that another client recalls before this many changes has cost more than it saved.
const USEFUL_CHANGES: u32 = 3;
/// After a delegation that has filled this many new files and removed no name, the next mount may have its turn at once.
/// Lock files and job queues thus stay synchronous, which is faster than a recall for each claim.
const TURN_FILES: u32 = 4;
/// Pacing: the pause after the second such delegation in a row. It doubles with each further one, so many times.
const BACKOFF: Duration = Duration::from_millis(100);
const MAX_DOUBLINGS: u32 = 5;
/// Pacing: how long after that pause the series is remembered.
const BACKOFF_MEMORY: Duration = Duration::from_secs(10);

/// The use that the holder has made of a directory delegation.
#[derive(Default)]
pub(super) struct Benefit {
    pub(super) changes: u32,
    pub(super) new_files: u32,
    pub(super) has_removed: bool,
    /// When another client asked for this very directory.
    pub(super) contested: Option<Duration>,
}

/// The sender of a request. Requests for ranges of a file have tickets in the order of their arrival, all others 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Requester {
    pub(super) session: u64,
    pub(super) ticket: u64,
}

struct User {
    id: Requester,
    requests: usize,
    /// Includes the bytes of the active requests.
    bytes: Range<u64>,
    quiet_at: Duration,
}

#[derive(Default)]
pub(super) struct Users {
    /// The table's count of events when the last delegation ended.
    pub(super) ended: u64,
    users: Vec<User>,
    /// Number of useless delegations in a row, and the end of the pause after them.
    useless: u32,
    paused_until: Duration,
}

impl Users {
    pub(super) fn new(ended: u64) -> Self {
        Self {
            ended,
            ..Self::default()
        }
    }

    /// Adds `requests`, which is 0 for an active one that needs further bytes.
    pub(super) fn enter(&mut self, id: Requester, requests: usize, bytes: &Range<u64>) {
        match self.users.iter_mut().find(|user| user.id == id) {
            Some(user) if user.requests > 0 => {
                (user.requests, user.bytes) = (user.requests + requests, hull(&user.bytes, bytes));
            }
            Some(user) => (user.requests, user.bytes) = (requests, bytes.clone()),
            None => self.users.push(User {
                id,
                requests,
                bytes: bytes.clone(),
                quiet_at: Duration::ZERO,
            }),
        }
    }

    pub(super) fn leave(&mut self, id: Requester, changed: bool, now: Duration) {
        let quiet_at = now + if changed { LEASE_DURATION } else { READ_QUIET };
        self.users.retain_mut(|user| {
            if user.id == id {
                debug_assert!(user.requests > 0, "a request leaves a scope twice");
                user.requests = user.requests.saturating_sub(1);
                user.quiet_at = user.quiet_at.max(quiet_at);
            }
            !user.busy_for(now).is_zero()
        });
    }

    /// Returns how long other clients keep the directory from being delegated to `session`, at least.
    pub(super) fn busy_for(&self, session: u64, now: Duration) -> Duration {
        let others = self.users.iter().filter(|user| user.id.session != session);
        others
            .map(|user| user.busy_for(now))
            .fold(self.paused_until.saturating_sub(now), Duration::max)
    }

    /// Whether an active request of another client, with an earlier ticket, uses one of the bytes.
    pub(super) fn precede(&self, id: Requester, bytes: &Range<u64>) -> bool {
        self.users.iter().any(|user| {
            let overlaps = user.bytes.start.max(bytes.start) < user.bytes.end.min(bytes.end);
            user.requests > 0
                && user.id.session != id.session
                && user.id.ticket < id.ticket
                && overlaps
        })
    }

    /// Learns from an ended delegation of the directory, which `session` has last used at the time `used`.
    pub(super) fn learn(&mut self, session: u64, benefit: &Benefit, used: Duration) {
        if benefit.changes > 0 && (benefit.has_removed || benefit.new_files < TURN_FILES) {
            let id = Requester { session, ticket: 0 };
            self.enter(id, 1, &Range::default());
            self.leave(id, true, used);
        }
        if benefit.changes >= USEFUL_CHANGES {
            self.useless = 0;
        } else if let Some(at) = benefit.contested {
            if at > self.paused_until + BACKOFF_MEMORY {
                self.useless = 0;
            }
            self.paused_until = at + BACKOFF * ((1_u32 << self.useless) / 2);
            self.useless = self.useless.min(MAX_DOUBLINGS) + 1;
        }
    }

    pub(super) fn is_unused(&self, now: Duration) -> bool {
        self.users.iter().all(|user| user.busy_for(now).is_zero())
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
