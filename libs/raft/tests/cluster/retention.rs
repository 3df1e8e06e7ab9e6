//! Logs with few, large entries stay within their size.

use std::sync::atomic::Ordering;

use ozone_disk::Disk;
use ozone_raft::RaftOptions;

use crate::harness::{Cluster, eventually, group_id};

const LIMIT: u64 = 64 << 10;

async fn start(size: u64, max_log_bytes: Option<u64>) -> Cluster {
    let options = RaftOptions {
        segment_bytes: LIMIT,
        max_log_bytes,
        ..RaftOptions::default()
    };
    let mut cluster = Cluster::new(size, options).await;
    cluster.open_everywhere(group_id(1)).await;
    cluster
}

/// Writes 40 times the limit.
async fn fill(cluster: &Cluster) {
    let value = "x".repeat(LIMIT as usize / 2);
    for _ in 0..80 {
        cluster.put(group_id(1), "large", &value).await;
    }
    cluster.put(group_id(1), "last", "1").await;
}

async fn wait_for_log_below(cluster: &Cluster, at: usize, bytes: u64) {
    let dir = cluster.members[at].log_dir(group_id(1)).join("current");
    eventually("a purge", async || {
        let files = cluster.members[at].disk.list(&dir).ok()?;
        let stored: u64 = files.iter().map(|file| file.info.len).sum();
        (stored < bytes).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_log_shrinks_after_a_restart_without_writes() {
    let mut cluster = start(1, None).await;
    fill(&cluster).await;
    assert!(cluster.members[0].group(group_id(1)).log_bytes() > 40 * LIMIT);
    cluster.options.max_log_bytes = Some(LIMIT);
    for _ in 0..2 {
        cluster.members[0].kill().await;
        cluster.start(0, group_id(1)).await;
        wait_for_log_below(&cluster, 0, 5 * LIMIT).await;
        cluster.wait_for(0, group_id(1), "last", "1").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_member_does_not_hold_the_log_and_catches_up() {
    let mut cluster = start(3, Some(LIMIT)).await;
    cluster.put(group_id(1), "first", "1").await;
    cluster.members[2].kill().await;
    fill(&cluster).await;
    for at in 0..2 {
        wait_for_log_below(&cluster, at, 5 * LIMIT).await;
    }
    cluster.start(2, group_id(1)).await;
    cluster.wait_for(2, group_id(1), "last", "1").await;
    assert!(
        cluster.members[2]
            .machine(group_id(1))
            .restores
            .load(Ordering::SeqCst)
            > 0
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_whose_disk_hangs_does_not_hold_the_log_and_catches_up() {
    let cluster = start(3, Some(LIMIT)).await;
    cluster.put(group_id(1), "first", "1").await;
    let leader = cluster.leader(group_id(1)).await;
    let hung = (leader + 1) % 3;
    cluster.wait_for(hung, group_id(1), "first", "1").await;
    cluster.members[hung].disk.hold_syncs();
    fill(&cluster).await;
    wait_for_log_below(&cluster, leader, 21 * LIMIT).await;
    cluster.members[hung].disk.release_syncs();
    cluster.put(group_id(1), "last", "2").await;
    cluster.wait_for(hung, group_id(1), "last", "2").await;
    wait_for_log_below(&cluster, leader, 5 * LIMIT).await;
}
