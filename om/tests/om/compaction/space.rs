//! A file gets the copies that it needs, and the space of a conversion is known before it begins.

use ozone_common::ids::BlockId;
use ozone_model::{Redundancy, Scheme};
use ozone_om::state::content::missing_copies;
use ozone_om::workers::compaction::room::Estimate;
use ozone_om::workers::compaction::unconverted;
use ozone_proto::namespace::{BlockRedundancy, MissingCopies, SettleCompactionRequest, Urgency};
use ozone_proto::om::Status;
use ozone_proto::om::om_request::Body;

use super::rig::{CELL, Rig};
use crate::old_rows::forget_missing_copies;
use crate::support::{extent, unlink};

/// Creates a file that `needs` a redundancy, with a block of one copy. The bucket is never changed.
fn write_single_copy(rig: &mut Rig, name: &str, needs: Redundancy) {
    rig.om.default_replication = Some(needs.into());
    let (file, block) = (rig.create(name), rig.block_as(1, Redundancy::ONE));
    let committed = rig
        .om
        .commit(&file, rig.session, vec![extent(0, CELL, block, 0)]);
    assert_eq!(committed.status(), Status::Ok);
    rig.om.release(rig.session, block);
}

#[test]
fn a_single_copy_in_a_file_that_needs_three_is_converted_at_once() {
    let mut rig = Rig::new();
    write_single_copy(&mut rig, "file", Redundancy::THREE);
    let store = rig.om.state.store().unwrap();
    let due = unconverted::due(&*store, Urgency::Soon, 0, (0, 10), |_| true);
    assert_eq!(due.unwrap().len(), 1);
    assert!(!missing_copies::is_search_due(&*store).unwrap());
    rig.compact();
    assert!(rig.is_stored_as("file", Redundancy::THREE));
}

#[test]
fn a_repair_is_found_behind_pages_of_other_conversions() {
    let mut rig = Rig::new();
    let files = ["a", "b", "c"].map(|name| rig.create(name));
    for file in &files {
        rig.write(file, 0..1);
    }
    let (file, single) = (rig.create("single"), rig.block_as(1, Redundancy::ONE));
    rig.set_redundancy(Redundancy::ErasureCoded(Scheme::RS_3_2));
    while let Some(step) = rig.assignment_step() {
        rig.ok(Body::SettleCompaction(SettleCompactionRequest {
            assignment: Some(step),
            ..Default::default()
        }));
    }
    let map = vec![extent(0, CELL, single, 0)];
    assert_eq!(rig.om.commit(&file, rig.session, map).status(), Status::Ok);

    let store = rig.om.state.store().unwrap();
    let mut search = unconverted::RepairSearch::default();
    let mut next = |is_free: bool| {
        let due = search.due(&*store, Urgency::Soon, 0, (0, 10), 2, |_| is_free);
        due.unwrap()
    };
    assert!(next(true).is_empty());
    assert_eq!(next(true), [BlockId::new(1, single)]);
    assert!(next(false).is_empty());
    assert_eq!(next(true), [BlockId::new(1, single)]);
}

#[test]
fn a_search_finds_the_single_copies_of_layout_16() {
    let mut rig = Rig::new();
    write_single_copy(&mut rig, "one", Redundancy::ONE);
    write_single_copy(&mut rig, "three", Redundancy::THREE);
    forget_missing_copies(&rig.om);
    assert_eq!(rig.conversion(), None);

    let (store, mut cursor) = (rig.om.state.store().unwrap(), Vec::new());
    for _ in 0..3 {
        assert!(missing_copies::is_search_due(&*store).unwrap());
        let (found, next) = missing_copies::search(&*store, &cursor, 1).unwrap();
        cursor = next;
        rig.ok(Body::SettleCompaction(SettleCompactionRequest {
            missing_copies: Some(found),
            ..Default::default()
        }));
    }
    assert!(!missing_copies::is_search_due(&*store).unwrap());
    rig.compact();
    assert!(rig.is_stored_as("one", Redundancy::ONE));
    assert!(rig.is_stored_as("three", Redundancy::THREE));
}

/// Gives the rows the form of layout 16, searches and compacts. SCM reports one copy for each block.
fn upgrade(rig: &mut Rig) {
    forget_missing_copies(&rig.om);
    let store = rig.om.state.store().unwrap();
    let settle = |found| {
        Body::SettleCompaction(SettleCompactionRequest {
            missing_copies: Some(found),
            ..Default::default()
        })
    };
    let unrecorded = missing_copies::unrecorded(&*store, &[], 10).unwrap();
    let blocks = unrecorded.iter().map(|it| BlockRedundancy {
        container: it.container.0,
        local: it.local.0,
        replication: Some(Redundancy::ONE.into()),
    });
    rig.ok(settle(MissingCopies {
        blocks: blocks.collect(),
        ..Default::default()
    }));
    rig.ok(settle(missing_copies::search(&*store, &[], 10).unwrap().0));
    rig.compact();
}

#[test]
fn a_single_copy_without_a_recorded_redundancy_is_repaired() {
    let mut rig = Rig::new();
    rig.records_redundancy = false;
    write_single_copy(&mut rig, "file", Redundancy::THREE);
    rig.records_redundancy = true;
    upgrade(&mut rig);
    assert!(rig.is_stored_as("file", Redundancy::THREE));
    assert_eq!(rig.conversion(), None);
}

#[test]
fn a_single_copy_in_a_snapshot_is_repaired_even_if_another_file_keeps_the_block() {
    let mut rig = Rig::new();
    write_single_copy(&mut rig, "alone", Redundancy::THREE);
    let block = rig.block_as(1, Redundancy::ONE);
    let mut add = |name, needs: Redundancy| {
        rig.om.default_replication = Some(needs.into());
        let (file, map) = (rig.create(name), vec![extent(0, CELL, block, 0)]);
        assert_eq!(rig.om.commit(&file, rig.session, map).status(), Status::Ok);
        rig.snapshot()
    };
    let snapshot = add("shared", Redundancy::THREE);
    let later = add("one", Redundancy::ONE);
    rig.delete_snapshot(later);
    rig.om.release(rig.session, block);
    let names = ["alone", "shared"];
    let contents = names.map(|name| rig.content(name));
    for name in names {
        rig.ok(unlink(rig.root, name, false, None));
    }
    rig.finish(Vec::new());

    upgrade(&mut rig);
    assert!(rig.is_stored_as("one", Redundancy::ONE));
    assert_eq!(rig.stored(), 3);
    rig.ok(unlink(rig.root, "one", false, None));
    rig.compact();
    assert!(rig.is_all_stored_as(Redundancy::THREE));
    assert_eq!(names.map(|name| rig.content_in(snapshot, name)), contents);
}

#[test]
fn an_estimate_counts_shared_bytes_once_and_frees_no_block_that_a_snapshot_keeps() {
    let mut rig = Rig::new();
    rig.set_redundancy(Redundancy::ErasureCoded(Scheme::RS_3_2));
    rig.compact();
    let (file, copy) = (rig.create("file"), rig.create("copy"));
    let block = BlockId::new(1, rig.write(&file, 0..3));
    rig.copy(&file, &copy);
    let store = rig.om.state.store().unwrap();
    let cells = |snapshots_follow| {
        let estimate = Estimate::of(&*store, [block].into_iter(), snapshots_follow).unwrap();
        (estimate.taken / CELL, estimate.freed / CELL)
    };
    assert_eq!(cells(false), (5, 9));
    rig.snapshot();
    assert_eq!([cells(false), cells(true)], [(5, 0), (5, 9)]);
}
