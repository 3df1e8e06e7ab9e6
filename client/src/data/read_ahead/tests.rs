//! Counts the bytes that patterns of reads fetch.

use parking_lot::Mutex;

use super::*;

const MIB: u64 = 1 << 20;
const BUDGET_KIB: usize = 256 << 10;

fn read_ahead() -> ReadAhead {
    ReadAhead::new(8 << 20, Arc::new(Semaphore::new(BUDGET_KIB)))
}

/// Returns the ranges that a read prefetches, and the bytes that it fetches itself.
fn plan(read_ahead: &mut ReadAhead, read: Range<u64>, size: u64) -> (Vec<Range<u64>>, u64) {
    let started = Mutex::new(Vec::new());
    let parts = read_ahead.plan(read, size, |range| {
        started.lock().push(range);
        futures::future::pending().boxed().shared()
    });
    let direct = parts.iter().map(|part| match part {
        Part::Direct(range) => range.end - range.start,
        Part::Prefetched { .. } => 0,
    });
    (started.into_inner(), direct.sum())
}

fn fetches(read_ahead: &mut ReadAhead, read: Range<u64>) -> Vec<Range<u64>> {
    plan(read_ahead, read, 1 << 40).0
}

/// Reads the MiB with the given numbers from a file of `size` MiB. Returns the MiB fetched in all, and directly.
fn count(
    read_ahead: &mut ReadAhead,
    size: u64,
    reads: impl IntoIterator<Item = u64>,
) -> (u64, u64) {
    let (mut ahead, mut direct) = (0, 0);
    for n in reads {
        let (ranges, bytes) = plan(read_ahead, n * MIB..(n + 1) * MIB, size * MIB);
        ahead += ranges.iter().map(|it| it.end - it.start).sum::<u64>();
        direct += bytes;
    }
    ((ahead + direct).div_ceil(MIB), direct.div_ceil(MIB))
}

fn held(read_ahead: &ReadAhead) -> u64 {
    read_ahead
        .segments
        .iter()
        .map(|(start, it)| it.end - start)
        .sum()
}

#[tokio::test]
async fn a_dropped_prefetch_is_cancelled() {
    let (mut datanode, reply) = tokio::sync::oneshot::channel();
    drop(spawn(async { reply.await.unwrap() }));
    datanode.closed().await;
}

#[test]
fn a_stream_prefetches_no_more_than_it_has_delivered_or_its_limit() {
    let mut read_ahead = read_ahead();
    for n in 0..500 {
        assert_eq!(count(&mut read_ahead, 1000, [n]).1, u64::from(n == 0));
        assert!(held(&read_ahead) <= (n + 1).min(64) * MIB);
    }
}

#[test]
fn an_announced_range_is_prefetched_at_once_and_nothing_beyond() {
    let mut read_ahead = read_ahead();
    read_ahead.announce(24 * MIB);
    assert_eq!(count(&mut read_ahead, 128, [16]), (8, 1));
    assert_eq!(count(&mut read_ahead, 128, 17..24), (0, 0));
    assert_eq!(held(&read_ahead), 0);
}

#[test]
fn reordered_and_long_reads_fetch_each_byte_once() {
    let starts = [
        [3, 0, 1, 2, 4, 5, 6, 7],
        [7, 1, 2, 3, 0, 4, 5, 6],
        [1, 2, 3, 4, 5, 6, 7, 0],
        [0, 1, 2, 3, 7, 6, 5, 4],
    ];
    for start in starts {
        for swap in 0..4 {
            let reads = start.into_iter().chain((8..64).map(|n| n ^ swap));
            let (all, direct) = count(&mut read_ahead(), 64, reads);
            assert!(
                all == 64 && direct <= 12,
                "{start:?} {swap}: {all} {direct}"
            );
        }
    }
    let mut read_ahead = read_ahead();
    let long = (0..16).map(|n| plan(&mut read_ahead, 4 * n * MIB..4 * (n + 1) * MIB, 64 * MIB));
    assert_eq!(
        long.map(|(ahead, direct)| ahead.len() as u64 + direct / MIB)
            .sum::<u64>(),
        64
    );
}

#[test]
fn four_readers_of_one_file_fetch_each_byte_once() {
    let reads = (0..64).flat_map(|n| [n, 64 + n, 128 + n, 192 + n]);
    assert_eq!(count(&mut read_ahead(), 256, reads), (256, 1 + 3 * 7));
}

#[test]
fn scattered_pieces_and_backward_reads_prefetch_nothing() {
    // The kernel adds 2 MiB to each piece of 4.
    let pieces = [90, 20, 200, 50, 30].into_iter().flat_map(|at| at..at + 6);
    assert_eq!(count(&mut read_ahead(), 256, pieces), (30, 30));
    assert_eq!(count(&mut read_ahead(), 256, (10..50).rev()), (40, 40));
}

#[test]
fn random_reads_do_not_disturb_a_stream() {
    let mut read_ahead = read_ahead();
    for n in 0..20 {
        assert_eq!(count(&mut read_ahead, 20, [n]).1, u64::from(n == 0));
        for at in (1..100).map(|it| (100 * it + n) * MIB) {
            assert!(fetches(&mut read_ahead, at..at + 4096).is_empty());
        }
    }
}

#[test]
fn an_abandoned_cursor_loses_its_segments() {
    let mut read_ahead = read_ahead();
    count(&mut read_ahead, 400, (0..10).chain(100..400));
    assert_eq!(held(&read_ahead), 0);
}

#[test]
fn a_second_pass_prefetches_like_the_first() {
    for size in [3, 40] {
        let mut read_ahead = read_ahead();
        for _ in 0..3 {
            assert_eq!(count(&mut read_ahead, size, 0..size), (size, 1));
        }
    }
}

#[test]
fn a_stream_prefetches_again_after_an_invalidation() {
    let mut read_ahead = read_ahead();
    count(&mut read_ahead, 20, 0..10);
    read_ahead.clear();
    assert_eq!(count(&mut read_ahead, 20, 10..20), (10, 1));
}

#[test]
fn a_thousand_streams_stay_within_the_budget_and_return_it() {
    let budget = Arc::new(Semaphore::new(BUDGET_KIB));
    let mut streams = Vec::from_iter((0..1000).map(|_| ReadAhead::new(16 << 20, budget.clone())));
    streams.iter_mut().for_each(|it| it.announce(u64::MAX));
    for n in 0..40 {
        for stream in &mut streams {
            count(stream, 1000, [n]);
        }
        assert!(streams.iter().map(held).sum::<u64>() <= BUDGET_KIB as u64 * 1024);
    }
    // The budget has room for only 16 whole windows.
    let sharing = streams.iter().filter(|it| held(it) > 0).count();
    assert!(sharing > 2 * 16, "{sharing}");
    drop(streams);
    assert_eq!(budget.available_permits(), BUDGET_KIB);
}

#[test]
fn a_stream_of_odd_reads_fetches_aligned_segments() {
    let mut read_ahead = read_ahead();
    let all = Vec::from_iter(
        (0..200).flat_map(|n| fetches(&mut read_ahead, n * 100_001..(n + 1) * 100_001)),
    );
    assert!(all.is_sorted_by(|a, b| a.end == b.start), "{all:?}");
    assert!(
        all[10..].iter().all(|it| it.end % SEGMENT_BYTES == 0),
        "{all:?}"
    );
}

#[test]
fn random_reads_do_not_prefetch() {
    let mut read_ahead = read_ahead();
    for at in [5 << 20, 4 << 20, 500 << 20, 90 << 20, 0, 700 << 20] {
        assert!(fetches(&mut read_ahead, at..at + 4096).is_empty(), "{at}");
    }
}

#[test]
fn reads_proceed_without_prefetch_budget() {
    let mut read_ahead = ReadAhead::new(8 << 20, Arc::new(Semaphore::new(0)));
    assert!(fetches(&mut read_ahead, 0..1 << 20).is_empty());
    let parts = read_ahead.parts(1 << 20..2 << 20);
    assert!(matches!(parts[..], [Part::Direct(_)]), "{parts:?}");
}

#[test]
fn slice_fails_if_the_data_is_too_short() {
    let data = [Bytes::from_static(b"abc"), Bytes::from_static(b"def")];
    assert_eq!(slice(&data, 10, &(12..15)).unwrap().concat(), b"cde");
    assert!(slice(&data, 10, &(12..17)).is_none());
}

#[test]
fn a_short_budget_takes_segments_from_idle_readers_but_not_from_waiting_ones() {
    let budget = Budget::new(20 << 10);
    let [idle, waiting, active] = [(); 3].map(|()| budget.open(8 << 20));
    let now = std::cell::Cell::new(Instant::now());
    let read = |file: &Arc<Mutex<ReadAhead>>, n: u64| {
        file.lock().announce(u64::MAX);
        let start = |_: Range<u64>| -> Fetch { futures::future::pending().boxed().shared() };
        budget
            .plan(file, now.get(), n * MIB..(n + 1) * MIB, 1 << 40, start)
            .1
    };
    let held_mib = || [&idle, &waiting, &active].map(|it| held(&it.lock()) / MIB);
    read(&idle, 0);
    let _guard = read(&waiting, 0);
    read(&active, 0);
    assert_eq!(held_mib(), [8, 6, 3]);
    now.set(Instant::now() + cursors::IDLE_TIME);
    read(&active, 1);
    read(&active, 2);
    assert_eq!(held_mib(), [0, 6, 7]);
    read(&idle, 1);
    assert_eq!(held_mib(), [0, 6, 7]);
}
