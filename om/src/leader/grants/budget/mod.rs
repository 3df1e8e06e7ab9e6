//! The return of leases, and the one budget for the grants of all sessions (docs/design/caching.md).
//!
//! While the table has room, a session may hold any part of it. Beyond three quarters of the budget, the largest holders are
//! asked for their oldest leases. Beyond the budget, they must reset their caches.
//!
//! The shares are max-min fair. With room for 100, sessions with 10, 30 and 90 grants get a share of 60: only the last is affected.

use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use ozone_proto::namespace::RenewLeasesRequest;

use super::table::{Age, Returned};
use super::{Grants, PAGE};

/// The part of the OM's memory for grants, and the bytes of one grant with its index.
const MEMORY_SHARE: u64 = 16;
const GRANT_BYTES: u64 = 160;
/// Maximum number of grants of one session. It bounds the time for which a reset holds the table.
const MAX_GRANTS: usize = 500_000;
/// Most leases that one reply asks for.
const MAX_WANTED: usize = 50_000;
/// Pacing: a mount returns a lease within this time, because its kernel must let it expire first.
const ASK_PAUSE: Duration = Duration::from_secs(2);

/// The number of grants for which the leader has room.
#[derive(Debug)]
pub(super) struct Budget {
    room: usize,
    /// The number of grants beyond which a session is asked to return some.
    target: AtomicUsize,
    /// The number of grants beyond which a session must reset its cache.
    limit: AtomicUsize,
}

impl Default for Budget {
    fn default() -> Self {
        Self::new(MAX_GRANTS)
    }
}

impl Budget {
    fn new(room: usize) -> Self {
        let budget = Self {
            room,
            target: AtomicUsize::default(),
            limit: AtomicUsize::default(),
        };
        budget.divide(Vec::new());
        budget
    }

    pub(super) fn limit(&self) -> usize {
        self.limit.load(Relaxed)
    }

    /// Computes the shares of sessions with these numbers of grants.
    fn divide(&self, mut counts: Vec<usize>) {
        counts.sort_unstable();
        for (share, quarters) in [(&self.target, 3), (&self.limit, 4)] {
            let [all, one] = [self.room, MAX_GRANTS].map(|it| it / 4 * quarters);
            share.store(fair_share(&counts, all).min(one), Relaxed);
        }
    }
}

/// Returns the highest limit under which the ascending `counts` add up to at most `room`.
fn fair_share(counts: &[usize], mut room: usize) -> usize {
    for (done, count) in counts.iter().enumerate() {
        let share = room / (counts.len() - done);
        if *count > share {
            return share;
        }
        room -= count;
    }
    usize::MAX
}

impl Grants {
    /// Sets the budget for an OM with `memory` bytes.
    pub(crate) fn sized_for(mut self, memory: u64) -> Self {
        let room = usize::try_from(memory / MEMORY_SHARE / GRANT_BYTES).unwrap_or(usize::MAX);
        self.budget = Budget::new(room.max(MAX_GRANTS));
        self
    }

    /// Ends the leases that a renewal returns. `is_open` tells whether the session may have a file open.
    pub(crate) fn take_back(&self, request: &RenewLeasesRequest, is_open: impl Fn(u64) -> bool) {
        let Some(holder) = self.holder(request.session) else {
            return;
        };
        for returned in &request.returned {
            let number = holder.own_number(returned.number);
            if number < holder.first {
                continue;
            }
            let lists = [
                (&returned.files, Returned::ClosedFile),
                (&returned.directories, Returned::Directory),
                (&returned.open_files, Returned::OpenFile),
            ];
            for (objects, kind) in lists {
                for page in objects.chunks(PAGE) {
                    // The reply to an open may still be on its way. A later open gets a later grant.
                    let kind_of = |id| {
                        if is_open(id) {
                            Returned::OpenFile
                        } else {
                            kind
                        }
                    };
                    let page = Vec::from_iter(page.iter().map(|id| (*id, kind_of(*id))));
                    let mut table = self.table.lock();
                    for (object, kind) in page {
                        table.take_back(request.session, object, number, kind);
                    }
                }
            }
        }
    }

    /// Returns the oldest leases of a session that has too many, and drops the traces that no lease needs.
    ///
    /// Each lease on a file renews the grant of its directory. A trace that is older than all leases thus covers none.
    pub(super) fn wanted_back(&self, session: u64, next: u64, now: Duration) -> Vec<u64> {
        let (objects, target) = {
            let mut table = self.table.lock();
            let target = self.budget.target.load(Relaxed);
            if table.objects_of(session).len() <= target
                || !table.begin_ask(session, now, ASK_PAUSE)
            {
                return Vec::new();
            }
            (Vec::from_iter(table.objects_of(session)), target)
        };
        let (mut leases, mut traces) = (Vec::new(), Vec::new());
        for page in objects.chunks(PAGE) {
            let table = self.table.lock();
            for object in page {
                match table.age(session, *object) {
                    Some(Age::Lease(number)) => leases.push((number, *object)),
                    Some(Age::Trace(number)) => traces.push((number, *object)),
                    None => {}
                }
            }
        }
        let oldest = leases.iter().map(|it| it.0).fold(next, u64::min);
        traces.retain(|(number, _)| *number < oldest);
        let needless = Vec::from_iter(traces.into_iter().map(|(_, object)| object));
        self.forget(session, &needless, oldest.saturating_sub(1));
        let excess = (objects.len() - needless.len()).saturating_sub(target);
        // A session that is only just above its share must not lose its whole working set.
        let wanted = excess.min(MAX_WANTED).min(objects.len().div_ceil(4));
        if wanted < leases.len() {
            leases.select_nth_unstable(wanted);
            leases.truncate(wanted);
        }
        leases.into_iter().map(|(_, object)| object).collect()
    }

    /// Divides the budget again, and resets the caches of the sessions that have not returned enough. Called periodically.
    ///
    /// Their grants stay until they acknowledge that, or have been silent for the eviction timeout: a paused mount may have
    /// opened files without telling the OM, and only its grants keep them through an unlink.
    pub(crate) fn enforce_budget(&self) {
        let counts = {
            let table = self.table.lock();
            let is_short = table.size().0 > self.budget.room / 4 * 3;
            if is_short { table.counts() } else { Vec::new() }
        };
        self.budget.divide(counts.iter().map(|it| it.1).collect());
        for (session, count) in counts {
            if let Some(holder) = self.holder(session).filter(|_| count > self.budget.limit()) {
                holder.invalidate_all();
            }
        }
    }
}

#[cfg(test)]
mod tests;
