//! Reads of the durable lock table, and the replies to lock requests.

use ozone_proto::namespace::{BucketLocksRow, FileLock, FileLocksRow, LockOutcome, LockResponse};

use crate::error::{Result, refuse};
use crate::store::rows::Rows;
use crate::tables::{self, number_key};

/// Stands for the bucket itself where a key has a file id.
pub(crate) const WHOLE_BUCKET: u64 = 0;

/// The locks of all sessions on a file. They are out of date while the bucket is delegated.
pub fn file_locks(rows: &impl Rows, bucket: u64, file: u64) -> Result<Vec<FileLock>> {
    if file == WHOLE_BUCKET {
        return Err(refuse::invalid("a lock request must name a file"));
    }
    let row: Option<FileLocksRow> = rows.get(tables::LOCK, &number_key(&[bucket, file]))?;
    Ok(row.unwrap_or_default().locks)
}

/// The delegate of a bucket, and the sessions that hold locks in it.
pub fn bucket_locks(rows: &impl Rows, bucket: u64) -> Result<BucketLocksRow> {
    let row = rows.get(tables::LOCK, &number_key(&[bucket, WHOLE_BUCKET]))?;
    Ok(row.unwrap_or_default())
}

/// A reply that names no lock.
pub fn reply(outcome: LockOutcome) -> LockResponse {
    LockResponse {
        outcome: outcome.into(),
        conflict: None,
    }
}

/// A reply that names the conflicting lock.
pub fn conflict(lock: FileLock) -> LockResponse {
    LockResponse {
        outcome: LockOutcome::Conflict.into(),
        conflict: Some(lock),
    }
}
