//! The rules of GDPR buckets (docs/operations/security.md). All their block extents have a secret. Other buckets
//! hold only wrapped secrets.

use ozone_proto::ids::BucketId;
use ozone_proto::namespace::BlockSource;
use ozone_proto::om::Status;

use crate::error::{OmError, Result};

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
