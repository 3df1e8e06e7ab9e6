//! Decides which silent clients are evicted (docs/design/caching.md), and remembers the last ones.

use std::collections::{BTreeSet, VecDeque};

use ozone_proto::monitor::EvictionReport;
use parking_lot::Mutex;

use super::Leader;

const MAX_REPORTS: usize = 100;
/// So many mounts can return from one outage with their unsent changes. Earlier ones store them as recovered files.
const MAX_SUCCESSORS: usize = 100_000;

#[derive(Default)]
pub(crate) struct Evictions {
    /// The sessions that a rival has met after their timeout.
    due: Mutex<BTreeSet<u64>>,
    recent: Mutex<VecDeque<EvictionReport>>,
    /// The next sessions of the mounts that were evicted for a rival, by id, and so oldest first.
    successors: Mutex<BTreeSet<u64>>,
}

impl Evictions {
    /// Lets the mount that resumes as `successor` send the changes that it had buffered before its eviction.
    pub(crate) fn admit_late(&self, successor: u64) {
        let mut successors = self.successors.lock();
        if successors.len() == MAX_SUCCESSORS {
            successors.pop_first();
        }
        successors.insert(successor);
    }

    /// Whether [`Self::admit_late`] has named the session. A later leader cannot know whether an operator wanted to stop
    /// those changes, and so admits none.
    pub(crate) fn admits_late(&self, session: u64) -> bool {
        self.successors.lock().contains(&session)
    }

    pub(crate) fn add(&self, report: EvictionReport) {
        let mut recent = self.recent.lock();
        if recent.len() == MAX_REPORTS {
            recent.pop_front();
        }
        recent.push_back(report);
    }

    /// Returns the last evictions of this tenure, oldest first.
    pub(crate) fn recent(&self) -> Vec<EvictionReport> {
        self.recent.lock().iter().cloned().collect()
    }
}

impl Leader {
    /// Records that a client waits for the session `holder`, or was refused because of it. Returns whether the session
    /// is about to be evicted.
    pub(crate) fn note_rival(&self, holder: u64) -> bool {
        let is_overdue = self.is_overdue(holder);
        if is_overdue {
            self.evictions.due.lock().insert(holder);
        }
        is_overdue
    }

    /// Returns the sessions to evict now.
    pub(crate) fn take_evictions(&self) -> Vec<u64> {
        let due = std::mem::take(&mut *self.evictions.due.lock());
        due.into_iter()
            .filter(|session| self.is_overdue(*session))
            .collect()
    }

    /// Whether a rival would evict the session now.
    pub(crate) fn is_overdue(&self, session: u64) -> bool {
        let silence = self.open_files.silence(session, self.now());
        silence.is_some_and(|it| it >= self.eviction_timeout)
            && self.open_files.has_leases(session)
            && !self.grants.is_resting(session)
    }
}
