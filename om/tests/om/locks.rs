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
fn locking(session: u64, object_id: u64, count: u64) -> SetLocksRequest {
    let lock = |start| FileLock {
        start,
        end: start,
        exclusive: true,
        ..Default::default()
    };
    SetLocksRequest {
        session,
        bucket_id: 7,
        object_id,
        locks: (0..count).map(lock).collect(),
        ..Default::default()
    }
}

fn set(om: &mut Om, session: u64, object_id: u64, count: u64) -> LockOutcome {
    outcome(om, Body::SetLocks(locking(session, object_id, count)))
}

/// Returns whether the session has the delegation of the file after it has asked for it.
fn is_delegated(om: &mut Om, mut request: SetLocksRequest) -> bool {
    request.delegate = true;
    matches!(om.call(Body::SetLocks(request)).body, Some(Reply::SetLocks(reply)) if reply.delegated)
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
fn the_delegation_of_a_file_excludes_only_its_locks_and_lasts_until_its_return() {
    let dir = tempfile::tempdir().unwrap();
    let om = &mut Om::open(dir.path());
    let (a, b) = (om.open_session(), om.open_session());
    let contended = |mut request: SetLocksRequest| {
        request.contended = true;
        request
    };
    let give_back = |om: &mut Om, mut request: SetLocksRequest| {
        request.returns = true;
        outcome(om, Body::SetLocks(request))
    };
    assert!(!is_delegated(om, locking(a, 1, 0)));
    assert!(!is_delegated(om, contended(locking(a, 1, 1))));
    assert!(is_delegated(om, locking(a, 1, 1)) && is_delegated(om, locking(b, 2, 1)));
    assert!(is_delegated(om, contended(locking(a, 1, 0))));
    assert_eq!(set(om, b, 1, 0), Granted);
    assert_eq!(give_back(om, locking(b, 1, 1)), Conflict);
    assert_eq!(set(om, b, 1, 1), Delegated);
    assert_eq!(delegate(om, b, true), Conflict);
    assert_eq!(give_back(om, locking(a, 1, 1)), Granted);
    assert_eq!(set(om, b, 1, 1), Conflict);
    // A return needs no right, so it must not serve as an ordinary request.
    assert_eq!(give_back(om, locking(a, 3, 1)), Conflict);

    let mut beside = locking(b, 1, 2);
    beside.locks.remove(0);
    assert!(!is_delegated(om, beside));
    assert!(is_delegated(om, locking(b, 2, 0)));
    om.call(Body::CloseSession(CloseSessionRequest {
        session: b,
        ..Default::default()
    }));
    assert_eq!(set(om, a, 2, 1), Granted);
    assert_eq!(delegate(om, a, true), Granted);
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
