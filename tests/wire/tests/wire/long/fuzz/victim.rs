//! Root's files that the user must neither read nor change under ACLs, and seeds that try. The files themselves are open to
//! all: only their directory protects them.

use std::fs;

use bytes::Bytes;
use ozone_proto::namespace::*;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;
use ozone_proto::om::*;
use ozone_tests::Daemons;

use super::fixture::changes_of;
use crate::secure::{User, create_request, dir_ref, key, path};

/// The content of the files, once or many times.
pub(super) const MARKER: &str = "the-private-diary-of-root";
/// Name and number of markers: one file is inline, and one has a block.
const FILES: [(&str, usize); 2] = [("small", 1), ("large", 10_000)];

pub(super) struct Victim {
    dir: DirRef,
    files: Vec<Inode>,
    /// Container and local id.
    pub(super) blocks: Vec<(u64, u64)>,
}

fn open_key(name: &str) -> KeyArgs {
    KeyArgs {
        mode: Some(0o666),
        ..key(&format!("private/{name}"))
    }
}

impl Victim {
    pub(super) async fn set_up(cluster: &Daemons, root: &User) -> Self {
        let tree = root.bucket("tree").await;
        root.succeed(Body::Create(create_request(
            tree,
            "private",
            InodeKind::Directory,
            0o700,
        )))
        .await;
        let dir = dir_ref(&root.lookup(tree, "private").await.unwrap());
        let (mut files, mut blocks) = (Vec::new(), Vec::new());
        for (name, count) in FILES {
            root.create(dir, name, 0o666).await;
            fs::write(path(cluster, name), MARKER.repeat(count)).unwrap();
            cluster.succeed(&[
                "sh",
                "key",
                "put",
                &format!("vol/tree/private/{name}"),
                &path(cluster, name),
            ]);
            files.push(root.lookup(dir, name).await.unwrap());
            let Reply::ReadKey(read) = root
                .succeed(Body::ReadKey(ReadKeyRequest {
                    key_args: open_key(name),
                }))
                .await
            else {
                panic!("cannot read {name}");
            };
            let locations = read.map.unwrap_or_default().locations;
            blocks.extend(locations.iter().map(|block| (block.container, block.local)));
        }
        assert!(!blocks.is_empty());
        Self { dir, files, blocks }
    }

    /// Returns a file that root has deleted while the user claimed to have it open.
    async fn orphan(&self, root: &User, user: &User, session: u64) -> Inode {
        let source = Some(extent::Source::Inline(InlineSource {
            data: Bytes::from(MARKER),
            ..Default::default()
        }));
        let extents = vec![Extent {
            file_offset: 0,
            length: MARKER.len() as u64,
            source,
        }];
        root.succeed(Body::PutKey(PutKeyRequest {
            key_args: KeyArgs {
                extents,
                ..open_key("gone")
            },
        }))
        .await;
        let file = root.lookup(self.dir, "gone").await.unwrap();
        let opened_ids = vec![file.row.as_ref().unwrap().object_id];
        user.call(Body::Release(ReleaseRequest {
            session,
            opened_ids,
            ..Default::default()
        }))
        .await;
        root.succeed(Body::DeleteKeyRequest(DeleteKeyRequest {
            key_args: open_key("gone"),
            ..Default::default()
        }))
        .await;
        file
    }

    /// Returns requests that would be valid if the user had the rights.
    pub(super) async fn attacks(&self, root: &User, user: &User, session: u64) -> Vec<Body> {
        // The requests of earlier rounds may have taken any fixed name.
        let own = user
            .create(root.bucket("tree").await, &format!("open-{session}"), 0o666)
            .await;
        let mut bodies = Vec::new();
        for file in self
            .files
            .iter()
            .chain([&self.orphan(root, user, session).await])
        {
            let r#ref = file.r#ref.clone();
            bodies.push(Body::Open(OpenRequest {
                r#ref: r#ref.clone(),
                session,
                write: true,
            }));
            bodies.push(Body::GetExtents(GetExtentsRequest {
                r#ref,
                length: 1 << 20,
                ..Default::default()
            }));
            bodies.push(Body::Concat(ConcatRequest {
                target: own.r#ref.clone(),
                sources: file.r#ref.iter().cloned().collect(),
                holders: Vec::new(),
            }));
            bodies.extend(changes_of(Some(file.clone())));
        }
        for (name, _) in FILES {
            bodies.push(Body::ReadKey(ReadKeyRequest {
                key_args: open_key(name),
            }));
            bodies.push(Body::PutKey(PutKeyRequest {
                key_args: open_key(name),
            }));
            bodies.push(Body::CopyKey(CopyKeyRequest {
                source: open_key(name),
                key_args: key("b"),
                ..Default::default()
            }));
        }
        let key_args = KeyArgs {
            recursive: Some(true),
            ..key("private")
        };
        bodies.push(Body::DeleteKeyRequest(DeleteKeyRequest {
            key_args,
            ..Default::default()
        }));
        bodies.push(Body::ReadDir(ReadDirRequest {
            dir: Some(self.dir),
            ..Default::default()
        }));
        bodies
    }

    pub(super) async fn assert_intact(&self, cluster: &Daemons, root: &User) {
        for ((name, count), before) in FILES.into_iter().zip(&self.files) {
            let rights = |file: Inode| {
                file.row.map(|row| {
                    (
                        row.object_id,
                        row.nlink,
                        row.mode,
                        row.uid,
                        row.acls,
                        row.xattrs,
                    )
                })
            };
            assert_eq!(
                root.lookup(self.dir, name).await.and_then(rights),
                rights(before.clone()),
                "{name}"
            );
            let output = cluster.ozone(&["sh", "key", "cat", &format!("vol/tree/private/{name}")]);
            assert!(
                output.stdout == MARKER.repeat(count).as_bytes(),
                "{name} has changed"
            );
        }
    }
}
