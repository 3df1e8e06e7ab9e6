//! Requests that aim at the locked version, its directories, its bucket and its block.

use ozone_proto::hdds::KeyValue;
use ozone_proto::namespace::batch_part::Change;
use ozone_proto::om::om_response::Body as Reply;
use ozone_proto::settings::SnapshotSchedule;

use super::*;
use crate::support::{inline, unlink};

/// The verbs whose attacks alter a version without a lock.
pub(crate) const HARMFUL: &str = "AdvanceRestore ApplyLifecycle Batch Commit CommitKeyRequest CompleteMultiPartUploadRequest Concat CopyKey \
    CopyKeyPage CopyRange DeleteKeyRequest DeleteObjects Link PutKey Rename RenameKeyRequest SetAttr SetObjectLock Unlink";

/// The verbs without an attack.
pub(crate) const EXEMPT: &[&str] = &[
    // They name no stored file.
    "AbortMultiPartUploadRequest AllocateBlockRequest AllocateBlocks CommitMultiPartUploadRequest InitiateMultiPartUploadRequest",
    "CancelDelegationToken GetDelegationToken RenewDelegationToken VerifyDelegationToken RefetchSecretKey ManageKeys StoreNamedKey",
    "CreateS3Key DeleteS3Key EncryptS3Secrets GetS3SecretRequest RevokeS3SecretRequest SetS3SecretRequest SetUser SignOut",
    "ChangeIssuer RecordSignIn SignIn StorePublished",
    "AdvanceDeliveries ListWebhooks SetWebhook",
    "EditIdentity ExplainAccess RecordIdentity SyncIdentities",
    "BeginEpoch FinalizeLayout QueueRevocation RecordLostFiles RemoveOm TransferLeadership OpenSession UpdateSession ReserveIds",
    "DeleteSnapshotRequest ReclaimSnapshot RenameSnapshotRequest",
    // They change only rights, quotas or advisory locks.
    "AddAclRequest RemoveAclRequest SetAclRequest SetBucketPolicy DelegateLocks SetLocks",
    "CorrectUsage LimitBucket RepairQuota ReserveQuota ReserveUpload SetDirectoryQuota SetVolumePropertyRequest",
    // Only the OM sends them, to move bytes that it has copied.
    "PackInline RewriteExtents",
    // They act on drafts and copies, which have no lock. The tests of mounts edit locked versions.
    "AbandonDraft DeleteDraft KeepForDownloads ListDrafts Publish RecoverDraft",
    // They act on deleted files, and replace no name.
    "ListDeleted PurgeDeleted Undelete",
    // They read, change soft state, or propose other verbs.
    "CancelSnapshotDiffRequest ListSnapshotDiffJobRequest SnapshotDiffRequest SubmitSnapshotDiffRequest",
    "Checksum Fsck ListChanges ListOpenFiles MeasureSnapshot PreviewRestore ReadJournal ServiceListRequest StatFs",
    "DelegateDirectory DelegateRange KeepAlive QueryLock RecoverWriteLease Release RenewLeases ReturnDelegation",
    "EvictClient ListClients ReportDeath",
    // It changes only the journal, and locks files that have no running retention.
    "FinishFiles",
    // It refuses every block that a file refers to.
    "DeleteLeakedBlocks",
];

/// They come last, because a snapshot would keep the block from the other attacks.
fn on_snapshots() -> Vec<Body> {
    let (volume, bucket) = (|| "vol".to_owned(), || "bucket".to_owned());
    vec![
        crate::fixture::snapshot("first"),
        Body::CloneBucket(ozone_proto::restore::CloneBucketRequest {
            volume: volume(),
            bucket: bucket(),
            snapshot: "first".into(),
            target_volume: volume(),
            target_bucket: bucket(),
            ..Default::default()
        }),
        Body::HoldSnapshot(HoldSnapshotRequest {
            volume: volume(),
            bucket: bucket(),
            snapshot: "first".into(),
            hold: "keep".into(),
            until_ms: None,
            skipped: 0,
        }),
        Body::ReleaseSnapshot(ReleaseSnapshotRequest {
            volume: volume(),
            bucket: bucket(),
            snapshot: "first".into(),
            hold: "keep".into(),
            discards: true,
        }),
        setting(SnapshotSchedule {
            hourly: 1,
            ..Default::default()
        }),
        Body::TakeScheduledSnapshots(TakeScheduledSnapshotsRequest {
            buckets: vec![DueBucket {
                volume: volume(),
                bucket: bucket(),
                ..Default::default()
            }],
            limit: 10,
        }),
    ]
}

impl Vault {
    pub(crate) fn attacks(&mut self) -> Vec<Body> {
        let mut all = self.on_inode();
        all.extend(self.on_names());
        for key in [self.address.as_str(), KEY, "top/dir", "top"] {
            all.extend(self.on_key(key));
        }
        all.extend(self.uploads());
        all.extend(self.on_bucket());
        all.extend(self.as_mirror());
        all.extend(on_snapshots());
        all
    }

    fn as_mirror(&self) -> [Body; 2] {
        let state = MirrorState {
            phase: MirrorPhase::Receiving.into(),
            ..Default::default()
        };
        [
            Body::UpdateMirror(UpdateMirrorRequest {
                volume_name: "vol".into(),
                bucket_name: "bucket".into(),
                state: Some(state),
                ..Default::default()
            }),
            Body::Receive(ReceiveRequest {
                root: Some(self.root),
                staged: vec![StagedEntry {
                    path: KEY.into(),
                    ..Default::default()
                }],
                sweeps: true,
                ..Default::default()
            }),
        ]
    }

    fn on_inode(&self) -> Vec<Body> {
        let (file, other) = (
            Some(self.file.clone()),
            Some(find(&self.om, &self.root, "other").0),
        );
        let dir = self.file.dir.unwrap();
        let commit = CommitRequest {
            r#ref: file.clone(),
            session: self.session,
            mtime_ns: find(&self.om, &self.root, &self.address).1.mtime_ns,
            ..Default::default()
        };
        let set_attr = SetAttrRequest {
            r#ref: file.clone(),
            ..Default::default()
        };
        let overwrite = CommitRequest {
            extents: vec![inline(0, b"x")],
            ..commit.clone()
        };
        let parts = vec![BatchPart {
            change: Some(Change::Commit(overwrite.clone())),
            ..Default::default()
        }];
        let mut all = vec![
            Body::Commit(overwrite),
            Body::Commit(CommitRequest {
                holes: vec![ByteRange {
                    offset: 0,
                    length: 9,
                }],
                ..commit
            }),
            Body::Batch(BatchRequest {
                parts,
                ..Default::default()
            }),
            Body::SetAttr(SetAttrRequest {
                size: Some(0),
                ..set_attr.clone()
            }),
            Body::SetAttr(SetAttrRequest {
                mtime_ns: Some(1),
                ..set_attr
            }),
            Body::CopyRange(CopyRangeRequest {
                source: other.clone(),
                target: file.clone(),
                length: 1,
                ..Default::default()
            }),
            Body::Create(CreateRequest {
                dir: Some(dir),
                name: self.file.name.clone(),
                kind: InodeKind::File.into(),
                ..Default::default()
            }),
            Body::Link(LinkRequest {
                source: file.clone(),
                dir: Some(self.root),
                name: "link".into(),
                known_dir: None,
            }),
            Body::UpdateWriteLease(UpdateWriteLeaseRequest {
                bucket_id: dir.bucket_id,
                object_id: self.file.object_id,
                tail: Some(extent(100, 9, 1, 0)),
                ..Default::default()
            }),
            Body::RenamePrefix(RenamePrefixRequest {
                session: 0,
                root: Some(self.root),
                from: "top/".into(),
                to: "moved/".into(),
                no_replace: false,
                known_from_dir: None,
                known_to_dir: None,
            }),
        ];
        for (target, source) in [(&file, &other), (&other, &file)] {
            all.push(Body::Concat(ConcatRequest {
                target: target.clone(),
                sources: Vec::from_iter(source.clone()),
                holders: Vec::new(),
            }));
        }
        all
    }

    fn on_names(&self) -> Vec<Body> {
        let (dir, name) = (
            self.file.dir.unwrap(),
            str::from_utf8(&self.file.name).unwrap(),
        );
        let mut all = Vec::new();
        for (dir, name) in [(dir, name), (self.root, "top")] {
            let rename = crate::support::rename;
            all.extend([
                unlink(dir, name, name == "top", None),
                Body::Rename(rename(dir, name, self.root, "new")),
                Body::Rename(rename(self.root, "other", dir, name)),
                Body::Rename(RenameRequest {
                    exchange: true,
                    ..rename(self.root, "other", dir, name)
                }),
            ]);
        }
        all
    }

    fn on_key(&self, key: &str) -> Vec<Body> {
        let pairs = vec![KeyValue {
            key: "new".into(),
            value: None,
        }];
        let key_args = || KeyArgs {
            metadata: pairs.clone(),
            tags: pairs.clone(),
            recursive: Some(true),
            ..args(key)
        };
        let copy = |source| CopyKeyRequest {
            source: args(source),
            key_args: key_args(),
            replace_metadata: Some(true),
            ..Default::default()
        };
        let put = || PutKeyRequest {
            key_args: key_args(),
        };
        vec![
            retain(key, RetentionMode::None, 0),
            retain(key, RetentionMode::Compliance, 2 * DAY_MS),
            retain(key, RetentionMode::Governance, 1000 * DAY_MS),
            Body::PutObjectTaggingRequest(PutObjectTaggingRequest {
                key_args: key_args(),
            }),
            Body::Compact(CompactRequest {
                volume: "vol".into(),
                bucket: "bucket".into(),
                keys: vec![key.into()],
            }),
            Body::CopyKey(copy(key)),
            Body::CopyKey(copy("other")),
            Body::CopyKeyPage(CopyKeyPageRequest {
                copy: copy("other"),
                ..Default::default()
            }),
            Body::PatchKey(PatchKeyRequest {
                put: put(),
                base: Some(self.file.clone()),
                kept: Some(1),
            }),
            Body::PutKey(put()),
            Body::RenameKeyRequest(RenameKeyRequest {
                key_args: args(key),
                to_key_name: "renamed".into(),
                ..Default::default()
            }),
            Body::DeleteKeyRequest(DeleteKeyRequest {
                key_args: key_args(),
                ..Default::default()
            }),
            Body::DeleteObjects(DeleteObjectsRequest {
                volume_name: "vol".into(),
                bucket_name: "bucket".into(),
                keys: vec![key.into()],
                ..Default::default()
            }),
        ]
    }

    /// Begins two uploads over the key, and returns their completions.
    fn uploads(&mut self) -> Vec<Body> {
        let create = Body::CreateKeyRequest(CreateKeyRequest {
            key_args: args(KEY),
            ..Default::default()
        });
        let Some(Reply::CreateKeyResponse(opened)) = self.om.call(create.clone()).body else {
            panic!("no open key")
        };
        let mut key_args = KeyArgs {
            multipart_upload_id: Some("upload".into()),
            multipart_number: Some(1),
            ..args(KEY)
        };
        let begin = Body::InitiateMultiPartUploadRequest(MultipartInfoInitiateRequest {
            key_args: key_args.clone(),
        });
        let Some(Reply::InitiateMultiPartUploadResponse(begun)) = self.om.call(begin).body else {
            panic!("no upload")
        };
        key_args.multipart_upload_id = Some(begun.multipart_upload_id);
        self.om.call(Body::CommitMultiPartUploadRequest(
            MultipartCommitUploadPartRequest {
                key_args: key_args.clone(),
                client_id: 0,
            },
        ));
        let parts_list = vec![Part {
            part_number: 1,
            ..Default::default()
        }];
        vec![
            create,
            Body::CommitKeyRequest(CommitKeyRequest {
                key_args: args(KEY),
                client_id: opened.id(),
                ..Default::default()
            }),
            Body::CompleteMultiPartUploadRequest(MultipartUploadCompleteRequest {
                key_args,
                parts_list,
            }),
        ]
    }

    fn on_bucket(&self) -> Vec<Body> {
        let (volume, bucket) = (|| "vol".to_owned(), || "bucket".to_owned());
        let (session, object_id) = (self.session, self.file.object_id);
        let candidates = [None, Some(0)]
            .map(|noncurrent_since_ms| LifecycleCandidate {
                key: KEY.into(),
                object_id,
                noncurrent_since_ms,
                holders: None,
            })
            .to_vec();
        let in_volume = namespace::inside_volume(self.root.volume_id);
        let one_copy = BucketArgs {
            volume_name: volume(),
            bucket_name: bucket(),
            default_replication_config: Some("ONE".parse::<Redundancy>().unwrap().into()),
            ..Default::default()
        };
        let step = AssignmentStep {
            bucket_id: self.root.bucket_id,
            files: vec![self.file.clone()],
            completes: 0,
        };
        vec![
            Body::AdvanceClock(AdvanceClockRequest { confirms: true }),
            Body::SetBucketSetting(SetBucketSettingRequest {
                volume: volume(),
                bucket: bucket(),
                kind: SettingKind::ObjectLock.into(),
                value: None,
                expected: None,
            }),
            setting(Versioning { enabled: false }),
            Body::ApplyLifecycle(ApplyLifecycleRequest {
                volume: volume(),
                bucket: bucket(),
                day_ms: 1,
                candidates,
                ..Default::default()
            }),
            Body::SetBucketPropertyRequest(SetBucketPropertyRequest {
                bucket_args: Some(one_copy),
            }),
            Body::SettleCompaction(SettleCompactionRequest {
                assignment: Some(step),
                ..Default::default()
            }),
            Body::ReleaseBlocks(ReleaseBlocksRequest {
                session,
                blocks: vec![BlockSource {
                    container: 1,
                    local: 1,
                    ..Default::default()
                }],
            }),
            Body::DropOrphans(DropOrphansRequest {
                heirs: Vec::new(),
                session,
                object_ids: vec![object_id],
            }),
            Body::CloseSession(CloseSessionRequest {
                session,
                ..Default::default()
            }),
            Body::Purge(PurgeRequest {
                deleted_rows: self.om.keys(tables::INODE),
                deleted_dirs: self.om.keys(tables::DIRECTORY_ID),
                uploads: self.om.keys(tables::MULTIPART_INFO),
                limit: 100,
                ..Default::default()
            }),
            unlink(self.root, "other", false, None),
            unlink(in_volume, "bucket", true, None),
            Body::Rename(crate::support::rename(
                in_volume, "bucket", in_volume, "moved",
            )),
            Body::DeleteBucketRequest(DeleteBucketRequest {
                volume_name: volume(),
                bucket_name: bucket(),
            }),
            Body::DeleteVolumeRequest(DeleteVolumeRequest {
                volume_name: volume(),
            }),
            Body::CreateVolumeRequest(CreateVolumeRequest {
                volume_info: VolumeInfo {
                    volume: volume(),
                    ..Default::default()
                },
            }),
            Body::CreateBucketRequest(CreateBucketRequest {
                bucket_info: BucketInfo {
                    volume_name: volume(),
                    bucket_name: bucket(),
                    ..Default::default()
                },
            }),
        ]
    }
}
