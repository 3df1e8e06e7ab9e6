//! Lock delegations: the only mount that uses locks in a bucket grants them in memory.
//!
//! The delegation is durable and lasts as long as the session, so a lock in memory is as safe as one in the OM's table.

use std::collections::BTreeSet;
use std::collections::hash_map::Entry;
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, stream};
use ozone_client::{ClientError, Session};
use tokio::sync::Notify;

use crate::ledger::Kind;
use crate::locks::LockManager;
use crate::session::lock_table::{Delegation, LockedFile};
use crate::wire::{Change, LockOutcome};

/// An unused delegation is returned after this time: if the mount died, it would delay all locks in the bucket.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// Pause before a refused delegation is requested again.
const BACKOFF: Duration = Duration::from_secs(3);
/// Pause before a failed request is repeated.
pub(super) const RETRY_DELAY: Duration = Duration::from_millis(100);
/// Files whose locks are sent concurrently.
const CONCURRENCY: usize = 64;

impl LockManager {
    /// Starts to return the delegations that the OM recalls with these changes.
    pub(crate) fn recall(&self, changes: &[Change]) {
        for change in changes.iter().filter(|change| change.recall_locks) {
            if let Some(delegation) = self.locks.table.lock().delegations.get(&change.object_id) {
                delegation.recalled.notify_one();
            }
        }
    }

    /// Requests the delegation of the file's bucket in the background.
    pub(super) fn request_delegation(self: &Arc<Self>, file: &LockedFile<'_>) {
        let Some(bucket) = file.bucket else { return };
        let recalled = match self.locks.table.lock().delegations.entry(bucket) {
            Entry::Vacant(entry) => entry.insert(Delegation::default()).recalled.clone(),
            Entry::Occupied(_) => return,
        };
        self.locks.ledger().put(Kind::LockDelegation, bucket, || ());
        let this = self.clone();
        self.tasks.spawn("lock-delegation", async move {
            let session = this.sessions.current();
            if this.set_delegation(&session, bucket, true).await {
                this.hold_delegation(&session, bucket, &recalled).await;
                this.hand_over_locks(bucket).await;
                this.set_delegation(&session, bucket, false).await;
            } else {
                this.clock.sleep(BACKOFF).await;
            }
            this.forget_delegation(bucket);
        });
    }

    fn forget_delegation(&self, bucket: u64) {
        self.locks.ledger().remove(Kind::LockDelegation, bucket);
        self.locks.table.lock().delegations.remove(&bucket);
    }

    /// Sends the restored locks on `files` to the OM in the background, and returns the delegations of the last server.
    pub(crate) fn resume(self: &Arc<Self>, files: Vec<(u64, Option<u64>)>) {
        for (bucket, ()) in self.locks.ledger().all::<()>(Kind::LockDelegation) {
            self.locks
                .table
                .lock()
                .delegations
                .entry(bucket)
                .or_default();
            let this = self.clone();
            self.tasks.spawn("lock-delegation", async move {
                let session = this.sessions.current();
                this.await_inherited_stores(bucket).await;
                this.hand_over_locks(bucket).await;
                this.set_delegation(&session, bucket, false).await;
                this.forget_delegation(bucket);
            });
        }
        for (id, bucket) in files {
            let file = self.locks.file(id, bucket);
            if bucket.is_some() {
                self.sync_locks_later(&file);
            }
        }
    }

    /// Takes or returns the delegation. Repeats the request until its outcome is known.
    async fn set_delegation(&self, session: &Session, bucket: u64, hold: bool) -> bool {
        while session.check().is_ok() {
            match self
                .sessions
                .namespace()
                .delegate_locks(session.id(), bucket, hold)
                .await
            {
                Ok(reply) => return reply.outcome() == LockOutcome::Granted,
                Err(ClientError::SessionExpired) => break,
                Err(error) => {
                    tracing::debug!(bucket, hold, %error, "lock delegation request failed")
                }
            }
            self.clock.sleep(RETRY_DELAY).await;
        }
        false
    }

    /// Grants locks in memory until the delegation is recalled, idle or expired.
    async fn hold_delegation(&self, session: &Session, bucket: u64, recalled: &Notify) {
        let extend = |wanted: fn(&Delegation) -> bool| {
            let mut table = self.locks.table.lock();
            let current = session.check().is_ok();
            let delegation = table.delegations.entry(bucket).or_default();
            delegation.held = current && wanted(delegation);
            delegation.used = false;
            delegation.held
        };
        let mut held = extend(|_| true);
        while held {
            held = tokio::select! {
                () = recalled.notified() => extend(|_| false),
                () = self.clock.sleep(IDLE_TIMEOUT) => extend(|delegation| delegation.used),
            };
        }
    }

    /// Sends the bucket's locks to the OM. Buffered data need not follow: the next holder recalls it when it opens or
    /// revalidates the file.
    async fn hand_over_locks(&self, bucket: u64) {
        let mut files = BTreeSet::from_iter(self.locks.table.lock().files_in(bucket));
        files.extend(self.unlocked_files(bucket));
        let send = |id| async move {
            let file = self.locks.file(id, Some(bucket));
            self.await_release(&file, file.gate.changed.notified())
                .await;
            let turn = file.gate.turn.lock().await;
            self.write_stores_back(&file).await;
            drop(turn);
            self.sync_locks(&file).await;
        };
        stream::iter(files)
            .for_each_concurrent(CONCURRENCY, send)
            .await;
    }

    /// Corrects the OM's table in the background, after a request failed with an unknown outcome.
    pub(super) fn sync_locks_later(self: &Arc<Self>, file: &LockedFile<'_>) {
        let (this, id, bucket) = (self.clone(), file.id, file.bucket);
        self.tasks.spawn("lock-sync", async move {
            this.sync_locks(&this.locks.file(id, bucket)).await
        });
    }

    /// Returns when the OM has the file's locks, or the session has expired.
    async fn sync_locks(&self, file: &LockedFile<'_>) {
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
            if let Ok(true) = self.store_locks(file, &session, &locks, false).await {
                return;
            }
            drop(turn);
            self.clock.sleep(RETRY_DELAY).await;
        }
    }
}
