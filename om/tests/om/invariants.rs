//! Rows that contradict each other stop the OM before it deletes data.

use std::path::Path;

use ozone_common::ids::BlockId;
use ozone_om::tables;
use ozone_om::workers::{Horizon, deletable_blocks};
use ozone_proto::namespace::{CommitRequest, Inode, InodeKind};
use ozone_proto::om::OmRequest;
use ozone_proto::om::om_request::Body;
use ozone_raft::StateMachine;

use crate::support::{Om, extent};

/// A file has 100 bytes of the sealed block 1. Block 2 is open. Also returns the session.
pub(crate) fn with_file(dir: &Path) -> (Om, Inode, u64) {
    let mut om = Om::open(dir);
    let (root, session) = om.bucket();
    let file = om.create(root, "file", InodeKind::File);
    om.block(session, 1);
    om.block(session, 2);
    om.commit(&file, session, vec![extent(0, 100, 1, 0)]);
    om.release(session, 1);
    (om, file, session)
}

#[test]
fn a_block_in_use_does_not_go_to_scm_for_deletion() {
    let dir = tempfile::tempdir().unwrap();
    let (mut om, _, session) = with_file(dir.path());
    om.block(session, 3);
    om.release(session, 3);
    let due = || {
        deletable_blocks(&*om.state.store().unwrap(), 0..0, Horizon::default(), 10)
            .map(|due| due.entries.len())
    };
    assert_eq!(due().unwrap(), 1);
    for used in [1, 2] {
        om.edit(tables::FREED_BLOCK, |key, _| {
            key.block = BlockId::new(1, used)
        });
        assert!(due().unwrap_err().to_string().contains("is in use"));
    }
}

#[test]
fn a_reference_count_that_is_too_low_halts_apply_and_frees_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let (mut om, file, session) = with_file(dir.path());
    om.edit(tables::BLOCK_REF, |_, row| row.bytes = 10);
    let before = om.dump();
    let overwrite = CommitRequest {
        r#ref: file.r#ref,
        extents: vec![extent(0, 50, 2, 0)],
        session,
        ..Default::default()
    };
    let request = OmRequest {
        body: Some(Body::Commit(overwrite)),
        ..Default::default()
    };
    om.log(request).unwrap_err();
    assert!(om.state.corruption().unwrap().contains("has counted 10"));
    assert_eq!(om.dump(), before);
}
