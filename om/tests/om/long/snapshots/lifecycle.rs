//! The long tests of [`crate::snapshots::lifecycle`].

use ozone_om::state::namespace;
use ozone_om::tables;
use ozone_raft::StateMachine;

use crate::snapshots::ageing::{complete_copy, defragment_all};
use crate::snapshots::model::Model;
use crate::support::{Om, unlink};

#[test]
fn snapshots_preserve_their_trees_and_retain_exactly_their_blocks() {
    for seed in 1..=4 {
        let dir = tempfile::tempdir().unwrap();
        let mut model = Model::new(dir.path(), seed);
        for step in 1..=240 {
            model.step();
            if step % 60 == 0 {
                model.check_snapshots();
                model.check_blocks();
            }
            if step % 80 == 0 {
                if seed == 1 {
                    defragment_all(&model.om);
                }
                model.crash(dir.path());
                model.check_snapshots();
            }
        }
        while !model.recorded.is_empty() {
            model.delete_snapshot();
        }
        while let Some((location, entry)) = model.pick(|_| true) {
            let name = String::from_utf8(location.1.clone()).unwrap();
            let directory = namespace::is_dir(&entry.row);
            model
                .om
                .call(unlink(model.at(&location), &name, directory, None));
        }
        model.check_blocks();
        let left = [
            model.om.rows(tables::BLOCK_REF),
            model.om.rows(tables::SNAPSHOT_BLOCK),
            model.om.rows(tables::SNAPSHOT_DELETED),
            model.om.keys(tables::CHANGE_LOG).len(),
            model.om.keys(tables::DEPARTURE).len(),
            model.om.keys(tables::DEPARTURE_ORDER).len(),
            model.om.rows(tables::LINK),
        ];
        assert_eq!(left, [0; 7], "seed {seed}");
        let checkpoints = dir.path().join("om.db/snapshots");
        let kept = std::fs::read_dir(checkpoints).map_or(0, Iterator::count);
        assert_eq!(kept, 0, "checkpoints of deleted snapshots");
    }
}

#[test]
fn a_raft_checkpoint_includes_the_snapshots() {
    let (one, two) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let mut model = Model::new(one.path(), 99);
    (0..60).for_each(|_| model.step());
    model.snapshot();
    (0..30).for_each(|_| model.step());
    let copy = tempfile::tempdir().unwrap();
    model.om.state.checkpoint(copy.path()).unwrap();
    let pinned = model.om.state.pin(copy.path()).unwrap();
    complete_copy(&*pinned, copy.path());
    let other = Om::open(two.path());
    other.state.restore(copy.path()).unwrap();
    model.om = Om {
        log: model.om.log.clone(),
        ..other
    };
    model.check_snapshots();
    model.check_blocks();
}
