//! The objects that the fuzzer attacks, and the valid requests that seed its mutations.

use std::fs;

use bytes::Bytes;
use ozone_common::checksum::crc32c;
use ozone_proto::hdds::datanode::container_command_request_proto::Body as Command;
use ozone_proto::hdds::datanode::*;
use ozone_proto::namespace::*;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;
use ozone_proto::om::*;
use ozone_proto::scm::SignCertificateRequest;
use ozone_tests::Daemons;
use ozone_tests::content::bytes;

use super::rights::SECRET;
use crate::secure::{UNPRIVILEGED_USER, User, byte_at, create_request, dir_ref, key, path};

/// Size of root's key `data`, above the inline limit.
const DATA_BYTES: usize = 100 << 10;
/// Content of the user's blocks.
pub(super) const CHUNK: &[u8] = &[7; 1000];

/// Gives root an S3 secret, and a key in the snapshot `kept`.
pub(super) async fn set_up(cluster: &Daemons, root: &User) {
    root.allocate(root.bucket("tree").await).await;
    let file = path(cluster, "data");
    fs::write(&file, bytes(1, DATA_BYTES)).unwrap();
    cluster.succeed(&["sh", "key", "put", "vol/tree/data", &file]);
    cluster.succeed(&["sh", "snapshot", "create", "vol/tree", "kept"]);
    root.succeed(Body::GetS3SecretRequest(GetS3SecretRequest {
        kerberos_id: "root".to_owned(),
        ..Default::default()
    }))
    .await;
    root.succeed(Body::SetS3SecretRequest(SetS3SecretRequest {
        access_id: "root".to_owned(),
        secret_key: SECRET.to_owned(),
    }))
    .await;
}

/// Asserts that root's secret, snapshots and block are unchanged, and that the cluster accepts writes.
pub(super) async fn assert_intact(cluster: &Daemons, root: &User) {
    let secret = LookupS3SecretRequest {
        access_id: "root".to_owned(),
    };
    let secret = root.succeed(Body::LookupS3Secret(secret)).await;
    assert!(
        matches!(&secret, Reply::LookupS3Secret(r) if r.secret_key() == SECRET),
        "{secret:?}"
    );
    let list = ListSnapshotRequest {
        volume_name: Some("vol".to_owned()),
        bucket_name: Some("tree".to_owned()),
        ..Default::default()
    };
    let list = root.succeed(Body::ListSnapshotRequest(list)).await;
    assert!(
        matches!(&list, Reply::ListSnapshotResponse(r) if r.snapshot_info.len() == 1),
        "{list:?}"
    );
    cluster.succeed(&[
        "sh",
        "key",
        "put",
        "vol/tree/afterwards",
        &path(cluster, "data"),
    ]);
    for key in ["vol/tree/.snapshot/kept/data", "vol/tree/afterwards"] {
        let output = cluster.ozone(&["sh", "key", "cat", key]);
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.stdout == bytes(1, DATA_BYTES), "{key}: {error}");
        cluster.assert_fsck_passes(&format!("/{key}"));
    }
}

/// All inodes of the namespace down to `depth` levels below `/`.
pub(super) async fn inodes(root: &User, depth: usize) -> Vec<InodeRow> {
    let top = InodeRef {
        dir: Some(DirRef::default()),
        object_id: ozone_om::state::namespace::ROOT_ID,
        ..Default::default()
    };
    let Reply::GetAttr(top) = root
        .succeed(Body::GetAttr(GetAttrRequest {
            r#ref: Some(top),
            ..Default::default()
        }))
        .await
    else {
        panic!("no attributes of /");
    };
    let mut rows = vec![top.inode.unwrap().row.unwrap()];
    let mut pages = vec![(DirRef::default(), Bytes::new(), 1)];
    while let Some((dir, after, level)) = pages.pop() {
        let request = ReadDirRequest {
            dir: Some(dir),
            after,
            ..Default::default()
        };
        let Reply::ReadDir(page) = root.succeed(Body::ReadDir(request)).await else {
            panic!("no entries of {dir:?}");
        };
        if let Some(last) = page.entries.last().filter(|_| page.more) {
            pages.push((dir, last.r#ref.clone().unwrap().name, level));
        }
        for entry in page.entries {
            let row = entry.row.clone().unwrap();
            if row.kind() == InodeKind::Directory && level < depth {
                pages.push((dir_ref(&entry), Bytes::new(), level + 1));
            }
            rows.push(row);
        }
    }
    rows
}

/// Replaces `vol/tree/program` with a new set-uid program of root.
pub(super) async fn program(root: &User, tree: DirRef) -> Inode {
    // The fuzzer's deep paths begin with `n`.
    for name in ["program", "link", "n"] {
        let key_args = KeyArgs {
            recursive: Some(true),
            ..key(name)
        };
        root.call(Body::DeleteKeyRequest(DeleteKeyRequest {
            key_args,
            ..Default::default()
        }))
        .await;
    }
    root.create(tree, "program", 0o6755).await
}

pub(super) fn om_seeds(tree: DirRef, session: u64, block: &BlockLocation) -> Vec<Body> {
    let bucket = |name: &str, layout: BucketLayoutProto| {
        let bucket_info = BucketInfo {
            volume_name: "vol".to_owned(),
            bucket_name: name.to_owned(),
            bucket_layout: Some(layout.into()),
            ..Default::default()
        };
        Body::CreateBucketRequest(CreateBucketRequest { bucket_info })
    };
    let source = BlockSource {
        container: block.container,
        local: block.local,
        ..Default::default()
    };
    let stored = Extent {
        file_offset: 1,
        length: CHUNK.len() as u64,
        source: Some(extent::Source::Block(source)),
    };
    let content = KeyArgs {
        extents: vec![byte_at(0), stored],
        session: Some(session),
        ..key("b")
    };
    let read = |name| {
        Body::ReadKey(ReadKeyRequest {
            key_args: key(name),
        })
    };
    let text = |text: &str| Some(text.to_owned());
    let snapshot = |name| {
        Body::CreateSnapshotRequest(CreateSnapshotRequest {
            volume_name: text("vol"),
            bucket_name: text("own"),
            snapshot_name: text(name),
            ..Default::default()
        })
    };
    vec![
        bucket("own", BucketLayoutProto::FileSystemOptimized),
        bucket("flat", BucketLayoutProto::ObjectStore),
        Body::Create(create_request(tree, "a", InodeKind::File, 0o6755)),
        Body::Create(create_request(tree, "d", InodeKind::Directory, 0o755)),
        Body::PutKey(PutKeyRequest { key_args: content }),
        Body::CreateKeyRequest(CreateKeyRequest {
            key_args: key("d/a"),
            ..Default::default()
        }),
        Body::InitiateMultiPartUploadRequest(MultipartInfoInitiateRequest {
            key_args: key("upload"),
        }),
        snapshot("one"),
        snapshot("two"),
        Body::SubmitSnapshotDiffRequest(SubmitSnapshotDiffRequest {
            volume_name: text("vol"),
            bucket_name: text("own"),
            from_snapshot: text("one"),
            to_snapshot: text("two"),
            ..Default::default()
        }),
        read("b"),
        read("program"),
        read(".snapshot/kept/data"),
    ]
}

/// Valid requests that depend on an id in `reply`.
pub(super) fn follow_ups(reply: &OmResponse) -> Vec<Body> {
    match &reply.body {
        Some(Reply::CreateKeyResponse(opened)) => vec![Body::CommitKeyRequest(CommitKeyRequest {
            key_args: key("d/a"),
            client_id: opened.id(),
            ..Default::default()
        })],
        Some(Reply::InitiateMultiPartUploadResponse(upload)) => {
            let etag = "9dd4e461268c8034f5c8564e155c67a6".to_owned();
            let key_args = KeyArgs {
                multipart_upload_id: Some(upload.multipart_upload_id.clone()),
                multipart_number: Some(1),
                extents: vec![byte_at(0)],
                metadata: vec![ozone_proto::hdds::KeyValue {
                    key: "ETag".to_owned(),
                    value: Some(etag.clone()),
                }],
                ..key("upload")
            };
            let parts_list = vec![Part {
                part_number: 1,
                part_name: etag.clone(),
                e_tag: Some(etag),
            }];
            vec![
                Body::CommitMultiPartUploadRequest(MultipartCommitUploadPartRequest {
                    key_args: key_args.clone(),
                    client_id: 0,
                }),
                Body::ListMultiPartUploadPartsRequest(MultipartUploadListPartsRequest {
                    volume: upload.volume_name.clone(),
                    bucket: upload.bucket_name.clone(),
                    key: upload.key_name.clone(),
                    upload_id: upload.multipart_upload_id.clone(),
                    ..Default::default()
                }),
                Body::CompleteMultiPartUploadRequest(MultipartUploadCompleteRequest {
                    key_args,
                    parts_list,
                }),
            ]
        }
        Some(Reply::Create(created)) => changes_of(created.inode.clone()),
        Some(Reply::ReadKey(read)) => changes_of(read.key_info.clone().and_then(|key| key.inode)),
        _ => Vec::new(),
    }
}

pub(super) fn changes_of(inode: Option<Inode>) -> Vec<Body> {
    let location = inode.and_then(|inode| inode.r#ref);
    let InodeRef { dir, name, .. } = location.clone().unwrap_or_default();
    vec![
        Body::SetAttr(SetAttrRequest {
            r#ref: location.clone(),
            size: Some(500),
            ..Default::default()
        }),
        Body::SetAttr(SetAttrRequest {
            r#ref: location.clone(),
            mode: Some(0o6755),
            ..Default::default()
        }),
        Body::Commit(CommitRequest {
            r#ref: location.clone(),
            extents: vec![byte_at(3)],
            ..Default::default()
        }),
        Body::DelegateRange(DelegateRangeRequest {
            r#ref: location.clone(),
            bytes: Some(ByteRange {
                offset: 0,
                length: 10,
            }),
        }),
        Body::Link(LinkRequest {
            source: location,
            dir,
            name: "link".into(),
            known_dir: None,
        }),
        Body::Rename(RenameRequest {
            from_dir: dir,
            from_name: name,
            to_dir: dir,
            to_name: "link".into(),
            ..Default::default()
        }),
        Body::Unlink(UnlinkRequest {
            dir,
            name: "link".into(),
            ..Default::default()
        }),
    ]
}

/// Commands that write, commit and read a block with its token.
pub(super) fn datanode_seeds(block: &BlockLocation) -> Vec<ContainerCommandRequestProto> {
    let pipeline = block.pipeline.clone().unwrap_or_default();
    let block_id = DatanodeBlockId {
        container_id: block.container.cast_signed(),
        local_id: block.local.cast_signed(),
        ..Default::default()
    };
    let chunk = ChunkInfo {
        len: CHUNK.len() as u64,
        checksum_data: ChecksumData {
            r#type: ChecksumType::Crc32c.into(),
            bytes_per_checksum: 16 << 10,
            checksums: vec![crc32c(CHUNK).to_be_bytes().to_vec().into()],
        },
        ..Default::default()
    };
    let block_data = BlockData {
        block_id,
        chunks: vec![chunk.clone()],
        ..Default::default()
    };
    let commands = [
        Command::WriteChunk(WriteChunkRequestProto {
            block_id,
            chunk_data: Some(chunk),
            data: Some(CHUNK.into()),
            forward: pipeline.members.clone(),
            ..Default::default()
        }),
        Command::PutBlock(PutBlockRequestProto {
            block_data,
            ..Default::default()
        }),
        Command::ReadBlock(ReadBlockRequestProto {
            block_id,
            ..Default::default()
        }),
    ];
    let request = |command| ContainerCommandRequestProto {
        container_id: block_id.container_id,
        pipeline_id: Some(pipeline.id.text()),
        encoded_token: Some(block.token.clone()),
        body: Some(command),
        ..Default::default()
    };
    commands.map(request).to_vec()
}

/// A request to renew the user's own certificate.
pub(super) fn renewal() -> SignCertificateRequest {
    let key = rcgen::KeyPair::generate().unwrap();
    let request = rcgen::CertificateParams::default()
        .serialize_request(&key)
        .unwrap();
    SignCertificateRequest {
        csr_pem: request.pem().unwrap(),
        node_type: "CLIENT".to_owned(),
        node_uuid: UNPRIVILEGED_USER.to_owned(),
        host: "localhost".to_owned(),
        ..Default::default()
    }
}
