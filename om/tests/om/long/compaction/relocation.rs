//! The long tests of [`crate::compaction::relocation`].

use std::collections::BTreeSet;

use ozone_common::rng::{Rng, SeededRng};
use ozone_model::Redundancy;
use ozone_om::tables;
use ozone_proto::namespace::Inode;
use ozone_proto::om::Status;
use ozone_proto::om::om_request::Body;

use crate::compaction::relocation::{STRIPED, convert, copy_from};
use crate::compaction::rig::{Cells, Rig};
use crate::support::unlink;
const NAMES: [&str; 3] = ["a", "b", "c"];

/// Makes one random change to a file. A copy of a snapshot is applied after the `pending` commands.
fn change(
    rig: &mut Rig,
    files: &mut [Inode; 3],
    snapshots: &[(u64, [Cells; 3])],
    pending: &mut Vec<Body>,
    rng: &SeededRng,
) {
    // A segment of the map ends at cell 64.
    let (n, from) = (rng.u64() as usize % 3, 40 + rng.u64() % 40);
    let (cells, other) = (from..=from + rng.u64() % 24, (n + 1) % 3);
    match rng.u64() % 10 {
        0..3 => _ = rig.write(&files[n], cells),
        3..6 => _ = rig.write(&files[n], cells.step_by(2)),
        6 => rig.punch(&files[n], cells.step_by(3)),
        7 if rig.row(NAMES[n]).replication == rig.row(NAMES[other]).replication => {
            rig.copy(&files[other], &files[n])
        }
        8 if !snapshots.is_empty() => {
            let (index, contents) = &snapshots[from as usize % snapshots.len()];
            let copy = copy_from(rig, *index, NAMES[n], &files[n]);
            rig.finish(std::mem::take(pending));
            let status = rig.om.call(copy).status();
            if status != Status::NotSupportedOperation {
                assert_eq!(status, Status::Ok);
                let now = rig.content(NAMES[n]);
                assert!(contents[n].iter().all(|(at, stamp)| now[at] == *stamp));
            }
        }
        _ => {
            rig.ok(unlink(rig.root, NAMES[n], false, None));
            files[n] = rig.create(NAMES[n]);
        }
    }
}

/// With `races`, changes and snapshots fall between the plans and their commands.
fn run_schedule(seed: u64, races: bool) {
    println!("seed {seed}");
    let (rng, mut rig) = (SeededRng::new(seed), Rig::new());
    convert(&mut rig, Redundancy::THREE);
    let mut files = NAMES.map(|name| rig.create(name));
    let (mut snapshots, mut pending, mut has_relocated) = (Vec::new(), Vec::new(), false);
    let verify = |rig: &Rig, snapshots: &[(u64, [Cells; 3])]| {
        for (index, contents) in snapshots {
            assert_eq!(&NAMES.map(|name| rig.content_in(*index, name)), contents);
        }
    };
    for period in 0..24 {
        for _ in 0..4 {
            change(&mut rig, &mut files, &snapshots, &mut pending, &rng);
        }
        let live = NAMES.map(|name| rig.content(name));
        snapshots.push((rig.snapshot(), live.clone()));
        if snapshots.len() > 4 {
            rig.delete_snapshot(snapshots.remove(rng.u64() as usize % 4).0);
        }
        for _ in 0..=rng.u64() % 6 {
            rig.finish(pending);
            verify(&rig, &snapshots);
            pending = rig.prepare();
        }
        if !races || period == 8 {
            rig.finish(std::mem::take(&mut pending));
            rig.compact();
        }
        if period == 8 {
            convert(&mut rig, STRIPED);
        }
        assert_eq!(NAMES.map(|name| rig.content(name)), live);
        has_relocated |= !rig.om.keys(tables::RELOCATION).is_empty();
    }
    rig.finish(pending);
    rig.compact();
    verify(&rig, &snapshots);
    assert!(has_relocated && rig.is_all_stored_as(STRIPED));
    let contents = snapshots.iter().flat_map(|(_, contents)| contents);
    let distinct = BTreeSet::from_iter(contents.flat_map(Cells::values)).len() as u64;
    // A copy that races with a move gets bytes of its own.
    assert!(
        races || rig.stored() * 4 <= distinct * 5,
        "{} cells for {distinct}",
        rig.stored()
    );

    for (index, _) in snapshots {
        rig.delete_snapshot(index);
    }
    assert!(
        rig.om.keys(tables::RELOCATION).is_empty()
            && rig.om.keys(tables::RELOCATION_BY_BLOCK).is_empty()
    );
    for name in NAMES {
        rig.ok(unlink(rig.root, name, false, None));
    }
    rig.compact();
    assert_eq!(
        (
            rig.stored(),
            rig.om.rows(tables::BLOCK_REF),
            rig.om.rows(tables::SNAPSHOT_BLOCK)
        ),
        (0, 0, 0)
    );
    assert!(rig.om.keys(tables::PINNED_BLOCK).is_empty());
}

#[test]
fn random_schedules_keep_every_snapshot_in_little_space_and_leave_no_rows() {
    for seed in 0..6 {
        run_schedule(seed, seed >= 2);
    }
}
