//! Compaction frees garbage, and never a byte that a file or a snapshot needs.

mod conversion;
mod following;
mod freed_space;
mod loans;
mod relocation;
mod rig;
mod space;

use std::collections::BTreeSet;

use ozone_om::tables;
use ozone_om::workers::compaction::fragments;
use ozone_proto::namespace::extent::Source;
use ozone_proto::namespace::{CompactRequest, Extent, InodeRow, Secret, SettleCompactionRequest};
use ozone_proto::om::om_request::Body;
use ozone_proto::om::{KeyArgs, PutKeyRequest, Status};
use ozone_tables::FileId;
use proptest::collection::vec;
use proptest::prelude::*;

use self::rig::{CELL, Rig};
use crate::gdpr::create_gdpr_bucket;
use crate::object_store::object_store;
use crate::objects::args;
use crate::old_rows;
use crate::support::{extent, unlink};

#[test]
fn a_long_dead_range_is_trimmed_and_refused_from_then_on() {
    let mut rig = Rig::new();
    let file = rig.create("file");
    let block = rig.write(&file, 0..32);
    rig.punch(&file, 1..32);
    assert_eq!(rig.totals().collectable, 31 * CELL);
    rig.compact();
    assert_eq!(
        (rig.stored(), rig.totals().rewritten, rig.totals().garbage),
        (1, 0, 0)
    );
    let late = rig.om.commit(&file, 0, vec![extent(0, 2, block, CELL - 1)]);
    assert_eq!(late.status(), Status::Stale);
}

#[test]
fn steps_that_are_planned_ahead_cover_a_file_once_and_end_its_pass() {
    // 80 MiB, of which a step takes 32.
    const CELLS: u64 = 1280;
    let mut rig = Rig::new();
    let file = rig.create("file");
    for first in 0..4 {
        rig.write(&file, (first..CELLS).step_by(4));
    }
    let (store, id) = (
        rig.om.state.store().unwrap(),
        FileId::of(&rig.root, &rig.row("file")),
    );
    let batches = fragments::collect_ahead(&*store, &[id], (0, 0), 16).unwrap();
    let pieces = Vec::from_iter(batches.iter().map(|it| it.pieces.len()));
    assert_eq!(pieces, [512, 512, 256]);
    for batch in batches {
        assert_eq!(rig.om.keys(tables::FRAGMENTED_DUE).len(), 1);
        rig.ok(Body::SettleCompaction(SettleCompactionRequest {
            files: batch.steps,
            ..Default::default()
        }));
    }
    assert!(rig.om.keys(tables::FRAGMENTED_DUE).is_empty());
}

#[test]
fn a_new_reference_invalidates_a_survey() {
    let mut rig = Rig::new();
    let file = rig.create("file");
    let block = rig.write(&file, 0..32);
    rig.punch(&file, 1..32);
    let commands = rig.prepare();
    // The number of referenced bytes stays the same.
    rig.om
        .commit(&file, 0, vec![extent(0, CELL, block, 16 * CELL)]);
    let content = rig.content("file");
    rig.finish(commands);
    rig.compact();
    assert_eq!((rig.content("file"), rig.stored()), (content, 1));
}

#[test]
fn a_rewrite_merges_fragments_and_yields_to_a_writer() {
    let mut rig = Rig::new();
    let file = rig.create("file");
    rig.write(&file, (0..128).rev());
    let commands = rig.prepare();
    rig.write(&file, [7]);
    let before = (rig.row("file"), rig.content("file"));
    rig.finish(commands);
    rig.compact();
    assert_eq!((rig.row("file"), rig.content("file")), before);
    assert_eq!((rig.map("file").len(), rig.stored()), (3, 129));
}

#[test]
fn an_overwritten_file_of_an_older_layout_becomes_one_extent() {
    let mut rig = Rig::new();
    let file = rig.create("file");
    rig.write(&file, 0..128);
    rig.write(&file, (0..128).step_by(2));
    old_rows::drop_block_usage(&rig.om);
    rig.compact();
    assert_eq!((rig.map("file").len(), rig.stored()), (1, 128));
}

#[test]
fn a_request_merges_even_a_few_fragments() {
    let mut rig = Rig::new();
    let file = rig.create("file");
    rig.write(&file, (0..8).rev());
    rig.compact();
    let before = rig.row("file");
    assert_eq!(before.extents.len(), 8);
    let keys = vec!["file".into(), "missing".into()];
    rig.ok(Body::Compact(CompactRequest {
        volume: "vol".into(),
        bucket: "bucket".into(),
        keys,
    }));
    assert_eq!(rig.totals().requested, 1);
    rig.compact();
    let extents = rig.map("file");
    assert_eq!((extents.len(), rig.totals().requested), (1, 0));
    assert_eq!(rig.row("file"), InodeRow { extents, ..before });
}

#[test]
fn a_copy_does_not_hide_the_garbage_of_its_blocks() {
    let mut rig = Rig::new();
    let (file, copy) = (rig.create("file"), rig.create("copy"));
    rig.write(&file, 0..32);
    rig.punch(&file, [7]);
    rig.compact();
    rig.copy(&file, &copy);
    rig.compact();
    assert_eq!(rig.totals().garbage, CELL);
}

#[test]
fn shared_extents_stay_shared() {
    let mut rig = Rig::new();
    let (file, copy) = (rig.create("file"), rig.create("copy"));
    rig.write(&file, (0..128).rev());
    rig.copy(&file, &copy);
    rig.compact();
    assert_eq!(rig.stored(), 128);
    for file in [&file, &copy] {
        rig.punch(file, (0..128).step_by(2));
    }
    rig.compact();
    assert_eq!((rig.stored(), rig.map("file")), (64, rig.map("copy")));
}

#[test]
fn a_snapshot_pins_only_its_ranges_until_it_is_deleted() {
    let mut rig = Rig::new();
    let file = rig.create("file");
    rig.write(&file, 0..32);
    rig.punch(&file, 20..32);
    let (first, map) = (rig.snapshot(), rig.map("file"));
    rig.punch(&file, 10..20);
    let second = rig.snapshot();
    rig.ok(unlink(rig.root, "file", false, None));
    rig.compact();
    assert_eq!(
        (rig.read(&map).len(), rig.stored(), rig.totals().pinned),
        (20, 20, 20 * CELL)
    );
    rig.delete_snapshot(first);
    rig.compact();
    assert_eq!(rig.stored(), 10);
    rig.delete_snapshot(second);
    rig.compact();
    assert_eq!(rig.stored(), 0);
}

#[test]
fn a_range_that_only_a_later_snapshot_has_is_kept() {
    for is_old in [true, false] {
        let mut rig = Rig::new();
        let (file, block) = (rig.create("file"), rig.block(32));
        for cell in [0, 16] {
            rig.om
                .commit(&file, 0, vec![extent(0, CELL, block, cell * CELL)]);
            rig.snapshot();
        }
        let map = rig.map("file");
        rig.om.release(rig.session, block);
        rig.punch(&file, [0]);
        if is_old {
            old_rows::drop_block_usage(&rig.om);
        }
        rig.compact();
        assert_eq!((rig.read(&map).len(), rig.stored()), (1, 2));
    }
}

#[test]
fn keys_of_an_object_store_are_rewritten_whatever_layout_has_stored_them() {
    for is_old in [true, false] {
        let mut rig = Rig::with(object_store);
        let block = rig.block(16);
        for n in 0..8u64 {
            let key_args = KeyArgs {
                extents: vec![extent(0, CELL, block, 2 * n * CELL)],
                ..args(&format!("a/{n}"))
            };
            rig.ok(Body::PutKey(PutKeyRequest { key_args }));
        }
        rig.om.release(rig.session, block);
        if is_old {
            old_rows::drop_block_usage(&rig.om);
        }
        assert_eq!(rig.om.keys(tables::BLOCK).is_empty(), is_old);
        let content = rig.content("a/5");
        rig.compact();
        assert_eq!((rig.content("a/5"), rig.stored()), (content, 8));
    }
}

#[test]
fn moved_ciphertext_keeps_its_keystream() {
    let mut rig = Rig::with(|om| {
        om.bucket();
        create_gdpr_bucket(om)
    });
    let (file, block) = (rig.create("file"), rig.block(3));
    let mut encrypted = extent(0, CELL, block, CELL);
    if let Some(Source::Block(source)) = &mut encrypted.source {
        source.secret = Some(Secret::generate(|| 7));
    }
    let keystream = |extent: &Extent| {
        let Some(Source::Block(source)) = extent.source else {
            panic!("inline")
        };
        let mut bytes = [0; 16];
        source.secret.unwrap().apply(source.offset, &mut bytes);
        bytes
    };
    rig.om.commit(&file, 0, vec![encrypted.clone()]);
    rig.om.release(rig.session, block);
    rig.compact();
    assert_eq!(
        (rig.stored(), keystream(&rig.map("file")[0])),
        (1, keystream(&encrypted))
    );
}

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
    following::dequeue_moves(&mut rig);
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
