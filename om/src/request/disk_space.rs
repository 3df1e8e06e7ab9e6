//! A failed log write stops the OM, so writes that need space are refused while a disk is nearly full. Writes that free
//! space continue.

use ozone_proto::om::Status;

pub use ozone_raft::DISK_RESERVE as RESERVE;

use crate::error::{OmError, Result};
use crate::ops::operation::Space;

/// Refuses a write that needs space with `NO_SPACE` if the disk is full.
///
/// Batches are admitted, because mounts have already acknowledged their content. Their volume is bounded, since no
/// directory is delegated while space is low.
pub(crate) fn check(is_full: bool, space: Space) -> Result<()> {
    if !is_full || space == Space::Frees {
        return Ok(());
    }
    let message = "no space left on the disk of the OM: free disk space or delete files";
    Err(OmError::refused(Status::NoSpace, message))
}

#[cfg(test)]
mod tests {
    use ozone_proto::hdds::KeyValue;
    use ozone_proto::namespace::*;
    use ozone_proto::om::om_request::Body;
    use ozone_proto::om::*;

    use super::*;
    use crate::ops;

    fn check(is_full: bool, body: &Body) -> Result<()> {
        super::check(is_full, ops::plan(body).space)
    }

    fn takes_space(body: &Body) -> bool {
        check(true, body).is_err()
    }

    #[test]
    fn low_space_refuses_only_writes_that_need_space() {
        check(false, &Body::Create(Default::default())).unwrap();
        let refused = check(true, &Body::Create(Default::default())).unwrap_err();
        assert!(refused.to_string().contains("space"), "{refused}");
        // Mounts have already acknowledged the content of a batch.
        check(true, &Body::Batch(Default::default())).unwrap();
        check(true, &Body::Unlink(Default::default())).unwrap();
        check(true, &Body::DeleteKeyRequest(Default::default())).unwrap();
    }

    #[test]
    fn deletions_and_their_prerequisites_need_no_space() {
        for body in [
            Body::OpenSession(Default::default()),
            Body::CloseSession(Default::default()),
            Body::Rename(Default::default()),
            Body::RenameKeyRequest(Default::default()),
            Body::DeleteSnapshotRequest(Default::default()),
            Body::AbortMultiPartUploadRequest(Default::default()),
            Body::RevokeS3SecretRequest(Default::default()),
            Body::PutObjectTaggingRequest(Default::default()),
            Body::GetS3SecretRequest(GetS3SecretRequest {
                create_if_not_exist: Some(false),
                ..Default::default()
            }),
            Body::SetAttr(SetAttrRequest {
                size: Some(0),
                ..Default::default()
            }),
            Body::SetAttr(SetAttrRequest {
                mode: Some(0o700),
                ..Default::default()
            }),
            Body::Commit(CommitRequest {
                holes: vec![ByteRange::default()],
                ..Default::default()
            }),
        ] {
            assert!(!takes_space(&body), "{body:?}");
        }
    }

    #[test]
    fn other_writes_need_space() {
        let tagged = KeyArgs {
            tags: vec![KeyValue::default()],
            ..Default::default()
        };
        for body in [
            Body::CompleteMultiPartUploadRequest(Default::default()),
            Body::CreateSnapshotRequest(Default::default()),
            Body::RenameSnapshotRequest(Default::default()),
            Body::ReserveIds(Default::default()),
            Body::GetS3SecretRequest(Default::default()),
            Body::SetS3SecretRequest(Default::default()),
            Body::PutObjectTaggingRequest(PutObjectTaggingRequest { key_args: tagged }),
            Body::SetAttr(SetAttrRequest {
                mtime_now: true,
                ..Default::default()
            }),
            Body::SetAttr(SetAttrRequest {
                size: Some(0),
                set_xattrs: vec![XAttr::default()],
                ..Default::default()
            }),
            Body::Commit(CommitRequest {
                holes: vec![ByteRange::default()],
                extents: vec![Extent::default()],
                ..Default::default()
            }),
            Body::Commit(Default::default()),
        ] {
            assert!(takes_space(&body), "{body:?}");
        }
    }
}
