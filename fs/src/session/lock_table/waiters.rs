//! Deadlock detection for `fcntl` locks among the processes of one mount.

use std::collections::HashSet;

use nix::errno::Errno;
use ozone_client::model::LockRules;

use crate::errno::Result;
use crate::session::lock_table::{Locks, Table};
use crate::wire::FileLock;

/// An edge of the wait-for graph, removed on drop.
pub(crate) struct Waiter<'a> {
    locks: &'a Locks,
    file: u64,
    wanted: FileLock,
}

impl Locks {
    /// Registers a waiter, unless it waits for `flock`. Fails with EDEADLK if it would close a cycle.
    pub(crate) fn add_waiter(&self, file: u64, wanted: FileLock) -> Result<Option<Waiter<'_>>> {
        if wanted.flock {
            return Ok(None);
        }
        let mut table = self.table.lock();
        if table.closes_cycle(file, wanted) {
            return Err(Errno::EDEADLK.into());
        }
        table
            .waiters
            .entry(wanted.owner)
            .or_default()
            .push((file, wanted));
        Ok(Some(Waiter {
            locks: self,
            file,
            wanted,
        }))
    }

    /// Whether the owner can be in a cycle through another mount: it holds a lock, and a process of this mount waits
    /// for a file that is not delegated.
    pub(crate) fn may_deadlock_remotely(&self, owner: u64) -> bool {
        let table = self.table.lock();
        let waits = table.waiters.values().flatten();
        let mut files = waits.filter_map(|(file, _)| table.files.get(file));
        files
            .any(|file| file.bucket.is_some() && file.delegation.as_ref().is_none_or(|it| !it.held))
            && table
                .files
                .values()
                .any(|file| file.handles.contains_key(&owner))
    }
}

impl Table {
    fn closes_cycle(&self, file: u64, wanted: FileLock) -> bool {
        let (mut stack, mut seen) = (vec![(file, wanted)], HashSet::new());
        while let Some((file, next)) = stack.pop() {
            let held = self
                .files
                .get(&file)
                .into_iter()
                .flat_map(|file| &file.locks);
            for lock in held.filter(|lock| lock.conflicts_with(&next)) {
                if lock.owner == wanted.owner {
                    return true;
                }
                if seen.insert(lock.owner) {
                    stack.extend(self.waiters.get(&lock.owner).into_iter().flatten());
                }
            }
        }
        false
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        let mut table = self.locks.table.lock();
        let waits = table.waiters.entry(self.wanted.owner).or_default();
        if let Some(at) = waits
            .iter()
            .position(|wait| *wait == (self.file, self.wanted))
        {
            waits.swap_remove(at);
        }
        if waits.is_empty() {
            table.waiters.remove(&self.wanted.owner);
        }
    }
}
