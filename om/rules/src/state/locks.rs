//! Reads of the durable lock table, and the replies to lock requests.

use ozone_om_schema::{BucketLocksKey, FileId, FileLocksKey};
use ozone_proto::ids::{BucketId, ObjectId};
use ozone_proto::namespace::{BucketLocksRow, FileLock, FileLocksRow, LockOutcome, LockResponse};

use crate::error::{Result, refuse};
use crate::store::rows::Rows;
use crate::tables;

/// The locks of all sessions on a file. They are out of date while the file or its bucket is delegated.
pub fn file_locks(rows: &impl Rows, bucket: BucketId, file: ObjectId) -> Result<FileLocksRow> {
    if file == BucketLocksKey::OBJECT {
        return Err(refuse::invalid("a lock request must name a file"));
    }
    let row = tables::LOCK.get(rows, &FileLocksKey::new(FileId::new(bucket, file)))?;
    Ok(row.unwrap_or_default())
}

/// The delegate of a bucket, and the sessions that hold locks in it.
pub fn bucket_locks(rows: &impl Rows, bucket: BucketId) -> Result<BucketLocksRow> {
    let row = tables::BUCKET_LOCK.get(rows, &BucketLocksKey(bucket))?;
    Ok(row.unwrap_or_default())
}

/// A reply that names no lock.
pub fn reply(outcome: LockOutcome) -> LockResponse {
    LockResponse {
        outcome: outcome.into(),
        ..Default::default()
    }
}

/// A reply that names the conflicting lock.
pub fn conflict(lock: FileLock) -> LockResponse {
    LockResponse {
        outcome: LockOutcome::Conflict.into(),
        conflict: Some(lock),
        delegated: false,
    }
}
