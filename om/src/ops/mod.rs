//! The OM's operations, and the registry: the only place that switches on the type of a request.
//!
//! To add a verb, declare its messages in `OmClientProtocol.proto`, implement the traits of `crate::operation` in a new
//! module here, and add one line to the table below.

mod acl;
pub mod allocate_blocks;
pub mod batch;
pub mod bucket_create;
pub mod bucket_delete;
mod bucket_policy;
mod bucket_read;
mod check_access;
mod checksum;
pub mod commit;
pub mod create;
pub(crate) mod delegation_tokens;
pub mod fence;
mod fsck;
mod get_attr;
mod get_extents;
mod keep_alive;
pub mod key_commit;
pub mod key_copy;
pub mod key_create;
pub mod key_delete;
mod key_list;
pub mod key_put;
mod key_read;
pub mod key_rename;
pub mod key_tags;
mod leaked_blocks_delete;
pub mod link;
pub mod lock;
mod lookup;
mod members;
pub mod multipart;
mod multipart_list;
mod multipart_write;
mod objects_delete;
mod open;
mod open_files_list;
mod owner_usage;
pub mod pack_inline;
mod preallocate;
pub mod purge;
mod read_dir;
pub mod rename;
mod reserve_upload;
pub(crate) mod s3_keys;
pub mod s3_secret;
mod secret_key;
pub mod session;
pub mod set_attr;
mod set_property;
pub mod snapshot_create;
pub mod snapshot_delete;
mod snapshot_diff;
mod snapshot_read;
pub mod snapshot_reclaim;
pub mod snapshot_rename;
mod stat_fs;
mod tmpfile;
pub mod unlink;
mod usage;
pub mod volume_create;
pub mod volume_delete;
mod volume_read;

use ozone_proto::om::OmRequest;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;

use crate::apply::Apply;
use crate::error::{Result, refuse};
use crate::operation::dispatch::registry;
use crate::operation::{Kind, ReadOperation, WriteOperation};
use crate::rows::Rows;

registry! {
    write {
        AbortMultiPartUploadRequest => AbortMultiPartUploadResponse,
        AddAclRequest => AddAclResponse,
        AllocateBlockRequest => AllocateBlockResponse,
        AllocateBlocks => AllocateBlocks,
        Batch => Batch,
        CancelDelegationToken => CancelDelegationToken,
        CloseSession => CloseSession,
        Commit => Commit,
        CommitKeyRequest => CommitKeyResponse,
        CommitMultiPartUploadRequest => CommitMultiPartUploadResponse,
        CompleteMultiPartUploadRequest => CompleteMultiPartUploadResponse,
        CopyKey => CopyKey,
        CorrectUsage => CorrectUsage,
        Create => Create,
        CreateBucketRequest => CreateBucketResponse,
        CreateKeyRequest => CreateKeyResponse,
        CreateS3Key => CreateS3Key,
        CreateSnapshotRequest => CreateSnapshotResponse,
        CreateVolumeRequest => CreateVolumeResponse,
        DelegateLocks => DelegateLocks,
        DeleteBucketRequest => DeleteBucketResponse,
        DeleteKeyRequest => DeleteKeyResponse,
        DeleteObjects => DeleteObjects,
        DeleteS3Key => DeleteS3Key,
        DeleteSnapshotRequest => DeleteSnapshotResponse,
        DeleteVolumeRequest => DeleteVolumeResponse,
        DropOrphans => CloseSession,
        Fence => Fence,
        PackInline => PackInline,
        GetDelegationToken => GetDelegationToken,
        GetS3SecretRequest => GetS3SecretResponse,
        InitiateMultiPartUploadRequest => InitiateMultiPartUploadResponse,
        LimitBucket => LimitBucket,
        Link => Link,
        OpenSession => OpenSession,
        Purge => Purge,
        PutKey => PutKey,
        PutObjectTaggingRequest => PutObjectTaggingResponse,
        ReclaimSnapshot => ReclaimSnapshot,
        ReleaseBlocks => ReleaseBlocks,
        RemoveAclRequest => RemoveAclResponse,
        Rename => Rename,
        RenameKeyRequest => RenameKeyResponse,
        RenameSnapshotRequest => RenameSnapshotResponse,
        RenewDelegationToken => RenewDelegationToken,
        RepairQuota => RepairQuota,
        ReserveIds => ReserveIds,
        ReserveQuota => ReserveQuota,
        ReserveUpload => ReserveUpload,
        RevokeS3SecretRequest => RevokeS3SecretResponse,
        SetAclRequest => SetAclResponse,
        SetAttr => SetAttr,
        SetBucketPolicy => SetBucketPolicy,
        SetBucketPropertyRequest => SetBucketPropertyResponse,
        SetDirectoryQuota => SetDirectoryQuota,
        SetLocks => SetLocks,
        SetS3SecretRequest => SetS3SecretResponse,
        SetVolumePropertyRequest => SetVolumePropertyResponse,
        Unlink => Unlink,
    }
    read {
        CheckAccess => CheckAccess,
        GetAclRequest => GetAclResponse,
        GetAttr => GetAttr,
        GetBucketPolicy => GetBucketPolicy,
        GetExtents => GetExtents,
        GetKeyInfoRequest => GetKeyInfoResponse,
        GetUsage => GetUsage,
        InfoBucketRequest => InfoBucketResponse,
        InfoVolumeRequest => InfoVolumeResponse,
        ListBucketsRequest => ListBucketsResponse,
        ListKeysRequest => ListKeysResponse,
        ListMultiPartUploadPartsRequest => ListMultiPartUploadPartsResponse,
        ListMultipartUploadsRequest => ListMultipartUploadsResponse,
        ListObjects => ListObjects,
        ListOwnerUsage => ListOwnerUsage,
        ListS3Keys => ListS3Keys,
        ListSnapshotRequest => ListSnapshotResponse,
        ListVolumeRequest => ListVolumeResponse,
        Locate => Locate,
        Lookup => Lookup,
        LookupKeyRequest => LookupKeyResponse,
        LookupS3Secret => LookupS3Secret,
        Open => Open,
        ReadDir => ReadDir,
        ReadKey => ReadKey,
        SnapshotInfoRequest => SnapshotInfoResponse,
    }
    leader {
        CancelSnapshotDiffRequest => CancelSnapshotDiffResponse,
        Checksum => Checksum,
        DeleteLeakedBlocks => DeleteLeakedBlocks,
        Fsck => Fsck,
        KeepAlive => KeepAlive,
        ListOpenFiles => ListOpenFiles,
        ListSnapshotDiffJobRequest => ListSnapshotDiffJobResponse,
        QueryLock => QueryLock,
        RefetchSecretKey => RefetchSecretKey,
        Release => Release,
        RemoveOm => RemoveOm,
        RenewLeases => RenewLeases,
        ReturnDelegation => ReturnDelegation,
        ServiceListRequest => ServiceListResponse,
        SnapshotDiffRequest => SnapshotDiffResponse,
        StatFs => StatFs,
        SubmitSnapshotDiffRequest => SubmitSnapshotDiffResponse,
        TransferLeadership => TransferLeadership,
    }
}

/// Applies an atomic write. Refuses other requests, including a batch, with `INVALID_REQUEST`.
pub fn apply(request: &OmRequest, ctx: &mut Apply<'_>) -> Result<Reply> {
    match &request.body {
        Some(body) => {
            if let Some(principal) = &ctx.command.principal {
                principal.check(body, ctx)?;
            }
            body.apply(ctx)
        }
        None => Err(refuse::invalid(
            "the request body is missing or unknown to this version",
        )),
    }
}

/// Serves a read from `rows`, without block locations. Refuses other requests with `INVALID_REQUEST`.
pub fn read(body: &Body, rows: &impl Rows) -> Result<Reply> {
    body.read(rows)
}
