//! The long tests of [`crate::compaction::following`].

use ozone_kv::Keys;
use ozone_om::state::compaction::follow;
use ozone_om::tables;
use ozone_proto::om::Status;

use crate::compaction::rig::{CELL, Rig};
use crate::support::extent;

#[test]
fn a_pass_finds_the_bytes_that_only_the_last_of_many_snapshots_has() {
    let mut rig = Rig::new();
    let (file, local) = (rig.create("file"), rig.block(2));
    // A survey gives up after the first 65 checkpoints.
    for (offset, snapshots) in [(0, 65), (CELL, 1)] {
        let map = vec![extent(offset, CELL, local, offset)];
        assert_eq!(rig.om.commit(&file, rig.session, map).status(), Status::Ok);
        for _ in 0..snapshots {
            rig.snapshot();
        }
    }
    rig.om.release(rig.session, local);
    rig.punch(&file, [1]);
    let store = rig.om.state.store().unwrap();
    let references = tables::BLOCK_REF.scan(&*store, &Keys::all(), 9).unwrap();
    let checkpoints = &rig.om.state.checkpoints;
    let found = follow::extents_of(&*store, checkpoints, &references, |it| panic!("{it}")).unwrap();
    let ranges = Vec::from_iter(found.iter().map(|(_, it)| (it.file_offset, it.length)));
    assert_eq!(ranges, [(0, CELL), (CELL, CELL)]);
}
