//! The clients that wait for a lock or a delegation. A waiter repeats its request or its recall while it waits, so
//! an entry that is not refreshed has ended.

use std::collections::BTreeMap;
use std::time::Duration;

use ozone_proto::monitor::WaitReport;
use parking_lot::Mutex;

use crate::state::reads::paths::Place;
use crate::store::rows::Rows;

/// Longer than the interval at which a mount repeats a query for a lock.
const ENDED_AFTER: Duration = Duration::from_millis(1500);
const MAX_WAITS: usize = 1000;
/// Pacing: how long a postponed job is reported. Longer than the default intervals of the jobs.
const POSTPONED_FOR: Duration = Duration::from_secs(2 * 3600);

/// One client waits for another. Sessions are 0 for a client without one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Wait {
    pub(crate) file: u64,
    pub(crate) waiter: u64,
    pub(crate) holder: u64,
    /// The process that holds the lock; `None` for a delegation.
    pub(crate) lock_pid: Option<u32>,
}

#[derive(Default)]
pub(crate) struct Waits {
    /// The first and the last time at which each wait was seen.
    clients: Mutex<BTreeMap<Wait, (Duration, Duration)>>,
    /// By holder and verb: when a request of the OM has last given way.
    jobs: Mutex<BTreeMap<(u64, &'static str), Duration>>,
}

impl Waits {
    /// Records that `wait` still lasts.
    pub(crate) fn note(&self, wait: Wait, now: Duration) {
        let mut waits = self.clients.lock();
        waits.retain(|_, (_, last)| now < *last + ENDED_AFTER);
        if waits.len() < MAX_WAITS || waits.contains_key(&wait) {
            waits.entry(wait).or_insert((now, now)).1 = now;
        }
    }

    /// Records that `waiter` has got its lock on `file`.
    pub(crate) fn end(&self, file: u64, waiter: u64) {
        self.clients
            .lock()
            .retain(|wait, _| (wait.file, wait.waiter) != (file, waiter));
    }

    /// Records that the OM's own request `job` has not waited for the session `holder`.
    pub(crate) fn note_postponed(&self, holder: u64, job: &'static str, now: Duration) {
        let mut jobs = self.jobs.lock();
        jobs.retain(|_, last| now < *last + POSTPONED_FOR);
        if jobs.len() < MAX_WAITS {
            jobs.insert((holder, job), now);
        }
    }

    /// Returns the jobs that have given way to the session, since it last returned a delegation.
    pub(crate) fn postponed_by(&self, session: u64, now: Duration) -> Vec<String> {
        let jobs = self.jobs.lock();
        let recent = jobs
            .iter()
            .filter(|((holder, _), last)| *holder == session && now < **last + POSTPONED_FOR);
        recent.map(|((_, job), _)| (*job).to_owned()).collect()
    }

    /// Records that the session has returned a delegation.
    pub(crate) fn note_return(&self, session: u64) {
        self.jobs.lock().retain(|(holder, _), _| *holder != session);
    }

    pub(crate) fn report(&self, now: Duration, rows: &impl Rows) -> Vec<WaitReport> {
        let waits = self.clients.lock().clone().into_iter();
        let report = |(wait, (first, last)): (Wait, (Duration, Duration))| WaitReport {
            for_lock: wait.lock_pid.is_some(),
            waiter: wait.waiter,
            holder: wait.holder,
            holder_pid: wait.lock_pid.unwrap_or(0),
            path: Place::Object(wait.file).path(rows),
            waited_ms: u64::try_from(last.saturating_sub(first).as_millis()).unwrap_or(u64::MAX),
        };
        waits
            .filter(|(_, (_, last))| now < *last + ENDED_AFTER)
            .map(report)
            .collect()
    }
}
