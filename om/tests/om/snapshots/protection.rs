//! Holds and the slots of schedules, at chosen times.

use std::fs;
use std::path::Path;

use ozone_kv::Keys;
use ozone_om::state::namespace;
use ozone_om::store::checkpoints::{self, Outcome};
use ozone_om::tables;
use ozone_proto::namespace::*;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;
use ozone_proto::om::{DeleteSnapshotRequest, LeaderContext, OmRequest, OmResponse, Status};
use ozone_proto::settings::{SetBucketSettingRequest, SettingKind, SnapshotSchedule};
use ozone_raft::StateMachine;

use super::ageing::complete_copy;
use crate::fixture::snapshot;
use crate::support::Om;

const HOUR_MS: u64 = 3_600_000;

/// Applies a request at a wall time and an uptime, in hours.
fn at(om: &mut Om, (wall, uptime): (u64, u64), body: Body) -> OmResponse {
    let request = OmRequest {
        leader_context: Some(LeaderContext {
            time_ns: Some(wall * HOUR_MS * 1_000_000),
            uptime_ms: Some(uptime * HOUR_MS),
            ..Default::default()
        }),
        body: Some(body),
        ..Default::default()
    };
    om.log(request).unwrap()
}

fn hold(name: &str, until_hour: Option<u64>) -> Body {
    Body::HoldSnapshot(HoldSnapshotRequest {
        volume: "vol".into(),
        bucket: "bucket".into(),
        snapshot: "first".into(),
        hold: name.into(),
        until_ms: until_hour.map(|hour| hour * HOUR_MS),
        skipped: 0,
    })
}

fn discard(name: &str) -> Body {
    Body::ReleaseSnapshot(ReleaseSnapshotRequest {
        volume: "vol".into(),
        bucket: "bucket".into(),
        snapshot: "first".into(),
        hold: name.into(),
        discards: true,
    })
}

fn all(om: &Om) -> Vec<SnapshotRow> {
    let found = tables::SNAPSHOT_INFO.scan(&om.state.store().unwrap(), &Keys::all(), usize::MAX);
    found.unwrap().into_iter().map(|(_, row)| row).collect()
}

fn schedule(om: &mut Om, bucket: &str) {
    let plan = SnapshotSchedule {
        hourly: 5,
        hold_ms: 10 * HOUR_MS,
        ..Default::default()
    };
    let body = Body::SetBucketSetting(SetBucketSettingRequest {
        volume: "vol".into(),
        bucket: bucket.into(),
        kind: SettingKind::SnapshotSchedule.into(),
        value: Some(plan.into()),
        expected: None,
    });
    assert!(om.call(body).success());
}

/// Returns for each bucket whether its slot was served.
fn serve(om: &mut Om, hour: u64, buckets: &[&str]) -> Vec<bool> {
    let due = |(bucket, n): (&&str, u64)| DueBucket {
        volume: "vol".into(),
        bucket: (*bucket).into(),
        previous: all(om)
            .iter()
            .rfind(|it| it.bucket == *bucket)
            .map_or(0, |it| it.index),
        id: [hour.to_be_bytes(), n.to_be_bytes()].concat().into(),
    };
    let buckets = buckets.iter().zip(0..).map(due).collect();
    let body = Body::TakeScheduledSnapshots(TakeScheduledSnapshotsRequest { buckets, limit: 9 });
    match at(om, (hour, hour), body).body {
        Some(Reply::TakeScheduledSnapshots(it)) => {
            it.refusals.iter().map(String::is_empty).collect()
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_dated_hold_ends_only_when_both_clocks_have_reached_it() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    om.bucket();
    om.call(snapshot("first"));
    let delete = Body::DeleteSnapshotRequest(DeleteSnapshotRequest {
        volume_name: Some("vol".into()),
        bucket_name: Some("bucket".into()),
        snapshot_name: Some("first".into()),
        ..Default::default()
    });
    assert!(at(&mut om, (100, 0), hold("keep", Some(110))).success());
    // Under a clock that has jumped, an extension would need less uptime than the hold has left.
    assert!(at(&mut om, (110, 1), hold("keep", Some(111))).success());
    for now in [(9999, 9), (110, 9999)] {
        for body in [delete.clone(), discard("keep"), hold("keep", None)] {
            assert_eq!(at(&mut om, now, body).status(), Status::PermissionDenied);
        }
    }
    assert!(at(&mut om, (111, 10), delete).success());
}

#[test]
fn holds_are_bounded_and_only_the_last_one_discards_the_snapshot() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    om.bucket();
    om.call(snapshot("first"));
    for n in 0..=32 {
        assert_eq!(om.call(hold(&n.to_string(), None)).success(), n < 32);
    }
    for n in 0..32 {
        assert!(om.call(discard(&n.to_string())).success());
        assert_eq!(all(&om).is_empty(), n == 31);
    }
}

#[test]
fn a_repeated_slot_or_an_unchanged_bucket_only_extends_the_hold() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let (root, _) = om.bucket();
    schedule(&mut om, "bucket");
    let ends = |om: &mut Om, hour| {
        assert_eq!(serve(om, hour, &["bucket"]), [true]);
        Vec::from_iter(
            all(om)
                .iter()
                .map(|it| it.holds[0].until.unwrap().wall_ms / HOUR_MS),
        )
    };
    assert_eq!(ends(&mut om, 1), [11]);
    om.create(root, "file", InodeKind::File);
    assert_eq!(ends(&mut om, 1), [11]);
    assert_eq!(ends(&mut om, 5), [15, 15]);
    assert_eq!(ends(&mut om, 50), [15, 60]);
}

#[test]
fn the_buckets_of_a_slot_share_a_checkpoint_that_a_restart_completes() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let (root, _) = om.bucket();
    for name in ["one", "two", "three"] {
        om.create(
            namespace::inside_volume(root.volume_id),
            name,
            InodeKind::Directory,
        );
        schedule(&mut om, name);
    }
    let served = serve(&mut om, 1, &["one", "missing", "two", "three"]);
    assert_eq!(served, [true, false, true, true]);
    let rows = all(&om);
    let path = |n: usize| {
        let name = format!("om.db/snapshots/om.db-{}", checkpoints::id(&rows[n]));
        dir.path().join(name)
    };
    let shared = fs::canonicalize(path(0)).unwrap();
    assert!([1, 2].map(|n| fs::canonicalize(path(n)).unwrap() == shared) == [true; 2]);
    drop(om);
    fs::rename(&shared, shared.with_extension("tmp")).unwrap();
    fs::remove_file(path(2)).unwrap();
    let om = Om::open(dir.path());
    assert!((0..3).all(|n| path(n).join("CURRENT").exists()));
    read_all(&om);
}

fn read_all(om: &Om) {
    let store = om.state.store().unwrap();
    for row in &all(om) {
        let checkpoint = om.state.checkpoints.open(row, &*store).unwrap();
        namespace::bucket(&checkpoint, "vol", &row.bucket).unwrap();
    }
}

#[test]
fn a_shared_checkpoint_reaches_a_new_member_once_and_goes_with_its_last_snapshot() {
    let [one, copy, two] = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let mut om = Om::open(one.path());
    let (root, _) = om.bucket();
    for name in ["one", "two", "three"] {
        let volume = namespace::inside_volume(root.volume_id);
        om.create(volume, name, InodeKind::Directory);
        schedule(&mut om, name);
    }
    serve(&mut om, 1, &["one", "two", "three"]);
    let (rows, checkpoints) = (all(&om), &om.state.checkpoints);
    let defragment = |om: &Om, row| {
        let outcome = om
            .state
            .checkpoints
            .defragment(row, None, u64::MAX, &mut |_| true);
        assert!(matches!(outcome.unwrap(), Outcome::Replaced(_)));
    };
    defragment(&om, &rows[0]);
    om.state.checkpoint(copy.path()).unwrap();
    let pinned = om.state.pin(copy.path()).unwrap();
    defragment(&om, &rows[1]);
    checkpoints.remove(&rows[2]).unwrap();
    assert_eq!(pinned.dirs().len(), 2);
    complete_copy(&*pinned, copy.path());
    let entries = |dir: &Path| fs::read_dir(dir.join("om.db/snapshots")).unwrap().count();
    drop(pinned);
    assert_eq!(entries(one.path()), 2);

    let member = Om::open(two.path());
    assert_eq!(
        member.state.verify(copy.path(), &mut |_| true).unwrap(),
        None
    );
    member.state.restore(copy.path()).unwrap();
    assert_eq!(entries(two.path()), 4);
    let store = member.state.store().unwrap();
    let reader = member.state.checkpoints.open(&rows[2], &*store).unwrap();
    rows[1..].iter().for_each(|row| defragment(&member, row));
    assert_eq!(entries(two.path()), 3);
    namespace::bucket(&reader, "vol", &rows[2].bucket).unwrap();
    read_all(&member);
}
