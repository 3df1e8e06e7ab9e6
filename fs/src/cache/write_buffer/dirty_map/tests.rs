use ozone_common::rng::{OsRng, Rng, SeededRng};

use super::*;

fn bytes_of(map: &DirtyMap, size: usize) -> Vec<Option<u8>> {
    let mut seen = vec![None; size];
    for (start, data) in map.all() {
        for (i, byte) in data.iter().enumerate() {
            let slot = &mut seen[usize::try_from(start).unwrap() + i];
            assert!(slot.is_none(), "pieces overlap");
            *slot = Some(*byte);
        }
    }
    seen
}

fn flat(pieces: &[Piece], from: u64, to: u64) -> Vec<Option<u8>> {
    let mut seen = vec![None; usize::try_from(to - from).unwrap()];
    for (start, data) in pieces {
        assert!(*start >= from && end_of(*start, data) <= to && !data.is_empty());
        for (i, byte) in data.iter().enumerate() {
            seen[usize::try_from(start - from).unwrap() + i] = Some(*byte);
        }
    }
    seen
}

#[test]
fn behaves_as_a_plain_array_under_random_operations() {
    const SIZE: u64 = 4096;
    let seed = OsRng.u64();
    println!("seed {seed}");
    let rng = SeededRng::new(seed);
    let mut map = DirtyMap::default();
    let mut model: Vec<Option<u8>> = vec![None; SIZE as usize];
    for step in 0..20_000 {
        let from = rng.below(SIZE);
        let to = (from + 1 + rng.below(if rng.below(4) == 0 { 2000 } else { 40 })).min(SIZE);
        let span = usize::try_from(from).unwrap()..usize::try_from(to).unwrap();
        let held = model[span.clone()].iter().flatten().count();
        match rng.below(12) {
            0..=6 => {
                let data: Vec<u8> = span.clone().map(|_| rng.u64() as u8).collect();
                let replaced = match rng.below(2) {
                    0 => map.copy_in(from, &data),
                    _ => map.insert_shared(from, Bytes::from(data.clone())),
                };
                assert_eq!(replaced, held, "step {step}, seed {seed}");
                model[span]
                    .iter_mut()
                    .zip(data)
                    .for_each(|(m, d)| *m = Some(d));
            }
            7 => {
                assert_eq!(map.remove_range(from, to), held, "step {step}, seed {seed}");
                model[span].fill(None);
            }
            8..=9 => {
                let seen = flat(&map.slices(from, to), from, to);
                assert_eq!(seen, model[span], "step {step}, seed {seed}");
            }
            10 => check_runs(
                &mut map,
                &mut model,
                64 + usize::try_from(rng.below(512)).unwrap(),
            ),
            _ => check_run_length(&map, &model, from),
        }
        let count = model.iter().flatten().count();
        assert_eq!(map.bytes(), count, "step {step}, seed {seed}");
        let end = model
            .iter()
            .rposition(Option::is_some)
            .map_or(0, |i| i as u64 + 1);
        assert_eq!(map.end(), end, "step {step}, seed {seed}");
    }
    assert_eq!(bytes_of(&map, SIZE as usize), model, "seed {seed}");
}

fn check_run_length(map: &DirtyMap, model: &[Option<u8>], from: u64) {
    let from = usize::try_from(from).unwrap();
    let after = model[from..].iter().take_while(|b| b.is_some()).count();
    let before = model[..from]
        .iter()
        .rev()
        .take_while(|b| b.is_some())
        .count();
    let expected = if after == 0 { 0 } else { before + after };
    assert_eq!(map.run_at(from as u64, usize::MAX), expected);
}

fn check_runs(map: &mut DirtyMap, model: &mut [Option<u8>], least: usize) {
    let mut taken = vec![None; model.len()];
    let whole = |length: usize| length - length % least;
    for (start, data) in map.take(0, |run| whole(run.length)) {
        for (i, byte) in data.iter().enumerate() {
            taken[usize::try_from(start).unwrap() + i] = Some(*byte);
        }
    }
    let mut expected = vec![None; model.len()];
    let mut start = 0;
    while start < model.len() {
        let length = model[start..].iter().take_while(|b| b.is_some()).count();
        let part = start..start + whole(length);
        expected[part.clone()].copy_from_slice(&model[part.clone()]);
        model[part].fill(None);
        start += length.max(1);
    }
    assert_eq!(taken, expected);
}

#[test]
fn small_appends_join_into_few_pieces() {
    let mut map = DirtyMap::default();
    for i in 0..100_000u64 {
        map.copy_in(i * 10, &[i as u8; 10]);
    }
    assert_eq!(map.bytes(), 1_000_000);
    assert!(map.all().len() <= 1_000_000 / MAX_COALESCED + 1);
    let middle = map.slices(500_005, 500_015);
    assert_eq!(flat(&middle, 500_005, 500_015)[5], Some(50_001u64 as u8));
}

#[test]
fn a_snapshot_is_untouched_by_later_writes() {
    let mut map = DirtyMap::default();
    map.copy_in(0, b"hello");
    let before = map.slices(0, 5);
    map.copy_in(5, b" world");
    map.copy_in(0, b"J");
    assert_eq!(before, vec![(0, Bytes::from_static(b"hello"))]);
    assert_eq!(flat(&map.slices(0, 11), 0, 11)[..6], b"Jello ".map(Some));
}

/// Writes `total` bytes in writes of `write` bytes, and takes multiples of `run` after each. Returns the taken pieces
/// and the map.
fn stream(total: usize, write: usize, run: usize) -> (Vec<Piece>, DirtyMap) {
    let (mut map, mut taken) = (DirtyMap::default(), Vec::new());
    for from in (0..total).step_by(write) {
        let data: Vec<u8> = (from..(from + write).min(total))
            .map(|n| (n % 251) as u8)
            .collect();
        map.copy_in(from as u64, &data);
        let block_offset = taken
            .iter()
            .map(|(_, data): &Piece| data.len() as u64)
            .sum();
        taken.extend(map.take(block_offset, |of| of.aligned_len(run)));
    }
    (taken, map)
}

#[test]
fn a_stream_forms_aligned_pieces_for_any_write_size() {
    for write in [10 << 10, 64 << 10, 100_000, (1 << 20) - 48, 1 << 20] {
        let (taken, map) = stream(20 << 20, write, LONG_PIECE);
        let count: usize = taken.iter().map(|(_, data)| data.len()).sum();
        assert_eq!((count, map.bytes()), (20 << 20, 0), "{write}");
        // Skips the beginning, where the stream was not detected yet.
        let later = taken
            .iter()
            .filter(|(start, _)| *start >= LONG_PIECE as u64);
        for (start, data) in later {
            assert!(
                data.as_ptr().addr().is_multiple_of(4096),
                "{write} at {start}"
            );
            assert_eq!(data.len(), LONG_PIECE, "{write} at {start}");
        }
        let right = |(start, data): &Piece| {
            let mut bytes = data.iter().zip(*start..);
            bytes.all(|(byte, n)| u64::from(*byte) == n % 251)
        };
        assert!(taken.iter().all(right), "{write}");
    }
}

#[test]
fn the_rest_of_a_run_is_extended_in_place() {
    let (taken, mut map) = stream(5 << 19, 5 << 18, 1 << 20);
    assert_eq!(taken.len(), 2);
    assert_eq!(map.bytes(), 1 << 19);
    map.copy_in(5 << 19, &[7; 1 << 19]);
    assert_eq!(map.all().len(), 1);
}

#[test]
fn a_misaligned_stream_realigns_in_its_block() {
    let mut map = DirtyMap::default();
    let data = vec![1; 1 << 20];
    map.copy_in(77, &data);
    assert_eq!(
        map.take(0, |run| run.aligned_len(4096)),
        [(77, data.clone().into())]
    );
    map.copy_in(77 + (1 << 20), &data);
    // The block now also holds 100 unrelated bytes.
    let taken = map.take((1 << 20) + 100, |run| {
        assert!(run.continues_stream);
        run.aligned_len(4096)
    });
    let length: usize = taken.iter().map(|(_, data)| data.len()).sum();
    assert_eq!((length + 100) % 4096, 0);
    assert_eq!(map.bytes(), (1 << 20) - length);
}
