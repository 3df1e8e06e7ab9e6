//! Data gets the redundancy of its file, and files get that of their bucket.

use ozone_model::{Redundancy, Scheme};
use ozone_om::state::namespace;
use ozone_om::tables;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;
use ozone_proto::om::{CommitKeyRequest, CreateKeyRequest, KeyArgs, Status};

use super::rig::{CELL, Rig};
use crate::multipart::{complete, initiate, part};
use crate::object_store::object_store;
use crate::objects::{args, put_with};
use crate::quotas::set_quota;
use crate::support::{extent, rename};

/// A stripe has 48 cells of the rig.
const STRIPED: Redundancy = Redundancy::ErasureCoded(Scheme::RS_3_2);

fn rig_with(redundancy: Redundancy) -> Rig {
    let mut rig = Rig::new();
    rig.set_redundancy(redundancy);
    rig.compact();
    rig
}

#[test]
fn a_trickle_of_small_files_leaves_one_partial_stripe() {
    let mut rig = rig_with(STRIPED);
    for name in 0..20 {
        let file = rig.create(&name.to_string());
        rig.write(&file, 0..5);
        assert_eq!(rig.conversion().unwrap().pending[0].bytes, 5 * CELL);
        rig.compact();
    }
    assert_eq!(
        (rig.block_lengths(), rig.conversion()),
        (vec![48, 48, 4], None)
    );
}

#[test]
fn only_whole_stripes_count_as_trimmed() {
    let mut rig = rig_with(STRIPED);
    let file = rig.create("file");
    rig.write(&file, 0..240);
    rig.compact();
    rig.punch(&file, 40..100);
    rig.compact();
    assert_eq!(
        (rig.totals().trimmed, rig.totals().garbage),
        (48 * CELL, 12 * CELL)
    );
}

#[test]
fn copies_stay_shared_and_a_snapshot_follows_them() {
    let mut rig = rig_with(Redundancy::THREE);
    let (file, copy) = (rig.create("file"), rig.create("copy"));
    rig.write(&file, 0..48);
    rig.copy(&file, &copy);
    let (snapshot, old) = (rig.snapshot(), rig.content("file"));
    rig.set_redundancy(STRIPED);
    rig.compact();
    assert!(rig.is_stored_as("file", STRIPED) && rig.is_stored_as("copy", STRIPED));
    assert_eq!(rig.content("copy"), old);
    assert_eq!((rig.content_in(snapshot, "file"), rig.stored()), (old, 48));
    rig.delete_snapshot(snapshot);
    rig.compact();
    assert_eq!(rig.stored(), 48);
}

#[test]
fn all_copies_that_arise_during_a_conversion_share_one_further_stripe() {
    let mut rig = rig_with(STRIPED);
    let [file, early, late, later] = ["file", "early", "late", "later"].map(|it| rig.create(it));
    rig.write(&file, 0..48);
    rig.copy(&file, &early);
    let mut commands = rig.prepare();
    while !matches!(commands[0], Body::RewriteExtents(_)) {
        rig.finish(commands);
        commands = rig.prepare();
    }
    rig.copy(&file, &late);
    rig.copy(&early, &later);
    rig.finish(commands);
    rig.compact();
    assert!(rig.is_all_stored_as(STRIPED));
    assert_eq!(rig.content("later"), rig.content("file"));
    assert_eq!(rig.stored(), 2 * 48);
}

#[test]
fn an_assignment_reaches_renamed_files_and_the_end_of_long_maps() {
    let mut rig = rig_with(Redundancy::THREE);
    let file = rig.create("z");
    for block in 0..10 {
        rig.write(&file, (0..500).map(|at| (block * 500 + at) * 2));
    }
    rig.compact();
    rig.set_redundancy(STRIPED);
    let commands = rig.prepare();
    rig.ok(Body::Rename(rename(rig.root, "z", rig.root, "a")));
    rig.finish(commands);
    assert_eq!(rig.conversion().unwrap().older_bytes, 4500 * CELL);
    rig.compact();
    assert!(rig.is_stored_as("a", STRIPED));
}

#[test]
fn a_change_that_is_undone_during_the_copy_moves_nothing() {
    let mut rig = rig_with(Redundancy::THREE);
    let file = rig.create("file");
    rig.write(&file, 0..8);
    rig.compact();
    rig.set_redundancy(Redundancy::ONE);
    while rig.conversion().unwrap().assigning {
        let commands = rig.prepare();
        rig.finish(commands);
    }
    let copied = rig.prepare();
    rig.set_redundancy(Redundancy::THREE);
    let assigned = rig.prepare();
    rig.finish([assigned, copied].concat());
    assert!(rig.is_stored_as("file", Redundancy::THREE));
}

#[test]
fn an_upload_follows_a_change_but_a_later_key_keeps_its_choice() {
    let mut rig = Rig::with(object_store);
    let create = CreateKeyRequest {
        key_args: args("early"),
        ..Default::default()
    };
    let Some(Reply::CreateKeyResponse(opened)) = rig.om.call(Body::CreateKeyRequest(create)).body
    else {
        panic!("not opened")
    };
    rig.set_redundancy(STRIPED);
    put_with(
        &mut rig.om,
        KeyArgs {
            factor: Some(3),
            ..args("late")
        },
    );
    rig.compact();
    let block = rig.block(1);
    let key_args = KeyArgs {
        extents: vec![extent(0, CELL, block, 0)],
        session: Some(rig.session),
        ..args("early")
    };
    rig.ok(Body::CommitKeyRequest(CommitKeyRequest {
        key_args,
        client_id: opened.id(),
        ..Default::default()
    }));
    rig.compact();
    assert!(rig.is_stored_as("early", STRIPED) && rig.is_stored_as("late", Redundancy::THREE));
}

#[test]
fn a_change_stays_within_the_quota_of_the_bucket() {
    let mut rig = rig_with(Redundancy::ONE);
    let file = rig.create("file");
    rig.write(&file, 0..3);
    assert_eq!(
        set_quota(&mut rig.om, "", Some(5 * CELL as i64), None),
        Status::Ok
    );
    assert_eq!(rig.set_redundancy(Redundancy::THREE), Status::QuotaExceeded);
    assert_eq!(rig.set_redundancy(STRIPED), Status::Ok);
    rig.compact();
    let bucket = namespace::bucket(&*rig.om.state.store().unwrap(), "vol", "bucket");
    assert_eq!(bucket.unwrap().used_bytes, 5 * CELL);
}

#[test]
fn a_multipart_upload_awaits_conversion_only_once_it_is_complete() {
    let mut rig = rig_with(STRIPED);
    let (id, block) = (initiate(&mut rig.om, "key"), rig.block(1));
    assert_eq!(
        part(
            &mut rig.om,
            ("key", &id, 1),
            vec![extent(0, CELL, block, 0)]
        ),
        Status::Ok
    );
    assert_eq!(rig.conversion(), None);
    assert_eq!(complete(&mut rig.om, "key", &id, &[1]), Status::Ok);
    assert_eq!(rig.conversion().unwrap().pending[0].bytes, CELL);
}

#[test]
fn runs_that_are_dealt_over_blocks_are_no_fragments_and_are_joined_by_conversion() {
    // 4 MiB. A converted block has 240 cells.
    const RUN: u64 = 64;
    let mut rig = rig_with(Redundancy::THREE);
    let file = rig.create("file");
    for first in 0..3 {
        let block = rig.block(5 * RUN);
        let run = |n| {
            extent(
                (n * 3 + first) * RUN * CELL,
                RUN * CELL,
                block,
                n * RUN * CELL,
            )
        };
        let committed = rig.om.commit(&file, rig.session, (0..5).map(run).collect());
        assert_eq!(committed.status(), Status::Ok);
        rig.om.release(rig.session, block);
    }
    let content = rig.content("file");
    assert!(rig.om.keys(tables::FRAGMENTED_DUE).is_empty());
    rig.compact();
    assert_eq!(rig.totals().rewritten, 0);

    rig.set_redundancy(STRIPED);
    rig.compact();
    assert_eq!(rig.block_lengths(), [240; 4]);
    assert_eq!(rig.totals().rewritten, 15 * RUN * CELL);
    assert_eq!(rig.content("file"), content);
}
