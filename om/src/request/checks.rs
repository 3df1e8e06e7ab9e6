//! Checks that the leader makes before it prepares a request.

use ozone_proto::OLDEST_CLIENT_VERSION;
use ozone_proto::ids::BucketId;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::{OmRequest, Status};
use ozone_proto::version::InvalidVersionId;

use crate::error::{OmError, Result, refuse};
use crate::leader::Leader;
use crate::ops;
use crate::ops::operation::RowBound;
use crate::request::targets::{self, ByName, RequestTargets};
use crate::store::layout_version::Feature;

/// Maximum number of items in one command. Each touches a few rows, and a thousand take milliseconds.
const MAX_CHANGES: usize = 20_000;

/// Refuses a write with oversized fields or too many items, with `INVALID_REQUEST`.
pub fn check_size(body: &Body) -> Result<()> {
    check_bounds(body, ops::plan(body).rows)
}

/// Like [`check_size`], with the `rows` of a plan.
pub(crate) fn check_bounds(body: &Body, rows: RowBound) -> Result<()> {
    ops::validate(body)?;
    let RowBound::PerItem(changes) = rows else {
        return Ok(());
    };
    match changes <= MAX_CHANGES {
        true => Ok(()),
        false => Err(refuse::invalid(format!(
            "{changes} changes in one request: the limit is {MAX_CHANGES}"
        ))),
    }
}

/// Refuses the id of an imported version before the finalization. A command of an earlier layout would take it for a part of the key.
pub(crate) fn check_targets(targets: &RequestTargets, leader: &Leader) -> Result<()> {
    match targets.has_foreign_id && !leader.common_layout().has(Feature::Imports) {
        true => Err(refuse::invalid(format!(
            "{InvalidVersionId}, which needs a finalized upgrade"
        ))),
        false => Ok(()),
    }
}

/// Refuses a Hadoop client's request if it names a GDPR bucket. The client may still list the buckets of a volume.
pub(crate) async fn check_hadoop_client(body: &Body, leader: &Leader) -> Result<()> {
    let mut named = RequestTargets::of(body);
    named
        .by_name
        .retain(|name| matches!(name, ByName::Bucket(..)));
    let buckets = targets::buckets::ids(named, leader).await?;
    if ops::verb(body).is_heartbeat || !buckets.into_iter().any(|id| BucketId(id).is_gdpr()) {
        return Ok(());
    }
    let message =
        "the Java client cannot decrypt a GDPR bucket: use a mount, S3 or `ozone fs`".to_owned();
    Err(OmError::refused(Status::NotSupportedOperation, message))
}

/// Refuses a gRPC client from before release 0.6.0. Its mount would not answer the recalls of quota and locks, and a copy onto
/// itself by its gateway could undo the writes of a mount.
pub(crate) fn check_release(request: &OmRequest) -> Result<()> {
    if request.version.is_none_or(|it| it >= OLDEST_CLIENT_VERSION) {
        return Ok(());
    }
    let message = format!(
        "the client has protocol {}, but this OM needs {OLDEST_CLIENT_VERSION}: upgrade the client to release 0.6.0 or later",
        request.version()
    );
    Err(OmError::refused(Status::NotSupportedOperation, message))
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
