//! Forced recoveries, and majorities that return with old copies of their directories.

use std::fs;

use ozone_disk::{Disk, RealDisk, keep_copy};
use ozone_raft::{RaftError, RaftOptions, StateMachine, force_sole_member, replaced_copies};

use crate::harness::{Cluster, TIMEOUT, eventually};
use crate::service::{id, serve, three, wait_for_voters};

fn force(cluster: &Cluster, at: usize, now_ms: u64) {
    let log = cluster.members[at].log_dir(id());
    force_sole_member(&RealDisk, log.parent().unwrap(), id(), now_ms).unwrap();
}

async fn assert_fenced(cluster: &mut Cluster, at: usize) {
    let member = &mut cluster.members[at];
    let cause = tokio::time::timeout(TIMEOUT, member.group(id()).failed()).await;
    assert!(matches!(cause, Ok(RaftError::Fenced(_))), "{cause:?}");
    member.kill().await;
    member.start_host().await;
    let opened = member
        .open_group(id(), Vec::new(), cluster.options.clone())
        .await;
    assert!(matches!(opened, Err(RaftError::Fenced(_))));
    member.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_state_without_a_log_fences_a_running_majority_and_admits_new_members() {
    let mut cluster = three().await;
    cluster.wait_for(2, id(), "k59", "1").await;
    cluster.members[2].stop().await;
    cluster.put(id(), "k59", "lost").await;
    fs::remove_dir_all(cluster.members[2].log_dir(id())).unwrap();
    // Even a clock that is wrong yields a newer incarnation.
    force(&cluster, 2, 0);
    serve(&mut cluster, 2, 3).await;
    for at in 0..2 {
        assert_fenced(&mut cluster, at).await;
    }
    for at in 0..2 {
        cluster.members[at].replace_disk();
        serve(&mut cluster, at, 3).await;
        cluster.wait_for(at, id(), "k59", "1").await;
    }
    wait_for_voters(&cluster, &[0, 1, 2]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_one_of_several_recovered_members_remains() {
    let mut cluster = three().await;
    for at in 0..3 {
        cluster.wait_for(at, id(), "k59", "1").await;
    }
    for (at, now_ms) in [(0, 5_000), (1, 9_000), (2, 9_000)] {
        cluster.members[at].kill().await;
        force(&cluster, at, now_ms);
    }
    for at in 0..3 {
        serve(&mut cluster, at, 3).await;
    }
    for at in [0, 2] {
        assert_fenced(&mut cluster, at).await;
    }
    cluster.put(id(), "k", "2").await;
    wait_for_voters(&cluster, &[1]).await;
}

/// Returns a stopped service in which member 2 has `k=new`, `elections` after the others' `k=old`.
async fn survivor_and_old_copies(elections: usize) -> Cluster {
    let options = RaftOptions {
        segment_bytes: 64 << 10,
        ..RaftOptions::service(10_000)
    };
    let (mut cluster, mut copies) = (Cluster::new(3, options).await, Vec::new());
    for round in 0..=elections {
        for at in 0..3 {
            serve(&mut cluster, at, 3).await;
        }
        cluster
            .put(id(), "k", if round == 0 { "old" } else { "new" })
            .await;
        cluster.put(id(), "round", &round.to_string()).await;
        for at in 0..3 {
            cluster
                .wait_for(at, id(), "round", &round.to_string())
                .await;
        }
        for member in &mut cluster.members {
            member.stop().await;
            if copies.len() < 2 {
                copies.extend(keep_copy(&RealDisk, &member.dir, 0).unwrap());
            }
        }
    }
    for (member, copy) in cluster.members.iter_mut().zip(copies) {
        member.dir = copy;
    }
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn old_copies_do_not_outvote_a_running_survivor() {
    let mut cluster = survivor_and_old_copies(1).await;
    for at in [2, 0, 1] {
        serve(&mut cluster, at, 3).await;
    }
    for at in 0..3 {
        cluster.wait_for(at, id(), "k", "new").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_survivor_is_fenced_by_a_second_history_even_if_its_term_is_higher() {
    for elections in [1, 3] {
        let mut cluster = survivor_and_old_copies(elections).await;
        for at in 0..2 {
            serve(&mut cluster, at, 3).await;
        }
        cluster.put(id(), "k", "other").await;
        serve(&mut cluster, 2, 3).await;
        let survivor = cluster.members[2].machine(id()).clone();
        assert_fenced(&mut cluster, 2).await;
        assert_eq!(survivor.get("k").as_deref(), Some("new"));
        cluster.put(id(), "later", "1").await;
        cluster.wait_for(0, id(), "k", "other").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_keeps_its_state_only_if_it_is_too_old_for_a_comparison() {
    let mut cluster = three().await;
    cluster.wait_for(2, id(), "k59", "1").await;
    for (leaders, is_kept) in [(2, false), (33, true)] {
        cluster.members[2].stop().await;
        for _ in 0..leaders {
            let next = 1 - cluster.leader(id()).await;
            eventually("the other leader", async || {
                let group = cluster.members[1 - next].group(id());
                let _ = group
                    .transfer_leadership(cluster.members[next].peer.id)
                    .await;
                (cluster.leader(id()).await == next).then_some(())
            })
            .await;
            cluster.put(id(), "leaders", &leaders.to_string()).await;
        }
        let end = cluster.members[cluster.leader(id()).await]
            .group(id())
            .status()
            .applied
            .unwrap()
            .index;
        eventually("purged logs", async || {
            cluster.put(id(), "filler", "1").await;
            let purged = |at: usize| {
                cluster.members[at]
                    .group(id())
                    .status()
                    .purged
                    .map(|it| it.index)
            };
            (purged(0).min(purged(1)) > Some(end)).then_some(())
        })
        .await;
        serve(&mut cluster, 2, 3).await;
        cluster
            .wait_for(2, id(), "leaders", &leaders.to_string())
            .await;
        let dir = cluster.members[2].machine(id()).checkpoint_dir().unwrap();
        let kept = replaced_copies(&RealDisk, &[dir.parent().unwrap().to_owned()]);
        let has_state = kept
            .iter()
            .any(|(path, bytes)| path.file_stem() == dir.file_name() && *bytes > 0);
        assert_eq!(has_state, is_kept, "{kept:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_records_its_commits_without_a_flush() {
    let cluster = three().await;
    cluster.wait_for(2, id(), "k59", "1").await;
    let file = cluster.members[2].log_dir(id()).join("committed");
    eventually("a record of the last commit", async || {
        let applied = cluster.members[2].group(id()).status().applied?;
        let text = String::from_utf8(cluster.members[2].disk.read(&file).ok()?).ok()?;
        (text.split(' ').nth(1)?.parse() == Ok(applied.index)).then_some(())
    })
    .await;
}
