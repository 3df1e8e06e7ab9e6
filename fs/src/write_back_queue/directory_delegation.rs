//! The directory delegations that the mount holds, and its reserved object ids. They share the queue's lock.

use std::collections::HashMap;
use std::ops::Range;
use std::time::Duration;

use crate::cache::inode::Inode;
use crate::cache::inode::table::InodeTable;
use crate::cache::leases::RequestEpoch;
use crate::errno::Result;
use crate::write_back_queue::{QueueGuard, WriteBackQueue};

/// Most hard-linked files whose directories are remembered.
const MAX_LINKED: usize = 100_000;
/// A burst of changes in a directory ends with a pause of this length. A recall waits for that, up to the limit.
const BURST_PAUSE: Duration = Duration::from_millis(3);
const BURST_LIMIT: Duration = Duration::from_millis(30);

struct Delegation {
    /// While it is being returned, only commits of file content are queued, and they are sent at once.
    is_returning: bool,
    /// No part with a higher sequence number relies on it.
    last_part: u64,
    /// Time of the grant or of the last change.
    used: Duration,
}

#[derive(Default)]
pub(super) struct Delegations {
    directories: HashMap<u64, Delegation>,
    /// The files whose further names were all queued here, with every directory that has held one of them.
    linked: HashMap<u64, Vec<u64>>,
    /// Epoch of the last recall. Grants that were requested before it are void.
    recalled_at: u64,
    /// The last part that has outlived its delegation. Its batch may wait for another mount, so no recall may wait for it.
    last_late: u64,
    /// The files with a row delegation (docs/adr/0029), each with the epoch of its create.
    rows: HashMap<u64, u64>,
    /// No part with a higher sequence number relies on one of those. Every return waits for it.
    last_row_part: u64,
}

impl QueueGuard<'_> {
    /// Whether the directory is delegated to the mount. If so, its return waits for the next part.
    pub(crate) fn holds(&mut self, dir: u64) -> bool {
        let (next, is_content) = (self.state.added + 1, self.is_content);
        match self.state.delegations.directories.get_mut(&dir) {
            Some(held) if is_content || !held.is_returning => {
                (held.last_part, held.used) = (next, self.now);
                true
            }
            _ => false,
        }
    }

    /// Like [`holds`](Self::holds), for the delegations that cover the inode's row.
    pub(crate) fn covers(&mut self, inodes: &InodeTable, inode: &Inode) -> bool {
        let since = self.state.delegations.rows.get(&inode.id);
        if since.is_some_and(|since| inode.is_undisturbed_since(*since)) {
            self.state.delegations.last_row_part = self.state.added + 1;
            return true;
        }
        match self.state.delegations.linked.get(&inode.id).cloned() {
            Some(directories) => directories.into_iter().all(|dir| self.holds(dir)),
            None => inodes.home(inode).is_some_and(|dir| self.holds(dir)),
        }
    }

    /// Takes the delegation of the directory that the next part creates.
    pub(crate) fn inherit(&mut self, dir: u64) {
        let delegation = Delegation {
            is_returning: false,
            last_part: self.state.added + 1,
            used: self.now,
        };
        self.state.delegations.directories.insert(dir, delegation);
    }

    /// Records that a covered file gets a further name in `dir`.
    pub(crate) fn add_link(&mut self, file: &Inode, dir: u64) {
        let linked = &mut self.state.delegations.linked;
        if linked.len() >= MAX_LINKED {
            linked.retain(|id, _| *id == file.id);
        }
        linked
            .entry(file.id)
            .or_insert_with(|| vec![file.parent().parent_id]);
        self.move_link(file, dir);
    }

    /// Records that a name of a covered inode moves to `dir`.
    pub(crate) fn move_link(&mut self, inode: &Inode, dir: u64) {
        let known = self.state.delegations.linked.get_mut(&inode.id);
        if let Some(directories) = known.filter(|known| !known.contains(&dir)) {
            directories.push(dir);
        }
    }
}

impl WriteBackQueue {
    /// Accepts the grant in the reply to a request that was sent at `issued`. Returns whether the mount holds it now.
    pub(crate) fn add_delegation(&self, dir: u64, issued: RequestEpoch) -> bool {
        let state = &mut *self.state.lock();
        let delegations = &mut state.delegations;
        if delegations.recalled_at > issued.epoch || delegations.last_late > state.settled {
            return false;
        }
        let held = delegations.directories.entry(dir).or_insert(Delegation {
            is_returning: false,
            last_part: 0,
            used: self.clock.monotonic(),
        });
        !held.is_returning
    }

    /// Accepts the row delegation in the reply to a create that was sent at `issued`.
    pub(crate) fn add_row_delegation(&self, file: u64, issued: RequestEpoch) {
        let state = &mut *self.state.lock();
        let delegations = &mut state.delegations;
        if delegations.recalled_at <= issued.epoch && delegations.last_late <= state.settled {
            delegations.rows.insert(file, issued.epoch);
        }
    }

    /// Queues no further changes under the file's row delegation. Returns whether the mount had it.
    pub(crate) fn end_row_delegation(&self, file: u64) -> bool {
        self.state.lock().delegations.rows.remove(&file).is_some()
    }

    /// Whether changes in the directory may be buffered.
    pub(crate) fn is_delegated(&self, dir: u64) -> bool {
        let state = self.state.lock();
        let held = state.delegations.directories.get(&dir);
        held.is_some_and(|held| !held.is_returning) && self.leases.alive()
    }

    pub(crate) fn is_returning(&self, dir: u64) -> bool {
        let state = self.state.lock();
        state
            .delegations
            .directories
            .get(&dir)
            .is_some_and(|held| held.is_returning)
    }

    /// Stops covering single files, before a synchronous link or rename gives one of them a name elsewhere.
    pub(crate) fn forget_files(&self) {
        let delegations = &mut self.state.lock().delegations;
        delegations.linked.clear();
        delegations.rows.clear();
    }

    /// Waits briefly while changes keep arriving in one of the `directories`.
    pub(crate) async fn finish_burst(&self, directories: &[u64]) {
        let limit = self.clock.monotonic() + BURST_LIMIT;
        loop {
            let used = self.state.lock().delegations.last_use(directories);
            let end = used.map_or(Duration::ZERO, |used| limit.min(used + BURST_PAUSE));
            let left = end.saturating_sub(self.clock.monotonic());
            if left.is_zero() {
                return;
            }
            self.clock.sleep(left).await;
        }
    }

    /// Starts to return the `recalled` delegations, or all. Returns those that were in use until now, sorted.
    pub(crate) fn begin_return(&self, recalled: Option<&[u64]>) -> Vec<u64> {
        let mut state = self.state.lock();
        state.delegations.recalled_at = self.leases.next_epoch();
        match recalled {
            Some(recalled) => {
                for file in recalled {
                    state.delegations.rows.remove(file);
                }
            }
            None => state.delegations.rows.clear(),
        }
        let directories = &mut state.delegations.directories;
        let mut begun =
            recalled.map_or_else(|| directories.keys().copied().collect(), <[u64]>::to_vec);
        begun.retain(|dir| {
            let held = directories.get_mut(dir);
            held.is_some_and(|held| !std::mem::replace(&mut held.is_returning, true))
        });
        begun.sort_unstable();
        begun
    }

    /// Sends the parts that rely on the delegations from [`begin_return`](Self::begin_return), and drops
    /// those delegations, even after a failure.
    pub(crate) async fn finish_return(&self, returned: &[u64]) -> Result<()> {
        let last = self.state.lock().delegations.last_part(returned);
        let drained = self.drain_through(last).await;
        {
            let state = &mut *self.state.lock();
            let delegations = &mut state.delegations;
            // Commits may have joined the queue meanwhile.
            let last = delegations.last_part(returned).min(state.added);
            delegations.last_late = delegations.last_late.max(last);
            for dir in returned {
                delegations.directories.remove(dir);
            }
            let is_kept = |dir: &u64| returned.binary_search(dir).is_err();
            delegations
                .linked
                .retain(|_, directories| directories.iter().all(is_kept));
        }
        drained?;
        self.drain_late().await
    }

    /// Sends the parts that have outlived their delegations.
    pub(crate) async fn drain_late(&self) -> Result<()> {
        let last = self.state.lock().delegations.last_late;
        self.drain_through(last).await
    }

    /// Drops all delegations and reserved ids, which end with the session.
    pub(crate) fn session_expired(&self) {
        let mut state = self.state.lock();
        state.delegations = Delegations {
            recalled_at: self.leases.next_epoch(),
            last_late: state.added,
            ..Delegations::default()
        };
        state.ids = 0..0;
    }

    /// Whether the mount holds a delegation but has no reserved object ids.
    pub(crate) fn lacks_ids(&self) -> bool {
        let state = self.state.lock();
        state.ids.is_empty()
            && state
                .delegations
                .directories
                .values()
                .any(|held| !held.is_returning)
    }

    /// Wakes the task that reserves object ids.
    pub(crate) fn request_ids(&self) {
        self.due.notify_one();
    }

    /// Replaces the range of reserved object ids.
    pub(crate) fn set_ids(&self, ids: Range<u64>) {
        self.state.lock().ids = ids;
    }
}

impl Delegations {
    fn last_use(&self, directories: &[u64]) -> Option<Duration> {
        let held = directories
            .iter()
            .filter_map(|dir| self.directories.get(dir));
        held.map(|held| held.used).max()
    }

    fn last_part(&self, directories: &[u64]) -> u64 {
        let held = directories
            .iter()
            .filter_map(|dir| self.directories.get(dir));
        held.map(|held| held.last_part)
            .fold(self.last_row_part, u64::max)
    }
}
