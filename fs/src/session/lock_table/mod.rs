//! The mount's table of file locks: the locks of its own processes, and their state at the OM.
//! [`crate::locks`] makes the requests.

pub(crate) mod ranges;
mod record;
mod waiters;

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use dashmap::DashSet;
use nix::errno::Errno;
use ozone_client::model::LockRules;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::errno::Result;
use crate::ledger::{Kind, Ledger};
use crate::wire::FileLock;

/// A user may hold this many locks for each one that stays free, so that several users that leak locks leave some too.
const HELD_PER_FREE: usize = 4;
/// The mount asks for no further lock delegation while it has this many.
const MAX_DELEGATIONS: usize = 4096;

#[derive(Default)]
pub(crate) struct Locks {
    pub(crate) table: Mutex<Table>,
    /// Files whose locks ended with a session while processes still rely on them. Changed only under `table`.
    lost: DashSet<u64>,
    /// Whether the table has any lock, and whether `lost` has any file. Each change of a file asks, so these need no mutex.
    has_any: AtomicBool,
    has_lost: AtomicBool,
    ledger: Ledger,
}

/// A process that has locked a file.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Holder {
    pub(crate) file: u64,
    pub(crate) bucket: Option<u64>,
    /// 0 outside of the mount's PID namespace.
    pub(crate) pid: u32,
    pub(crate) uid: u32,
}

/// The state of [`Locks`].
#[derive(Default)]
pub(crate) struct Table {
    files: HashMap<u64, FileState>,
    /// Number of locks on all files.
    count: usize,
    /// The same by uid.
    count_by_user: HashMap<u32, usize>,
    /// By lock owner: the files and `fcntl` locks that it waits for.
    waiters: HashMap<u64, Vec<(u64, FileLock)>>,
    /// Number of files with a [`Delegation`].
    delegations: usize,
}

/// The right to grant the locks of a file in memory, which the session may have. It belongs to the task that returns it.
#[derive(Default)]
pub(crate) struct Delegation {
    /// Whether the mount may use it.
    pub(crate) held: bool,
    /// Whether a lock was requested since the last check for idleness.
    pub(crate) used: bool,
    pub(crate) recalled: Arc<Notify>,
}

/// The locks on one file.
#[derive(Default)]
pub(crate) struct FileState {
    bucket: Option<u64>,
    locks: Vec<FileLock>,
    /// The locks that the OM confirmed last.
    pub(crate) stored: Vec<FileLock>,
    /// Whether a later request may have changed them.
    pub(crate) uncertain: bool,
    /// By lock owner: the handle of its last request.
    pub(crate) handles: HashMap<u64, u64>,
    /// By lock owner: the uid of its first request, for which its locks count.
    pub(crate) uids: HashMap<u64, u32>,
    /// Until this time, the release of a closed handle with locks may be in flight.
    pub(crate) closing_until: Duration,
    pub(crate) delegation: Option<Delegation>,
    /// The processes that have given up an exclusive lock, and whose stores through mappings may still be in the kernel.
    pub(crate) unlockers: BTreeSet<u32>,
    gate: Arc<Gate>,
    /// Number of [`LockedFile`]s.
    users: usize,
    /// Whether the ledger has the file.
    is_recorded: bool,
}

/// Orders the requests for one file.
#[derive(Default)]
pub(crate) struct Gate {
    /// Held during a change of the file's locks, including the call to the OM.
    pub(crate) turn: tokio::sync::Mutex<()>,
    pub(crate) changed: Notify,
}

/// Keeps the entry of a file in the table.
pub(crate) struct LockedFile<'a> {
    locks: &'a Locks,
    pub(crate) id: u64,
    /// `None` if the file's locks are local to this mount.
    pub(crate) bucket: Option<u64>,
    pub(crate) gate: Arc<Gate>,
}

impl Locks {
    pub(crate) fn new(ledger: Ledger) -> Self {
        Self {
            ledger,
            ..Self::default()
        }
    }

    /// Returns the entry of a file, and creates it if necessary.
    pub(crate) fn file(&self, id: u64, bucket: Option<u64>) -> LockedFile<'_> {
        let mut table = self.table.lock();
        let state = table.file(id);
        state.bucket = bucket;
        state.users += 1;
        LockedFile {
            locks: self,
            id,
            bucket,
            gate: state.gate.clone(),
        }
    }

    /// Whether a process of this mount holds a lock on the file.
    pub(crate) fn is_locked(&self, id: u64) -> bool {
        let table = self.table.lock();
        table
            .files
            .get(&id)
            .is_some_and(|file| !file.locks.is_empty())
    }

    /// Fails with EIO while a process relies on a lost lock on the file. Call it after choosing the session of a
    /// change: the OM refuses the expired session, and this check covers the later ones.
    pub(crate) fn check(&self, id: u64) -> Result<()> {
        match self.is_lost(id) {
            true => Err(Errno::EIO.into()),
            false => Ok(()),
        }
    }

    /// Whether [`Locks::check`] fails.
    pub(crate) fn is_lost(&self, id: u64) -> bool {
        self.lost.contains(&id)
    }

    /// Returns the locks that processes of this mount hold on the file.
    pub(crate) fn locks_on(&self, id: u64) -> Vec<FileLock> {
        let table = self.table.lock();
        table
            .files
            .get(&id)
            .map(|it| it.locks.clone())
            .unwrap_or_default()
    }

    pub(crate) fn has_any(&self) -> bool {
        self.has_any.load(Ordering::Acquire)
    }

    pub(crate) fn has_lost(&self) -> bool {
        self.has_lost.load(Ordering::Acquire)
    }

    /// Follows each change of the locks, under the mutex of `table`.
    fn summarize(&self, table: &Table) {
        self.has_any.store(table.count > 0, Ordering::Release);
        self.has_lost
            .store(!self.lost.is_empty(), Ordering::Release);
    }

    /// Returns the holders of the locks that other mounts respect.
    pub(crate) fn holders(&self) -> Vec<Holder> {
        let (table, mut holders) = (self.table.lock(), Vec::new());
        for (id, file) in table.files.iter().filter(|(_, it)| it.bucket.is_some()) {
            holders.extend(file.locks.iter().map(|lock| Holder {
                file: *id,
                bucket: file.bucket,
                pid: lock.pid,
                uid: file.uid_of(lock.owner).unwrap_or(0),
            }));
        }
        holders.dedup();
        holders
    }

    /// Whether the session holds a lock at the OM, or may have granted one in memory.
    pub(crate) fn may_have_guarded(&self) -> bool {
        self.table.lock().files.values().any(|file| {
            let is_idle = file.locks.is_empty() && file.is_stored() && file.delegation.is_none();
            file.bucket.is_some() && !is_idle
        })
    }

    /// Marks all locks as lost. Runs after the session is marked as expired and before the next one is used, so a
    /// grant is safe if it checks its session under `table`. Returns the files that have lost locks.
    pub(crate) fn lose(&self) -> Vec<u64> {
        let mut files = Vec::new();
        let mut table = self.table.lock();
        table.files.retain(|id, file| {
            file.delegation.iter_mut().for_each(Delegation::recall);
            (file.stored, file.uncertain) = (Vec::new(), false);
            if file.bucket.is_some() && !file.locks.is_empty() && self.lost.insert(*id) {
                tracing::error!(inode = id, "locks expired with the session: the file's descriptors, and all changes by the holders, fail until those have unlocked or closed it");
                files.push(*id);
                self.record(*id, file);
            }
            if file.is_unused() {
                self.ledger.remove(Kind::Locks, *id);
            }
            !file.is_unused()
        });
        self.summarize(&table);
        files
    }
}

impl Table {
    /// The state of a file for which the caller has a [`LockedFile`].
    pub(crate) fn file(&mut self, id: u64) -> &mut FileState {
        self.files.entry(id).or_default()
    }

    /// Whether the mount holds the delegation of the file; counts as a use of it.
    pub(crate) fn use_delegation(&mut self, id: u64) -> bool {
        self.file(id).delegation.as_mut().is_some_and(|delegation| {
            delegation.used = true;
            delegation.held
        })
    }

    /// Whether the mount may ask for another delegation.
    pub(crate) fn has_room_for_delegation(&self) -> bool {
        self.delegations < MAX_DELEGATIONS
    }

    /// Gives the file a delegation, and returns the signal of its recall. Returns `None` if it has one.
    pub(crate) fn add_delegation(&mut self, id: u64, held: bool) -> Option<Arc<Notify>> {
        if self.file(id).delegation.is_some() {
            return None;
        }
        self.delegations += 1;
        let delegation = self.file(id).delegation.insert(Delegation::default());
        delegation.held = held;
        Some(delegation.recalled.clone())
    }

    /// The caller holds [`Gate::turn`].
    pub(crate) fn remove_delegation(&mut self, id: u64) {
        self.delegations -= usize::from(self.file(id).delegation.take().is_some());
    }

    /// Applies `change` to the count of each user, with the number of its locks on the file.
    fn recount(&mut self, id: u64, change: fn(usize, usize) -> usize) {
        let file = self.files.entry(id).or_default();
        for own in file.locks.chunk_by(|a, b| a.owner == b.owner) {
            let uid = file.uid_of(own[0].owner).unwrap_or(0);
            let count = change(self.count_by_user.remove(&uid).unwrap_or(0), own.len());
            if count > 0 {
                self.count_by_user.insert(uid, count);
            }
        }
    }

    /// Fails with ENOLCK if the file cannot have `count` locks, of which the new ones count for `uid`.
    pub(crate) fn check_limits(&mut self, id: u64, count: usize, uid: u32) -> Result<()> {
        let added = count.saturating_sub(self.file(id).locks.len());
        let held = self.count_by_user.get(&uid).copied().unwrap_or(0) + added;
        let free = FileLock::MAX_PER_MOUNT.saturating_sub(self.count + added);
        let full = count > FileLock::MAX_PER_FILE || held > free * HELD_PER_FREE;
        match added > 0 && full {
            true => Err(Errno::ENOLCK.into()),
            false => Ok(()),
        }
    }
}

impl Delegation {
    /// Ends its use, and has it returned.
    pub(crate) fn recall(&mut self) {
        self.held = false;
        self.recalled.notify_one();
    }
}

impl FileState {
    /// The locks that processes of this mount hold.
    pub(crate) fn locks(&self) -> &[FileLock] {
        &self.locks
    }

    /// Returns the user for which the locks of `owner` count, if it has any.
    pub(crate) fn uid_of(&self, owner: u64) -> Option<u32> {
        self.uids.get(&owner).copied()
    }

    /// Returns the first local lock that conflicts with `wanted`.
    pub(crate) fn conflict(&self, wanted: &FileLock) -> Option<FileLock> {
        self.locks
            .iter()
            .find(|lock| lock.conflicts_with(wanted))
            .copied()
    }

    /// Whether the OM has exactly these locks.
    pub(crate) fn is_stored(&self) -> bool {
        !self.uncertain && self.stored == self.locks
    }

    fn is_unused(&self) -> bool {
        self.users == 0 && self.locks.is_empty() && self.is_stored() && self.delegation.is_none()
    }
}

impl LockedFile<'_> {
    /// Runs `access` under the table's mutex.
    pub(crate) fn with<T>(&self, access: impl FnOnce(&mut FileState) -> T) -> T {
        access(self.locks.table.lock().file(self.id))
    }

    /// Precedes a request that may leave locks at the OM, so that the next server corrects them.
    pub(crate) fn record(&self) {
        self.with(|state| {
            if !state.is_recorded {
                self.locks.record(self.id, state);
            }
        });
    }

    /// Replaces the file's locks and wakes its waiters. The caller holds [`Gate::turn`].
    pub(crate) fn replace(&self, table: &mut Table, locks: Vec<FileLock>) {
        debug_assert!(self.gate.turn.try_lock().is_err());
        debug_assert!(
            ranges::are_disjoint(&locks),
            "locks of one owner overlap or are out of order: {locks:?}"
        );
        if locks.is_empty() {
            self.locks.lost.remove(&self.id);
        }
        let owners: HashSet<_> = locks.iter().map(|lock| lock.owner).collect();
        table.recount(self.id, usize::saturating_sub);
        let state = table.file(self.id);
        state.handles.retain(|owner, _| owners.contains(owner));
        state.uids.retain(|owner, _| owners.contains(owner));
        table.count += locks.len();
        table.count -= std::mem::replace(&mut table.file(self.id).locks, locks).len();
        table.recount(self.id, usize::saturating_add);
        self.locks.summarize(table);
        self.locks.record(self.id, table.file(self.id));
        self.gate.changed.notify_waiters();
    }
}

impl Drop for LockedFile<'_> {
    fn drop(&mut self) {
        let mut table = self.locks.table.lock();
        let state = table.file(self.id);
        state.users -= 1;
        if state.is_unused() {
            if state.is_recorded {
                self.locks.ledger.remove(Kind::Locks, self.id);
            }
            table.files.remove(&self.id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Gives `uid` so many locks on the file `id`, if the limits allow it.
    fn hold(locks: &Locks, id: u64, uid: u32, count: u64) -> bool {
        let file = locks.file(id, None);
        let _turn = file.gate.turn.try_lock().unwrap();
        let mut table = locks.table.lock();
        let fits = table.check_limits(id, count as usize, uid).is_ok();
        if fits {
            let byte = |at: u64| FileLock {
                start: 2 * at,
                end: 2 * at,
                ..FileLock::default()
            };
            table.file(id).uids.insert(0, uid);
            file.replace(&mut table, (0..count).map(byte).collect());
        }
        fits
    }

    #[test]
    fn users_that_leak_locks_leave_some_to_the_others() {
        let locks = Locks::default();
        let leak = |uid: u32| {
            let files = (0..1000).map(|at| u64::from(uid) * 1000 + at);
            files.take_while(|id| hold(&locks, *id, uid, 100)).count()
        };
        assert_eq!([1, 2, 3].map(leak), [400, 80, 16]);
        for id in 1000..1400 {
            assert!(hold(&locks, id, 1, 0));
        }
        assert!(!locks.table.lock().count_by_user.contains_key(&1));
    }
}
