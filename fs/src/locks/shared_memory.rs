//! Keeps a database that uses a mapping as shared memory on one mount at a time (docs/design/caching.md).
//!
//! Each process with such a database holds a shared lock on one byte of the mapped file: its *presence lock*. The mount stores
//! that lock at the OM as an exclusive one. The OM compares only the locks of different mounts.

use std::sync::atomic::Ordering;

use nix::errno::Errno;

use crate::cache::inode::Inode;
use crate::errno::Result;
use crate::locks::LockManager;
use crate::session::lock_table::LockedFile;
use crate::wire::FileLock;

/// Whether `lock` is a presence lock on a file with this `name`, or the exclusive lock that precedes the first.
fn is_presence(lock: &FileLock, name: impl FnOnce() -> bytes::Bytes) -> bool {
    match (lock.start, lock.end) {
        // SQLite in WAL mode. The lock merges with that of a transaction on the bytes before it.
        (120..=128, 128) => name().ends_with(b"-shm"),
        // LMDB, with or without a directory of its own.
        (0, 0) => {
            let name = name();
            name == "lock.mdb" || name.ends_with(b"-lock")
        }
        _ => false,
    }
}

impl LockManager {
    fn name_of(&self, file: &LockedFile<'_>) -> bytes::Bytes {
        let inode = self.inodes.peek(file.id);
        inode.map(|it| it.reference().name).unwrap_or_default()
    }

    pub(super) fn is_presence(&self, file: &LockedFile<'_>, lock: &FileLock) -> bool {
        is_presence(lock, || self.name_of(file))
    }

    /// Whether a process of this mount has a presence lock on the file, so that no other mount uses it.
    pub(super) fn is_shared_memory(&self, inode: &Inode) -> bool {
        let locks = self.locks.locks_on(inode.id);
        locks
            .iter()
            .any(|it| is_presence(it, || inode.reference().name))
    }

    /// Returns `lock` as other mounts must see it.
    pub(super) fn for_om(&self, file: &LockedFile<'_>, lock: FileLock) -> FileLock {
        FileLock {
            exclusive: lock.exclusive || self.is_presence(file, &lock),
            ..lock
        }
    }

    /// Follows a request for the byte of a presence lock that has met the lock `held`. Fails with EBUSY if another mount has that,
    /// except for LMDB's exclusive attempt, whose error the library ignores. After EAGAIN, SQLite would retry for 10 s.
    pub(super) fn refuse_second_mount(
        &self,
        file: &LockedFile<'_>,
        handle: u64,
        wanted: &FileLock,
        held: &FileLock,
    ) -> Result<()> {
        // Only locks from the OM name a session.
        if held.session == 0 || !self.is_presence(file, wanted) {
            return Ok(());
        }
        if wanted.exclusive && wanted.end == 0 {
            let handle = self.handles.file(handle)?;
            handle.has_met_other_mount.store(true, Ordering::Relaxed);
            return Ok(());
        }
        self.refuse(file)
    }

    /// Refuses the presence lock that follows such an attempt, even if the other mount has left since. The process would trust
    /// the shared memory of a dead host.
    pub(super) fn check_presence(
        &self,
        file: &LockedFile<'_>,
        handle: u64,
        lock: &FileLock,
    ) -> Result<()> {
        let handle = self.handles.file(handle);
        match handle.is_ok_and(|it| it.has_met_other_mount.swap(false, Ordering::Relaxed)) {
            true if !lock.exclusive => self.refuse(file),
            _ => Ok(()),
        }
    }

    fn refuse(&self, file: &LockedFile<'_>) -> Result<()> {
        tracing::warn!(
            inode = file.id,
            name = ?self.name_of(file),
            "another mount has this database open, and mounts share no memory: close it there first, or use SQLite without WAL"
        );
        Err(Errno::EBUSY.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_presence_lock_needs_both_its_name_and_its_byte() {
        let cases = [
            ("app.db-shm", 128, 128, true),
            ("app.db-shm", 127, 128, true),
            ("app.db-shm", 123, 123, false),
            ("app.db", 128, 128, false),
            ("lock.mdb", 0, 0, true),
            ("data-lock", 0, 0, true),
            ("data-lock", 0, u64::MAX, false),
            ("dovecot.index.log", 0, 0, false),
        ];
        for (name, start, end, expected) in cases {
            let lock = FileLock {
                start,
                end,
                ..FileLock::default()
            };
            assert_eq!(
                is_presence(&lock, || name.into()),
                expected,
                "{name} {start}"
            );
        }
    }
}
