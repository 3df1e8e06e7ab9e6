//! Lock delegations: the only mount that locks a file grants its locks in memory (docs/design/caching.md).
//!
//! The delegation is durable and lasts as long as the session, so a lock in memory is as safe as one in the OM's table.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;

use crate::locks::{LockManager, Purpose};
use crate::session::lock_table::{Delegation, LockedFile, Table};
use crate::wire::DelegatedLocks;

/// An unused delegation is returned after this time: if the mount died, it would delay all locks on the file.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// Pause before a failed request is repeated.
pub(super) const RETRY_DELAY: Duration = Duration::from_millis(100);

/// How the mount has learnt of a delegation. It uses only a granted one, and returns the others at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    Granted,
    /// The OM has recalled it, or may have granted it with a lost reply.
    Suspected,
    /// The last server may have had it.
    Inherited,
}

impl LockManager {
    /// Starts to return a delegation. The reply that grants it may still be in flight.
    pub(crate) fn recall(self: &Arc<Self>, locks: DelegatedLocks) {
        self.sync_locks_later(&self.locks.file(locks.object_id, Some(locks.bucket_id)));
    }

    /// Returns the file's delegation and corrects the OM's table, in the background. Must follow a request that has failed
    /// with an unknown outcome.
    pub(super) fn sync_locks_later(self: &Arc<Self>, file: &LockedFile<'_>) {
        let mut table = self.locks.table.lock();
        self.begin_delegation(&mut table, file, Origin::Suspected);
        let delegation = &mut table.file(file.id).delegation;
        delegation.iter_mut().for_each(Delegation::recall);
    }

    /// Starts the task that holds and returns the file's delegation, unless it has one.
    pub(super) fn begin_delegation(
        self: &Arc<Self>,
        table: &mut Table,
        file: &LockedFile<'_>,
        origin: Origin,
    ) {
        let Some(recalled) = table.add_delegation(file.id, origin == Origin::Granted) else {
            return;
        };
        let (this, id, bucket) = (self.clone(), file.id, file.bucket);
        self.tasks.spawn("lock-delegation", async move {
            let file = this.locks.file(id, bucket);
            match origin {
                Origin::Granted => this.hold_delegation(&file, &recalled).await,
                Origin::Suspected => {}
                Origin::Inherited => this.await_inherited_stores(this.inodes.open()).await,
            }
            Box::pin(this.return_delegation(&file)).await;
            Box::pin(this.sync_locks(&file)).await;
        });
    }

    /// Sends the restored locks on `files` to the OM in the background, and returns the delegations of the last server.
    pub(crate) fn resume(self: &Arc<Self>, files: Vec<(u64, Option<u64>)>) {
        for (id, bucket) in files {
            let file = self.locks.file(id, bucket);
            if bucket.is_some() {
                self.begin_delegation(&mut self.locks.table.lock(), &file, Origin::Inherited);
            }
        }
    }

    /// Returns when the delegation is recalled, idle or expired.
    async fn hold_delegation(&self, file: &LockedFile<'_>, recalled: &Notify) {
        let extend = |delegation: &mut Delegation| {
            delegation.held &= std::mem::take(&mut delegation.used);
            delegation.held
        };
        loop {
            tokio::select! {
                biased;
                () = recalled.notified() => return,
                () = self.clock.sleep(IDLE_TIMEOUT) => {}
            }
            if !file.with(|state| state.delegation.as_mut().is_some_and(extend)) {
                return;
            }
        }
    }

    /// Sends the file's locks to the OM. Buffered data need not follow: the next holder recalls it when it opens or
    /// revalidates the file.
    async fn return_delegation(self: &Arc<Self>, file: &LockedFile<'_>) {
        self.await_release(file, file.gate.changed.notified()).await;
        loop {
            let turn = file.gate.turn.lock().await;
            self.write_stores_back(file).await;
            let session = self.sessions.current();
            let locks = file.with(|state| state.locks().to_vec());
            if session.check().is_err()
                || self.locks.is_lost(file.id)
                || self
                    .store_locks(file, &session, &locks, Purpose::Return)
                    .await
                    .is_ok()
            {
                // During the turn, or a new grant could be left without a task.
                return self.locks.table.lock().remove_delegation(file.id);
            }
            drop(turn);
            self.clock.sleep(RETRY_DELAY).await;
        }
    }

    /// Returns when the OM has the file's locks, or the session has expired.
    async fn sync_locks(self: &Arc<Self>, file: &LockedFile<'_>) {
        loop {
            let turn = file.gate.turn.lock().await;
            let session = self.sessions.current();
            if session.check().is_err()
                || self.locks.is_lost(file.id)
                || file.with(|state| state.is_stored())
            {
                return;
            }
            let locks = file.with(|state| state.locks().to_vec());
            if let Ok(true) = self
                .store_locks(file, &session, &locks, Purpose::Update)
                .await
            {
                return;
            }
            drop(turn);
            self.clock.sleep(RETRY_DELAY).await;
        }
    }
}
