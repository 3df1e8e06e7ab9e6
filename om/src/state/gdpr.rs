//! The rules of GDPR buckets (docs/security.md). A block extent has a secret if and only if its bucket enforces GDPR.

use ozone_proto::GDPR_CLIENT_VERSION;
use ozone_proto::bucket::is_gdpr;
use ozone_proto::namespace::{BlockSource, InodeRow, PartRow, extent::Source};
use ozone_proto::om::om_request::Body;
use ozone_proto::om::{OmRequest, Status};
use prost::Message;

use crate::error::{OmError, Result};
use crate::leader::Leader;
use crate::ops::operation::Operation;
use crate::request::targets::{self, ByName, RequestTargets};
use crate::store::storage_dirs::GDPR_LAYOUT;
use crate::tables;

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

/// Erases the secrets in a row, and returns whether it had any. Those in `extentTable` last until the file is purged.
pub(crate) fn drop_secrets(row: &mut InodeRow) -> bool {
    let mut had_any = false;
    for extent in &mut row.extents {
        if let Some(Source::Block(block)) = &mut extent.source {
            had_any |= block.secret.take().is_some();
        }
    }
    had_any
}

/// Returns an encoded row of `table` as an observer may store it.
pub(crate) fn without_secrets(table: &str, value: Vec<u8>) -> Vec<u8> {
    fn strip<M: Message + Default>(value: Vec<u8>, had_any: impl Fn(&mut M) -> bool) -> Vec<u8> {
        match M::decode(&*value).map(|mut row| (had_any(&mut row), row)) {
            Ok((true, row)) => row.encode_to_vec(),
            _ => value,
        }
    }
    if [tables::FILE.0, tables::KEY.0, tables::INODE.0].contains(&table) {
        strip(value, drop_secrets)
    } else if table == tables::MULTIPART_PARTS.0 {
        strip(value, |part: &mut PartRow| {
            part.inode.as_mut().is_some_and(drop_secrets)
        })
    } else {
        value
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
