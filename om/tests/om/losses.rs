//! Deleted data that waits for a backup, and the list of unreadable files.

use ozone_om::tables;
use ozone_om::workers::{Horizon, deletable_blocks};
use ozone_om_schema::LostFilesKey;
use ozone_proto::fsck::{LostFile, MAX_LOST_FILES, RecordLostFilesRequest};
use ozone_proto::namespace::PurgeRequest;
use ozone_proto::om::Status;
use ozone_proto::om::om_request::Body;

use crate::invariants::with_file;
use crate::support::{Om, extent};

#[test]
fn a_deleted_block_waits_only_for_backups_from_its_lifetime() {
    let dir = tempfile::tempdir().unwrap();
    let (mut om, file, session) = with_file(dir.path());
    om.commit(&file, session, vec![extent(0, 100, 2, 0)]);
    let store = om.state.store().unwrap();
    let due = |deletions, asked, unseen| {
        let horizon = Horizon {
            deletions,
            asked,
            unseen,
            ..Horizon::default()
        };
        deletable_blocks(&*store, 0..0, horizon, 10).unwrap()
    };
    let row = due(u64::MAX, 0, 0).entries[0].1;
    let (born, died) = (row.born, row.died);
    assert!(0 < born && born < died);

    let unasked = due(0, died - 1, 0);
    assert!(unasked.entries.is_empty() && unasked.awaits_answer && !unasked.awaits_backup);
    let needed = due(died - 1, died, born + 1);
    assert!(needed.entries.is_empty() && needed.awaits_backup);
    let young = due(0, died, born);
    assert_eq!((young.entries.len(), young.deleted), (1, 0));
    let replaced = due(died, died, born + 1);
    assert_eq!((replaced.entries.len(), replaced.deleted), (1, died));
}

#[test]
fn a_new_leader_treats_a_block_whose_move_is_in_a_backup_as_only_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let (mut om, file, session) = with_file(dir.path());
    let moved = om.log.len() as u64;
    om.commit(&file, session, vec![extent(0, 100, 2, 0)]);
    om.edit(tables::FREED_BLOCK, |_, row| row.moved = moved);
    let store = om.state.store().unwrap();
    // No backup of this tenure has succeeded. A failed one releases the `deletions` while space is short.
    let due = |deletions| {
        let horizon = Horizon {
            deletions,
            ..Horizon::default()
        };
        let due = deletable_blocks(&*store, 0..0, horizon, 10).unwrap();
        (due.entries.len(), due.wanted)
    };
    for (freed_move, expected) in [(moved - 1, (0, moved)), (moved, (1, 0))] {
        let purge = Body::Purge(PurgeRequest {
            freed_move,
            ..Default::default()
        });
        assert_eq!(om.call(purge).status(), Status::Ok);
        assert_eq!(due(u64::MAX), expected);
        assert_eq!(due(0).0, 0);
    }
}

#[test]
fn a_block_of_layout_16_has_no_lifetime_and_does_not_wait() {
    let dir = tempfile::tempdir().unwrap();
    let (mut om, file, session) = with_file(dir.path());
    om.block(session, 3);
    om.commit(&file, session, vec![extent(100, 100, 3, 0)]);
    om.release(session, 3);
    om.commit(&file, session, vec![extent(100, 100, 2, 0)]);
    om.edit(tables::FREED_BLOCK, |_, row| (row.born, row.died) = (0, 0));
    let store = om.state.store().unwrap();
    let due = deletable_blocks(&*store, 0..0, Horizon::default(), 10).unwrap();
    assert_eq!((due.entries[0].1.born, due.entries[0].1.died), (0, 0));
}

#[test]
fn lost_files_beyond_the_limit_outlast_the_named_ones() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let mut record = |checked, found| {
        let reply = om.call(Body::RecordLostFiles(RecordLostFilesRequest {
            checked,
            found,
        }));
        assert_eq!(reply.status(), Status::Ok);
        let row = tables::LOST_FILES.get(&*om.state.store().unwrap(), &LostFilesKey);
        row.unwrap().unwrap().files
    };
    let files = Vec::from_iter((0..MAX_LOST_FILES + 2).map(|n| LostFile {
        path: format!("/{n}"),
        ..LostFile::default()
    }));
    assert_eq!(record(Vec::new(), files.clone()).len(), MAX_LOST_FILES + 1);
    assert_eq!(record(files, Vec::new()), [LostFile::default()]);
}
