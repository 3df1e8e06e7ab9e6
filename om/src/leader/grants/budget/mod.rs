//! The return of leases, and the one budget for the grants of all sessions (docs/adr/0101).
//!
//! While the table has room, a session may hold any part of it. Beyond three quarters of the budget, the sessions that
//! have more than an equal share of that are asked for their oldest leases. Beyond the budget, those must reset their caches.

use std::time::Duration;

use ozone_proto::namespace::RenewLeasesRequest;

use super::table::{Age, Returned, Table};
use super::{Grants, PAGE};

/// The part of the OM's memory for grants, and the bytes of one grant with its index.
const MEMORY_SHARE: u64 = 16;
const GRANT_BYTES: u64 = 128;
/// Maximum number of grants of one session. It bounds the time for which a reset holds the table.
const MAX_GRANTS: usize = 500_000;
/// Most leases that one reply asks for.
const MAX_WANTED: usize = 50_000;
/// Pacing: a mount returns a lease within this time, because its kernel must let it expire first.
const ASK_PAUSE: Duration = Duration::from_secs(2);

/// The number of grants for which the leader has room.
#[derive(Debug, Clone, Copy)]
pub(super) struct Budget(usize);

impl Default for Budget {
    fn default() -> Self {
        Self(MAX_GRANTS)
    }
}

impl Budget {
    /// Returns the number of grants beyond which a session must reset its cache.
    pub(super) fn limit(self, table: &Table) -> usize {
        self.share(table, 4)
    }

    /// Returns the number of grants beyond which a session is asked to return some.
    fn target(self, table: &Table) -> usize {
        self.share(table, 3)
    }

    fn share(self, table: &Table, quarters: usize) -> usize {
        let (grants, sessions) = table.size();
        let [all, one] = [self.0, MAX_GRANTS].map(|it| it / 4 * quarters);
        match grants > all {
            true => one.min(all / sessions.max(1)),
            false => one,
        }
    }
}

impl Grants {
    /// Sets the budget for an OM with `memory` bytes.
    pub(crate) fn sized_for(mut self, memory: u64) -> Self {
        let room = usize::try_from(memory / MEMORY_SHARE / GRANT_BYTES).unwrap_or(usize::MAX);
        self.budget = Budget(room.max(MAX_GRANTS));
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
            let target = self.budget.target(&table);
            if table.objects_of(session).len() <= target
                || !table.begin_ask(session, now, ASK_PAUSE)
            {
                return Vec::new();
            }
            (Vec::from_iter(table.objects_of(session)), target)
        };
        let (mut leases, mut traces) = (Vec::new(), Vec::new());
        for page in objects.chunks(PAGE) {
            let mut table = self.table.lock();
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

    /// Resets the caches of the sessions that have not returned enough. Called periodically.
    ///
    /// Their grants stay until they acknowledge that, or have been silent for the eviction timeout: a paused mount may have
    /// opened files without telling the OM, and only its grants keep them through an unlink.
    pub(crate) fn enforce_budget(&self) {
        if self.table.lock().size().0 <= self.budget.0 {
            return;
        }
        for session in Vec::from_iter(self.sessions.iter().map(|it| *it.key())) {
            let table = self.table.lock();
            let has_too_many = table.objects_of(session).len() > self.budget.limit(&table);
            drop(table);
            if let Some(holder) = self.holder(session).filter(|_| has_too_many) {
                holder.invalidate_all();
            }
        }
    }
}

#[cfg(test)]
mod tests;
