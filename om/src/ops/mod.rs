//! The OM's operations, and the registry. Only the registry and [`special`] switch on the type of a request.
//!
//! To add a verb, declare its messages in `OmClientProtocol.proto`, implement the traits of `crate::ops::operation` in
//! a new module here, and add one line to the table below (docs/design/metadata.md).

pub mod admin;
pub mod bucket;
mod clock;
mod compaction;
mod copy;
pub mod credentials;
pub(crate) mod draft;
pub(crate) mod encryption;
pub(crate) mod epoch;
pub(crate) mod identity;
pub mod inode;
pub(crate) mod journal;
pub mod key;
mod lifecycle;
mod mirror;
pub mod multipart;
pub(crate) mod object_lock;
pub(crate) mod operation;
pub mod quota;
pub mod rights;
pub mod session;
pub(crate) mod sign_in;
pub mod snapshot;
pub(crate) mod special;
#[cfg(test)]
mod tests;
pub mod undelete;
pub mod volume;
pub(crate) mod webhook;
pub(crate) mod write_lease;

use ozone_proto::om::OmRequest;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;

use crate::access::Filter;
use crate::access::rights::NeedVisitor;
use crate::error::{Result, refuse};
use crate::leader::Leader;
use crate::leader::grants::{Grantor, Leasable};
use crate::ops::operation::dispatch::{listed, registry};
use crate::ops::operation::{
    Inputs, Kind, LeaderOperation, Operation, Plan, Prepare, ReadOperation, Rights, Serve, Targets,
    Verb, Visitor, WriteOperation,
};
use crate::replica::Replica;
use crate::state::apply::Apply;
use crate::state::principal::Principal;
use crate::store::rows::Rows;

registry! {
    write {
        AbortMultiPartUploadRequest => AbortMultiPartUploadResponse,
        AddAclRequest => AddAclResponse,
        AdvanceClock => AdvanceClock,
        AdvanceDeliveries => AdvanceDeliveries,
        AdvanceRestore => AdvanceRestore,
        AllocateBlockRequest => AllocateBlockResponse,
        AllocateBlocks => AllocateBlocks,
        ApplyLifecycle => ApplyLifecycle,
        Batch => Batch,
        BeginEpoch => BeginEpoch,
        CancelDelegationToken => CancelDelegationToken,
        CancelRestore => CancelRestore,
        ChangeIssuer => ChangeIssuer,
        CloneBucket => CloneBucket,
        CloseSession => CloseSession,
        Commit => Commit,
        CommitKeyRequest => CommitKeyResponse,
        CommitMultiPartUploadRequest => CommitMultiPartUploadResponse,
        Compact => Compact,
        CompleteMultiPartUploadRequest => CompleteMultiPartUploadResponse,
        CopyKey => CopyKey,
        CopyKeyPage => CopyKeyPage,
        CopyRange => CopyRange,
        Concat => Concat,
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
        EditIdentity => EditIdentity,
        EncryptS3Secrets => EncryptS3Secrets,
        FinishFiles => FinishFiles,
        PackInline => PackInline,
        GetDelegationToken => GetDelegationToken,
        GetS3SecretRequest => GetS3SecretResponse,
        HoldSnapshot => HoldSnapshot,
        InitiateMultiPartUploadRequest => InitiateMultiPartUploadResponse,
        LimitBucket => LimitBucket,
        Link => Link,
        OpenSession => OpenSession,
        PatchKey => PatchKey,
        Purge => Purge,
        PutKey => PutKey,
        PutObjectTaggingRequest => PutObjectTaggingResponse,
        Receive => Receive,
        RecordSignIn => RecordSignIn,
        StorePublished => StorePublished,
        UpdateSession => UpdateSession,
        ReclaimSnapshot => ReclaimSnapshot,
        RecordIdentity => RecordIdentity,
        QueueRevocation => QueueRevocation,
        RecordLostFiles => RecordLostFiles,
        ReleaseBlocks => ReleaseBlocks,
        ReleaseSnapshot => ReleaseSnapshot,
        RemoveAclRequest => RemoveAclResponse,
        Rename => Rename,
        RenameKeyRequest => RenameKeyResponse,
        RenamePrefix => RenamePrefix,
        Publish => Publish,
        AbandonDraft => AbandonDraft,
        RecoverDraft => RecoverDraft,
        DeleteDraft => DeleteDraft,
        Undelete => Undelete,
        PurgeDeleted => PurgeDeleted,
        KeepForDownloads => KeepForDownloads,
        RenameSnapshotRequest => RenameSnapshotResponse,
        RenewDelegationToken => RenewDelegationToken,
        RepairQuota => RepairQuota,
        ReserveIds => ReserveIds,
        ReserveQuota => ReserveQuota,
        ReserveUpload => ReserveUpload,
        RestoreSnapshot => RestoreSnapshot,
        RevokeS3SecretRequest => RevokeS3SecretResponse,
        RewriteExtents => RewriteExtents,
        SetAclRequest => SetAclResponse,
        SetAttr => SetAttr,
        SetBucketPolicy => SetBucketPolicy,
        SetBucketSetting => SetBucketSetting,
        SetBucketPropertyRequest => SetBucketPropertyResponse,
        SetDirectoryQuota => SetDirectoryQuota,
        SetLocks => SetLocks,
        SetObjectLock => SetObjectLock,
        SetS3SecretRequest => SetS3SecretResponse,
        SetUser => SetUser,
        SetWebhook => SetWebhook,
        SignOut => SignOut,
        SetVolumePropertyRequest => SetVolumePropertyResponse,
        SettleCompaction => SettleCompaction,
        StoreNamedKey => StoreNamedKey,
        TakeScheduledSnapshots => TakeScheduledSnapshots,
        Unlink => Unlink,
        UpdateMirror => UpdateMirror,
        UpdateWriteLease => UpdateWriteLease,
    }
    read {
        CheckAccess => CheckAccess,
        GetAclRequest => GetAclResponse,
        GetAttr => GetAttr,
        GetBucketPolicy => GetBucketPolicy,
        GetBucketSetting => GetBucketSetting,
        GetClone => GetClone,
        GetExtents => GetExtents,
        GetGarbage => GetGarbage,
        GetKeyInfoRequest => GetKeyInfoResponse,
        GetRestore => GetRestore,
        GetUsage => GetUsage,
        InfoBucketRequest => InfoBucketResponse,
        InfoVolumeRequest => InfoVolumeResponse,
        ListBucketsRequest => ListBucketsResponse,
        ListIssuers => ListIssuers,
        ListIdentities => ListIdentities,
        ListKeysRequest => ListKeysResponse,
        ListMultiPartUploadPartsRequest => ListMultiPartUploadPartsResponse,
        ListMultipartUploadsRequest => ListMultipartUploadsResponse,
        ListObjects => ListObjects,
        ListOwnerUsage => ListOwnerUsage,
        ListS3Keys => ListS3Keys,
        ListSnapshotRequest => ListSnapshotResponse,
        ListUsers => ListUsers,
        ListVolumeRequest => ListVolumeResponse,
        Locate => Locate,
        LocateBlock => LocateBlock,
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
        DelegateDirectory => DelegateDirectory,
        DelegateRange => DelegateRange,
        DeleteLeakedBlocks => DeleteLeakedBlocks,
        EvictClient => EvictClient,
        ExplainAccess => ExplainAccess,
        Fsck => Fsck,
        KeepAlive => KeepAlive,
        ListChanges => ListChanges,
        ListClients => ListClients,
        ListDeleted => ListDeleted,
        ListDrafts => ListDrafts,
        ListOpenFiles => ListOpenFiles,
        ListSnapshotDiffJobRequest => ListSnapshotDiffJobResponse,
        ListWebhooks => ListWebhooks,
        ManageKeys => ManageKeys,
        MeasureSnapshot => MeasureSnapshot,
        PreviewRestore => PreviewRestore,
        QueryLock => QueryLock,
        ReadJournal => ReadJournal,
        RecoverWriteLease => RecoverWriteLease,
        RefetchSecretKey => RefetchSecretKey,
        Release => Release,
        RemoveOm => RemoveOm,
        FinalizeLayout => FinalizeLayout,
        RenewLeases => RenewLeases,
        ReportDeath => ReportDeath,
        ReturnDelegation => ReturnDelegation,
        ServiceListRequest => ServiceListResponse,
        SignIn => SignIn,
        SnapshotDiffRequest => SnapshotDiffResponse,
        StatFs => StatFs,
        SubmitSnapshotDiffRequest => SubmitSnapshotDiffResponse,
        SyncIdentities => SyncIdentities,
        TransferLeadership => TransferLeadership,
        VerifyDelegationToken => VerifyDelegationToken,
    }
}

pub(crate) fn kind(body: &Body) -> Kind {
    verb(body).kind
}

/// Calls `visit` for each session and each part of the namespace that the request names.
pub(crate) fn targets(body: &Body, visit: Visitor<'_>) {
    list_targets(body, &mut Targets::named(visit));
}

/// Calls `visit` for each right that the request needs.
pub(crate) fn needs(body: &Body, visit: NeedVisitor<'_>) {
    list_targets(
        body,
        &mut Targets::with_rights(rights_of(body).access, visit),
    );
}

/// Like [`operation::check_rights`], for any verb.
pub(crate) fn check_rights(principal: &Principal, body: &Body, rows: &dyn Rows) -> Result<Filter> {
    let rights = rights_of(body);
    principal.check(
        |visit| list_targets(body, &mut Targets::with_rights(rights.access, visit)),
        rights.s3_action,
        rows,
    )
}

/// Applies an atomic write. Refuses other requests, including a batch, with `INVALID_REQUEST`.
pub fn apply(request: &OmRequest, ctx: &mut Apply<'_>) -> Result<Reply> {
    match &request.body {
        Some(body) => {
            if request.leader_context.is_some_and(|it| it.needs_session()) {
                inode::commit::check_session(ctx, ctx.command.session)?;
            }
            if let Some(principal) = &ctx.command.principal {
                check_rights(principal, body, ctx)?;
            }
            if request
                .context
                .as_ref()
                .is_some_and(|it| it.bypass_governance())
            {
                ctx.bypasses_governance = object_lock::may_bypass(body, ctx)?;
            }
            apply_unchecked(body, ctx)
        }
        None => Err(refuse::invalid(
            "the request body is missing or unknown to this version",
        )),
    }
}
