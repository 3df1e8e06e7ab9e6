//! Group commit and fsync concurrency.

use std::time::Duration;

use ozone_disk::FaultyDisk;

use super::*;

/// Expires only if the test fails.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Returns logs that share a disk and its fsync threads. Each already has its first segment.
async fn logs<const N: usize>(disk: &Arc<FaultyDisk>) -> (Vec<Fixture>, [LogStore; N]) {
    let flushers = Flushers::default();
    let fixtures: Vec<_> = (0..N).map(|_| Fixture::new(disk.clone())).collect();
    let mut logs: [LogStore; N] =
        std::array::from_fn(|n| fixtures[n].open_with(&flushers).unwrap());
    for log in &mut logs {
        append(log, vec![entry(1, 0, 10)]).await.unwrap();
    }
    (fixtures, logs)
}

#[tokio::test]
async fn logs_on_one_disk_are_fsynced_at_the_same_time() {
    let disk = FaultyDisk::new(Arc::new(RealDisk));
    let (_fixtures, mut logs) = logs::<5>(&disk).await;
    disk.hold_syncs();
    let mut ack = Vec::new();
    for log in &mut logs {
        ack.push(submit(log, vec![entry(1, 1, 10)]).await.unwrap());
    }
    assert!(
        disk.wait_for_held_syncs(5, TIMEOUT),
        "an fsync waits for another"
    );
    disk.release_syncs();
    for ack in ack {
        ack.await.unwrap().unwrap();
    }
}

#[tokio::test]
async fn entries_submitted_during_an_fsync_share_the_next_fsync() {
    let disk = FaultyDisk::new(Arc::new(RealDisk));
    let (_fixtures, [mut log]) = logs::<1>(&disk).await;
    let before = disk.syncs();
    disk.hold_syncs();
    let mut ack = vec![submit(&mut log, vec![entry(1, 1, 10)]).await.unwrap()];
    assert!(disk.wait_for_held_syncs(1, TIMEOUT), "no fsync");
    for index in 2..50 {
        ack.push(submit(&mut log, vec![entry(1, index, 10)]).await.unwrap());
    }
    disk.release_syncs();
    for ack in ack {
        ack.await.unwrap().unwrap();
    }
    assert_eq!(disk.syncs() - before, 2);
}

#[tokio::test]
async fn more_logs_than_threads_are_all_served_in_order() {
    let disk = FaultyDisk::new(Arc::new(RealDisk));
    let (_fixtures, mut logs) = logs::<20>(&disk).await;
    let mut ack = Vec::new();
    for index in 1..30 {
        for log in &mut logs {
            ack.push(submit(log, vec![entry(1, index, 100)]).await.unwrap());
        }
    }
    for ack in ack {
        ack.await.unwrap().unwrap();
    }
    let expected: Vec<_> = (0..30)
        .map(|index| entry(1, index, if index == 0 { 10 } else { 100 }))
        .collect();
    for log in &mut logs {
        assert_eq!(read_all(log).await, expected);
    }
}
