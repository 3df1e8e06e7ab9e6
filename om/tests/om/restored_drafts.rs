//! A restore meets a file that a mount is writing in an object store.

use ozone_om::ops::snapshot::restore::plan;
use ozone_om::state::namespace;
use ozone_proto::namespace::*;
use ozone_proto::om::Status;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;
use ozone_proto::restore::{RestoreResponse, RestoreSnapshotRequest};

use crate::fixture::snapshot;
use crate::object_store::object_store;
use crate::objects::put;
use crate::support::{Om, inline};

/// Changes the mode and the content after a snapshot, and returns the error of its restore.
fn restore(publishes_meanwhile: bool) -> String {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let (root, session) = (object_store(&mut om), om.open_session());
    assert_eq!(put(&mut om, "log"), Status::Ok);
    assert_eq!(om.call(snapshot("first")).status(), Status::Ok);
    let store = om.state.store().unwrap();
    let found = namespace::child(&*store, &root, b"log").unwrap().unwrap();
    let at = || Some(InodeRef::of(root, b"log", &found.row));
    for body in [
        Body::SetAttr(SetAttrRequest {
            r#ref: at(),
            mode: Some(0o777),
            ..Default::default()
        }),
        Body::Commit(CommitRequest {
            r#ref: at(),
            session,
            extents: vec![inline(3, b"more")],
            ..Default::default()
        }),
    ] {
        assert_eq!(om.call_as(session, body).status(), Status::Ok);
    }
    let started = om.call(Body::RestoreSnapshot(RestoreSnapshotRequest {
        volume: "vol".into(),
        bucket: "bucket".into(),
        snapshot: "first".into(),
        undo_id: vec![7; 16].into(),
        snapshot_limit: 100,
        ..Default::default()
    }));
    let Some(Reply::RestoreSnapshot(RestoreResponse { job: Some(job) })) = started.body else {
        panic!("{:?}", started.message)
    };
    if publishes_meanwhile {
        let publish = Body::Publish(PublishRequest {
            r#ref: at(),
            session,
            ..Default::default()
        });
        assert_eq!(om.call_as(session, publish).status(), Status::Ok);
    }
    let next = plan::next(
        &job,
        &om.state.checkpoints,
        &*store,
        (Moment::default(), 100),
    )
    .unwrap();
    assert!(next.steps.iter().all(|it| it.name != "log"), "{next:?}");
    next.error
}

#[test]
fn a_restore_reports_the_rights_that_an_open_draft_would_undo() {
    assert!(restore(false).contains("a mount is writing it"));
}

#[test]
fn a_restore_keeps_a_published_draft_that_its_undo_snapshot_lacks() {
    assert!(restore(true).contains("written during the restore"));
}
