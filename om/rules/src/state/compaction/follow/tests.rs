use ozone_common::rng::SeededRng;
use ozone_model::{Redundancy, Scheme};
use ozone_proto::encryption::{Suite, WrappingKey};
use ozone_proto::fsck::BlockState;
use ozone_proto::ids::{BucketId, ObjectId};

use super::*;
use crate::state::compaction::plan::{Keys, lay_out};
use crate::state::content::move_log::records_of;

const LENGTH: u64 = 100_000;

fn file() -> FileId {
    FileId::new(BucketId(1), ObjectId(2))
}

fn start_of(local: u64) -> BlockSource {
    BlockSource {
        container: 1,
        local,
        ..Default::default()
    }
}

fn original(secret: Option<Secret>) -> Extent {
    let source = BlockSource {
        offset: 500,
        secret,
        ..start_of(1)
    };
    Extent {
        file_offset: 0,
        length: LENGTH,
        source: Some(Source::Block(source)),
    }
}

fn redirect(map: &mut Vec<Extent>, target: &BlockSource, ranges: &[MovedRange]) {
    for range in ranges {
        for extent in extents::slice(map, range.file_offset, range.file_offset + range.length) {
            extents::overlay(map, file_map::moved(&extent, range, target).unwrap());
        }
    }
}

/// Moves the bytes of `map` from the offset `from` on to the block `local`, as compaction does.
fn rewrite(moves: &mut Moves, map: &mut Vec<Extent>, from: u64, local: u64, keys: &Keys) {
    let moving = extents::slice(map, from, LENGTH);
    let pieces = moving
        .iter()
        .filter_map(|it| Piece::new(file(), it, &BlockRefRow::default()));
    let mut block = lay_out(pieces.collect(), None, keys).remove(0);
    block.draw_secrets(&SeededRng::new(local));
    for command in block.commands(0, start_of(local), 0) {
        redirect(map, &start_of(local), &command.ranges);
        for record in records_of(&command, local, false) {
            moves.add(record);
        }
    }
}

/// Returns the map after a restore. `replicas`: each stored replica of a block, with the bounds of its trims.
fn restored(moves: &Moves, original: &Extent, replicas: &[(u64, Vec<u64>)]) -> Vec<Extent> {
    let (mut holdings, mut map) = (BTreeMap::new(), vec![original.clone()]);
    for (local, dead) in replicas {
        let state = BlockState {
            intact: 2 * LENGTH,
            dead: dead.clone(),
            ..Default::default()
        };
        holdings
            .entry(BlockId::new(1, *local))
            .or_insert_with(|| Holdings::new(Redundancy::THREE))
            .add(0, &state);
    }
    for command in moves
        .trace(vec![(file(), original.clone())], 0)
        .commands(&holdings)
    {
        redirect(&mut map, &command.target.unwrap(), &command.ranges);
    }
    map
}

#[test]
fn a_chain_leads_to_the_map_of_the_lost_history_with_any_encryption() {
    let key = WrappingKey::new(1 << 63, [7; 32]);
    let with_key = Keys {
        available: BTreeMap::from([(key.id(), key)]),
    };
    let secret = |suite| key.wrap(Secret::generate(|| 9).for_run(suite, 0, 500, LENGTH), suite);
    for secret in [
        None,
        Some(secret(Suite::Legacy)),
        Some(secret(Suite::Authenticated)),
    ] {
        for keys in [&with_key, &Keys::default()] {
            let (mut moves, mut map) = (Moves::default(), vec![original(secret)]);
            rewrite(&mut moves, &mut map, 0, 2, keys);
            rewrite(&mut moves, &mut map, 0, 3, &Keys::default());
            rewrite(&mut moves, &mut map, 30_001, 4, keys);
            let replicas = [(3, vec![49_152, 98_304]), (4, Vec::new())];
            assert_eq!(restored(&moves, &original(secret), &replicas), map);
            let part = extents::clip(&original(secret), 5_000, 70_000).unwrap();
            assert_eq!(
                restored(&moves, &part, &replicas),
                extents::slice(&map, 5_000, 70_000)
            );
        }
    }
}

#[test]
fn each_byte_takes_the_newest_place_that_no_deletion_has_reached() {
    let mut moves = Moves::default();
    for local in [2, 3] {
        rewrite(
            &mut moves,
            &mut vec![original(None)],
            0,
            local,
            &Keys::default(),
        );
    }
    let places = |replicas: &[(u64, Vec<u64>)]| {
        let map = restored(&moves, &original(None), replicas);
        Vec::from_iter(map.iter().map(|it| (it.file_offset, source_of(it).local)))
    };
    assert_eq!(places(&[]), [(0, 1)]);
    assert_eq!(places(&[(1, vec![]), (2, vec![])]), [(0, 2)]);
    assert_eq!(places(&[(2, vec![]), (3, vec![])]), [(0, 3)]);
    assert_eq!(
        places(&[(2, vec![]), (3, vec![]), (3, vec![0, 16_384])]),
        [(0, 2), (16_384, 3)]
    );
    assert_eq!(places(&[(3, vec![0, 16_384])]), [(0, 1), (16_384, 3)]);
}

#[test]
fn a_stripe_needs_enough_different_units_that_have_not_trimmed_it() {
    const CELL: u64 = 1 << 20;
    let scheme = Scheme::new(3, 2, CELL as u32).unwrap();
    let mut holdings = Holdings::new(Redundancy::ErasureCoded(scheme));
    let state = BlockState {
        intact: CELL + 1,
        dead: vec![0, CELL],
        ..Default::default()
    };
    for unit in [1, 4, 4, 5] {
        assert!(holdings.safety(&(3 * CELL..3 * CELL + 1)).is_none());
        holdings.add(unit, &state);
    }
    assert!(holdings.safety(&(3 * CELL..3 * CELL + 1)).is_some());
    assert!(holdings.safety(&(3 * CELL - 1..3 * CELL)).is_none());
}
