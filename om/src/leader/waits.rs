//! The clients that wait for a lock or a write delegation. A waiter repeats its request or its recall while it waits, so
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

/// One client waits for another. Sessions are 0 for a client without one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Wait {
    pub(crate) file: u64,
    pub(crate) waiter: u64,
    pub(crate) holder: u64,
    /// The process that holds the lock; `None` for a delegation.
    pub(crate) lock_pid: Option<u32>,
}

/// The first and the last time at which each wait was seen.
#[derive(Default)]
pub(crate) struct Waits(Mutex<BTreeMap<Wait, (Duration, Duration)>>);

impl Waits {
    /// Records that `wait` still lasts.
    pub(crate) fn note(&self, wait: Wait, now: Duration) {
        let mut waits = self.0.lock();
        waits.retain(|_, (_, last)| now < *last + ENDED_AFTER);
        if waits.len() < MAX_WAITS || waits.contains_key(&wait) {
            waits.entry(wait).or_insert((now, now)).1 = now;
        }
    }

    /// Records that `waiter` has got its lock on `file`.
    pub(crate) fn end(&self, file: u64, waiter: u64) {
        self.0
            .lock()
            .retain(|wait, _| (wait.file, wait.waiter) != (file, waiter));
    }

    pub(crate) fn report(&self, now: Duration, rows: &impl Rows) -> Vec<WaitReport> {
        let waits = self.0.lock().clone().into_iter();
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
