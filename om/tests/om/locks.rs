//! The lock table: delegations, limits, and the end of a session.

use ozone_proto::namespace::LockOutcome::{Conflict, Delegated, Granted, TooMany};
use ozone_proto::namespace::{
    CloseSessionRequest, DelegateLocksRequest, FileLock, InodeKind, LockOutcome, SetAttrRequest,
    SetLocksRequest,
};
use ozone_proto::om::Status;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;

use crate::support::Om;

fn outcome(om: &mut Om, body: Body) -> LockOutcome {
    match om.call(body).body {
        Some(Reply::SetLocks(reply) | Reply::DelegateLocks(reply)) => reply.outcome(),
        other => panic!("{other:?}"),
    }
}

/// Locks each of the first `count` bytes.
fn set(om: &mut Om, session: u64, object_id: u64, count: u64) -> LockOutcome {
    let lock = |start| FileLock {
        start,
        end: start,
        exclusive: true,
        ..Default::default()
    };
    let locks = (0..count).map(lock).collect();
    outcome(
        om,
        Body::SetLocks(SetLocksRequest {
            file: None,
            session,
            bucket_id: 7,
            object_id,
            locks,
        }),
    )
}

fn delegate(om: &mut Om, session: u64, hold: bool) -> LockOutcome {
    outcome(
        om,
        Body::DelegateLocks(DelegateLocksRequest {
            session,
            bucket_id: 7,
            acquire: hold,
            contended: false,
        }),
    )
}

#[test]
fn a_delegation_and_locks_of_another_session_exclude_each_other() {
    let dir = tempfile::tempdir().unwrap();
    let om = &mut Om::open(dir.path());
    let (a, b) = (om.open_session(), om.open_session());
    assert_eq!(set(om, b, 1, 1), Granted);
    assert_eq!(delegate(om, a, true), Conflict);
    assert_eq!(set(om, b, 1, 0), Granted);
    assert_eq!(delegate(om, a, true), Granted);
    assert_eq!(delegate(om, b, true), Conflict);
    delegate(om, b, false);
    assert_eq!(set(om, b, 2, 1), Delegated);
    delegate(om, a, false);
    assert_eq!(set(om, b, 2, 1), Granted);
}

#[test]
fn locks_are_bounded_per_file_and_session_and_are_removed_in_pages() {
    let dir = tempfile::tempdir().unwrap();
    let om = &mut Om::open(dir.path());
    let (session, other) = (om.open_session(), om.open_session());
    assert_eq!(set(om, session, 1, 4097), TooMany);
    let refused = (1..50).find(|file| set(om, session, *file, 4096) == TooMany);
    assert_eq!(refused, Some(37));
    assert_eq!(set(om, session, 1, 0), Granted);
    assert_eq!(set(om, session, 37, 4096), Granted);
    let commands = (1..50).find(|_| {
        om.call(Body::CloseSession(CloseSessionRequest {
            session,
            expired: true,
            resumable: None,
        }));
        delegate(om, other, true) == Granted
    });
    assert_eq!(commands, Some(8));
    assert_eq!(set(om, other, 37, 1), Granted);
}

#[test]
fn a_truncation_under_a_lock_of_an_ended_session_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let om = &mut Om::open(dir.path());
    let (bucket, session) = om.bucket();
    let truncate = Body::SetAttr(SetAttrRequest {
        r#ref: om.create(bucket, "file", InodeKind::File).r#ref,
        size: Some(1),
        locking_session: session,
        ..Default::default()
    });
    assert_eq!(om.call(truncate.clone()).status(), Status::Ok);
    om.call(Body::CloseSession(CloseSessionRequest {
        session,
        ..Default::default()
    }));
    assert_eq!(om.call(truncate).status(), Status::SessionExpired);
}
