//! The leader's table of write delegations, and the lock that orders accesses to each file.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use dashmap::DashMap;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

use crate::state::retained_sessions::first_id;

/// Permits of a file's lock: a reader takes one, a writer all.
const PERMITS: u32 = 1 << 20;

/// Write delegations by file.
#[derive(Default)]
pub struct Delegations {
    files: DashMap<u64, File>,
    last_number: AtomicU64,
    /// Wakes recalls when a delegation ends.
    pub(super) ended: Notify,
}

struct File {
    lock: Arc<Semaphore>,
    /// By session. There are several only after announcements to a new leader.
    holders: BTreeMap<u64, Delegation>,
}

impl Default for File {
    fn default() -> Self {
        Self {
            lock: Arc::new(Semaphore::new(PERMITS as usize)),
            holders: BTreeMap::new(),
        }
    }
}

struct Delegation {
    number: u64,
    /// Whether the delegation is only inferred from an announcement of open files.
    presumed: bool,
    /// Whether an unresponsive session had the file open at the grant.
    bypassing: bool,
    /// The log index at which a reader has fenced the holder of a file that was never written.
    read_fence: Option<u64>,
}

/// A delegation that is being recalled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Recall {
    pub(crate) session: u64,
    pub(crate) number: u64,
}

/// Holds the lock of a file: no other request gets a delegation of it meanwhile.
#[must_use]
pub struct FileGuard<'a> {
    table: &'a Delegations,
    pub(super) object: u64,
    permit: Option<OwnedSemaphorePermit>,
}

impl Drop for FileGuard<'_> {
    fn drop(&mut self) {
        self.permit = None;
        self.table.drop_unused(self.object);
    }
}

impl Delegations {
    /// Starts a leader's term. `first_number` must be above the numbers of earlier terms.
    pub fn reset(&self, first_number: u64) {
        self.last_number.fetch_max(first_number, Ordering::Relaxed);
        self.edit_all(BTreeMap::clear);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.files.is_empty()
    }

    pub(crate) async fn lock(&self, object: u64, exclusive: bool) -> FileGuard<'_> {
        let (mut guard, lock) = self.guard(object);
        let permits = if exclusive { PERMITS } else { 1 };
        guard.permit = lock.acquire_many_owned(permits).await.ok();
        guard
    }

    pub(super) fn try_lock(&self, object: u64) -> Option<FileGuard<'_>> {
        let (mut guard, lock) = self.guard(object);
        guard.permit = Some(lock.try_acquire_many_owned(PERMITS).ok()?);
        Some(guard)
    }

    fn guard(&self, object: u64) -> (FileGuard<'_>, Arc<Semaphore>) {
        let guard = FileGuard {
            table: self,
            object,
            permit: None,
        };
        (guard, self.files.entry(object).or_default().lock.clone())
    }

    /// Records that `session` may have buffered writes of the file. A return of an earlier grant does not end this one.
    pub(super) fn grant(&self, session: u64, object: u64, bypassing: bool) {
        let delegation = Delegation {
            bypassing,
            ..self.new_delegation(false)
        };
        let mut file = self.files.entry(object).or_default();
        file.holders.insert(session, delegation);
    }

    /// Whether a session other than `requester` got a delegation while an unresponsive one had the file open.
    pub(crate) fn bypasses(&self, object: u64, requester: u64) -> bool {
        self.files.get(&object).is_some_and(|file| {
            let mut holders = file.holders.iter();
            holders.any(|(id, held)| held.bypassing && first_id(*id) != first_id(requester))
        })
    }

    /// Whether a session other than `session` has a delegation of the file.
    pub(crate) fn is_held_by_another(&self, object: u64, session: u64) -> bool {
        let is_other = |id: &u64| first_id(*id) != first_id(session);
        let file = self.files.get(&object);
        file.is_some_and(|file| file.holders.keys().any(is_other))
    }

    /// Whether a request that may get a delegation of the file holds its lock, or waits for it.
    pub(super) fn is_locked_by_writer(&self, object: u64) -> bool {
        self.files
            .get(&object)
            .is_some_and(|file| file.lock.available_permits() == 0)
    }

    /// Records a late report that `session` has the file open. The delegations of other sessions bypass it.
    pub(crate) fn opened_late(&self, object: u64, session: u64) {
        if let Some(mut file) = self.files.get_mut(&object) {
            for (id, held) in &mut file.holders {
                held.bypassing |= first_id(*id) != first_id(session);
            }
        }
    }

    /// Records a file that `session` announces as open: an earlier leader may have delegated it, unless this one has.
    pub fn presume(&self, session: u64, object: u64) {
        let mut file = self.files.entry(object).or_default();
        if file.holders.values().all(|held| held.presumed) {
            file.holders.insert(session, self.new_delegation(true));
        }
    }

    fn new_delegation(&self, presumed: bool) -> Delegation {
        Delegation {
            number: self.last_number.fetch_add(1, Ordering::Relaxed) + 1,
            presumed,
            bypassing: false,
            read_fence: None,
        }
    }

    /// Returns a delegation of the file held by a session other than `requester`.
    pub(crate) fn conflict(&self, object: u64, requester: u64) -> Option<Recall> {
        let file = self.files.get(&object)?;
        let (session, held) = file
            .holders
            .iter()
            .find(|(id, _)| first_id(**id) != first_id(requester))?;
        Some(Recall {
            session: *session,
            number: held.number,
        })
    }

    /// Records that a reader has fenced `held` at the log index `index`. From now on only writers recall it. Returns
    /// false unless it is the only delegation of the file.
    pub(crate) fn set_read_fence(&self, object: u64, held: Recall, index: u64) -> bool {
        if let Some(mut file) = self.files.get_mut(&object)
            && file.holders.len() == 1
            && let Some(found) = file
                .holders
                .values_mut()
                .find(|it| it.number == held.number)
        {
            found.read_fence = found.read_fence.max(Some(index));
            found.bypassing = false;
            return true;
        }
        false
    }

    /// Returns the index of [`Self::set_read_fence`], if the session has the only delegation of the file.
    pub(crate) fn read_fence(&self, object: u64, session: u64) -> Option<u64> {
        let file = self.files.get(&object).filter(|it| it.holders.len() == 1)?;
        let (holder, held) = file.holders.first_key_value()?;
        held.read_fence
            .filter(|_| first_id(*holder) == first_id(session))
    }

    /// Ends the session's delegation of the file; with a `number`, only that grant.
    pub fn end(&self, session: u64, object: u64, number: Option<u64>) {
        let Some(mut file) = self.files.get_mut(&object) else {
            return;
        };
        let matches = |held: &Delegation| number.is_none_or(|number| number == held.number);
        file.holders
            .retain(|id, held| *id != session || !matches(held));
        drop(file);
        self.drop_unused(object);
        self.ended.notify_waiters();
    }

    /// Ends the delegations of a session, or passes them to its `successor`.
    pub fn session_ended(&self, session: u64, successor: Option<u64>) {
        self.edit_all(|holders| {
            let held = holders.remove(&session);
            holders.extend(successor.zip(held));
        });
    }

    fn edit_all(&self, edit: impl Fn(&mut BTreeMap<u64, Delegation>)) {
        self.files.retain(|_, file| {
            edit(&mut file.holders);
            file.is_used()
        });
        self.ended.notify_waiters();
    }

    fn drop_unused(&self, object: u64) {
        self.files.remove_if(&object, |_, file| !file.is_used());
    }
}

impl File {
    fn is_used(&self) -> bool {
        !self.holders.is_empty() || Arc::strong_count(&self.lock) > 1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_return_does_not_end_a_newer_grant() {
        let table = Delegations::default();
        let number = || table.conflict(42, 8).map(|held| held.number);
        table.grant(7, 42, false);
        let first = number();
        table.grant(7, 42, false);
        table.end(7, 42, first);
        assert!(number().is_some());
        table.end(7, 42, number());
        assert!(table.is_empty());
    }

    #[test]
    fn neither_its_own_successor_nor_an_announcement_conflicts_with_a_holder() {
        let table = Delegations::default();
        table.grant(7, 42, false);
        table.presume(8, 42);
        table.session_ended(7, crate::state::retained_sessions::successor(7));
        assert_eq!(table.conflict(42, 7), None);
        assert!(table.conflict(42, 8).is_some());
    }

    #[tokio::test]
    async fn readers_share_the_lock_keep_grants_out_and_leave_no_entry() {
        let table = Delegations::default();
        let readers = (table.lock(42, false).await, table.lock(42, false).await);
        assert!(table.try_lock(42).is_none());
        drop(readers);
        assert!(table.try_lock(42).is_some());
        assert!(table.is_empty());
    }
}
