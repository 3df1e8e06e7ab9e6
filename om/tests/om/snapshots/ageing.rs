//! The cost of many snapshots, and the defragmentation of their checkpoints.

use std::collections::HashMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use ozone_disk::{Disk, RealDisk};
use ozone_kv::Keys;
use ozone_om::state::namespace;
use ozone_om::store::checkpoints::{self, Defragmenter, Outcome};
use ozone_om::tables;
use ozone_proto::namespace::{DirRef, InodeKind, SnapshotRow};
use ozone_proto::om::om_request::Body;
use ozone_proto::om::{CreateSnapshotRequest, Status};
use ozone_raft::{Pinned, StateMachine};

use super::model::Model;
use crate::support::{Om, id, inline};

/// The oldest first.
pub(crate) fn all_snapshots(om: &Om) -> Vec<SnapshotRow> {
    let found = tables::SNAPSHOT_INFO.scan(&om.state.store().unwrap(), &Keys::all(), usize::MAX);
    let mut rows: Vec<_> = found.unwrap().into_iter().map(|(_, row)| row).collect();
    rows.sort_by_key(|row| row.index);
    rows
}

/// Defragments all checkpoints, whether or not that saves space.
pub(crate) fn defragment_all(om: &Om) {
    let (rows, all) = (all_snapshots(om), &om.state.checkpoints);
    for (at, row) in rows.iter().enumerate() {
        if !all.is_defragmented(row) {
            all.defragment(row, rows[..at].last(), u64::MAX, &mut |_| true)
                .unwrap();
            assert!(all.is_defragmented(row));
        }
    }
}

/// Adds the pinned checkpoints to the copy in `dir`, as a transfer does.
pub(crate) fn complete_copy(pinned: &dyn Pinned, dir: &Path) {
    for (name, place) in pinned.dirs() {
        fs::create_dir_all(dir.join(&name)).unwrap();
        for file in RealDisk.list(&place).unwrap() {
            fs::copy(file.path, dir.join(&name).join(file.name)).unwrap();
        }
    }
}

pub(crate) fn run_defragmenter(om: &Om) {
    let store = om.state.store().unwrap();
    Defragmenter::default()
        .run(&store.db, &om.state.checkpoints, &mut |_| true)
        .unwrap();
}

pub(crate) fn checkpoint_dir(dir: &Path, row: &SnapshotRow) -> PathBuf {
    dir.join(format!("om.db/snapshots/om.db-{}", checkpoints::id(row)))
}

/// Returns the allocated bytes of all checkpoints.
pub(crate) fn space(dir: &Path) -> u64 {
    let dirs = RealDisk.list(&dir.join("om.db/snapshots")).unwrap();
    let files = dirs.iter().flat_map(|it| RealDisk.list(&it.path).unwrap());
    let by_inode: HashMap<_, _> = files
        .chain(dirs.clone())
        .map(|it| (it.info.inode, it.info.allocated))
        .collect();
    by_inode.values().sum()
}

pub(crate) fn other_bucket(om: &mut Om, root: DirRef) -> DirRef {
    let volume = namespace::inside_volume(root.volume_id);
    let bucket = id(&om.create(volume, "bucket2", InodeKind::Directory));
    DirRef {
        bucket_id: bucket,
        parent_id: bucket,
        ..root
    }
}

pub(crate) fn snapshot(om: &mut Om, n: usize) -> Duration {
    let started = Instant::now();
    let response = om.call(Body::CreateSnapshotRequest(CreateSnapshotRequest {
        volume_name: Some("vol".into()),
        bucket_name: Some("bucket".into()),
        snapshot_name: Some(format!("snap{n}")),
        snapshot_id: Some(ozone_proto::hdds::Uuid {
            most_sig_bits: 1,
            least_sig_bits: n as i64,
        }),
        ..Default::default()
    }));
    assert_eq!(response.status(), Status::Ok);
    started.elapsed()
}

#[test]
fn a_checkpoint_that_shares_its_files_with_the_live_database_stays() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let (root, session) = om.bucket();
    for n in 0..200 {
        let file = om.create(root, &n.to_string(), InodeKind::File);
        om.commit(&file, session, vec![inline(0, &[7; 10_000])]);
    }
    snapshot(&mut om, 0);
    assert!(space(dir.path()) > 2_000_000);
    run_defragmenter(&om);
    let (row, all) = (&all_snapshots(&om)[0], &om.state.checkpoints);
    assert_eq!(
        all.defragment(row, None, 1000, &mut |_| true).unwrap(),
        Outcome::TooLarge
    );
    assert_eq!(
        all.defragment(row, None, u64::MAX, &mut |_| false).unwrap(),
        Outcome::Stopped
    );
    assert!(!all.is_defragmented(row));
}

#[test]
fn an_interrupted_defragmentation_is_undone_at_startup() {
    let dir = tempfile::tempdir().unwrap();
    let mut model = Model::new(dir.path(), 5);
    for _ in 0..2 {
        (0..20).for_each(|_| model.step());
        model.snapshot();
    }
    model.om.state.flush().unwrap();
    let rows = all_snapshots(&model.om);
    let [first, second] = [0, 1].map(|at| checkpoint_dir(dir.path(), &rows[at]));
    let replaced = |path: &Path| PathBuf::from(format!("{}.replaced", path.display()));
    // Crashes between the two renames, after them, and before them.
    let left = [
        replaced(&first),
        replaced(&second),
        dir.path().join("om.db/defrag.tmp"),
    ];
    fs::rename(&first, &left[0]).unwrap();
    left[1..].iter().for_each(|it| fs::create_dir(it).unwrap());
    model.crash(dir.path());
    model.check_snapshots();
    assert!(left.iter().all(|it| !it.exists()));
}

#[test]
fn a_copy_links_no_checkpoint_and_keeps_each_as_it_is_until_its_end() {
    let (dir, copy) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let mut om = Om::open(dir.path());
    om.bucket();
    snapshot(&mut om, 0);
    let (row, all) = (&all_snapshots(&om)[0], &om.state.checkpoints);
    om.state.checkpoint(copy.path()).unwrap();
    let pinned = om.state.pin(copy.path()).unwrap();
    assert!(!copy.path().join("om.db/snapshots").exists());
    let outcome = all.defragment(row, None, u64::MAX, &mut |_| true);
    assert_eq!(outcome.unwrap(), Outcome::Pinned);
    all.remove(row).unwrap();
    assert_eq!(om.state.verify(copy.path(), &mut |_| true).unwrap(), None);
    drop(pinned);
    assert!(!checkpoint_dir(dir.path(), row).exists());
}

#[test]
fn a_copy_fails_instead_of_reading_the_checkpoints_of_the_next_database() {
    let [dir, first, second] = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let mut om = Om::open(dir.path());
    om.bucket();
    om.state.checkpoint(first.path()).unwrap();
    snapshot(&mut om, 0);
    om.state.checkpoint(second.path()).unwrap();
    let pinned = om.state.pin(second.path()).unwrap();
    assert!(pinned.is_intact());
    om.state.restore(first.path()).unwrap();
    assert!(!pinned.is_intact());
    // A finding would mark the new database as corrupt.
    assert!(om.state.verify(second.path(), &mut |_| true).is_err());
}
