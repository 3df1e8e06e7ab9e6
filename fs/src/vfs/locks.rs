//! Passes lock requests on, with the bucket that the router finds for the handle.

use std::future::Future;

use nix::errno::Errno;
use ozone_macros::boxed_async;

use crate::errno::Result;
use crate::host::caller::Caller;
use crate::locks::OpenFile;
use crate::vfs::Vfs;
use crate::wire::FileLock;

#[boxed_async]
impl Vfs {
    /// See [`crate::locks::LockManager::lock`]. An exclusive lock in a snapshot fails with EROFS: it would exclude no other mount.
    pub(crate) async fn lock(
        &self,
        open: OpenFile,
        lock: FileLock,
        uid: u32,
        blocking: bool,
        interrupted: impl Future<Output = ()>,
    ) -> Result<()> {
        let bucket = self.lock_bucket(open.handle)?;
        if lock.exclusive && bucket.is_none() {
            return Err(Errno::EROFS.into());
        }
        self.lock_manager
            .lock(open, bucket, lock, uid, blocking, interrupted)
            .await
    }

    /// Locks the bucket at the root of a new mount. Returns false if another mount has locked it.
    pub(crate) async fn lock_root(&self) -> Result<bool> {
        self.sessions.lock_bucket(self.nodes().root).await
    }

    /// See [`crate::locks::LockManager::may_have_lost_locks`].
    pub(crate) fn may_have_lost_locks(&self) -> bool {
        self.lock_manager.may_have_lost_locks()
    }

    /// See [`crate::locks::LockManager::check_caller`].
    pub(crate) async fn check_locks_of(&self, caller: &Caller) -> Result<()> {
        self.lock_manager.check_caller(caller).await
    }

    /// See [`crate::locks::LockManager::test_lock`].
    pub(crate) async fn test_lock(
        &self,
        open: OpenFile,
        lock: FileLock,
    ) -> Result<Option<FileLock>> {
        let bucket = self.lock_bucket(open.handle)?;
        self.lock_manager.test_lock(open, bucket, lock).await
    }

    /// See [`crate::locks::LockManager::unlock`].
    pub(crate) async fn unlock(&self, open: OpenFile, range: FileLock) -> Result<()> {
        let bucket = self.lock_bucket(open.handle)?;
        self.lock_manager.unlock(open, bucket, range).await
    }

    /// See [`crate::locks::LockManager::close_locks`].
    pub(crate) async fn close_locks(&self, open: OpenFile, owner: u64) -> Result<()> {
        let bucket = self.lock_bucket(open.handle)?;
        self.lock_manager.close_locks(open, bucket, owner).await
    }

    /// See [`crate::locks::LockManager::release_locks`].
    pub(crate) async fn release_locks(&self, open: OpenFile) -> Result<()> {
        let bucket = self.lock_bucket(open.handle)?;
        self.lock_manager.release_locks(open, bucket).await
    }
}
