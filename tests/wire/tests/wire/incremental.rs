//! Requests that the OM applies in several commands: large truncations and holes, and batches with large replies.

use ozone_proto::namespace::batch_part::Change;
use ozone_proto::namespace::*;
use ozone_proto::om::Status;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;

use crate::secure::{self, UNPRIVILEGED_USER, User, byte_at};

/// Rows in the file's extent map. Removing them takes more than two steps.
const ROWS: u64 = 600;

async fn batch(user: &User, changes: Vec<Change>) -> Vec<BatchOutcome> {
    let parts = changes
        .into_iter()
        .map(|change| BatchPart {
            precondition: None,
            change: Some(change),
            time_ns: 0,
            finishes: false,
        })
        .collect();
    match user
        .succeed(Body::Batch(BatchRequest {
            parts,
            ..Default::default()
        }))
        .await
    {
        Reply::Batch(reply) => reply.outcomes,
        other => panic!("{other:?}"),
    }
}

async fn row(user: &User, dir: DirRef, name: &str) -> InodeRow {
    user.lookup(dir, name).await.unwrap().row.unwrap()
}

async fn refused_requests_remove_nothing(user: &User, dir: DirRef) {
    let file = user.create(dir, "large", 0o644).await.r#ref;
    let commit = || CommitRequest {
        r#ref: file.clone(),
        ..Default::default()
    };
    let fill = || {
        Body::Commit(CommitRequest {
            extents: (0..ROWS).map(|n| byte_at(n << 22)).collect(),
            ..commit()
        })
    };
    let truncate = || SetAttrRequest {
        r#ref: file.clone(),
        size: Some(0),
        ..Default::default()
    };
    let punch = || CommitRequest {
        holes: vec![ByteRange {
            offset: 0,
            length: u64::MAX,
        }],
        ..commit()
    };
    let allocated = async || row(user, dir, "large").await.allocated;
    user.succeed(fill()).await;

    let chown = SetAttrRequest {
        uid: Some(0),
        ..truncate()
    };
    let oversized = CommitRequest {
        size: u64::MAX,
        ..punch()
    };
    let access = SetAttrRequest {
        accessed: true,
        ..truncate()
    };
    for (body, status) in [
        (Body::SetAttr(chown.clone()), Status::PermissionDenied),
        (Body::Commit(oversized), Status::InvalidRequest),
        (Body::SetAttr(access), Status::Ok),
    ] {
        assert_eq!(user.call(body).await.status(), status);
        assert_eq!(allocated().await, ROWS, "{status:?}");
    }

    let stale = CommitRequest {
        fencing_token: Some(0),
        ..punch()
    };
    let mut request = user.request(Some(Body::Commit(stale)));
    request.context.as_mut().unwrap().session = Some(user.open_session().await);
    assert_eq!(user.send(request).await.status(), Status::Fenced);
    assert_eq!(allocated().await, ROWS);

    let outcomes = batch(user, vec![Change::Commit(commit()), Change::SetAttr(chown)]).await;
    assert_eq!(outcomes[0].status, Status::Ok as u32);
    assert_eq!(outcomes[1].status, Status::PermissionDenied as u32);
    assert_eq!(allocated().await, ROWS);

    for body in [Body::SetAttr(truncate()), Body::Commit(punch())] {
        user.succeed(fill()).await;
        let before = row(user, dir, "large").await.data_version;
        user.succeed(body).await;
        let after = row(user, dir, "large").await;
        assert_eq!(after.allocated, 0);
        assert!(after.data_version >= before + 3, "no steps in the log");
    }
}

async fn a_batch_ends_when_its_reply_is_full(user: &User, dir: DirRef) {
    let file = user.create(dir, "attributes", 0o644).await.r#ref;
    let touch = |time| SetAttrRequest {
        r#ref: file.clone(),
        mtime_ns: Some(time),
        ..Default::default()
    };
    let set_xattrs = vec![XAttr {
        name: "user.large".into(),
        value: vec![7; 60_000].into(),
    }];
    user.succeed(Body::SetAttr(SetAttrRequest {
        set_xattrs,
        ..touch(0)
    }))
    .await;
    let outcomes = batch(user, (1..=1000).map(touch).map(Change::SetAttr).collect()).await;
    assert_eq!(outcomes.len(), 18, "1 MiB");
    assert_eq!(row(user, dir, "attributes").await.mtime_ns, 18);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn only_acknowledged_changes_take_effect() {
    let cluster = secure::start(0);
    let user = User::new(&cluster, UNPRIVILEGED_USER);
    let dir = user.bucket("tree").await;
    refused_requests_remove_nothing(&user, dir).await;
    a_batch_ends_when_its_reply_is_full(&user, dir).await;
}
