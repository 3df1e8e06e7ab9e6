//! Compaction frees garbage, and never a byte that a file or a snapshot needs.

mod conversion;
pub(crate) mod following;
pub(crate) mod freed_space;
pub(crate) mod loans;
pub(crate) mod relocation;
pub(crate) mod rig;
mod space;

use ozone_om::tables;
use ozone_om::workers::compaction::fragments;
use ozone_om_schema::FileId;
use ozone_proto::namespace::extent::Source;
use ozone_proto::namespace::{CompactRequest, Extent, InodeRow, Secret, SettleCompactionRequest};
use ozone_proto::om::om_request::Body;
use ozone_proto::om::{KeyArgs, PutKeyRequest, Status};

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
