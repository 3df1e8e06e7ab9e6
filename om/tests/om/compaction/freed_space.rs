//! A dry run predicts the bytes that leave the datanodes with a snapshot.

use ozone_model::Redundancy;
use ozone_om::state::reads;
use ozone_om::state::snapshots::{self, freed_space};
use ozone_proto::namespace::MeasureSnapshotResponse;
use ozone_proto::om::{SnapshotInfoRequest, Status};

use super::rig::{CELL, Rig};
use crate::old_rows;
use crate::support::unlink;

fn measure(rig: &Rig, index: u64) -> MeasureSnapshotResponse {
    let store = rig.om.state.store().unwrap();
    let row = snapshots::at(&*store, rig.root.bucket(), index).unwrap();
    freed_space::page(&*store, &rig.om.state.checkpoints, &row, &[], true).unwrap()
}

/// Deletes a snapshot, and returns the number of freed cells.
#[track_caller]
pub(crate) fn delete_as_predicted(rig: &mut Rig, index: u64) -> u64 {
    rig.compact();
    let (predicted, before) = (measure(rig, index), rig.stored());
    rig.delete_snapshot(index);
    rig.compact();
    let freed = before - rig.stored();
    assert!(predicted.next.is_empty());
    assert_eq!(predicted.freed.unwrap().bytes, freed * CELL);
    freed
}

#[test]
fn a_shared_block_counts_once_and_only_for_its_last_holder() {
    for is_old in [false, true] {
        let mut rig = Rig::new();
        let [file, copy, other, kept] = ["file", "copy", "other", "kept"].map(|it| rig.create(it));
        rig.write(&file, 0..8);
        rig.write(&other, 0..5);
        rig.copy(&file, &copy);
        let snapshots = [(); 3].map(|()| rig.snapshot());
        rig.copy(&other, &kept);
        for name in ["file", "copy", "other"] {
            rig.ok(unlink(rig.root, name, false, None));
        }
        assert!(
            !measure(&rig, snapshots[0]).next.is_empty(),
            "awaits the purge"
        );
        rig.om.purge();
        if is_old {
            old_rows::drop_block_usage(&rig.om);
        }
        let freed = [2, 0, 1].map(|n| delete_as_predicted(&mut rig, snapshots[n]));
        assert_eq!(freed, [0, 0, 8]);
    }
}

#[test]
fn overwritten_ranges_count_before_and_after_their_survey() {
    let mut rig = Rig::new();
    let file = rig.create("file");
    rig.write(&file, 0..32);
    let snapshot = rig.snapshot();
    rig.write(&file, 4..10);
    assert_eq!(
        measure(&rig, snapshot).freed.unwrap().trimmed_bytes,
        6 * CELL
    );
    assert_eq!(delete_as_predicted(&mut rig, snapshot), 6);
}

/// Returns the referenced and the exclusive size, each without and with redundancy, in cells.
fn reported(rig: &Rig, index: u64) -> [u64; 4] {
    let request = SnapshotInfoRequest {
        volume_name: Some("vol".into()),
        bucket_name: Some("bucket".into()),
        snapshot_name: Some(format!("snap{index}")),
    };
    let reply = reads::snapshots::info(&request, &*rig.om.state.store().unwrap());
    let info = reply.unwrap().snapshot_info.unwrap();
    [
        info.referenced_size(),
        info.referenced_replicated_size(),
        info.exclusive_size(),
        info.exclusive_replicated_size(),
    ]
    .map(|bytes| bytes / CELL)
}

#[test]
fn reported_sizes_follow_a_conversion_and_omit_shared_data() {
    let mut rig = Rig::new();
    rig.om.default_replication = Some(Redundancy::THREE.into());
    let file = rig.create("file");
    rig.write(&file, 6..30);
    let snapshot = rig.snapshot();
    assert_eq!(reported(&rig, snapshot), [30, 72, 0, 0]);

    assert_eq!(
        rig.set_redundancy("rs-3-2-512k".parse().unwrap()),
        Status::Ok
    );
    // The old block is not exclusive between the move and its release.
    loop {
        let commands = rig.prepare();
        if commands.is_empty() {
            break;
        }
        rig.finish(commands);
        assert_eq!(reported(&rig, snapshot), [30, 40, 0, 0]);
        assert_eq!(measure(&rig, snapshot).freed.unwrap().bytes, 0);
    }

    let copy = rig.create("copy");
    rig.copy(&file, &copy);
    for (name, sizes) in [("file", [30, 40, 0, 0]), ("copy", [30, 40, 24, 40])] {
        rig.ok(unlink(rig.root, name, false, None));
        rig.compact();
        assert_eq!(reported(&rig, snapshot), sizes, "without {name}");
    }
    assert_eq!(delete_as_predicted(&mut rig, snapshot), 24);
}
