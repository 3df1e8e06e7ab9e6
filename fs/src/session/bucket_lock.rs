//! The lock by which a mount excludes all other exclusive mounts of its bucket, as a `ReadWriteOnce` volume needs.
//!
//! It is a file lock on the bucket itself. No program can take that one, because the kernel keeps the locks of directories.
//! It ends with the session, and the mount then refuses all changes until it is unmounted. Taking the lock again would be
//! unsafe even if it is free: another mount may have had it meanwhile, and changed the data that the programs here rely on.

use ozone_client::{ClientError, Namespace};

use crate::wire::{FileLock, LockOutcome, LockQuery, QueryLockRequest, SetLocksRequest};

/// Takes the lock for `session`, and returns false if another mount has it.
pub(super) async fn take(
    namespace: &Namespace,
    session: u64,
    bucket: u64,
) -> Result<bool, ClientError> {
    let lock = FileLock {
        flock: true,
        exclusive: true,
        ..FileLock::default()
    };
    loop {
        let request = SetLocksRequest {
            session,
            bucket_id: bucket,
            object_id: bucket,
            locks: vec![lock],
            ..SetLocksRequest::default()
        };
        if namespace.set_locks(request).await?.outcome() == LockOutcome::Granted {
            return Ok(true);
        }
        // Only a query makes the OM evict an unresponsive holder.
        let query = QueryLockRequest {
            session,
            bucket_id: bucket,
            object_id: bucket,
            lock: Some(lock),
            query: LockQuery::Test.into(),
            file: None,
        };
        if namespace.query_lock(query).await?.conflict.is_some() {
            return Ok(false);
        }
    }
}
