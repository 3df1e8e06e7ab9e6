//! Cluster tests in which members are killed, restarted, added or lag behind.

#![allow(clippy::unwrap_used, clippy::expect_used)]

mod harness;
mod histories;
mod idle;
mod lease;
mod machine;
mod missing_data;
mod retention;
mod service;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use harness::{Cluster, TIMEOUT, eventually, group_id, listen};
use ozone_disk::{FaultyDisk, RealDisk};
use ozone_raft::{
    CloseMode, Group, GroupConfig, HostConfig, MAX_COMMAND_BYTES, Peer, RaftError, RaftHost,
    RaftOptions,
};
use uuid::Uuid;

fn options() -> RaftOptions {
    RaftOptions {
        segment_bytes: 64 << 10,
        ..RaftOptions::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn acknowledged_writes_survive_the_kill_of_the_leader_and_its_restart() {
    let group = group_id(1);
    let mut cluster = Cluster::new(3, options()).await;
    cluster.open_everywhere(group).await;
    let mut written = 0;
    for round in 0..3 {
        for _ in 0..40 {
            cluster.put(group, &format!("k{written}"), "v").await;
            written += 1;
        }
        let leader = cluster.leader(group).await;
        cluster.members[leader].kill().await;
        cluster.put(group, "during", &round.to_string()).await;
        let next = cluster.leader(group).await;
        assert_ne!(next, leader);
        assert_eq!(cluster.members[next].machine(group).len(), written + 1);
        cluster.start(leader, group).await;
        cluster
            .wait_for(leader, group, "during", &round.to_string())
            .await;
        assert_eq!(cluster.members[leader].machine(group).len(), written + 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn acknowledged_writes_survive_a_power_cut_of_all_members() {
    let group = group_id(1);
    let mut cluster = Cluster::new(3, options()).await;
    cluster.open_everywhere(group).await;
    for round in 0..3 {
        let keys: Vec<_> = (0..100).map(|n| format!("r{round}n{n}")).collect();
        let proposals = keys.iter().map(|key| cluster.put(group, key, "v"));
        futures::future::join_all(proposals).await;
        for member in &mut cluster.members {
            member.kill().await;
        }
        for at in 0..3 {
            cluster.start(at, group).await;
        }
        let leader = cluster.leader(group).await;
        assert_eq!(
            cluster.members[leader].machine(group).len(),
            (round + 1) * 100
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lagging_member_receives_a_snapshot() {
    let group = group_id(1);
    let options = RaftOptions {
        flush_after_entries: Some(50),
        retain_entries: 10,
        ..options()
    };
    let mut cluster = Cluster::new(3, options).await;
    cluster.open_everywhere(group).await;
    let leader = cluster.leader(group).await;
    cluster.put(group, "first", "1").await;
    let behind = (leader + 1) % 3;
    cluster.members[behind].kill().await;
    let value = "x".repeat(1000);
    let mut n = 0;
    // Write until the leader has purged entries that the killed member needs.
    while cluster.members[leader]
        .group(group)
        .status()
        .purged
        .is_none_or(|p| p.index < 200)
    {
        cluster.put(group, &format!("k{n}"), &value).await;
        n += 1;
    }
    cluster.start(behind, group).await;
    cluster.put(group, "last", "2").await;
    cluster.wait_for(behind, group, "last", "2").await;
    let machine = cluster.members[behind].machine(group).clone();
    assert!(
        machine.restores.load(Ordering::SeqCst) >= 1,
        "it caught up without a copy"
    );
    assert_eq!(machine.len(), n + 2);
    // An installed snapshot must survive a power cut too.
    cluster.members[behind].kill().await;
    cluster.start(behind, group).await;
    cluster.put(group, "after", "3").await;
    cluster.wait_for(behind, group, "after", "3").await;
    assert_eq!(cluster.members[behind].machine(group).len(), n + 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn reads_after_a_barrier_see_acknowledged_writes_on_any_member() {
    let group = group_id(1);
    let mut cluster = Cluster::new(3, options()).await;
    cluster.open_everywhere(group).await;
    for n in 0..60 {
        cluster.put(group, "k", &n.to_string()).await;
        let reader = &cluster.members[n % 3];
        eventually("a barrier", async || {
            reader.group(group).read_barrier().await.ok()
        })
        .await;
        assert_eq!(reader.machine(group).get("k"), Some(n.to_string()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn reads_and_writes_fail_without_a_quorum() {
    let group = group_id(1);
    let mut cluster = Cluster::new(3, options()).await;
    cluster.open_everywhere(group).await;
    cluster.put(group, "k", "1").await;
    let leader = cluster.leader(group).await;
    for at in (0..3).filter(|at| *at != leader) {
        cluster.members[at].kill().await;
    }
    let group = cluster.members[leader].group(group).clone();
    // The leader's lease may still be valid, but must expire.
    eventually("the end of the lease", || async {
        group.read_barrier().await.err()
    })
    .await;
    let write = tokio::time::timeout(Duration::from_secs(5), group.propose("k=2".into())).await;
    assert!(!matches!(write, Ok(Ok(_))), "a write without a majority");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_isolated_member_does_not_increase_its_term() {
    let group = group_id(1);
    let mut cluster = Cluster::new(3, options()).await;
    cluster.open_everywhere(group).await;
    cluster.put(group, "k", "1").await;
    let leader = cluster.leader(group).await;
    let (alone, other) = ((leader + 1) % 3, (leader + 2) % 3);
    cluster.wait_for(alone, group, "k", "1").await;
    cluster.members[other].kill().await;
    cluster.members[leader].kill().await;
    let term = cluster.members[alone].group(group).term();
    // Each election attempt connects to the dead leader's address.
    let listener = listen(&cluster.members[leader].peer.address).await;
    for _ in 0..10 {
        let attempt = tokio::time::timeout(TIMEOUT, listener.accept()).await;
        attempt.expect("another election attempt").unwrap();
    }
    assert_eq!(cluster.members[alone].group(group).term(), term);
}

#[tokio::test(flavor = "multi_thread")]
async fn retries_to_a_dead_member_back_off() {
    const ATTEMPTS: usize = 25;
    let group = group_id(1);
    let mut cluster = Cluster::new(3, options()).await;
    cluster.open_everywhere(group).await;
    let down = (cluster.leader(group).await + 1) % 3;
    cluster.members[down].kill().await;
    let start = Instant::now();
    // Closes every connection at once.
    let listener = listen(&cluster.members[down].peer.address).await;
    cluster.put(group, "k", "1").await;
    let attempts = async {
        for _ in 0..ATTEMPTS {
            listener.accept().await.unwrap();
        }
    };
    let tried = tokio::time::timeout(Duration::from_secs(60), attempts).await;
    tried.expect("attempts to reach the member");
    // Both heartbeats and appends must back off.
    let took = start.elapsed();
    assert!(took > Duration::from_secs(1), "{ATTEMPTS} in {took:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn leadership_is_handed_over_on_demand() {
    let group = group_id(1);
    let mut cluster = Cluster::new(3, options()).await;
    cluster.open_everywhere(group).await;
    // An election can intervene at any point. A round counts if the handover was the only change of term.
    eventually("an undisturbed handover", async || {
        let before = cluster.leader(group).await;
        let to = (before + 1) % 3;
        let next = cluster.members[to].peer.id;
        let old = cluster.members[before].group(group);
        let term = old.term();
        old.transfer_leadership(next).await.ok()?;
        cluster.put(group, "k", &term.to_string()).await;
        cluster
            .wait_for(before, group, "k", &term.to_string())
            .await;
        let leader = cluster.leader(group).await;
        let refused = old.propose("other=2".into()).await;
        if cluster
            .members
            .iter()
            .any(|m| m.group(group).term() > term + 1)
        {
            return None;
        }
        assert_eq!(leader, to);
        match refused {
            Err(RaftError::NotLeader { leader }) => assert_eq!(leader?.id, next),
            other => panic!("{other:?}"),
        }
        Some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn many_groups_share_a_host() {
    let mut cluster = Cluster::new(3, options()).await;
    let groups: Vec<Uuid> = (1..=12).map(group_id).collect();
    for group in &groups {
        cluster.open_everywhere(*group).await;
    }
    for group in &groups {
        cluster.put(*group, "name", &group.to_string()).await;
    }
    for member in &mut cluster.members {
        member.stop().await;
    }
    for at in 0..3 {
        cluster.start(at, groups[0]).await;
        let peers = cluster.peers();
        for group in &groups[1..] {
            let options = cluster.options.clone();
            cluster.members[at]
                .open_group(*group, peers.clone(), options)
                .await
                .unwrap();
        }
    }
    for group in &groups {
        let leader = cluster.leader(*group).await;
        let name = cluster.members[leader].machine(*group).get("name");
        assert_eq!(name, Some(group.to_string()));
    }
}

/// A group with one member on a disk that counts fsyncs.
struct Single {
    _dir: tempfile::TempDir,
    host: Arc<RaftHost>,
    config: GroupConfig,
    disk: Arc<FaultyDisk>,
    machine: Arc<machine::MapMachine>,
}

impl Single {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let peer = Peer {
            id: Uuid::from_u64_pair(7, 1),
            address: "127.0.0.1:1".into(),
        };
        let host = RaftHost::new(HostConfig::new(peer.id)).unwrap();
        let disk = FaultyDisk::new(Arc::new(RealDisk));
        let config = GroupConfig {
            group_id: group_id(1),
            storage_dir: dir.path().join("raft"),
            members: vec![peer],
            options: RaftOptions {
                disk: disk.clone(),
                ..RaftOptions::default()
            },
        };
        let machine = machine::MapMachine::open(&dir.path().join("state"));
        Self {
            _dir: dir,
            host,
            config,
            disk,
            machine,
        }
    }

    async fn open(&self) -> Arc<Group> {
        self.host
            .open_group(self.config.clone(), self.machine.clone())
            .await
            .unwrap()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_proposals_share_fsyncs() {
    let single = Single::new();
    let group = single.open().await;
    group.propose("k=0".into()).await.unwrap();
    let before = single.disk.syncs();
    for _ in 0..10 {
        let together = (0..64).map(|n| group.propose(Bytes::from(format!("k{n}=v"))));
        for reply in futures::future::join_all(together).await {
            reply.unwrap();
        }
    }
    let syncs = single.disk.syncs() - before;
    assert!(syncs >= 10, "replies without an fsync: {syncs}");
    assert!(
        syncs < 160,
        "{syncs} fsyncs for 640 proposals, 64 at a time"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_member_leads_without_an_election_timeout() {
    let mut single = Single::new();
    // A member that waits for any part of these never leads during the test.
    let election = Duration::from_hours(24);
    single.config.options.lease = election * 2;
    single.config.options.election_timeout = election * 3;
    for reopened in [false, true] {
        let first_write = async {
            let group = single.open().await;
            group.wait_for_leader(election).await.unwrap();
            group.propose("k=1".into()).await.unwrap();
            group
        };
        let group = tokio::time::timeout(TIMEOUT, first_write).await;
        let group = group.unwrap_or_else(|_| panic!("no write, reopened: {reopened}"));
        single
            .host
            .close_group(group.id(), CloseMode::Pause)
            .await
            .unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_fsync_stops_the_group_and_is_never_acknowledged() {
    let single = Single::new();
    let group = single.open().await;
    group.propose("k=0".into()).await.unwrap();
    single.disk.fail_sync(1);
    let lost = group.propose("k=1".into()).await;
    assert!(matches!(lost, Err(RaftError::Fatal(_))), "{lost:?}");
    let after = group.propose("k=2".into()).await;
    assert!(matches!(after, Err(RaftError::Fatal(_))), "{after:?}");
    eventually("the end of leadership", || async {
        (!group.is_leader()).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_closed_group_rejects_proposals_and_keeps_its_log() {
    let single = Single::new();
    let group = single.open().await;
    let again = single
        .host
        .open_group(single.config.clone(), single.machine.clone())
        .await;
    assert!(matches!(again, Err(RaftError::AlreadyOpen(_))));
    group.propose("k=1".into()).await.unwrap();
    let too_large = group
        .propose(vec![b'='; MAX_COMMAND_BYTES + 1].into())
        .await;
    assert!(matches!(too_large, Err(RaftError::TooLarge { .. })));
    single
        .host
        .close_group(group.id(), CloseMode::Pause)
        .await
        .unwrap();
    assert!(matches!(
        group.propose("k=2".into()).await,
        Err(RaftError::ShuttingDown)
    ));
    let dir = single.config.storage_dir.join(group.id().to_string());
    for part in [
        "current/raft-meta",
        "current/raft-meta.conf",
        "current/log_inprogress_0",
        "snapshot",
    ] {
        assert!(dir.join(part).exists(), "{part}");
    }
    single.open().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quorum_keeps_acknowledged_writes_when_members_leave_separately() {
    let id = group_id(1);
    let mut cluster = Cluster::new(3, options()).await;
    cluster.open_everywhere(id).await;
    for n in 0..20 {
        cluster.put(id, &format!("k{n}"), "v").await;
    }
    for member in &mut cluster.members {
        member.kill().await;
    }
    let mut whole = 0;
    for at in 0..3 {
        cluster.start(at, id).await;
        let member = &mut cluster.members[at];
        let host = member.running.as_ref().unwrap().host.clone();
        host.close_group(id, CloseMode::Abandon).await.unwrap();
        whole += usize::from(member.machine(id).len() == 20);
        assert!(member.log_dir(id).exists());
        member.stop().await;
    }
    assert!(whole >= 2, "{whole}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_is_starting_has_not_left_its_groups() {
    let id = group_id(1);
    let mut cluster = Cluster::new(3, options()).await;
    let (peers, options) = (cluster.peers(), cluster.options.clone());
    let opened = cluster.members[0].open_group(id, peers, options);
    let alone = opened.await.unwrap();
    assert!(!alone.all_peers_have_left().await);
    for member in &cluster.members[1..] {
        member.running.as_ref().unwrap().host.mark_all_groups_open();
    }
    eventually("peers to report that they left", async || {
        alone.all_peers_have_left().await.then_some(())
    })
    .await;
}
