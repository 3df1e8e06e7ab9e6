//! Runs of similar parts in a batch give the rows and outcomes of single parts.

use ozone_proto::namespace::batch_part::Change as Part;
use ozone_proto::namespace::*;
use ozone_proto::om::Status;
use ozone_proto::om::om_request::Body;

use crate::fixture::snapshot;
use crate::quotas::set_quota;
use crate::support::{Om, inline};

#[test]
fn beside_a_held_snapshot_an_overwrite_takes_quota_from_the_next_part() {
    let temp = tempfile::tempdir().unwrap();
    let mut om = Om::open(temp.path());
    let (root, session) = om.bucket();
    assert_eq!(set_quota(&mut om, "", Some(1200), None), Status::Ok);
    let [held, new] = ["held", "new"].map(|name| om.create(root, name, InodeKind::File));
    om.commit(&held, session, vec![inline(0, &[1; 500])]);
    assert!(om.call(snapshot("first")).success());
    let hold = HoldSnapshotRequest {
        volume: "vol".into(),
        bucket: "bucket".into(),
        snapshot: "first".into(),
        hold: "keep".into(),
        until_ms: Some((om.log.len() as u64 + 50) * 1000),
        skipped: 0,
    };
    assert!(om.call(Body::HoldSnapshot(hold)).success());
    let write = |file: Inode, bytes: &'static [u8]| BatchPart {
        change: Some(Part::Commit(CommitRequest {
            r#ref: file.r#ref,
            extents: vec![inline(0, bytes)],
            session,
            ..Default::default()
        })),
        ..Default::default()
    };
    let outcomes = om.batch(session, vec![write(held, &[2; 500]), write(new, &[3; 400])]);
    let statuses = Vec::from_iter(outcomes.iter().map(|it| it.status));
    assert_eq!(statuses, [Status::Ok as u32, Status::QuotaExceeded as u32]);
}
