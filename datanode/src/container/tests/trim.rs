//! Trims of blocks. The checksum window of these tests is 1,024 bytes.

use std::os::unix::fs::MetadataExt;

use ozone_disk::{FaultyDisk, PowerCut};

use super::*;

const LEN: u64 = 1 << 20;
/// The second chunk starts here, so its windows are not aligned in the block.
const SPLIT: u64 = 500_000;
const RANGES: [std::ops::Range<u64>; 3] = [10..1_500, 2_000..600_000, 700_000..u64::MAX];
const DEAD: [std::ops::Range<u64>; 2] = [2_048..599_328, 700_704..LEN];
const LIVE: [std::ops::Range<u64>; 2] = [0..2_048, 599_328..700_704];
const LIVE_BYTES: u64 = 2_048 + 101_376;

fn with_block(fixture: &Fixture) -> Vec<u8> {
    let (container, bytes) = (fixture.container(), data(LEN as usize, 1));
    put(&container, 7, 1, 0, &bytes[..SPLIT as usize]);
    put(&container, 7, 2, SPLIT, &bytes[SPLIT as usize..]);
    container
        .check_data(7, &ExpectedData::default(), true)
        .unwrap();
    container.finish_block(7);
    bytes
}

fn assert_intact(container: &Container, bytes: &[u8]) {
    let live = LIVE
        .map(|it| &bytes[it.start as usize..it.end as usize])
        .concat();
    assert!(container.read_ranges(7, 0, &LIVE).unwrap() == live);
    for chunk in container.chunks(7).unwrap() {
        assert!(container.check_chunk(7, &chunk).unwrap());
    }
    assert_eq!(container.block_state(7).unwrap().fault, None);
}

#[test]
fn a_trim_frees_whole_windows_and_their_reads_fail() {
    for is_closed in [false, true] {
        let mut fixture = Fixture::real();
        let bytes = with_block(&fixture);
        if is_closed {
            fixture.container().close(State::Closed).unwrap();
        }
        assert_eq!(
            fixture.container().trim_block(1, 7, &RANGES).unwrap(),
            LEN - LIVE_BYTES
        );
        fixture.restart();
        let container = fixture.container();
        assert_eq!(container.trim_block(1, 7, &RANGES).unwrap(), 0);
        assert_eq!(container.dead_ranges(7, 0..LEN).unwrap(), DEAD);
        assert_intact(&container, &bytes);
        for offset in [2_047, SPLIT, 599_327, LEN - 2] {
            assert_eq!(
                read(&container, 7, (offset, Some(2))).unwrap_err().code,
                Code::RangeTrimmed
            );
            assert_eq!(
                container
                    .read_ranges(7, 0, &[0..1, offset..offset + 2])
                    .unwrap_err()
                    .code,
                Code::RangeTrimmed
            );
        }
        assert!(block_file(&fixture, 7).metadata().unwrap().blocks() * 512 < LEN / 4);
        assert_eq!(container.report().used_bytes, LIVE_BYTES);
        assert_eq!(container.delete_blocks(2, &[7]).unwrap(), LIVE_BYTES);
        assert_eq!(container.trim_block(3, 7, &RANGES).unwrap(), 0);
        assert_eq!(
            (container.counters().bytes, container.counters().trimmed),
            (0, 0)
        );
    }
}

#[test]
fn a_read_or_scan_that_a_trim_overtakes_finds_no_damage() {
    let fixture = Fixture::real();
    with_block(&fixture);
    let container = fixture.container();
    let row = container.readable_block(7, 0).unwrap();
    let plan = container
        .plan_read(7, row, (8_192, Some(10)), 4096)
        .unwrap();
    container.trim_block(1, 7, &RANGES).unwrap();
    assert_eq!(
        plan.read(&container, 0).unwrap_err().code,
        Code::RangeTrimmed
    );
    assert!(container.check_chunk(7, plan.chunk(0).unwrap()).unwrap());
}

#[test]
fn a_trim_that_a_power_cut_interrupts_is_completed_by_its_repetition() {
    for changes in 0..3 {
        let faulty = FaultyDisk::with_power_cuts(Arc::new(RealDisk));
        let mut fixture = Fixture::new(faulty.clone());
        let bytes = with_block(&fixture);
        faulty.power_off_after(changes);
        fixture.container().trim_block(1, 7, &RANGES).unwrap_err();
        fixture.crash(|| faulty.crash(PowerCut::Random(changes)).unwrap());
        assert_intact(&fixture.container(), &bytes);
        fixture.container().trim_block(1, 7, &RANGES).unwrap();
        let file = std::fs::read(block_file(&fixture, 7)).unwrap();
        assert!(DEAD.into_iter().flatten().all(|at| file[at as usize] == 0));
    }
}

#[test]
fn a_container_with_too_many_tombstones_asks_to_be_closed() {
    let fixture = Fixture::real();
    let container = fixture.container();
    container.counters.lock().tombstones = MAX_TOMBSTONES - 2;
    for (local, is_full) in [(1, false), (1, false), (2, true)] {
        container.delete_blocks(1, &[local]).unwrap();
        assert_eq!(container.is_full(), is_full);
    }
}
