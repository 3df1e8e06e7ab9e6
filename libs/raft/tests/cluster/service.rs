//! Services: founding, joining, replacing and removing members, tenures, and the comparison of replicas.

use std::sync::atomic::Ordering;
use std::time::Duration;

use ozone_raft::{MemberInfo, MemberRole, RaftError, RaftOptions, ServiceConfig};
use uuid::Uuid;

use crate::harness::{Cluster, eventually, group_id};

pub(crate) fn id() -> Uuid {
    group_id(1)
}

/// Starts member `at` of a service whose configuration lists the first `size` members.
pub(crate) async fn serve(cluster: &mut Cluster, at: usize, size: usize) {
    serve_clients_at(cluster, at, size, "").await;
}

async fn serve_clients_at(cluster: &mut Cluster, at: usize, size: usize, address: &str) {
    let mut others: Vec<_> = cluster
        .peers()
        .into_iter()
        .take(size)
        .map(|peer| peer.address)
        .collect();
    let own = MemberInfo {
        name: format!("n{at}"),
        address: others.remove(at),
        client_address: address.to_owned(),
        ..MemberInfo::default()
    };
    let config = ServiceConfig {
        layout: Default::default(),
        own,
        others,
        may_found: true,
        checksum_interval: Duration::from_secs(3600),
        scrub: None,
    };
    if cluster.members[at].running.is_none() {
        cluster.members[at].start_host().await;
    }
    cluster.members[at]
        .serve(id(), config, cluster.options.clone())
        .await;
}

/// Returns a service of three, whose log is purged early, and a fourth host without a group.
pub(crate) async fn three() -> Cluster {
    let options = RaftOptions {
        segment_bytes: 64 << 10,
        retain_entries: 10,
        ..RaftOptions::service(20)
    };
    let mut cluster = Cluster::new(4, options).await;
    for at in 0..3 {
        serve(&mut cluster, at, 3).await;
    }
    for n in 0..60 {
        cluster.put(id(), &format!("k{n}"), "1").await;
    }
    cluster
}

pub(crate) async fn wait_for_voters(cluster: &Cluster, voters: &[usize]) {
    let wanted: Vec<_> = voters
        .iter()
        .map(|at| cluster.members[*at].peer.id)
        .collect();
    eventually("exactly these voters", async || {
        let members = cluster.members[cluster.leader(id()).await]
            .group(id())
            .members();
        let ids: Vec<_> = members.iter().map(|member| member.id).collect();
        (ids == wanted
            && members
                .iter()
                .all(|member| member.role != MemberRole::Learner))
        .then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_moved_member_names_its_new_address_before_the_log_does() {
    let mut cluster = three().await;
    cluster.wait_for(0, id(), "k59", "1").await;
    for member in &mut cluster.members[..3] {
        member.stop().await;
    }
    serve_clients_at(&mut cluster, 0, 3, "moved:9862").await;
    let first = async || cluster.members[0].group(id()).members().first().cloned();
    let own = eventually("the members", first).await;
    assert_eq!(own.info.client_address, "moved:9862");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_lost_its_disk_replaces_its_old_id() {
    let mut cluster = three().await;
    // Includes the founder, which must not found a second group.
    for at in 0..3 {
        cluster.members[at].kill().await;
        cluster.members[at].replace_disk();
        serve(&mut cluster, at, 3).await;
        wait_for_voters(&cluster, &[0, 1, 2]).await;
        // Until then, only the leader may have left the joint consensus, and it may be killed next.
        eventually("the end of the join", async || {
            cluster.members[at].group(id()).has_joined().then_some(())
        })
        .await;
        cluster.wait_for(at, id(), "k0", "1").await;
        assert!(
            cluster.members[at]
                .machine(id())
                .restores
                .load(Ordering::SeqCst)
                > 0
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_joins_and_a_removed_one_learns_of_its_removal() {
    let mut cluster = three().await;
    serve(&mut cluster, 3, 4).await;
    wait_for_voters(&cluster, &[0, 1, 2, 3]).await;
    let leaving = (cluster.leader(id()).await + 1) % 3;
    cluster.members[leaving].stop().await;
    eventually("the removal", async || {
        let leader = cluster.members[cluster.leader(id()).await].group(id());
        leader
            .remove_member(cluster.members[leaving].peer.id)
            .await
            .ok()
    })
    .await;
    serve(&mut cluster, leaving, 4).await;
    let cause = cluster.members[leaving].group(id()).failed().await;
    assert!(matches!(cause, RaftError::Removed), "{cause}");
    let staying: Vec<_> = (0..4).filter(|at| *at != leaving).collect();
    wait_for_voters(&cluster, &staying).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removal_that_would_lose_the_quorum_is_refused() {
    let mut cluster = three().await;
    let down = (cluster.leader(id()).await + 1) % 3;
    cluster.members[down].kill().await;
    let refusal = eventually("a refusal", async || {
        let at = cluster.leader(id()).await;
        let (leader, healthy) = (cluster.members[at].group(id()), 3 - at - down);
        match leader
            .remove_member(cluster.members[healthy].peer.id)
            .await
            .unwrap_err()
        {
            RaftError::Members(text) => Some(text),
            _ => None,
        }
    });
    assert!(refusal.await.contains("only 1 of the 2 voters"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenure_is_suspended_without_a_quorum_and_ends_with_its_term() {
    let mut cluster = three().await;
    let at = cluster.leader(id()).await;
    let tenure = cluster.members[at].group(id()).next_tenure().await.unwrap();
    for other in (0..3).filter(|other| *other != at) {
        cluster.members[other].kill().await;
    }
    tenure.interrupted().await;
    assert!(tenure.read_barrier().await.is_err());
    let other = (at + 1) % 3;
    serve(&mut cluster, other, 3).await;
    eventually("the same tenure", async || {
        tenure.propose("k=2".into()).await.ok()
    })
    .await;
    let group = cluster.members[at].group(id());
    eventually("another term", async || {
        let _ = group
            .transfer_leadership(cluster.members[other].peer.id)
            .await;
        (group.term() > tenure.term()).then_some(())
    })
    .await;
    tenure.ended().await;
    let refusal = tenure.read_barrier().await;
    assert!(
        matches!(refusal, Err(RaftError::NotLeader { .. })),
        "{refusal:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_proposal_of_a_suspended_tenure_is_applied_when_the_quorum_returns() {
    let mut cluster = three().await;
    let at = cluster.leader(id()).await;
    let group = cluster.members[at].group(id()).clone();
    let tenure = group.next_tenure().await.unwrap();
    for other in (0..3).filter(|other| *other != at) {
        cluster.members[other].kill().await;
    }
    tenure.interrupted().await;
    let quorum_returns = async {
        // These take twice as long as the first refusal of the tenure's proposal.
        for _ in 0..2 {
            group.propose("refused=1".into()).await.unwrap_err();
        }
        serve(&mut cluster, (at + 1) % 3, 3).await;
    };
    let (reply, ()) = tokio::join!(tenure.propose("k=2".into()), quorum_returns);
    reply.unwrap();
    cluster.wait_for(at, id(), "k", "2").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_differs_takes_a_new_copy() {
    let cluster = three().await;
    let compare = async || {
        let leader = cluster.members[cluster.leader(id()).await].group(id());
        let comparison = leader.compare_replicas().await.ok()?;
        comparison
            .replicas
            .iter()
            .all(|(_, tables)| tables.is_some())
            .then_some(comparison)
    };
    // A follower, then the leader.
    for offset in [1, 0] {
        assert!(eventually("a comparison", compare).await.agrees());
        let at = (cluster.leader(id()).await + offset) % 3;
        cluster.members[at].machine(id()).corrupt("k7");
        assert!(!eventually("a comparison", compare).await.agrees());
        cluster.put(id(), "later", &offset.to_string()).await;
        cluster.wait_for(at, id(), "k7", "1").await;
        cluster
            .wait_for(at, id(), "later", &offset.to_string())
            .await;
        eventually("the end of the copy", async || {
            (!cluster.members[at].group(id()).is_diverged()).then_some(())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_differs_remembers_that_across_a_restart() {
    let mut cluster = three().await;
    let at = (cluster.leader(id()).await + 1) % 3;
    cluster.members[at].machine(id()).corrupt("k7");
    cluster.members[at]
        .machine(id())
        .refuse_restores
        .store(true, Ordering::SeqCst);
    eventually("the mark", async || {
        let leader = cluster.members[cluster.leader(id()).await].group(id());
        leader.compare_replicas().await.ok()?;
        cluster.members[at].group(id()).is_diverged().then_some(())
    })
    .await;
    cluster.members[at].stop().await;
    serve(&mut cluster, at, 3).await;
    cluster.wait_for(at, id(), "k7", "1").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_without_a_leader_is_not_in_the_quorum() {
    let mut cluster = three().await;
    let at = (cluster.leader(id()).await + 1) % 3;
    let follower = cluster.members[at].group(id()).clone();
    eventually("a leader", async || follower.is_in_quorum().then_some(())).await;
    for other in (0..3).filter(|other| *other != at) {
        cluster.members[other].kill().await;
    }
    eventually("the loss", async || {
        (!follower.is_in_quorum()).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_cannot_apply_a_command_gives_no_reply_and_takes_a_new_copy() {
    let cluster = three().await;
    let at = cluster.leader(id()).await;
    cluster.members[at].machine(id()).corrupt("k7");
    let outcome = cluster.members[at].group(id()).propose("k7=2".into()).await;
    assert!(
        matches!(
            outcome,
            Err(RaftError::LeaderChanged { .. } | RaftError::NotLeader { .. })
        ),
        "{outcome:?}"
    );
    for n in 0..60 {
        cluster.put(id(), &format!("k{n}"), "3").await;
    }
    for key in ["k7", "k59"] {
        cluster.wait_for(at, id(), key, "3").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_only_member_serves_reads_after_a_command_that_it_cannot_apply() {
    let mut cluster = Cluster::new(1, RaftOptions::service(20)).await;
    serve(&mut cluster, 0, 1).await;
    cluster.put(id(), "good", "1").await;
    cluster.members[0].stop().await;
    for _ in 0..3 {
        serve(&mut cluster, 0, 1).await;
        let group = cluster.members[0].group(id()).clone();
        let tenure = group.next_tenure().await.unwrap();
        cluster.members[0].machine(id()).corrupt("bad");
        for command in ["bad=2", "good=2"] {
            let refusal = tenure.propose(command.into()).await;
            assert!(
                matches!(refusal, Err(RaftError::ReadOnly(_))),
                "{refusal:?}"
            );
        }
        tenure.read_barrier().await.unwrap();
        cluster.wait_for(0, id(), "good", "1").await;
        cluster.members[0].kill().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn members_with_full_disks_yield_only_to_one_with_room() {
    let cluster = three().await;
    for member in &cluster.members[..3] {
        member.limit_free_space(32 << 20);
        eventually("a full disk", async || {
            member.group(id()).is_disk_full().then_some(())
        })
        .await;
    }
    let at = eventually("a leader that stays", async || {
        let at = cluster.leader(id()).await;
        (!cluster.members[at].group(id()).should_fail_over().await).then_some(at)
    })
    .await;
    let freed = &cluster.members[(at + 1) % 3];
    freed.limit_free_space(1 << 30);
    eventually("the handover", async || {
        freed.group(id()).is_leader().then_some(())
    })
    .await;
    let leader = freed.group(id());
    eventually("a full quorum", async || {
        leader.is_out_of_space().then_some(())
    })
    .await;
    cluster.members[at].limit_free_space(1 << 30);
    eventually("a quorum with room", async || {
        (!leader.is_out_of_space()).then_some(())
    })
    .await;
}
