//! Apply checks the candidates of a lifecycle scan again.

use ozone_om::state::assignment;
use ozone_om::state::content::conversion;
use ozone_om::tables;
use ozone_proto::namespace::*;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;
use ozone_proto::om::{BucketArgs, LeaderContext, OmRequest, SetBucketPropertyRequest, Status};
use ozone_proto::settings::{Due, Lifecycle, LifecycleRule, Versioning};
use ozone_proto::version;

use crate::object_lock::{find, setting};
use crate::object_store::object_store;
use crate::objects::{delete, put};
use crate::support::{Om, extent, id};

fn set_rule(om: &mut Om, rule: LifecycleRule) {
    let rules = vec![LifecycleRule {
        enabled: true,
        ..rule
    }];
    assert!(
        om.call(setting(Lifecycle {
            rules,
            ..Default::default()
        }))
        .success()
    );
}

fn expire_old_versions(om: &mut Om, days: u32) {
    let due = Due {
        days,
        ..Default::default()
    };
    let rule = LifecycleRule {
        noncurrent_expiration: Some(due),
        ..Default::default()
    };
    set_rule(om, rule);
}

fn carry_out(
    om: &mut Om,
    object_id: u64,
    noncurrent_since_ms: Option<u64>,
) -> ApplyLifecycleResponse {
    let request = ApplyLifecycleRequest {
        volume: "vol".into(),
        bucket: "bucket".into(),
        candidates: vec![LifecycleCandidate {
            key: "key".into(),
            object_id,
            noncurrent_since_ms,
            holders: None,
        }],
        day_ms: 1000,
        may_transition: true,
        ..Default::default()
    };
    match om.call(Body::ApplyLifecycle(request)).body {
        Some(Reply::ApplyLifecycle(reply)) => reply,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_version_that_has_moved_up_since_the_scan_does_not_expire() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let root = object_store(&mut om);
    om.call(setting(Versioning { enabled: true }));
    let [first, second, third, fourth] = [(); 4].map(|()| {
        put(&mut om, "key");
        find(&om, &root, "key").1
    });
    assert_eq!(carry_out(&mut om, first.object_id, Some(0)).expired, 0);
    let due = Due {
        spared_versions: 1,
        ..Default::default()
    };
    set_rule(
        &mut om,
        LifecycleRule {
            noncurrent_expiration: Some(due),
            ..Default::default()
        },
    );
    assert_eq!(carry_out(&mut om, first.object_id, Some(0)).expired, 1);
    for newer in [fourth, third] {
        assert_eq!(
            delete(&mut om, &version::address("key", newer.version_id())),
            Status::Ok
        );
        assert_eq!(carry_out(&mut om, second.object_id, Some(0)).expired, 0);
    }
    // Its age counts from its next replacement. Each command takes a day.
    expire_old_versions(&mut om, 2);
    put(&mut om, "key");
    for expired in [0, 1] {
        assert_eq!(
            carry_out(&mut om, second.object_id, Some(0)).expired,
            expired
        );
    }
    // That also holds behind more entries than the rule counts.
    expire_old_versions(&mut om, 4);
    let buried = find(&om, &root, "key").1.object_id;
    for _ in 0..3 {
        put(&mut om, "key");
    }
    for expired in [0, 1] {
        assert_eq!(carry_out(&mut om, buried, Some(0)).expired, expired);
    }
}

#[test]
fn the_transition_of_a_long_map_continues_in_later_commands() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let (root, session) = om.bucket();
    let file = om.create(root, "key", InodeKind::File);
    for block in 1..=10 {
        om.block(session, block);
        let extents = (0..500).map(|n| extent((block * 500 + n) << 16, 1, block, 2 * n));
        assert!(om.commit(&file, session, extents.collect()).success());
    }
    set_rule(
        &mut om,
        LifecycleRule {
            transition: Some(Due::default()),
            ..Default::default()
        },
    );
    assert_eq!(carry_out(&mut om, id(&file), None).transitioned, 1);
    let store = om.state.store().unwrap();
    let pending = || {
        conversion::progress(&*store, root.bucket())
            .unwrap()
            .unwrap()
            .pending[0]
            .bytes
    };
    assert!(pending() < 5000);
    let completes = assignment::scan(&*store, &root, &mut |_| Ok(()))
        .unwrap()
        .unwrap();
    let step = AssignmentStep {
        bucket_id: root.bucket_id,
        files: Vec::new(),
        completes,
    };
    om.call(Body::SettleCompaction(SettleCompactionRequest {
        assignment: Some(step),
        ..Default::default()
    }));
    assert_eq!((pending(), om.keys(tables::ASSIGNMENT).len()), (5000, 0));
}

#[test]
fn a_new_class_or_redundancy_of_a_bucket_does_not_undo_the_other_half_of_a_transition() {
    let copies = BucketArgs {
        default_replication_config: Some(ozone_proto::hdds::DefaultReplicationConfig {
            r#type: ozone_proto::hdds::ReplicationType::Ratis.into(),
            factor: Some(3),
            ec_replication_config: None,
        }),
        ..Default::default()
    };
    let ssd = BucketArgs {
        storage_type: Some(ozone_proto::om::StorageTypeProto::Ssd.into()),
        ..Default::default()
    };
    for (first, second, expected) in [(&copies, &ssd, (3, true)), (&ssd, &copies, (0, false))] {
        let dir = tempfile::tempdir().unwrap();
        let mut om = Om::open(dir.path());
        let (root, session) = om.bucket();
        let file = om.create(root, "key", InodeKind::File);
        om.block(session, 1);
        assert!(
            om.commit(&file, session, vec![extent(0, 1 << 20, 1, 0)])
                .success()
        );
        let change = |om: &mut Om, args: &BucketArgs| {
            let bucket_args = Some(BucketArgs {
                volume_name: "vol".into(),
                bucket_name: "bucket".into(),
                ..args.clone()
            });
            assert!(
                om.call(Body::SetBucketPropertyRequest(SetBucketPropertyRequest {
                    bucket_args
                }))
                .success()
            );
            for _ in 0..2 {
                let mut step = AssignmentStep {
                    bucket_id: root.bucket_id,
                    ..Default::default()
                };
                let completes = assignment::scan(&*om.state.store().unwrap(), &root, &mut |it| {
                    step.files.extend(it);
                    Ok(())
                });
                step.completes = completes.unwrap().unwrap_or(0);
                om.call(Body::SettleCompaction(SettleCompactionRequest {
                    assignment: Some(step),
                    ..Default::default()
                }));
            }
        };
        change(&mut om, first);
        set_rule(
            &mut om,
            LifecycleRule {
                transition: Some(Due::default()),
                ..Default::default()
            },
        );
        assert_eq!(carry_out(&mut om, id(&file), None).transitioned, 1);
        change(&mut om, second);
        let row = find(&om, &root, "key").1;
        let replication = row.replication.unwrap();
        assert_eq!((replication.data.min(3), replication.ssd), expected);
    }
}

#[test]
fn rules_pause_after_a_jump_until_it_is_undone_or_the_oms_have_run_as_long() {
    const DAY_MS: u64 = 86_400_000;
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    object_store(&mut om);
    set_rule(&mut om, LifecycleRule::default());
    let request = ApplyLifecycleRequest {
        volume: "vol".into(),
        bucket: "bucket".into(),
        ..Default::default()
    };
    for (wall_days, uptime_days, runs) in [
        (1, 0, true),
        (366, 0, false),
        (2, 1, true),
        (12, 1, false),
        (20, 9, false),
        (21, 10, true),
    ] {
        let at = |body| OmRequest {
            leader_context: Some(LeaderContext {
                time_ns: Some(wall_days * DAY_MS * 1_000_000),
                uptime_ms: Some(uptime_days * DAY_MS),
                ..Default::default()
            }),
            body: Some(body),
            ..Default::default()
        };
        let tick = Body::AdvanceClock(AdvanceClockRequest::default());
        assert!(om.log(at(tick)).unwrap().success());
        let reply = om.log(at(Body::ApplyLifecycle(request.clone()))).unwrap();
        assert_eq!(reply.success(), runs, "day {wall_days}");
    }
}

#[test]
fn the_first_guarded_tick_ignores_a_clock_that_stood_still_and_later_ones_do_not() {
    const DAY_MS: u64 = 86_400_000;
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    for (day, trusted_day) in [(1, 1), (90, 90), (130, 90)] {
        let tick = OmRequest {
            leader_context: Some(LeaderContext {
                time_ns: Some(day * DAY_MS * 1_000_000),
                ..Default::default()
            }),
            body: Some(Body::AdvanceClock(AdvanceClockRequest::default())),
            ..Default::default()
        };
        assert!(om.log(tick).unwrap().success());
        let row = tables::CLOCK.get(&*om.state.store().unwrap(), &ozone_om_schema::ClockKey);
        let row = row.unwrap().unwrap();
        assert_eq!(row.trusted.unwrap().wall_ms, trusted_day * DAY_MS);
        assert_eq!((row.always_ticks, row.only_ticks), (true, day == 1));
        if day == 1 {
            // As in layout 16.
            crate::old_rows::edit_row(&om, tables::CLOCK, &ozone_om_schema::ClockKey, |row| {
                (row.always_ticks, row.only_ticks) = (false, false)
            });
        } else {
            assert!(row.unproven_since_ms.is_some(), "day {day}");
        }
    }
}
