//! Snapshots keep their content and blocks through random histories, crashes and restores.

use ozone_kv::Keys;
use ozone_om::state::snapshots;
use ozone_om::store::checkpoints;
use ozone_om::tables;
use ozone_proto::namespace::*;
use ozone_proto::om::om_request::Body;
use ozone_raft::StateMachine;

use super::model::Model;
use crate::support::{Om, extent, id, unlink};

#[test]
fn an_interrupted_checkpoint_is_completed_at_startup() {
    let dir = tempfile::tempdir().unwrap();
    let mut model = Model::new(dir.path(), 5);
    (0..40).for_each(|_| model.step());
    model.snapshot();
    model.om.state.flush().unwrap();
    let log = model.om.log.clone();
    let store = model.om.state.store().unwrap();
    let row = snapshots::at(&*store, model.root.bucket(), log.len() as u64).unwrap();
    drop(store);
    model.om = Om::open(tempfile::tempdir().unwrap().path());
    // Simulate a power cut between the flush and the last hard link.
    let checkpoints = dir.path().join("om.db/snapshots");
    let name = format!("om.db-{}", checkpoints::id(&row));
    let incomplete = checkpoints.join(format!("{name}.tmp"));
    std::fs::rename(checkpoints.join(&name), &incomplete).unwrap();
    model.om = Om {
        log,
        ..Om::open(dir.path())
    };
    model.check_snapshots();
    assert!(!incomplete.exists());
}

#[test]
fn a_reader_that_sees_the_row_of_a_new_snapshot_can_open_its_checkpoint() {
    const SNAPSHOTS: usize = 20;
    let dir = tempfile::tempdir().unwrap();
    let mut model = Model::new(dir.path(), 1);
    let store = model.om.state.store().unwrap();
    let checkpoints = model.om.state.checkpoints.clone();
    let reader = std::thread::spawn(move || {
        let mut seen = 0;
        while seen < SNAPSHOTS {
            let live = store.view();
            let rows = tables::SNAPSHOT_INFO.scan(&live, &Keys::all(), usize::MAX);
            let rows = rows.unwrap();
            for (_, row) in &rows {
                checkpoints.open(row, &live).unwrap();
            }
            seen = rows.len();
        }
    });
    (0..SNAPSHOTS).for_each(|_| model.snapshot());
    reader.join().unwrap();
}

#[test]
fn a_file_that_was_deleted_before_a_snapshot_is_not_kept_by_it() {
    let dir = tempfile::tempdir().unwrap();
    let mut model = Model::new(dir.path(), 1);
    let file = model.om.create(model.root, "f", InodeKind::File);
    model.om.block(model.session, 1);
    model
        .om
        .commit(&file, model.session, vec![extent(0, 10, 1, 0)]);
    model.om.release(model.session, 1);
    let keep = OpenHolders {
        object_id: id(&file),
        sessions: vec![model.session],
    };
    model.om.call(unlink(model.root, "f", false, Some(keep)));
    model.snapshot();
    // The file is still open, and is written after the snapshot.
    model.om.block(model.session, 2);
    model
        .om
        .commit(&file, model.session, vec![extent(0, 5, 2, 0)]);
    model.om.release(model.session, 2);
    model.om.call(Body::CloseSession(CloseSessionRequest {
        session: model.session,
        expired: false,
        resumable: None,
    }));
    model.next_block = 3;
    model.check_blocks();
}
