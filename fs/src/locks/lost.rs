//! Stops the processes that rely on a lock which has ended with the mount's session.
//!
//! Suppose that a job runs under `flock LOCKFILE`, and reads a counter from another file. Its host is then cut off, and
//! evicted. A second host gets the lock, and raises the counter. If the first job could write its own result after the
//! outage, it would undo that. The mount cannot know which files a lock guards, so it refuses all changes by the job.

use ozone_client::ClientError;
use ozone_macros::boxed_async;

use crate::errno::Result;
use crate::host::caller::Caller;
use crate::locks::LockManager;
use crate::locks::lock_delegation::RETRY_DELAY;

#[boxed_async]
impl LockManager {
    /// Whether [`check_caller`](Self::check_caller) may refuse a change, or make it wait.
    pub(crate) fn may_have_lost_locks(&self) -> bool {
        // A live lease proves that the session has not expired.
        self.locks.has_lost()
            || (self.locks.has_any() && !self.leases.alive())
            || self.sessions.may_have_lost_bucket()
    }

    /// Fails with EIO if the caller works under a lost lock. If the mount has not heard from the OM lately, a caller with
    /// any lock waits until it has: its change would otherwise reach the OM before the mount learns of an eviction. All
    /// callers of an exclusive mount work under the lock on its bucket.
    pub(crate) async fn check_caller(&self, caller: &Caller) -> Result<()> {
        let holders = &self.requests.holders;
        if self.sessions.may_have_lost_bucket()
            || (!self.leases.alive() && holders.includes(self.locks.holders(), caller).await)
        {
            self.timeouts.run_bounded(self.confirm_session()).await?;
        }
        if !self.sessions.has_lost_bucket() && !holders.includes(holders.lost(), caller).await {
            return Ok(());
        }
        // The caller may just have closed the file, and the kernel reports the end of a `flock` only afterwards.
        for holder in holders.lost() {
            let file = self.locks.file(holder.file, holder.bucket);
            let released = file.gate.changed.notified();
            if self.locks.is_lost(file.id) {
                self.await_release(&file, released).await;
            }
        }
        self.requests.refuse_lost_holder(caller).await
    }

    /// Returns once the OM has renewed the session. If that is a new one, the locks of the old one are marked as lost.
    async fn confirm_session(&self) -> Result<()> {
        loop {
            match self.sessions.ensure_open().await?.renew().await {
                Ok(()) => return Ok(()),
                Err(ClientError::SessionExpired) => {}
                Err(_) => self.clock.sleep(RETRY_DELAY).await,
            }
        }
    }
}
