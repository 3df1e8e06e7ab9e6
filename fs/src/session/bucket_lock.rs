//! The lock by which a mount excludes all other exclusive mounts of its bucket, as a `ReadWriteOnce` volume needs.
//!
//! It is a file lock on the bucket itself. No program can take that one, because the kernel keeps the locks of directories.
//! It ends with the session, so the mount takes it again in each new session. If another mount has it by then, this one
//! refuses all changes until it is unmounted: its programs would continue with data that the other mount has changed.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use ozone_client::{Client, ClientError, Namespace};
use ozone_macros::boxed_async;

use crate::ledger::{Kind, Ledger};
use crate::wire::{FileLock, LockOutcome, LockQuery, QueryLockRequest, SetLocksRequest};

/// The id of the record that marks the lock as lost, beside that of the session.
const LOST_RECORD: u64 = 1;
/// Pacing of the attempts while the OM removes the lock of an earlier session of this mount.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The state of that lock.
pub(super) struct BucketLock {
    bucket: u64,
    /// The same in all sessions and servers of the mount.
    owner: u64,
    /// The last session that has taken the lock.
    holder: AtomicU64,
    is_lost: AtomicBool,
    ledger: Ledger,
}

#[boxed_async]
impl BucketLock {
    pub(super) fn new(bucket: u64, client: &Client, ledger: Ledger) -> Self {
        Self {
            bucket,
            owner: client.identity().uuid().as_u64_pair().1,
            holder: AtomicU64::new(0),
            is_lost: AtomicBool::new(ledger.get(Kind::Session, LOST_RECORD) == Some(true)),
            ledger,
        }
    }

    pub(super) fn is_lost(&self) -> bool {
        self.is_lost.load(Ordering::Acquire)
    }

    pub(super) fn is_held_by(&self, session: u64) -> bool {
        self.holder.load(Ordering::Acquire) == session
    }

    /// Takes the lock for `session`, and returns false if another mount has it. It may be cancelled and repeated.
    pub(super) async fn take(
        &self,
        namespace: &Namespace,
        session: u64,
    ) -> Result<bool, ClientError> {
        let lock = FileLock {
            owner: self.owner,
            flock: true,
            exclusive: true,
            ..FileLock::default()
        };
        loop {
            let request = SetLocksRequest {
                session,
                bucket_id: self.bucket,
                object_id: self.bucket,
                locks: vec![lock],
                ..SetLocksRequest::default()
            };
            if namespace.set_locks(request).await?.outcome() == LockOutcome::Granted {
                self.holder.store(session, Ordering::Release);
                return Ok(true);
            }
            // Only a query makes the OM evict an unresponsive holder.
            let query = QueryLockRequest {
                session,
                bucket_id: self.bucket,
                object_id: self.bucket,
                lock: Some(lock),
                query: LockQuery::Test.into(),
                file: None,
            };
            let conflict = namespace.query_lock(query).await?.conflict;
            if conflict.is_some_and(|it| it.owner != self.owner) {
                return Ok(false);
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    pub(super) fn lose(&self, cause: &dyn std::fmt::Display) {
        tracing::error!(%cause, "the exclusive mount has lost the lock on its bucket: all changes fail until it is mounted again");
        self.ledger.put(Kind::Session, LOST_RECORD, || true);
        self.is_lost.store(true, Ordering::Release);
    }
}
