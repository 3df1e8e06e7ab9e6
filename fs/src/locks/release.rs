//! The end of a lock: unlock, close of a descriptor (`fcntl`), release of a handle (`flock`, OFD).

use std::sync::Arc;
use std::time::Duration;

use nix::errno::Errno;
use ozone_macros::boxed_async;

use crate::errno::Result;
use crate::locks::{LockManager, OpenFile, Purpose};
use crate::session::lock_table::{FileState, LockedFile, ranges};
use crate::wire::{FileLock, LockQuery};

/// The kernel releases a handle only after close(2) has returned, and does not say which close is the last. For this
/// long after a close, a conflicting request waits for the release instead of failing.
const RELEASE_WINDOW: Duration = Duration::from_millis(250);

#[boxed_async]
impl LockManager {
    /// Unlocks the owner's `range`. Fails with ENOLCK if a split exceeds the limits of [`FileLock`].
    pub(crate) async fn unlock(
        self: &Arc<Self>,
        open: OpenFile,
        bucket: Option<u64>,
        range: FileLock,
    ) -> Result<()> {
        self.remove_range(&self.locks.file(open.ino, bucket), range)
            .await
    }

    /// Ends the `fcntl` locks of a process that closes any descriptor of the file.
    pub(crate) async fn close_locks(
        self: &Arc<Self>,
        open: OpenFile,
        bucket: Option<u64>,
        owner: u64,
    ) -> Result<()> {
        let file = self.locks.file(open.ino, bucket);
        self.remove_owners(&file, |found, _| found == owner).await?;
        if !file.with(|state| state.handles.values().any(|handle| *handle == open.handle)) {
            return Ok(());
        }
        if !self.can_decide_locally(&mut self.locks.table.lock(), &file) {
            // Only a hint: the close does not wait for an unavailable OM.
            let hint = Box::pin(self.query_lock(&file, FileLock::default(), LockQuery::Closing));
            let _ = tokio::time::timeout(RELEASE_WINDOW, hint).await;
        }
        file.with(|state| state.closing_until = self.clock.monotonic() + RELEASE_WINDOW);
        Ok(())
    }

    /// Ends the locks of a handle, before `Vfs::release`.
    pub(crate) async fn release_locks(
        self: &Arc<Self>,
        open: OpenFile,
        bucket: Option<u64>,
    ) -> Result<()> {
        let file = self.locks.file(open.ino, bucket);
        self.remove_owners(&file, |_, handle| handle == open.handle)
            .await
    }

    /// Removes all locks of the owners that `ends` selects by owner and handle.
    async fn remove_owners(
        self: &Arc<Self>,
        file: &LockedFile<'_>,
        ends: impl Fn(u64, u64) -> bool,
    ) -> Result<()> {
        // A close without locks does not wait for the requests of other processes.
        if !file.with(|state| {
            state
                .handles
                .iter()
                .any(|(owner, handle)| ends(*owner, *handle))
        }) {
            return Ok(());
        }
        let _turn = file.gate.turn.lock().await;
        self.note_unlock(file, &ends).await;
        let rest = |state: &mut FileState| {
            let stays = |lock: &&FileLock| {
                let handle = state.handles.get(&lock.owner);
                handle.is_some_and(|handle| !ends(lock.owner, *handle))
            };
            state.locks().iter().filter(stays).copied().collect()
        };
        Box::pin(self.reduce_locks(file, None, rest)).await
    }

    pub(super) async fn remove_range(
        self: &Arc<Self>,
        file: &LockedFile<'_>,
        range: FileLock,
    ) -> Result<()> {
        let _turn = file.gate.turn.lock().await;
        self.note_unlock(file, |owner, _| owner == range.owner)
            .await;
        Box::pin(self.reduce_locks(file, Some(range.owner), |state| {
            ranges::without(state.locks(), &range)
        }))
        .await
    }

    /// Replaces the file's locks with the part that `rest` returns. It may split a lock of the owner `splitting`. The
    /// caller holds the file's turn.
    async fn reduce_locks(
        self: &Arc<Self>,
        file: &LockedFile<'_>,
        splitting: Option<u64>,
        rest: impl FnOnce(&mut FileState) -> Vec<FileLock>,
    ) -> Result<()> {
        let locks = {
            let mut table = self.locks.table.lock();
            let locks = rest(table.file(file.id));
            if locks == table.file(file.id).locks() {
                return Ok(());
            }
            if let Some(uid) = splitting.and_then(|owner| table.file(file.id).uid_of(owner)) {
                table.check_limits(file.id, locks.len(), uid)?;
            }
            if self.can_decide_locally(&mut table, file) && !self.locks.is_lost(file.id) {
                file.replace(&mut table, locks);
                return Ok(());
            }
            locks
        };
        // Under a lost lock this discards the data, before the file accepts writes again.
        self.commit_locked_data(file).await;
        let session = self.sessions.current();
        let mut stored = Ok(true);
        if self.locks.is_lost(file.id) {
            self.invalidate_locked_data(file).await;
        } else {
            stored = self
                .store_locks(file, &session, &locks, Purpose::Update)
                .await;
        }
        match stored {
            Err(error) if error.is(Errno::ENOLCK) => return Err(error),
            Err(_) => self.sync_locks_later(file),
            Ok(_) => {}
        }
        file.replace(&mut self.locks.table.lock(), locks);
        Ok(())
    }
}
