//! The rules of GDPR buckets (docs/operations/security.md). All their block extents have a secret. Other buckets
//! hold only wrapped secrets.

use ozone_kv::Keys;
use ozone_om_schema::{Counter, GdprDeletionKey};
use ozone_proto::ids::BucketId;
use ozone_proto::namespace::BlockSource;
use ozone_proto::om::Status;

use crate::error::{OmError, Result};
use crate::state::apply::Apply;
use crate::store::layout_version::Feature;
use crate::store::rows::Rows;
use crate::tables;

/// Refuses a `block` that no file in the bucket can store. A client answers the refusal of a copy by copying the data.
pub fn check_block(block: &BlockSource, bucket: BucketId) -> Result<()> {
    let message = match (bucket.is_gdpr(), block.secret.is_some()) {
        (true, true) | (false, false) => return Ok(()),
        (false, true) if block.secret.is_some_and(|it| it.wrapped_by != 0) => return Ok(()),
        (false, true) => "only a GDPR bucket can hold encrypted blocks: copy the data",
        (true, false) => "a GDPR bucket cannot hold unencrypted blocks: copy the data",
    };
    Err(OmError::refused(Status::NotSupportedOperation, message))
}

/// How long after the deletion of the last GDPR bucket the OMs go on erasing, in ms. It covers failed attempts.
const ERASURE_PERIOD_MS: u64 = 30 * 24 * 3_600_000;

/// Records the deletion of a bucket, whose secrets the files of the database may still have.
pub fn record_deletion(apply: &mut Apply<'_>, bucket: BucketId) {
    if bucket.is_gdpr() && apply.command.layout.has(Feature::GdprDeletions) {
        let now_ms = Counter(apply.time_ms().unsigned_abs());
        apply.put(tables::GDPR_DELETION, &GdprDeletionKey, &now_ms);
    }
}

/// Whether the files of the database may have the secrets of deleted files.
pub fn needs_erasure(rows: &impl Rows, now_ms: u64) -> Result<bool> {
    let deleted = tables::GDPR_DELETION.get(rows, &GdprDeletionKey)?;
    let buckets = tables::BUCKET_ID.scan_keys(rows, &Keys::all(), usize::MAX)?;
    Ok(buckets.iter().any(|it| it.bucket.is_gdpr())
        || deleted.is_some_and(|it| now_ms < it.0.saturating_add(ERASURE_PERIOD_MS)))
}
