//! A restored OM repeats moves into blocks that it has already given up.

use ozone_kv::{EncodeKey, Keys};
use ozone_model::Redundancy;
use ozone_om::state::content::{block_usage, extents, move_log};
use ozone_om::tables;
use ozone_om::workers::{blocks_for_scm, void_deletions};
use ozone_om_schema::{JournalKey, PartKey};
use ozone_proto::epoch::BeginEpochRequest;
use ozone_proto::fsck::{Block, LostFile, RecordLostFilesRequest};
use ozone_proto::namespace::*;
use ozone_proto::om::Status;
use ozone_proto::om::om_request::Body;

use super::rig::{CELL, Rig};
use crate::multipart;
use crate::support::extent;

fn apply(rig: &mut Rig, step: JournalStep) {
    rig.ok(Body::SettleCompaction(SettleCompactionRequest {
        journal: Some(Box::new(step)),
        ..Default::default()
    }));
}

/// Drops the records of moves, as a leader without backups does.
pub(crate) fn dequeue_moves(rig: &mut Rig) {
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
            ..Default::default()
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

/// Leads the first cell of a file, or of a `part`, to the first of two cells of a block that the database does not know.
fn follow_cell(rig: &mut Rig, object_id: u64, part: Vec<u8>, source: u64) -> u64 {
    let local = source + 1000;
    let followed = Some(FollowedMove {
        target: Some(BlockSource {
            container: 1,
            local,
            ..Default::default()
        }),
        length: 2 * CELL,
        replication: Some(Redundancy::THREE.into()),
        ranges: vec![MovedRange {
            bucket_id: rig.root.bucket_id,
            object_id,
            length: CELL,
            container: 1,
            local: source,
            ..Default::default()
        }],
        part: part.into(),
    });
    apply(
        rig,
        JournalStep {
            followed,
            ..Default::default()
        },
    );
    local
}

#[test]
fn a_part_of_an_unfinished_upload_follows_a_move() {
    let mut rig = Rig::new();
    let store = rig.om.state.store().unwrap();
    let (id, source) = (multipart::initiate(&mut rig.om, "key"), rig.block(1));
    let map = vec![extent(0, CELL, source, 0)];
    assert_eq!(
        multipart::part(&mut rig.om, ("key", &id, 1), map),
        Status::Ok
    );
    rig.om.release(rig.session, source);
    rig.ok(Body::BeginEpoch(BeginEpochRequest::default()));
    let key = PartKey::new(&id, 1);
    let part = tables::MULTIPART_PARTS.get(&*store, &key).unwrap().unwrap();
    let target = follow_cell(
        &mut rig,
        part.inode.unwrap().object_id,
        key.encode(),
        source,
    );
    assert_eq!(
        multipart::complete(&mut rig.om, "key", &id, &[1]),
        Status::Ok
    );
    let (block, _) = extents::in_block(&rig.map("key")[0]).unwrap();
    assert_eq!(block.local.0, target);
}

#[test]
fn a_possible_destination_is_neither_trimmed_nor_deleted_while_a_file_is_unreadable() {
    let mut rig = Rig::new();
    let store = rig.om.state.store().unwrap();
    let [lost, found] = ["lost", "found"].map(|name| rig.create(name));
    let (gone, source) = (rig.write(&lost, 0..1), rig.write(&found, 0..1));
    let open = rig.block(1);
    rig.ok(Body::BeginEpoch(BeginEpochRequest::default()));
    rig.om.release(rig.session, open);
    let object_id = rig.row("found").object_id;
    let target = follow_cell(&mut rig, object_id, Vec::new(), source);
    rig.ok(Body::RecordLostFiles(RecordLostFilesRequest {
        found: vec![LostFile {
            block: Some(Block {
                container: 1,
                local: gone,
            }),
            ..Default::default()
        }],
        ..Default::default()
    }));
    let row = tables::JOURNAL.get(&*store, &JournalKey).unwrap().unwrap();
    let answer = row.following.map(|it| Following {
        is_last: true,
        ..it
    });
    apply(
        &mut rig,
        JournalStep {
            answer,
            ..Default::default()
        },
    );

    let (block, _) = extents::in_block(&rig.map("found")[0]).unwrap();
    for is_lost in [true, false] {
        let survey = SurveyedBlock {
            container: 1,
            local: target,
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
        let is_trimmed = tables::FREED_RANGES.any(&*store, &Keys::all()).unwrap();
        let freed = tables::FREED_BLOCK.scan(&*store, &Keys::all(), 9).unwrap();
        let sent = blocks_for_scm(&*store, &freed).unwrap();
        assert!(sent.contains(&[1, source]));
        assert_eq!([is_trimmed, sent.contains(&[1, open])], [!is_lost; 2]);
        rig.punch(&lost, [0]);
    }
}

#[test]
fn an_epoch_of_layout_16_has_skipped_moves_until_its_losses_are_accepted() {
    let mut rig = Rig::new();
    let store = rig.om.state.store().unwrap();
    let has_skipped = || move_log::has_skipped_moves(&*store).unwrap();
    let accepted = JournalStep {
        answer: Some(Following {
            is_last: true,
            ..Default::default()
        }),
        ..Default::default()
    };
    assert!(!has_skipped());
    rig.ok(Body::BeginEpoch(BeginEpochRequest::default()));
    crate::old_rows::edit_row(&rig.om, tables::JOURNAL, &JournalKey, |row| {
        *row = Default::default()
    });
    dequeue_moves(&mut rig);
    assert!(has_skipped());
    apply(&mut rig, accepted.clone());
    assert!(!has_skipped());

    // A late step does not end the following of the next epoch.
    rig.ok(Body::BeginEpoch(BeginEpochRequest::default()));
    apply(&mut rig, accepted);
    let row = tables::JOURNAL.get(&*store, &JournalKey).unwrap().unwrap();
    assert!(row.following.is_some());
}

#[test]
fn a_restored_backup_of_layout_16_has_skipped_moves_although_the_om_follows_them() {
    for is_old in [false, true] {
        let mut rig = Rig::new();
        let (store, file) = (rig.om.state.store().unwrap(), rig.create("file"));
        let has_skipped = || move_log::has_skipped_moves(&*store).unwrap();
        rig.write(&file, 0..2);
        crate::old_rows::edit_row(
            &rig.om,
            tables::GARBAGE,
            &ozone_om_schema::GarbageKey,
            |row| {
                row.journal_since.take_if(|_| is_old);
            },
        );
        rig.ok(Body::BeginEpoch(BeginEpochRequest::default()));
        assert_eq!(has_skipped(), is_old);
        rig.ok(crate::support::unlink(rig.root, "file", false, None));
        rig.om.purge();
        assert!(rig.totals().journal_since.is_some());
        assert_eq!(has_skipped(), is_old);

        let row = tables::JOURNAL.get(&*store, &JournalKey).unwrap().unwrap();
        let answer = row.following.map(|it| Following {
            is_last: true,
            ..it
        });
        apply(
            &mut rig,
            JournalStep {
                answer,
                ..Default::default()
            },
        );
        assert!(!has_skipped());
    }
}
