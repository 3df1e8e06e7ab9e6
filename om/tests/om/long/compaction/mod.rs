//! The long tests of [`crate::compaction`].

mod following;
mod freed_space;
mod loans;
mod relocation;

use std::collections::BTreeSet;

use ozone_om::tables;
use ozone_proto::om::Status;
use proptest::collection::vec;
use proptest::prelude::*;

use crate::compaction::rig::{CELL, Rig};
use crate::old_rows;
use crate::support::unlink;

/// Each step has an action, a file and some cells. The first `old` steps leave the rows of an old layout.
fn run_history(steps: Vec<(u8, usize, Vec<u64>)>, old: usize, converts: bool) {
    const NAMES: [&str; 3] = ["a", "b", "c"];
    let mut rig = Rig::new();
    let mut files = NAMES.map(|name| rig.create(name));
    let mut redundancy = None;
    let (mut snapshots, mut pending) = (Vec::new(), Vec::new());
    for (step, (action, n, cells)) in steps.into_iter().enumerate() {
        if step == old {
            old_rows::drop_block_usage(&rig.om);
        }
        let run = cells[0]..cells[0] + cells.len() as u64;
        match action {
            0..4 => _ = rig.write(&files[n], cells),
            4..6 => _ = rig.write(&files[n], run),
            6 => rig.punch(&files[n], cells),
            7 => rig.punch(&files[n], run),
            8 if rig.row(NAMES[n]).replication == rig.row(NAMES[(n + 1) % 3]).replication => {
                rig.copy(&files[n], &files[(n + 1) % 3])
            }
            9 => snapshots.push((rig.snapshot(), NAMES.map(|name| rig.content(name)))),
            10 | 11 if n < snapshots.len() => rig.delete_snapshot(snapshots.remove(n).0),
            12 => {
                rig.ok(unlink(rig.root, NAMES[n], false, None));
                files[n] = rig.create(NAMES[n]);
            }
            13 if converts && step >= old => {
                let new = ["ONE", "rs-3-2-512k", "rs-6-3-512k"][n].parse().unwrap();
                assert_eq!(rig.set_redundancy(new), Status::Ok);
                redundancy = Some(new);
            }
            _ if step >= old => {
                let before = NAMES.map(|name| rig.content(name));
                rig.finish(pending);
                assert_eq!(NAMES.map(|name| rig.content(name)), before);
                for (index, contents) in &snapshots {
                    assert_eq!(&NAMES.map(|name| rig.content_in(*index, name)), contents);
                }
                pending = rig.prepare();
            }
            _ => {}
        }
    }
    rig.finish(pending);
    for (index, _) in snapshots {
        rig.delete_snapshot(index);
    }
    rig.compact();
    assert_eq!(rig.conversion(), None);
    assert!(redundancy.is_none_or(|it| NAMES.iter().all(|name| rig.is_stored_as(name, it))));
    let mut live = BTreeSet::new();
    for extent in NAMES.iter().flat_map(|name| rig.map(name)) {
        let (block, range) = ozone_om::state::content::extents::in_block(&extent).unwrap();
        live.extend(range.step_by(CELL as usize).map(|offset| (block, offset)));
    }
    assert!(rig.stored() * 3 <= live.len() as u64 * 4);
    assert_eq!(
        rig.totals().garbage,
        (rig.stored() - live.len() as u64) * CELL
    );
    for name in NAMES {
        rig.ok(unlink(rig.root, name, false, None));
    }
    rig.compact();
    crate::compaction::following::dequeue_moves(&mut rig);
    assert_eq!(
        (
            rig.stored(),
            rig.totals().freed,
            rig.om.rows(tables::PACKING_QUEUE)
        ),
        (0, 0, 0)
    );
    assert!(rig.om.keys(tables::BLOCK).is_empty() && rig.om.keys(tables::TRIMMED).is_empty());
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, max_shrink_iters: 0, ..ProptestConfig::default() })]

    #[test]
    fn random_histories_lose_no_data_and_leave_little_garbage(
        steps in vec((0..18u8, 0..3usize, vec(0..100u64, 1..60)), 100),
        old in 0..20usize,
        converts in any::<bool>(),
    ) {
        run_history(steps, old, converts);
    }
}
