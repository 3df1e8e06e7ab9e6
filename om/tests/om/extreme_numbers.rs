//! Requests with extreme numbers. Every replica replays the log at startup, so a command that crashes the OM would
//! crash it permanently.

use std::collections::HashSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::{Duration, Instant};

use ozone_om::state::content::file_map;
use ozone_om::state::namespace;
use ozone_om::{ops, tables};
use ozone_om_schema::{Counter, NextIdKey};
use ozone_proto::ids::ObjectId;
use ozone_proto::namespace::*;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::*;
use prost::Message;

use crate::fixture::{Fixture, fixture};
use crate::support::{Om, extent, file_id, unlink};
use crate::wire;

/// Upper bound for one request, generous enough for a busy host.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns variants of the request, each with an extreme value in one present or absent numeric field.
pub(crate) fn hostile(request: &OmRequest) -> Vec<OmRequest> {
    let plain = request.encode_to_vec();
    let mut seen = HashSet::from([plain.clone()]);
    let all = wire::with_hostile_numbers(&wire::parse(&plain).unwrap());
    let decoded = all
        .iter()
        .filter_map(|message| OmRequest::decode(wire::encode(message).as_slice()).ok());
    decoded
        .filter(|request| seen.insert(request.encode_to_vec()))
        .collect()
}

/// Runs a request, and describes its panic, fault or excessive duration, if any.
pub(crate) fn failure_of(run: impl FnOnce() -> Result<(), String>) -> Option<String> {
    let started = Instant::now();
    let outcome = catch_unwind(AssertUnwindSafe(run));
    match outcome {
        Err(_) => Some("panicked".to_owned()),
        Ok(Err(fault)) => Some(fault),
        Ok(Ok(())) if started.elapsed() > REQUEST_TIMEOUT => {
            Some(format!("took {:?}", started.elapsed()))
        }
        Ok(Ok(())) => None,
    }
}

pub(crate) fn accept_refusal<T>(outcome: ozone_om::Result<T>) -> Result<(), String> {
    match outcome {
        Err(fault) if !fault.is_refusal() => Err(fault.to_string()),
        _ => Ok(()),
    }
}

pub(crate) fn check(all: &[(OmRequest, String)]) {
    let examples: Vec<_> = all.iter().take(5).collect();
    assert!(
        all.is_empty(),
        "{} failed requests: {examples:#?}",
        all.len()
    );
}

#[test]
fn no_number_in_a_read_crashes_the_om() {
    let dir = tempfile::tempdir().unwrap();
    let fixture = fixture(dir.path());
    let store = fixture.om.state.store().unwrap();
    for body in fixture.reads() {
        let plain = fixture.request(body);
        let each = hostile(&plain).into_iter().filter_map(|request| {
            let body = request.body.clone()?;
            let fault = failure_of(|| accept_refusal(ops::read(&body, &*store)))?;
            Some((request, fault))
        });
        check(&each.collect::<Vec<_>>());
    }
}

#[test]
fn file_and_block_size_limits_are_enforced() {
    let dir = tempfile::tempdir().unwrap();
    let Fixture {
        mut om,
        dir: root,
        session,
        file,
        ..
    } = fixture(dir.path());
    let last = i64::MAX as u64;
    let mut commit = |extents| om.commit(&file, session, extents).status();
    assert_eq!(commit(vec![extent(last - 1, 1, 2, 0)]), Status::Ok);
    for refused in [
        extent(last, 1, 2, 0),
        extent(0, 1 << 63, 2, 0),
        extent(0, 1, 2, u64::MAX),
        extent(0, (64 << 30) + 1, 2, 0),
    ] {
        assert_eq!(commit(vec![refused]), Status::InvalidRequest);
    }
    let longer = SetAttrRequest {
        r#ref: file.r#ref.clone(),
        size: Some(last + 1),
        ..Default::default()
    };
    let response = om.call(Body::SetAttr(longer));
    assert_eq!(response.status(), Status::InvalidRequest);
    let store = om.state.store().unwrap();
    let row = namespace::child(&*store, &root, b"file")
        .unwrap()
        .unwrap()
        .row;
    assert_eq!(row.size, last);
    assert!(
        !file_map::read(&*store, file_id(&file), &row, 0, u64::MAX, 9)
            .unwrap()
            .0
            .is_empty()
    );
}

#[test]
fn exhausted_object_ids_cause_a_refusal() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let (root, session) = om.bucket();
    let store = om.state.store().unwrap();
    let mut rows = store.overlay();
    tables::NEXT_ID.put(&mut rows, &NextIdKey, &Counter(ObjectId::LIMIT - 1));
    store.write(rows).unwrap();
    drop(store);
    om.create(root, "last", InodeKind::File);
    let open = Body::OpenSession(OpenSessionRequest::default());
    assert_eq!(om.call(open).status(), Status::NoSpace);
    om.call(unlink(root, "last", false, None));
    let close = CloseSessionRequest {
        session,
        expired: false,
        resumable: None,
    };
    assert_eq!(om.call(Body::CloseSession(close)).status(), Status::Ok);
}
