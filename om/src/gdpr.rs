//! The rules of GDPR buckets (docs/security.md). A block extent has a secret if and only if its bucket enforces GDPR.

use ozone_proto::GDPR_CLIENT_VERSION;
use ozone_proto::bucket::is_gdpr;
use ozone_proto::namespace::{BlockSource, InodeRow, extent::Source};
use ozone_proto::om::om_request::Body;
use ozone_proto::om::{OmRequest, Status};

use crate::error::{OmError, Result};
use crate::layout::GDPR_LAYOUT;
use crate::leader::Leader;
use crate::operation::Operation;
use crate::targets::{self, ByName, RequestTargets};

/// Returns `block` as a file in the bucket stores it. A client answers the refusal of a copy by copying the data.
pub(crate) fn admit(block: &BlockSource, bucket_id: u64, layout: u32) -> Result<BlockSource> {
    let message = match (is_gdpr(bucket_id), block.secret.is_some()) {
        (true, true) | (false, false) => return Ok(*block),
        // An older OM in the group drops the unknown field.
        (false, true) if layout < GDPR_LAYOUT => {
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

/// Erases the secrets in the row of a deleted file. Those in `extentTable` last until the purge.
pub(crate) fn drop_secrets(row: &mut InodeRow) {
    for extent in &mut row.extents {
        if let Some(Source::Block(block)) = &mut extent.source {
            block.secret = None;
        }
    }
}

/// Whether the request comes from a client that would take ciphertext for content. The OM's own have no version.
pub(crate) fn is_from_old_client(request: &OmRequest) -> bool {
    request
        .version
        .is_some_and(|version| version < GDPR_CLIENT_VERSION)
}

/// Refuses an old client's request if it names a GDPR bucket. The client may still list the buckets of a volume.
pub(crate) async fn check_old_client(body: &Body, leader: &Leader) -> Result<()> {
    let mut named = RequestTargets::of(body);
    named
        .by_name
        .retain(|name| matches!(name, ByName::Bucket(..)));
    let buckets = targets::buckets::ids(named, leader).await?;
    if body.is_heartbeat() || !buckets.into_iter().any(is_gdpr) {
        return Ok(());
    }
    let message = format!(
        "a GDPR bucket needs a client with protocol {GDPR_CLIENT_VERSION}: upgrade the client"
    );
    Err(OmError::refused(Status::NotSupportedOperation, message))
}
