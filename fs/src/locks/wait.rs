//! Testing for conflicting locks, and waiting for their end. These futures change no lock and may be dropped.

use std::time::Duration;

use nix::errno::Errno;
use ozone_client::ClientError;
use ozone_macros::boxed_async;

use crate::errno::Result;
use crate::locks::LockManager;
use crate::session::lock_table::LockedFile;
use crate::wire::{FileLock, LockOutcome, LockQuery, LockResponse, QueryLockRequest};

/// How long a process waits for another on this mount before the OM searches for a cycle through other mounts.
const LOCAL_WAIT: Duration = Duration::from_secs(1);

#[boxed_async]
impl LockManager {
    /// Returns the location by which the OM checks the rights on an object.
    pub(super) fn location_of(&self, file: &LockedFile<'_>) -> Option<crate::wire::InodeRef> {
        Some(
            self.inodes
                .peek(file.id)
                .filter(|it| it.is_in_object_store())?
                .reference(),
        )
    }

    /// Returns a conflicting lock on any mount. Waits for releases in flight, and for the return of a delegation.
    pub(super) async fn find_conflict(
        &self,
        file: &LockedFile<'_>,
        lock: FileLock,
    ) -> Result<Option<FileLock>> {
        self.await_release(file, local_conflicts_end(file, lock))
            .await;
        {
            let _turn = file.gate.turn.lock().await;
            let mut table = self.locks.table.lock();
            let conflict = table.file(file.id).conflict(&lock);
            if conflict.is_some() || self.can_decide_locally(&mut table, file) {
                return Ok(conflict);
            }
        }
        loop {
            let reply = self
                .query_lock(file, self.for_om(file, lock), LockQuery::Test)
                .await?;
            if reply.outcome() != LockOutcome::Delegated {
                return Ok(reply.conflict.map(|held| FileLock { pid: 0, ..held }));
            }
        }
    }

    /// Waits for `released` as long as the release of a closed handle may be in flight.
    pub(super) async fn await_release(
        &self,
        file: &LockedFile<'_>,
        released: impl Future<Output = ()>,
    ) {
        let left = file
            .with(|state| state.closing_until)
            .saturating_sub(self.clock.monotonic());
        if !left.is_zero() {
            tokio::select! {
                () = released => {}
                () = self.clock.sleep(left) => {}
            }
        }
    }

    /// Waits until another attempt may succeed. Fails with EDEADLK.
    pub(super) async fn wait_until_free(
        &self,
        file: &LockedFile<'_>,
        lock: FileLock,
    ) -> Result<()> {
        let _waiter = self.locks.add_waiter(file.id, lock)?;
        if file.with(|state| state.conflict(&lock).is_some()) {
            return tokio::select! {
                biased;
                () = local_conflicts_end(file, lock) => Ok(()),
                failed = self.detect_remote_deadlock(file, lock) => failed,
            };
        }
        // At the OM, the presence locks of this mount conflict with one another.
        if (!lock.exclusive && self.is_presence(file, &lock))
            || self.can_decide_locally(&mut self.locks.table.lock(), file)
        {
            return Ok(());
        }
        self.wait_at_om(file, lock).await
    }

    /// Reports a wait for a local holder to the OM, for deadlock detection. Completes only with an error.
    async fn detect_remote_deadlock(&self, file: &LockedFile<'_>, lock: FileLock) -> Result<()> {
        loop {
            self.clock.sleep(LOCAL_WAIT).await;
            if !lock.flock && file.bucket.is_some() && self.locks.may_deadlock_remotely(lock.owner)
            {
                self.wait_at_om(file, lock).await?;
            }
        }
    }

    async fn wait_at_om(&self, file: &LockedFile<'_>, lock: FileLock) -> Result<()> {
        loop {
            match self
                .query_lock(file, lock, LockQuery::Wait)
                .await?
                .outcome()
            {
                LockOutcome::Granted => return Ok(()),
                LockOutcome::Deadlock => return Err(Errno::EDEADLK.into()),
                _ => {}
            }
        }
    }

    /// Sends a query, again in the next session if this one has expired.
    pub(super) async fn query_lock(
        &self,
        file: &LockedFile<'_>,
        lock: FileLock,
        query: LockQuery,
    ) -> Result<LockResponse> {
        loop {
            // Leaves opening the next session to the renewal task, because that must not be cancelled halfway.
            let session = self.sessions.current();
            let request = QueryLockRequest {
                session: session.id(),
                bucket_id: file.bucket.unwrap_or_default(),
                object_id: file.id,
                lock: Some(lock),
                query: query.into(),
                file: self.location_of(file),
            };
            match self.sessions.namespace().query_lock(request).await {
                Err(ClientError::SessionExpired) if !*self.stop.borrow() => {}
                reply => return Ok(reply?),
            }
            session.probe().await;
            self.clock
                .sleep(crate::locks::lock_delegation::RETRY_DELAY)
                .await;
        }
    }
}

async fn local_conflicts_end(file: &LockedFile<'_>, lock: FileLock) {
    loop {
        let changed = file.gate.changed.notified();
        if file.with(|state| state.conflict(&lock).is_none()) {
            return;
        }
        changed.await;
    }
}
