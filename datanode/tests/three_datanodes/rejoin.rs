//! Members that rejoin with a new address or far behind.

use ozone_proto::scm::command::Body;
use ozone_proto::scm::{
    CloseContainer, ClosePipeline, DeleteContainer, ReconcileContainer, ReplicaState,
    ReplicateContainer,
};
use uuid::Uuid;

use crate::common::client::BlockWriter;
use crate::common::{data, start, until};
use crate::fixture::Fixture;

/// Writes and commits a block through the leader, on all members that are `alive`.
async fn store(fixture: &Fixture, alive: &[Uuid], local: i64) -> BlockWriter {
    let rest: Vec<Uuid> = alive
        .iter()
        .copied()
        .filter(|m| *m != fixture.leader)
        .collect();
    let mut leader = fixture.client(fixture.leader).await;
    let mut block = BlockWriter::new(1, local);
    let bytes = data(20_000, local as u64);
    block
        .chunk(&mut leader, &fixture.details(&rest), &bytes)
        .await;
    fixture.commit(&block).await;
    block
}

async fn restart(fixture: &mut Fixture, member: Uuid, settings: &[(&str, &str)]) {
    let before = fixture.scm.details(member).ports;
    let server = start(&fixture.scm, fixture.dirs[&member].path(), settings).await;
    fixture.datanodes.insert(member, server);
    assert_ne!(
        fixture.scm.details(member).ports,
        before,
        "the ports changed"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_rejoins_on_new_ports() {
    let mut fixture = Fixture::new(&[]).await;
    let moved = fixture.others(fixture.leader)[0];
    store(&fixture, &fixture.members, 1).await;
    drop(fixture.datanodes.remove(&moved).unwrap());
    let rest = fixture.others(moved);
    let missed = store(&fixture, &rest, 2).await;
    restart(&mut fixture, moved, &[]).await;
    fixture
        .scm
        .send_pipeline(&fixture.pipeline, &fixture.members);
    assert!(fixture.read(moved, missed.block).await == missed.written);
    let all = store(&fixture, &fixture.members, 3).await;
    assert!(fixture.read(moved, all.block).await == all.written);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pipeline_recovers_when_all_addresses_change() {
    let mut fixture = Fixture::new(&[]).await;
    let before = store(&fixture, &fixture.members, 1).await;
    fixture.datanodes.clear();
    for member in fixture.members.clone() {
        restart(&mut fixture, member, &[]).await;
    }
    fixture
        .scm
        .send_pipeline(&fixture.pipeline, &fixture.members);
    fixture.leader = fixture
        .scm
        .leader(&fixture.pipeline, &fixture.members)
        .await;
    let after = store(&fixture, &fixture.members, 2).await;
    for member in &fixture.members {
        assert!(fixture.read(*member, before.block).await == before.written);
        assert!(fixture.read(*member, after.block).await == after.written);
    }
}

/// Limits the number of entries by which a member may lag.
const GAP: &[(&str, &str)] = &[("hdds.container.ratis.log.purge.gap", "10")];

/// Returns a cluster with one stopped member that has only the first block.
async fn fallen_behind() -> (Fixture, Uuid, Vec<BlockWriter>) {
    loop {
        let mut fixture = Fixture::new(GAP).await;
        let behind = fixture.others(fixture.leader)[0];
        let mut blocks = vec![store(&fixture, &fixture.members, 1).await];
        // The commit waits only for a quorum, so wait for this member too.
        fixture.read(behind, blocks[0].block).await;
        drop(fixture.datanodes.remove(&behind).unwrap());
        let rest = fixture.others(behind);
        for local in 2..15 {
            blocks.push(store(&fixture, &rest, local).await);
        }
        // A newly elected leader would not know the position of the stopped member.
        if fixture.leader().await == fixture.leader {
            return (fixture, behind, blocks);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lagging_member_is_reported_and_its_replica_is_completed_or_replaced() {
    let (mut fixture, behind, blocks) = fallen_behind().await;
    let rest = fixture.others(behind);
    let action = fixture.scm.action(fixture.leader).await;
    assert!(action.can_wait, "the pipeline works until it is replaced");
    assert_eq!(action.pipeline_id, fixture.pipeline);
    // React as SCM would.
    let close = Body::CloseContainer(CloseContainer {
        container_id: 1,
        pipeline_id: fixture.pipeline.clone(),
        force: false,
    });
    assert!(fixture.scm.execute(fixture.leader, close).await.success);
    let pipeline_id = fixture.pipeline.clone();
    let leave = || {
        let pipeline_id = pipeline_id.clone();
        Body::ClosePipeline(ClosePipeline { pipeline_id })
    };
    for member in &rest {
        assert!(fixture.scm.execute(*member, leave()).await.success);
        let replica = fixture.datanodes[member].containers().find(1).unwrap();
        assert!(replica.volume().db().pipelines().unwrap().is_empty());
    }
    restart(&mut fixture, behind, GAP).await;
    // The member discovers that the others have left.
    until("the member to leave", async || {
        let left = fixture.scm.execute(behind, leave()).await;
        left.success.then_some(())
    })
    .await;
    let short = |r: &ozone_proto::scm::ContainerReplica| {
        r.state() == ReplicaState::ReplicaQuasiClosed && r.block_count == 1
    };
    fixture.scm.replica(behind, 1, short).await;
    let reconcile = Body::ReconcileContainer(ReconcileContainer {
        container_id: 1,
        peers: fixture.details(&[fixture.leader]),
    });
    let completed = fixture.scm.execute(behind, reconcile).await;
    assert!(completed.success, "{}", completed.message);
    let counters = |member: Uuid| {
        fixture.datanodes[&member]
            .containers()
            .find(1)
            .unwrap()
            .counters()
    };
    assert_eq!(counters(behind), counters(fixture.leader));
    for block in &blocks {
        assert!(fixture.read(behind, block.block).await == block.written);
    }
    let delete = Body::DeleteContainer(DeleteContainer {
        container_id: 1,
        force: true,
    });
    assert!(fixture.scm.execute(behind, delete).await.success);
    let copy = Body::ReplicateContainer(ReplicateContainer {
        yields: false,
        container_id: 1,
        target: Some(fixture.scm.details(behind)),
    });
    let copied = fixture.scm.execute(fixture.leader, copy).await;
    assert!(copied.success, "{}", copied.message);
    for block in &blocks {
        assert!(fixture.read(behind, block.block).await == block.written);
    }
}
