//! Snapshots follow the moves of their data, and the old blocks are freed.

use std::collections::BTreeMap;

use bytes::Bytes;
use ozone_common::rng::{Rng, SeededRng};
use ozone_kv::Keys;
use ozone_model::{Redundancy, Scheme};
use ozone_om::state::compaction::{plan, survey};
use ozone_om::state::content::extents;
use ozone_om::tables;
use ozone_om_schema::GarbageKey;
use ozone_proto::encryption::{Framing, Suite, WrappingKey};
use ozone_proto::namespace::extent::Source;
use ozone_proto::namespace::{
    BlockSource, ByteRange, CommitRequest, CopyRangeRequest, Extent, Inode, ReleaseBlocksRequest,
    Secret, SettleCompactionRequest, SourcePage,
};
use ozone_proto::om::Status;
use ozone_proto::om::om_request::Body;

use super::rig::{CELL, Cells, Rig};
use crate::old_rows::{clear, edit_row};
use crate::support::unlink;

pub(crate) const STRIPED: Redundancy = Redundancy::ErasureCoded(Scheme::RS_3_2);

pub(crate) fn convert(rig: &mut Rig, redundancy: Redundancy) {
    assert_eq!(rig.set_redundancy(redundancy), Status::Ok);
    rig.compact();
}

/// Returns a rig whose file `a` has 16 cells in a block of 32, with three copies.
fn with_sparse_file() -> (Rig, Inode, Cells) {
    let mut rig = Rig::new();
    convert(&mut rig, Redundancy::THREE);
    let file = rig.create("a");
    rig.write(&file, 0..32);
    rig.punch(&file, (0..32).step_by(2));
    let content = rig.content("a");
    (rig, file, content)
}

/// Returns the command that the leader prepares for a copy of a file in a snapshot.
pub(crate) fn copy_from(rig: &Rig, snapshot: u64, name: &str, target: &Inode) -> Body {
    let (row, extents) = rig.file_in(snapshot, name);
    let mut source = target.r#ref.clone().unwrap();
    source.dir.as_mut().unwrap().snapshot = snapshot;
    (source.name, source.object_id) = (name.to_owned().into(), row.object_id);
    let page = SourcePage {
        bucket_id: rig.root.bucket_id,
        snapshot,
        end: row.size,
        inode: Some(row),
        extents,
    };
    Body::CopyRange(CopyRangeRequest {
        source: Some(source),
        target: target.r#ref.clone(),
        length: u64::MAX,
        page: Some(Box::new(page)),
        ..Default::default()
    })
}

#[test]
fn a_snapshot_between_the_plan_and_its_command_follows_the_move() {
    let (mut rig, file, content) = with_sparse_file();
    let commands = rig.prepare();
    let snapshot = rig.snapshot();
    rig.punch(&file, 0..8);
    rig.finish(commands);
    rig.compact();
    assert_eq!(rig.content_in(snapshot, "a"), content);
    assert_eq!((rig.stored(), rig.totals().rewritten), (16, 16 * CELL));
}

#[test]
fn data_that_only_a_snapshot_has_is_converted_and_keeps_one_row() {
    let (mut rig, _, content) = with_sparse_file();
    let snapshot = rig.snapshot();
    rig.ok(unlink(rig.root, "a", false, None));
    rig.compact();
    for redundancy in [STRIPED, Redundancy::THREE, STRIPED] {
        convert(&mut rig, redundancy);
        assert!(rig.is_all_stored_as(redundancy));
        assert_eq!(
            (&rig.content_in(snapshot, "a"), rig.stored()),
            (&content, 16)
        );
        assert_eq!(rig.om.keys(tables::RELOCATION).len(), 1);
        assert_eq!(rig.om.keys(tables::PINNED_BLOCK).len(), 1);
    }
}

#[test]
fn a_file_in_a_partial_stripe_is_defragmented_under_its_snapshot() {
    let mut rig = Rig::new();
    convert(&mut rig, STRIPED);
    let file = rig.create("a");
    rig.write(&file, 0..24);
    rig.compact();
    let (snapshot, content) = (rig.snapshot(), rig.content("a"));
    rig.write(&file, (0..24).step_by(2));
    rig.compact();
    assert_eq!((rig.map("a").len(), rig.stored()), (1, 36));
    assert_eq!(rig.content_in(snapshot, "a"), content);
}

#[test]
fn a_snapshot_does_not_follow_to_a_single_copy() {
    let (mut rig, file, content) = with_sparse_file();
    let snapshot = rig.snapshot();
    convert(&mut rig, Redundancy::ONE);
    assert!(rig.is_stored_as("a", Redundancy::ONE));
    rig.punch(&file, 0..32);
    rig.compact();
    assert!(rig.is_all_stored_as(Redundancy::THREE));
    assert_eq!(rig.content_in(snapshot, "a"), content);
}

#[test]
fn a_snapshot_does_not_follow_from_an_unknown_redundancy_to_a_single_copy() {
    let mut rig = Rig::new();
    rig.om.default_replication = Some(Redundancy::THREE.into());
    let file = rig.create("a");
    rig.records_redundancy = false;
    rig.write(&file, 0..4);
    rig.records_redundancy = true;
    let (snapshot, map) = (rig.snapshot(), rig.map("a"));
    convert(&mut rig, Redundancy::ONE);
    assert!(rig.is_stored_as("a", Redundancy::ONE));
    assert_eq!(rig.file_in(snapshot, "a").1, map);
}

#[test]
fn the_blocks_that_a_snapshot_of_layout_16_pins_get_another_survey() {
    let (mut rig, _, content) = with_sparse_file();
    let snapshot = rig.snapshot();
    rig.ok(unlink(rig.root, "a", false, None));
    rig.compact();
    assert_eq!(rig.set_redundancy(STRIPED), Status::Ok);
    // That layout has converted only the live files.
    for _ in 0..10 {
        clear(&rig.om, tables::RESURVEY);
        let commands = rig.prepare();
        rig.finish(commands);
    }
    assert!(rig.prepare().is_empty() && rig.is_all_stored_as(Redundancy::THREE));
    edit_row(&rig.om, tables::GARBAGE, &GarbageKey, |row| {
        row.resurveyed = false
    });
    rig.compact();
    assert!(rig.is_all_stored_as(STRIPED));
    assert_eq!(rig.content_in(snapshot, "a"), content);
}

#[test]
fn a_page_from_before_a_move_is_refused_and_a_later_one_shares_the_new_block() {
    let (mut rig, _, content) = with_sparse_file();
    let (snapshot, copy) = (rig.snapshot(), rig.create("b"));
    let early = copy_from(&rig, snapshot, "a", &copy);
    rig.compact();
    assert_eq!(rig.om.call(early).status(), Status::NotSupportedOperation);
    rig.ok(copy_from(&rig, snapshot, "a", &copy));
    rig.compact();
    assert_eq!((rig.content("b"), rig.stored()), (content, 16));
}

/// A rig whose datanodes hold real ciphertext.
struct Encrypted {
    rig: Rig,
    key: WrappingKey,
    rng: SeededRng,
    blocks: BTreeMap<u64, Vec<u8>>,
}

fn decrypt(secret: Secret, offset: u64, length: u64, block: &[u8]) -> Bytes {
    let stored = Framing::of(Some(&secret)).stored(offset, length);
    let stored = &block[stored.start as usize..stored.end as usize];
    secret.decrypt(offset, length, stored.into()).unwrap()
}

impl Encrypted {
    fn open(&mut self, bytes: Vec<u8>) -> BlockSource {
        let local = self.rig.block(0);
        self.blocks.insert(local, bytes);
        BlockSource {
            container: 1,
            local,
            ..Default::default()
        }
    }

    fn seal(&mut self, mut block: BlockSource) {
        block.offset = self.blocks[&block.local].len() as u64;
        let (session, blocks) = (self.rig.session, vec![block]);
        self.rig.ok(Body::ReleaseBlocks(ReleaseBlocksRequest {
            session,
            blocks,
        }));
    }

    fn read(&self, extent: &Extent) -> Bytes {
        let Some(Source::Block(source)) = extent.source else {
            panic!("inline")
        };
        let secret = self.key.reveal(source.secret.unwrap()).unwrap();
        decrypt(
            secret,
            source.offset,
            extent.length,
            &self.blocks[&source.local],
        )
    }

    fn survey(&self) -> Vec<survey::Verdict> {
        let (state, store) = (&self.rig.om.state, self.rig.om.state.store().unwrap());
        let blocks = tables::BLOCK.scan_keys(&store, &Keys::all(), 10).unwrap();
        let blocks = Vec::from_iter(blocks.iter().map(|it| (it.block, None)));
        survey::survey(&*store, &state.checkpoints, &blocks, true).unwrap()
    }

    /// Rewrites the only block, and deletes it.
    fn rewrite(&mut self, has_key: bool) {
        let keys = plan::Keys {
            available: BTreeMap::from_iter(has_key.then_some((self.key.id(), self.key))),
        };
        let mut new = plan::lay_out(self.survey().remove(0).pieces, None, &keys).remove(0);
        let (old, mut bytes) = (self.blocks.pop_first().unwrap().1, Vec::new());
        for (_, range) in new.sources.iter().filter_map(extents::in_block) {
            bytes.extend_from_slice(&old[range.start as usize..range.end as usize]);
        }
        if has_key {
            let gathered = std::mem::take(&mut bytes);
            for stream in new.draw_secrets(&self.rng).chunk_by(|a, b| a.new == b.new) {
                let parts = Vec::from_iter(
                    stream
                        .iter()
                        .map(|it| decrypt(it.old, it.offset, it.length, &gathered)),
                );
                stream[0]
                    .new
                    .encrypt(parts.iter().map(|it| &it[..]), &mut bytes);
            }
        }
        let block = self.open(bytes);
        for command in new.commands(self.rig.session, block, 0) {
            self.rig.ok(Body::RewriteExtents(command));
        }
        self.seal(block);
        let blocks = self.survey().into_iter().map(|it| it.survey).collect();
        self.rig.ok(Body::SettleCompaction(SettleCompactionRequest {
            blocks,
            ..Default::default()
        }));
        assert_eq!(self.rig.om.keys(tables::BLOCK).len(), 1);
    }
}

#[test]
fn snapshots_decrypt_after_moves_with_and_without_their_key() {
    const PART: u64 = 50_000;
    let mut it = Encrypted {
        rig: Rig::new(),
        key: WrappingKey::new(7, [3; 32]),
        rng: SeededRng::new(1),
        blocks: BTreeMap::new(),
    };
    let (content, mut bytes) = (
        Vec::from_iter((0..4 * PART).map(|at| (at % 251) as u8)),
        Vec::new(),
    );
    let secret = Secret::generate(|| it.rng.u64()).for_run(Suite::Authenticated, 0, 0, 4 * PART);
    secret.encrypt([&content[..]], &mut bytes);
    let (file, block) = (it.rig.create("a"), it.open(bytes));
    let secret = Some(it.key.wrap(secret, Suite::Authenticated));
    let whole = Extent {
        file_offset: 0,
        length: 4 * PART,
        source: Some(Source::Block(BlockSource { secret, ..block })),
    };
    assert_eq!(
        it.rig
            .om
            .commit(&file, it.rig.session, vec![whole])
            .status(),
        Status::Ok
    );
    it.seal(block);
    // Each snapshot has a shorter end of each part, so the deletion of the oldest leaves a sparse block.
    let snapshots = [33_000, 22_000, 12_000, 2_000].map(|kept| {
        let holes = (0..4)
            .map(|n| ByteRange {
                offset: n * PART,
                length: PART - kept,
            })
            .collect();
        it.rig.ok(Body::Commit(CommitRequest {
            r#ref: file.r#ref.clone(),
            holes,
            ..Default::default()
        }));
        (it.rig.snapshot(), 4 * kept)
    });
    for (round, has_key) in [false, true, false, true].into_iter().enumerate() {
        it.rewrite(has_key);
        for &(index, length) in &snapshots[round..] {
            let (_, map) = it.rig.file_in(index, "a");
            assert_eq!(map.iter().map(|it| it.length).sum::<u64>(), length);
            for extent in &map {
                assert!(
                    it.read(extent)
                        == content[extent.file_offset as usize..extents::end(extent) as usize]
                );
            }
        }
        let store = it.rig.om.state.store().unwrap();
        let rows = tables::RELOCATION.scan(&store, &Keys::all(), 10).unwrap();
        for relocation in rows.iter().flat_map(|(_, row)| &row.relocations) {
            let holds_key = |source: Option<BlockSource>| source.unwrap().secret.unwrap().key0 != 0;
            assert_eq!(
                [relocation.origin, relocation.target].map(holds_key),
                [false, round > 0]
            );
        }
        it.rig.delete_snapshot(snapshots[round].0);
    }
}
