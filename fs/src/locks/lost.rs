//! Stops the processes that rely on a lock which has ended with the mount's session.
//!
//! Suppose that a job runs under `flock LOCKFILE`, and reads a counter from another file. Its host is then cut off, and
//! evicted. A second host gets the lock, and raises the counter. If the first job could write its own result after the
//! outage, it would undo that. The mount cannot know which files a lock guards, so it refuses all changes by the job.

use nix::errno::Errno;
use ozone_client::ClientError;
use ozone_macros::boxed_async;

use crate::errno::Result;
use crate::host::caller::Caller;
use crate::host::processes::works_under;
use crate::locks::LockManager;
use crate::locks::lock_delegation::RETRY_DELAY;
use crate::session::lock_table::Holder;

#[boxed_async]
impl LockManager {
    /// Whether [`check_caller`](Self::check_caller) may refuse a change, or make it wait.
    pub(crate) fn may_have_lost_locks(&self) -> bool {
        // A live lease proves that the session has not expired.
        self.locks.has_lost() || (self.locks.has_any() && !self.leases.alive())
    }

    /// Fails with EIO if the caller works under a lost lock. If the mount has not heard from the OM lately, a caller with
    /// any lock waits until it has: its change would otherwise reach the OM before the mount learns of an eviction.
    pub(crate) async fn check_caller(&self, caller: &Caller) -> Result<()> {
        if !self.leases.alive() && self.is_holder(caller, self.locks.holders()).await {
            self.timeouts.run_bounded(self.confirm_session()).await?;
        }
        if !self.is_holder(caller, self.lost_holders()).await {
            return Ok(());
        }
        // The caller may just have closed the file, and the kernel reports the end of a `flock` only afterwards.
        for holder in self.lost_holders() {
            let file = self.locks.file(holder.file, holder.bucket);
            let released = file.gate.changed.notified();
            if self.locks.is_lost(file.id) {
                self.await_release(&file, released).await;
            }
        }
        match self.is_holder(caller, self.lost_holders()).await {
            true => Err(Errno::EIO.into()),
            false => Ok(()),
        }
    }

    fn lost_holders(&self) -> Vec<Holder> {
        let mut holders = self.locks.holders();
        holders.retain(|it| self.locks.is_lost(it.file));
        holders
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

    /// Where `/proc` does not show the caller or a holder, all processes of the holder's user count.
    async fn is_holder(&self, caller: &Caller, holders: Vec<Holder>) -> bool {
        let has_uid = |it: &Holder| it.uid == caller.uid;
        if holders.is_empty() || holders.iter().any(|it| it.pid == 0 && has_uid(it)) {
            return !holders.is_empty();
        }
        let visible = holders.iter().filter(|it| it.pid != 0);
        let locks = visible.map(|it| (it.pid, self.mask.toggle(it.file)));
        let found = works_under(caller.pid, locks.collect()).await;
        found.unwrap_or_else(|| holders.iter().any(has_uid))
    }
}
