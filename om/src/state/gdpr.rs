//! The rules of GDPR buckets (docs/operations/security.md). All their block extents have a secret. Other buckets
//! hold only wrapped secrets.

use ozone_proto::ids::BucketId;
use ozone_proto::namespace::BlockSource;
use ozone_proto::om::Status;

use crate::error::{OmError, Result};
use crate::store::layout_version::{Feature, LayoutVersion};

/// Returns `block` as a file in the bucket stores it. A client answers the refusal of a copy by copying the data.
pub(crate) fn admit(
    block: &BlockSource,
    bucket: BucketId,
    layout: LayoutVersion,
) -> Result<BlockSource> {
    let message = match (bucket.is_gdpr(), block.secret.is_some()) {
        (true, true) | (false, false) => return Ok(*block),
        (false, true) if block.secret.is_some_and(|it| it.wrapped_by != 0) => return Ok(*block),
        // An older OM in the group drops the unknown field.
        (false, true) if !layout.has(Feature::Gdpr) => {
            return Ok(BlockSource {
                secret: None,
                ..*block
            });
        }
        (false, true) => "only a GDPR bucket can hold encrypted blocks: copy the data",
        (true, false) => "a GDPR bucket cannot hold unencrypted blocks: copy the data",
    };
    Err(OmError::refused(Status::NotSupportedOperation, message))
}
