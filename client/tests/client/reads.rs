//! A read returns exactly the written bytes, or an error.

use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use bytes::Bytes;
use ozone_client::ClientError;
use ozone_proto::hdds::datanode::Result as Code;
use ozone_proto::om::Type;

use crate::cluster::{Cluster, MIB, WAIT_TIMEOUT, assert_same, data};

#[tokio::test]
async fn a_corrupt_replica_is_skipped() {
    let cluster = Cluster::start(&[3]).await;
    let content = data(3 * MIB);
    cluster.store(&content).await;
    for (bad, other) in [(0, 1), (1, 2), (2, 0)] {
        cluster.nodes[bad].corrupt.store(true, SeqCst);
        cluster.nodes[other].corrupt.store(true, SeqCst);
        assert_same(&cluster.read_all().await, &content);
        cluster.nodes[bad].corrupt.store(false, SeqCst);
        cluster.nodes[other].corrupt.store(false, SeqCst);
    }
}

#[tokio::test]
async fn when_every_replica_is_corrupt_the_read_fails() {
    let cluster = Cluster::start(&[3]).await;
    cluster.store(&data(MIB)).await;
    for node in &cluster.nodes {
        node.corrupt.store(true, SeqCst);
    }
    let error = cluster.reader().read(0, 4096).await.unwrap_err();
    let ClientError::Lost { reason, .. } = &error else {
        panic!("{error}")
    };
    assert_eq!(reason.split("; ").count(), 3, "{reason}");
    assert_eq!(error.errno(), libc::EIO);
}

#[tokio::test]
async fn reads_succeed_until_all_replicas_are_dead() {
    let cluster = Cluster::with(&[3], short_deadline).await;
    let content = data(2 * MIB);
    cluster.store(&content).await;
    cluster.nodes[0].die();
    cluster.nodes[1].die();
    assert_same(&cluster.read_all().await, &content);
    cluster.nodes[2].die();
    let error = cluster.reader().read(0, 4096).await.unwrap_err();
    assert!(matches!(error, ClientError::Unavailable { .. }), "{error}");
    assert_eq!(error.errno(), libc::EIO);
}

#[tokio::test]
async fn reads_wait_for_replicas_that_replay_their_log() {
    let cluster = Cluster::start(&[3]).await;
    let content = data(MIB);
    cluster.store(&content).await;
    for node in &cluster.nodes {
        node.behind.store(5, SeqCst);
    }
    assert_same(&cluster.read_all().await, &content);
    // A corrupt replica does not shorten the wait for the lagging ones.
    cluster.nodes[0].corrupt.store(true, SeqCst);
    for node in &cluster.nodes[1..] {
        node.behind.store(5, SeqCst);
    }
    assert_same(&cluster.read_all().await, &content);
}

#[tokio::test]
async fn a_block_that_every_replica_has_lost_is_an_error_at_once() {
    let cluster = Cluster::with(&[3], |config| config.data_deadline = WAIT_TIMEOUT * 2).await;
    cluster.store(&data(MIB)).await;
    let reader = cluster.reader();
    for node in &cluster.nodes {
        node.delete_blocks();
    }
    let reading = tokio::time::timeout(WAIT_TIMEOUT, reader.read(0, 4096));
    let error = reading.await.unwrap().unwrap_err();
    assert!(matches!(error, ClientError::Lost { .. }), "{error}");
}

fn short_deadline(config: &mut ozone_client::ClientConfig) {
    config.data_deadline = Duration::from_millis(200);
}

#[tokio::test]
async fn a_block_is_not_lost_while_one_replica_is_unreachable() {
    let cluster = Cluster::with(&[3], short_deadline).await;
    cluster.store(&data(MIB)).await;
    cluster.nodes[0].corrupt.store(true, SeqCst);
    cluster.nodes[1].delete_blocks();
    cluster.nodes[2].die();
    let error = cluster.reader().read(0, 4096).await.unwrap_err();
    assert!(matches!(error, ClientError::Unavailable { .. }), "{error}");
}

#[tokio::test]
async fn the_deadline_ends_a_read_from_silent_replicas_before_their_timeouts() {
    let cluster = Cluster::with(&[3], |config| {
        short_deadline(config);
        config.blocks.read_timeout = WAIT_TIMEOUT * 2;
    })
    .await;
    cluster.store(&data(4 * MIB)).await;
    for node in &cluster.nodes {
        node.silent.store(true, SeqCst);
    }
    let reader = cluster.reader();
    // The second read waits for a prefetch.
    let reads = futures::future::join_all([0, MIB].map(|at| reader.read(at, MIB as usize)));
    for read in tokio::time::timeout(WAIT_TIMEOUT, reads).await.unwrap() {
        let error = read.unwrap_err();
        assert!(matches!(error, ClientError::Unavailable { .. }), "{error}");
    }
}

#[tokio::test]
async fn only_a_refusal_that_shows_damage_proves_a_loss() {
    let cluster = Cluster::with(&[1], short_deadline).await;
    cluster.store(&data(MIB)).await;
    for (code, is_lost) in [
        (Code::IoException, false),
        (Code::ContainerNotFound, false),
        (Code::ChecksumMismatch, true),
        (Code::UnableToFindChunk, true),
    ] {
        *cluster.nodes[0].read_error.lock() = Some(code);
        let error = cluster.reader().read(0, 4096).await.unwrap_err();
        assert_eq!(
            matches!(error, ClientError::Lost { .. }),
            is_lost,
            "{error}"
        );
    }
}

#[tokio::test]
async fn after_a_failure_every_page_of_the_map_has_fresh_locations() {
    // One more than a page holds.
    const EXTENTS: usize = 2049;
    let cluster = Cluster::with(&[1, 1], |config| config.inline_limit = 0).await;
    cluster.store(&Bytes::from_static(b"x")).await;
    {
        let mut file = cluster.om.file.lock();
        file.size = EXTENTS as u64;
        file.extents = vec![file.extents[0].clone(); EXTENTS];
        for (offset, extent) in (0..).zip(&mut file.extents) {
            extent.file_offset = offset;
        }
    }
    *cluster.om.stale_pipeline.lock() = Some(1);
    assert_same(&cluster.read_all().await, &[b'x'; EXTENTS]);
    assert!(cluster.nodes[1].reads.load(SeqCst) > 0);
}

#[tokio::test]
async fn concurrent_retries_share_map_refreshes() {
    const READS: u64 = 40;
    let cluster = Cluster::start(&[3]).await;
    let content = data(READS * 1000);
    cluster.store(&content).await;
    for node in &cluster.nodes {
        node.behind.store(READS as i64 * 5, SeqCst);
    }
    let reader = cluster.reader();
    let reads = (0..READS).map(|n| reader.read(n * 1000, 1000));
    let pieces = futures::future::try_join_all(reads).await.unwrap();
    assert_same(&pieces.concat(), &content);
    let maps = cluster.om.count(Type::GetExtents);
    assert!(maps < READS as usize, "{maps} maps for {READS} reads");
}

#[tokio::test]
async fn a_hedged_read_bypasses_a_stalled_replica() {
    let hedge = Duration::from_millis(20);
    let cluster = Cluster::with(&[3], |config| config.blocks.hedge_after = hedge).await;
    let content = data(MIB);
    cluster.store(&content).await;
    cluster.nodes[0].silent.store(true, SeqCst);
    cluster.nodes[1].silent.store(true, SeqCst);
    let reading = tokio::time::timeout(WAIT_TIMEOUT, cluster.read_all());
    assert_same(&reading.await.unwrap(), &content);
}

#[tokio::test]
async fn holes_read_as_zeros_and_reads_stop_at_eof() {
    let cluster = Cluster::start(&[1]).await;
    let mut writer = cluster.writer().await;
    writer
        .write(100, Bytes::from_static(b"small"))
        .await
        .unwrap();
    cluster.commit(writer.flush().await.unwrap()).await;
    let block = data(200_000);
    writer.write(MIB, block.clone()).await.unwrap();
    cluster.commit(writer.flush().await.unwrap()).await;
    let mut want = vec![0; MIB as usize + 200_000];
    want[100..105].copy_from_slice(b"small");
    want[MIB as usize..].copy_from_slice(&block);
    assert_same(&cluster.read_all().await, &want);
    let reader = cluster.reader();
    assert_same(&reader.read(98, 9).await.unwrap(), b"\0\0small\0\0");
    let end = reader.size();
    assert_same(
        &reader.read(end - 10, 100).await.unwrap(),
        &want[want.len() - 10..],
    );
    assert!(reader.read(end, 100).await.unwrap().is_empty());
}

#[tokio::test]
async fn a_block_that_moved_is_found_by_a_new_map() {
    let cluster = Cluster::start(&[1, 1]).await;
    let content = data(MIB);
    cluster.store(&content).await;
    let reader = cluster.reader();
    reader.read(0, 10).await.unwrap();
    let maps = cluster.om.count(Type::GetExtents);
    let blocks = std::mem::take(&mut *cluster.nodes[0].blocks.lock());
    *cluster.nodes[1].blocks.lock() = blocks;
    cluster.om.move_blocks_to(1);
    // The OM's cached locations are as stale as the reader's.
    *cluster.om.stale_pipeline.lock() = Some(0);
    let end = reader.read(MIB - 10, 10).await.unwrap();
    assert_same(&end, &content[content.len() - 10..]);
    assert_eq!(cluster.om.count(Type::GetExtents), maps + 1);
}

#[tokio::test]
async fn the_map_is_fetched_once_per_data_version() {
    let cluster = Cluster::start(&[1]).await;
    let content = data(2 * MIB);
    cluster.store(&content.slice(..MIB as usize)).await;
    let reader = cluster.reader();
    for at in [500_000, 10, 900_000] {
        assert_same(
            &reader.read(at, 10).await.unwrap(),
            &content[at as usize..][..10],
        );
    }
    assert_eq!(cluster.om.count(Type::GetExtents), 1);
    let mut writer = cluster.writer().await;
    writer
        .write(MIB, content.slice(MIB as usize..))
        .await
        .unwrap();
    cluster.commit(writer.flush().await.unwrap()).await;
    reader.set_inode(cluster.om.inode());
    assert_eq!(reader.size(), 2 * MIB);
    assert_same(
        &reader.read(MIB - 5, 10).await.unwrap(),
        &content[MIB as usize - 5..][..10],
    );
    assert_eq!(cluster.om.count(Type::GetExtents), 2);
}

#[tokio::test]
async fn sequential_and_random_reads_give_the_same_bytes() {
    let cluster = Cluster::with(&[3], |config| {
        config.blocks.max_block_size = 5 * MIB;
        // On a busy machine, hedged reads would count too.
        config.blocks.hedge_after = WAIT_TIMEOUT;
    })
    .await;
    let content = data(24 * MIB);
    cluster.store(&content).await;
    let reader = cluster.reader();
    let step = 128 << 10;
    let mut at = 0;
    while at < content.len() {
        let got = reader.read(at as u64, step).await.unwrap();
        assert_same(&got, &content[at..(at + step).min(content.len())]);
        at += step;
    }
    for at in [7_000_001, 3, 24_000_000, 5_242_870] {
        let got = reader.read(at as u64, 100_000).await.unwrap();
        assert_same(&got, &content[at..at + 100_000]);
    }
    let reads: u64 = cluster
        .nodes
        .iter()
        .map(|node| node.reads.load(SeqCst))
        .sum();
    assert!(reads < 60, "{reads} requests for 192 sequential reads");
}

#[tokio::test]
async fn concurrent_reads_return_their_own_ranges() {
    let cluster = Cluster::start(&[3]).await;
    let content = data(8 * MIB);
    cluster.store(&content).await;
    let reader = cluster.reader();
    let reads = (0..64_usize).map(|n| {
        let (reader, at) = (reader.clone(), n * 131_072);
        async move { (at, reader.read(at as u64, 131_072).await.unwrap()) }
    });
    for (at, got) in futures::future::join_all(reads).await {
        assert_same(&got, &content[at..at + 131_072]);
    }
}

#[tokio::test]
async fn a_missing_block_fails_only_reads_of_its_range() {
    let cluster = Cluster::with(&[1], |config| {
        short_deadline(config);
        config.blocks.max_block_size = MIB;
    })
    .await;
    let content = data(3 * MIB);
    cluster.store(&content).await;
    let lost = match &cluster.om.file.lock().extents[1].source {
        Some(ozone_proto::namespace::extent::Source::Block(block)) => block.local,
        other => panic!("{other:?}"),
    };
    cluster.om.lost_blocks.lock().push(lost);
    let reader = cluster.reader();
    let (first, last) = (MIB as usize, 2 * MIB as usize);
    assert_same(&reader.read(0, first).await.unwrap(), &content[..first]);
    assert_same(
        &reader.read(2 * MIB, first).await.unwrap(),
        &content[last..],
    );
    let error = reader.read(MIB - 10, 20).await.unwrap_err();
    assert_eq!(error.errno(), libc::EIO, "{error}");
}

/// Returns the number of reads that each datanode has received since the last call, in ascending order.
fn take_reads(cluster: &Cluster) -> Vec<u64> {
    let mut reads = Vec::from_iter(cluster.nodes.iter().map(|it| it.reads.swap(0, SeqCst)));
    reads.sort_unstable();
    reads
}

#[tokio::test]
async fn the_replicas_of_a_remote_block_take_turns_within_an_announced_range() {
    let cluster = Cluster::with(&[3], |config| config.blocks.hedge_after = WAIT_TIMEOUT).await;
    let part = data(MIB);
    cluster.store(&part.repeat(16).into()).await;
    let reader = cluster.reader();
    reader.will_read_to(12 * MIB);
    for n in 0..12 {
        assert_same(&reader.read(n * MIB, part.len()).await.unwrap(), &part);
    }
    assert_eq!(take_reads(&cluster), [4, 4, 4]);
}

#[tokio::test]
async fn small_reads_of_a_hot_range_use_all_replicas_only_under_load() {
    let cluster = Cluster::with(&[3], |config| config.blocks.hedge_after = WAIT_TIMEOUT).await;
    cluster.store(&data(100_000)).await;
    let reader = cluster.reader();
    for _ in 0..10 {
        reader.read(8192, 4096).await.unwrap();
    }
    assert_eq!(take_reads(&cluster), [0, 0, 10]);
    let reads = (0..28).map(|_| reader.read(8192, 4096));
    futures::future::try_join_all(reads).await.unwrap();
    assert_eq!(take_reads(&cluster), [8, 8, 12]);
}
