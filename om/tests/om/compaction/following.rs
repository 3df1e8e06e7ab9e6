//! A restored OM repeats moves into blocks that it has already given up.

use ozone_kv::Keys;
use ozone_model::Redundancy;
use ozone_om::state::content::{block_usage, extents};
use ozone_om::tables;
use ozone_om::workers::void_deletions;
use ozone_proto::epoch::BeginEpochRequest;
use ozone_proto::namespace::*;
use ozone_proto::om::om_request::Body;
use ozone_tables::JournalKey;

use super::rig::{CELL, Rig};

fn apply(rig: &mut Rig, step: JournalStep) {
    rig.ok(Body::SettleCompaction(SettleCompactionRequest {
        journal: Some(Box::new(step)),
        ..Default::default()
    }));
}

/// Drops the records of moves, as a leader without backups does.
pub(super) fn dequeue_moves(rig: &mut Rig) {
    apply(
        rig,
        JournalStep {
            dequeued: u64::MAX,
            ..Default::default()
        },
    );
}

#[test]
fn a_freed_or_trimmed_destination_leaves_the_queues_of_deletion() {
    let mut rig = Rig::new();
    let store = rig.om.state.store().unwrap();
    let [file, other] = ["file", "other"].map(|name| rig.create(name));
    let source = rig.write(&file, 0..2);
    let trimmed = rig.write(&other, 0..2);
    let freed = rig.block(2);
    rig.om.release(rig.session, freed);
    rig.punch(&other, [1]);
    let (block, _) = extents::in_block(&rig.map("other")[0]).unwrap();
    let container = block.container.0;
    let survey = SurveyedBlock {
        container,
        local: trimmed,
        seen: block_usage::find(&*store, block).unwrap(),
        needed: CELL,
        dead: vec![ByteRange {
            offset: CELL,
            length: CELL,
        }],
        ..Default::default()
    };
    rig.ok(Body::SettleCompaction(SettleCompactionRequest {
        blocks: vec![survey],
        ..Default::default()
    }));
    assert!(tables::FREED_RANGES.any(&*store, &Keys::all()).unwrap());
    assert!(void_deletions(&*store).unwrap().is_empty());

    rig.ok(Body::BeginEpoch(BeginEpochRequest::default()));
    for (offset, local) in [(0, freed), (CELL, trimmed)] {
        let range = MovedRange {
            bucket_id: rig.root.bucket_id,
            object_id: rig.row("file").object_id,
            file_offset: offset,
            length: CELL,
            container,
            local: source,
            old_offset: offset,
            new_offset: offset,
            ..Default::default()
        };
        let followed = Some(FollowedMove {
            target: Some(BlockSource {
                container,
                local,
                ..Default::default()
            }),
            length: 2 * CELL,
            replication: Some(Redundancy::THREE.into()),
            ranges: vec![range],
        });
        apply(
            &mut rig,
            JournalStep {
                followed,
                ..Default::default()
            },
        );
    }
    for step in void_deletions(&*store).unwrap() {
        apply(&mut rig, step);
    }
    let queued = tables::FREED_BLOCK
        .scan_keys(&*store, &Keys::all(), 9)
        .unwrap();
    assert_eq!(
        Vec::from_iter(queued.iter().map(|it| it.block.local.0)),
        [source]
    );
    assert!(!tables::FREED_RANGES.any(&*store, &Keys::all()).unwrap());
    assert_eq!(block_usage::totals(&*store).unwrap().freed, 2 * CELL);
}

#[test]
fn only_a_complete_pass_after_the_last_request_ends_the_following() {
    let mut rig = Rig::new();
    let store = rig.om.state.store().unwrap();
    let following = || {
        tables::JOURNAL
            .get(&*store, &JournalKey)
            .unwrap()
            .unwrap()
            .following
    };
    let request = |is_last| JournalStep {
        requests_last: Some(is_last),
        ..Default::default()
    };
    rig.ok(Body::BeginEpoch(BeginEpochRequest::default()));
    for (is_last, problem, is_overtaken) in [
        (true, "silent", false),
        (false, "", false),
        (true, "", true),
        (true, "", false),
    ] {
        apply(&mut rig, request(is_last));
        let answer = Some(Following {
            problem: problem.to_owned(),
            ..following().unwrap()
        });
        if is_overtaken {
            apply(&mut rig, request(true));
        }
        apply(
            &mut rig,
            JournalStep {
                answer,
                ..Default::default()
            },
        );
    }
    assert_eq!(following(), None);
}
