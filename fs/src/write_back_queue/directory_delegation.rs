//! The directory delegations that the mount holds, and its reserved object ids. They share the queue's lock.

use std::collections::{HashMap, HashSet};
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ozone_macros::boxed_async;

use crate::cache::inode::Inode;
use crate::cache::inode::table::InodeTable;
use crate::cache::leases::RequestEpoch;
use crate::errno::Result;
use crate::write_back_queue::part::Part;
use crate::write_back_queue::{QueueGuard, WriteBackQueue};

/// Most hard-linked files whose directories are remembered.
const MAX_LINKED: usize = 100_000;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    Held,
    /// Only commits of file content are queued, and they are sent at once.
    Returning,
    /// Waits for its last part.
    Closed,
}

struct Delegation {
    phase: Phase,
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
    /// Epoch of the end of the last session. No delegation covers the parts from before it.
    expired_at: u64,
    /// The files with a row delegation (docs/design/caching.md), each with the epoch of its create.
    rows: HashMap<u64, u64>,
    /// The files with a row delegation that covers all their names (docs/design/caching.md), each with the epoch of its request.
    link_rows: HashMap<u64, u64>,
    /// The files whose release is under way, and the epoch at which the last one ended.
    releasing: HashSet<u64>,
    released_at: u64,
    /// No part with a higher sequence number relies on a row delegation. Every return waits for it.
    last_row_part: u64,
}

impl QueueGuard<'_> {
    /// Whether the directory is delegated to the mount. If so, its return waits for the next part.
    pub(crate) fn holds(&mut self, dir: u64) -> bool {
        let (next, is_content) = (self.state.added + 1, self.is_content);
        match self.state.delegations.directories.get_mut(&dir) {
            Some(held)
                if held.phase == Phase::Held || (is_content && held.phase == Phase::Returning) =>
            {
                (held.last_part, held.used) = (next, self.now);
                true
            }
            _ => false,
        }
    }

    /// Like [`holds`](Self::holds), for the delegations that cover the inode's row.
    pub(crate) fn covers(&mut self, inodes: &InodeTable, inode: &Inode) -> bool {
        let since = self.state.delegations.rows.get(&inode.id);
        if since.is_some_and(|since| inode.is_undisturbed_since(*since)) || self.holds_links(inode)
        {
            self.state.delegations.last_row_part = self.state.added + 1;
            return true;
        }
        match self.state.delegations.linked.get(&inode.id).cloned() {
            Some(directories) => directories.into_iter().all(|dir| self.holds(dir)),
            None => inodes.home(inode).is_some_and(|dir| self.holds(dir)),
        }
    }

    /// Whether the file has a delegation of its own that covers all its names.
    pub(crate) fn holds_links(&self, file: &Inode) -> bool {
        self.state.delegations.holds_links(file)
    }

    /// Takes the delegation of the directory that the next part creates.
    pub(crate) fn inherit(&mut self, dir: u64) {
        let delegation = Delegation {
            phase: Phase::Held,
            last_part: self.state.added + 1,
            used: self.now,
        };
        self.state.delegations.directories.insert(dir, delegation);
    }

    /// Records that a covered file gets a further name in `dir`.
    pub(crate) fn add_link(&mut self, file: &Inode, dir: u64) {
        if self.state.delegations.link_rows.contains_key(&file.id) {
            // Unless the file has an entry already, its other directories are unknown.
            return self.move_link(file, dir);
        }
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

#[boxed_async]
impl WriteBackQueue {
    /// Accepts the grant in the reply to a request that was sent at `issued`. Returns whether the mount holds it now.
    pub(crate) fn add_delegation(&self, dir: u64, issued: RequestEpoch) -> bool {
        let delegations = &mut self.state.lock().delegations;
        if delegations.recalled_at > issued.epoch {
            return false;
        }
        let held = delegations.directories.entry(dir).or_insert(Delegation {
            phase: Phase::Held,
            last_part: 0,
            used: self.clock.monotonic(),
        });
        held.phase == Phase::Held
    }

    /// Accepts the row delegation in the reply to a create that was sent at `issued`.
    pub(crate) fn add_row_delegation(&self, file: u64, issued: RequestEpoch) {
        let delegations = &mut self.state.lock().delegations;
        if delegations.recalled_at <= issued.epoch {
            delegations.rows.insert(file, issued.epoch);
        }
    }

    /// Accepts the row delegation of a file with several names, in the reply to a request that was sent at `issued`.
    pub(crate) fn add_link_delegation(&self, file: u64, issued: RequestEpoch) {
        let delegations = &mut self.state.lock().delegations;
        let ended_at = delegations.recalled_at.max(delegations.released_at);
        if ended_at <= issued.epoch && !delegations.releasing.contains(&file) {
            delegations.link_rows.insert(file, issued.epoch);
        }
    }

    /// Whether the changes of a file with several names may be buffered.
    pub(crate) fn covers_links(&self, file: &Inode) -> bool {
        let delegations = &self.state.lock().delegations;
        delegations.holds_links(file) || delegations.linked.contains_key(&file.id)
    }

    /// Queues no further changes under the row delegation of a new file. Returns whether the mount had it.
    pub(crate) fn end_row_delegation(&self, file: u64) -> bool {
        self.state.lock().delegations.rows.remove(&file).is_some()
    }

    /// Ends both kinds of row delegation, and accepts none of the file until [`end_releases`](Self::end_releases).
    pub(crate) fn begin_release(&self, file: u64) {
        let delegations = &mut self.state.lock().delegations;
        delegations.rows.remove(&file);
        delegations.link_rows.remove(&file);
        delegations.releasing.insert(file);
    }

    /// Voids the row delegations in all replies that are in flight, because a release may have ended them.
    pub(crate) fn end_releases(&self) {
        let delegations = &mut self.state.lock().delegations;
        if !std::mem::take(&mut delegations.releasing).is_empty() {
            delegations.released_at = self.leases.next_epoch();
        }
    }

    /// Drops the delegation of a directory whose removal from an object store has ended it.
    pub(crate) fn end_delegation(&self, dir: u64) {
        self.state.lock().delegations.directories.remove(&dir);
    }

    /// Whether changes in the directory may be buffered.
    pub(crate) fn is_delegated(&self, dir: u64) -> bool {
        let state = self.state.lock();
        let held = state.delegations.directories.get(&dir);
        held.is_some_and(|held| held.phase == Phase::Held) && self.leases.alive()
    }

    pub(crate) fn is_returning(&self, dir: u64) -> bool {
        let state = self.state.lock();
        state
            .delegations
            .directories
            .get(&dir)
            .is_some_and(|held| held.phase != Phase::Held)
    }

    /// Stops covering single files, before a synchronous link or rename gives one of them a name elsewhere.
    pub(crate) fn forget_files(&self) {
        let delegations = &mut self.state.lock().delegations;
        delegations.linked.clear();
        delegations.rows.clear();
    }

    /// Returns the time of the last change in one of the `directories`.
    pub(crate) fn last_use(&self, directories: &[u64]) -> Option<Duration> {
        let state = self.state.lock();
        let held = directories
            .iter()
            .filter_map(|dir| state.delegations.directories.get(dir));
        held.map(|held| held.used).max()
    }

    /// Starts to return the `recalled` delegations, or all. Returns the directories among them, sorted.
    pub(crate) fn begin_return(&self, recalled: Option<&[u64]>) -> Vec<u64> {
        let mut state = self.state.lock();
        state.delegations.recalled_at = self.leases.next_epoch();
        match recalled {
            Some(recalled) => {
                for file in recalled {
                    state.delegations.rows.remove(file);
                    state.delegations.link_rows.remove(file);
                }
            }
            None => {
                state.delegations.rows.clear();
                state.delegations.link_rows.clear();
            }
        }
        let directories = &mut state.delegations.directories;
        let mut begun =
            recalled.map_or_else(|| directories.keys().copied().collect(), <[u64]>::to_vec);
        begun.retain(|dir| {
            let held = directories.get_mut(dir);
            held.map(|held| held.phase = held.phase.max(Phase::Returning))
                .is_some()
        });
        begun.sort_unstable();
        begun
    }

    /// Sends the parts that rely on the delegations from [`begin_return`](Self::begin_return), and drops those
    /// delegations. After a failure, the caller must repeat this before it tells the OM.
    pub(crate) async fn finish_return(&self, returned: &[u64]) -> Result<()> {
        let last = {
            let state = &mut *self.state.lock();
            state.delegations.close(returned, state.added)
        };
        self.drain_through(last).await?;
        let state = &mut *self.state.lock();
        let (delegations, settled) = (&mut state.delegations, state.settled);
        for dir in returned {
            // A concurrent return may have finished, and the mount may have got the directory again.
            let is_done =
                |held: &Delegation| held.phase == Phase::Closed && held.last_part <= settled;
            if delegations.directories.get(dir).is_some_and(is_done) {
                delegations.directories.remove(dir);
            }
        }
        let is_kept = |dir: &u64| returned.binary_search(dir).is_err();
        delegations
            .linked
            .retain(|_, directories| directories.iter().all(is_kept));
        Ok(())
    }

    /// Drops all delegations and reserved ids, which end with the session. Nothing is queued until the parts that remain
    /// are settled. `had_lock` tells whether they may have relied on a lock of that session.
    pub(crate) fn session_expired(&self, had_lock: bool) {
        let (mut state, now) = (self.state.lock(), self.leases.next_epoch());
        state.delegations = Delegations {
            recalled_at: now,
            expired_at: now,
            releasing: std::mem::take(&mut state.delegations.releasing),
            ..Delegations::default()
        };
        (state.ids, state.last_cancelled, state.due) = (0..0, state.added, state.added);
        let has_parts = state.settled < state.added;
        state.last_late = state.added;
        state.has_lost_lock |= had_lock && has_parts;
        self.has_late_parts.store(has_parts, Ordering::Release);
        self.due.notify_one();
    }

    /// Whether the part was queued in an earlier session.
    pub(crate) fn has_expired(&self, part: &Part) -> bool {
        part.queued_at.epoch < self.state.lock().delegations.expired_at
    }

    /// Whether the mount holds a delegation but has no reserved object ids.
    pub(crate) fn lacks_ids(&self) -> bool {
        let state = self.state.lock();
        state.ids.is_empty()
            && state
                .delegations
                .directories
                .values()
                .any(|held| held.phase == Phase::Held)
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
    fn holds_links(&self, file: &Inode) -> bool {
        let since = self.link_rows.get(&file.id);
        since.is_some_and(|since| file.is_leased_since(*since))
    }

    /// Admits no further parts under the returning `directories`. Returns the last part that relies on them or on a row.
    fn close(&mut self, directories: &[u64], added: u64) -> u64 {
        let mut last = self.last_row_part.min(added);
        for dir in directories {
            if let Some(held) = self
                .directories
                .get_mut(dir)
                .filter(|it| it.phase != Phase::Held)
            {
                (held.phase, held.last_part) = (Phase::Closed, held.last_part.min(added));
                last = last.max(held.last_part);
            }
        }
        last
    }
}
