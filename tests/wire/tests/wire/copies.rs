//! A copy gives a user no data that the user could not read.

use ozone_proto::namespace::*;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::{CopyKeyPageRequest, CopyKeyRequest, Status};

use crate::secure::{self, UNPRIVILEGED_USER, User, byte_at, key};

async fn file(owner: &User, dir: DirRef, name: &str, mode: u32) -> InodeRef {
    let file = owner.create(dir, name, mode).await.r#ref;
    let commit = CommitRequest {
        r#ref: file.clone(),
        extents: vec![byte_at(0)],
        ..Default::default()
    };
    owner.succeed(Body::Commit(commit)).await;
    file.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_source_must_be_readable_and_kept_by_its_snapshot() {
    let cluster = secure::start_with(0, true, "");
    let root = User::new(&cluster, "root");
    let user = User::new(&cluster, UNPRIVILEGED_USER);
    let tree = root.bucket("tree").await;
    let open = file(&root, tree, "open", 0o644).await;
    let closed = file(&root, tree, "closed", 0o600).await;
    let orphan = file(&root, tree, "orphan", 0o644).await;
    let hold = OpenRequest {
        r#ref: Some(orphan.clone()),
        session: root.open_session().await,
        write: false,
    };
    root.succeed(Body::Open(hold)).await;
    let unlink = UnlinkRequest {
        dir: Some(tree),
        name: "orphan".into(),
        ..Default::default()
    };
    root.succeed(Body::Unlink(unlink)).await;
    cluster.succeed(&["sh", "snapshot", "create", "vol/tree", "old"]);
    let dir = |snapshot| DirRef { snapshot, ..tree };
    let old = root.lookup(dir(u64::MAX), "old").await.unwrap().snapshot;
    let target = user.create(tree, "target", 0o600).await.r#ref;
    let forged = SourcePage {
        bucket_id: tree.bucket_id,
        snapshot: old,
        extents: vec![byte_at(7)],
        end: 8,
        ..Default::default()
    };
    let range = |source: &InodeRef, snapshot| {
        Body::CopyRange(CopyRangeRequest {
            source: Some(InodeRef {
                dir: Some(dir(snapshot)),
                ..source.clone()
            }),
            target: target.clone(),
            length: 100,
            page: Some(forged.clone().into()),
            ..Default::default()
        })
    };
    for (snapshot, prefix) in [(0, ""), (old, ".snapshot/old/")] {
        for (source, status) in [(&open, Status::Ok), (&closed, Status::PermissionDenied)] {
            let name = format!("{prefix}{}", String::from_utf8_lossy(&source.name));
            let whole = Body::CopyKeyPage(CopyKeyPageRequest {
                copy: CopyKeyRequest {
                    source: key(&name),
                    key_args: key("copy"),
                    ..Default::default()
                },
                staged: None,
                page: Some(forged.clone().into()),
            });
            for body in [range(source, snapshot), whole] {
                let reply = user.call(body).await;
                assert_eq!(reply.status(), status, "{name}: {reply:?}");
            }
        }
    }
    for name in ["target", "copy"] {
        assert_eq!(user.lookup(tree, name).await.unwrap().row.unwrap().size, 1);
    }
    assert_eq!(root.call(range(&orphan, old)).await.status(), Status::Stale);
}
