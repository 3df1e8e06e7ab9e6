//! Requests whose callers were killed while they waited (docs/design/caching.md).
//!
//! The kernel keeps a killed thread until the mount replies. The mount replies EINTR, which no program sees. The work
//! continues, because the OM may have received a part of it.
//!
//! With the reply, the kernel unlocks the inode. Suppose that process A is killed in a truncation, and B then writes to
//! the file. The truncation must not remove B's data, so B's request waits here as it would have waited for that lock.

use std::num::NonZeroU32;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ozone_macros::boxed_async;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::fuse::call::{Call, Kind};
use crate::host::processes::is_killed;

/// Pacing: how often a waiting request looks at its caller. FUSE_INTERRUPT does not suffice: the kernel sends none for a
/// second signal, for direct I/O, or for the close at an exit.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// With this many abandoned requests, further killed callers wait, and releases keep their slots.
const MAX_REQUESTS: usize = 10_000;

struct Entry {
    id: u64,
    call: Call,
    thread: Option<NonZeroU32>,
    ended: CancellationToken,
}

/// The abandoned requests that still run.
#[derive(Default)]
pub(super) struct Abandoned {
    entries: Mutex<Vec<Entry>>,
    /// Spares other requests the lock.
    any: AtomicBool,
}

/// Lists a request until it is dropped.
pub(super) struct Listing<'a>(&'a Abandoned, u64);

#[boxed_async]
impl Abandoned {
    /// Returns the ends of the changes for which a new request must wait.
    pub(super) fn changes_before(&self, call: &Call) -> Vec<CancellationToken> {
        match call.kind {
            Kind::Ordered | Kind::Change | Kind::Release => {
                self.ends(|it| it.kind == Kind::Change && it.shares_node_with(call))
            }
            _ => Vec::new(),
        }
    }

    /// Returns the ends of all requests that use `node`.
    pub(super) fn requests_of(&self, node: u64) -> Vec<CancellationToken> {
        self.ends(|it| it.uses(node))
    }

    fn ends(&self, is_selected: impl Fn(&Call) -> bool) -> Vec<CancellationToken> {
        if !self.any.load(Ordering::Acquire) {
            return Vec::new();
        }
        let entries = self.entries.lock();
        let selected = entries.iter().filter(|it| is_selected(&it.call));
        selected.map(|it| it.ended.clone()).collect()
    }

    /// Completes when a request without a caller has waited for [`CHECK_INTERVAL`], and lists it.
    pub(super) async fn slow(&self, call: Call) -> Listing<'_> {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            if let Some(listing) = self.list(None, call) {
                return listing;
            }
        }
    }

    /// Completes when `thread` is killed, and lists its request.
    pub(super) async fn killed(&self, thread: NonZeroU32, call: Call) -> Listing<'_> {
        // An exiting thread closes its files one by one, and only the first needs the delay.
        let mut is_due = self.any.load(Ordering::Acquire)
            && self
                .entries
                .lock()
                .iter()
                .any(|it| it.thread == Some(thread));
        loop {
            if is_due
                && is_killed(thread)
                && let Some(listing) = self.list(Some(thread), call)
            {
                return listing;
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
            is_due = true;
        }
    }

    fn list(&self, thread: Option<NonZeroU32>, call: Call) -> Option<Listing<'_>> {
        let mut entries = self.entries.lock();
        (entries.len() < MAX_REQUESTS).then(|| {
            let (id, ended) = (
                entries.last().map_or(0, |it| it.id + 1),
                CancellationToken::new(),
            );
            entries.push(Entry {
                id,
                call,
                thread,
                ended,
            });
            self.any.store(true, Ordering::Release);
            Listing(self, id)
        })
    }
}

impl Drop for Listing<'_> {
    fn drop(&mut self) {
        let mut entries = self.0.entries.lock();
        if let Ok(at) = entries.binary_search_by_key(&self.1, |it| it.id) {
            entries.remove(at).ended.cancel();
        }
        self.0.any.store(!entries.is_empty(), Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_abandoned_rename_delays_lookups_and_changes_in_both_directories() {
        let abandoned = Abandoned::default();
        let before = |op, node| abandoned.changes_before(&(op, node).into());
        let _lookup = abandoned.list(None, ("lookup", 7).into());
        let rename = abandoned.list(None, Call::from(("rename", 5)).and_node(6));
        assert!(before("create", 7).is_empty() && before("getattr", 5).is_empty());
        let ends = [before("lookup", 5).remove(0), before("create", 6).remove(0)];
        assert!(!ends.iter().any(CancellationToken::is_cancelled));
        drop(rename);
        assert!(ends.iter().all(CancellationToken::is_cancelled));
        assert!(before("create", 6).is_empty());
    }
}
