//! Deadlock detection for `fcntl` locks across mounts: a search of the wait-for graph.

use std::collections::{BTreeMap, HashSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ozone_proto::namespace::QueryLockRequest;
use parking_lot::Mutex;

use super::{Blockers, blockers, wanted};
use crate::error::Result;
use crate::leader::Leader;

/// A cycle is reported if it is found twice, each time after this delay. The search is not atomic, and the
/// cancellation of an interrupted waiter may be in flight.
const DELAY: Duration = Duration::from_millis(100);
/// Waiters that one search visits at most. Linux stops after 10.
const MAX_VISITS: usize = 64;

/// Session, lock owner, and number in order of arrival.
type Key = (u64, u64, u64);

/// The requests for `fcntl` locks that wait on this leader.
#[derive(Default)]
pub(super) struct Waiters {
    arrivals: AtomicU64,
    requests: Mutex<BTreeMap<Key, QueryLockRequest>>,
}

struct Registration<'a>(&'a Waiters, Key);

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        self.0.requests.lock().remove(&self.1);
    }
}

impl Waiters {
    /// Registers the waiter until the future is dropped. Completes only if the waiter closes a cycle.
    pub(super) async fn detect(&self, request: &QueryLockRequest, leader: &Leader) -> Result<()> {
        let lock = wanted(request);
        if lock.flock {
            return std::future::pending().await;
        }
        let arrival = self.arrivals.fetch_add(1, Ordering::Relaxed);
        let key = (lock.session, lock.owner, arrival);
        self.requests.lock().insert(key, request.clone());
        let _registration = Registration(self, key);
        for _ in 0..2 {
            leader.clock.sleep(DELAY).await;
            if !self.closes_cycle(key, request, leader).await? {
                return std::future::pending().await;
            }
        }
        Ok(())
    }

    /// Follows earlier arrivals only, so that one waiter of a cycle fails and not all of them.
    async fn closes_cycle(
        &self,
        key: Key,
        request: &QueryLockRequest,
        leader: &Leader,
    ) -> Result<bool> {
        let (mut pending, mut seen) = (vec![request.clone()], HashSet::new());
        for _ in 0..MAX_VISITS {
            let Some(next) = pending.pop() else { break };
            let Blockers::Locks(held) = blockers(next, leader).await? else {
                continue;
            };
            let requests = self.requests.lock();
            for (session, owner) in held.iter().map(|lock| (lock.session, lock.owner)) {
                if (session, owner) == (key.0, key.1) {
                    return Ok(true);
                }
                if pending.len() < MAX_VISITS && seen.insert((session, owner)) {
                    let earlier = requests.range((session, owner, 0)..(session, owner, key.2));
                    pending.extend(earlier.take(MAX_VISITS).map(|(_, request)| request.clone()));
                }
            }
        }
        Ok(false)
    }
}
