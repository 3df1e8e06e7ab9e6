//! Checks that the leader makes before it prepares a request.

use ozone_proto::ids::BucketId;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::{OmRequest, Status};
use ozone_proto::{ENCRYPTION_CLIENT_VERSION, GDPR_CLIENT_VERSION};

use crate::error::{OmError, Result, refuse};
use crate::leader::Leader;
use crate::ops::operation::{Operation, RowBound, WriteOperation};
use crate::request::targets::{self, ByName, RequestTargets};
use crate::state::message::client_predates;
use crate::state::target::Target;

/// Maximum number of items in one command. Each touches a few rows, and a thousand take milliseconds.
const MAX_CHANGES: usize = 20_000;

/// Refuses a write with oversized fields or too many items, with `INVALID_REQUEST`.
pub fn check_size(body: &Body) -> Result<()> {
    body.validate()?;
    let RowBound::PerItem(changes) = body.row_bound() else {
        return Ok(());
    };
    match changes <= MAX_CHANGES {
        true => Ok(()),
        false => Err(refuse::invalid(format!(
            "{changes} changes in one request: the limit is {MAX_CHANGES}"
        ))),
    }
}

/// Whether the request comes from the Java client, which would take ciphertext for content.
pub(crate) fn is_from_old_client(request: &OmRequest) -> bool {
    client_predates(request, GDPR_CLIENT_VERSION)
}

/// Refuses an old client's request if it names a GDPR bucket. The client may still list the buckets of a volume.
pub(crate) async fn check_old_client(body: &Body, leader: &Leader) -> Result<()> {
    let mut named = RequestTargets::of(body);
    named
        .by_name
        .retain(|name| matches!(name, ByName::Bucket(..)));
    let buckets = targets::buckets::ids(named, leader).await?;
    if body.is_heartbeat() || !buckets.into_iter().any(|id| BucketId(id).is_gdpr()) {
        return Ok(());
    }
    let message =
        "the Java client cannot decrypt a GDPR bucket: use a mount, S3 or `ozone fs`".to_owned();
    Err(OmError::refused(Status::NotSupportedOperation, message))
}

/// Refuses a gRPC client from before release 0.4.0. It would write plain blocks to an encrypted bucket, and take the
/// current version of a key for its null version.
pub(crate) fn check_release(request: &OmRequest) -> Result<()> {
    if !client_predates(request, ENCRYPTION_CLIENT_VERSION) {
        return Ok(());
    }
    let message = format!(
        "the client has protocol {}, but this OM needs {ENCRYPTION_CLIENT_VERSION}: upgrade the client to release 0.4.0 or later",
        request.version()
    );
    Err(OmError::refused(Status::NotSupportedOperation, message))
}

/// Refuses a mount's change in an object store, before the layout has drafts.
pub(super) fn check_outside_object_stores(body: &Body) -> Result<()> {
    let mut is_inside = false;
    body.targets(&mut |target| {
        let dir = match target {
            Target::Entry(dir, _) | Target::EntryInBucket(dir, _) => dir.copied(),
            Target::Inode(inode) => inode.and_then(|it| it.dir),
            _ => None,
        };
        is_inside |= dir.is_some_and(|dir| dir.is_object_store());
    });
    if is_inside {
        return Err(OmError::refused(
            Status::ReadOnly,
            "mounts change object stores only after the upgrade is finalized: finalize it, or write by S3",
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use ozone_proto::hdds::KeyValue;
    use ozone_proto::om::KeyArgs;

    use super::*;
    use crate::state::limits::MAX_METADATA;

    #[test]
    fn items_and_metadata_of_a_request_are_limited() {
        use ozone_proto::namespace::batch_part::Change as Part;
        use ozone_proto::namespace::{
            BatchPart, BatchRequest, ByteRange, CommitRequest, SetAttrRequest, XAttr,
        };
        use ozone_proto::om::PutKeyRequest;
        let set = |count| SetAttrRequest {
            set_xattrs: vec![XAttr::default(); count],
            ..Default::default()
        };
        check_size(&Body::SetAttr(set(MAX_CHANGES))).unwrap();
        check_size(&Body::SetAttr(set(MAX_CHANGES + 1))).unwrap_err();
        let commit = CommitRequest {
            holes: vec![ByteRange::default(); MAX_CHANGES / 2],
            ..Default::default()
        };
        check_size(&Body::Commit(commit.clone())).unwrap();
        let part = BatchPart {
            change: Some(Part::Commit(commit)),
            ..Default::default()
        };
        let parts = vec![part; 2];
        check_size(&Body::Batch(BatchRequest {
            parts,
            ..Default::default()
        }))
        .unwrap_err();
        let key = |bytes| {
            let pair = KeyValue {
                key: "k".to_owned(),
                value: Some("v".repeat(bytes)),
            };
            let key_args = KeyArgs {
                metadata: vec![pair],
                ..Default::default()
            };
            Body::PutKey(PutKeyRequest { key_args })
        };
        check_size(&key(2000)).unwrap();
        check_size(&key(MAX_METADATA)).unwrap_err();
    }
}
