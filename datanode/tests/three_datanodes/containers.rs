//! Closing, deletion, replication and scanning of containers.

use std::path::Path;

use ozone_proto::hdds::datanode::Result as Code;
use ozone_proto::scm::command::Body;
use ozone_proto::scm::{
    CloseContainer, DeleteBlocks, DeletedBlocksTransaction, ReplicaState, ReplicateContainer,
};
use uuid::Uuid;

use crate::common::client::BlockWriter;
use crate::common::{data, start, until};
use crate::fixture::Fixture;

#[tokio::test(flavor = "multi_thread")]
async fn all_members_close_at_the_same_point() {
    let fixture = Fixture::new(&[]).await;
    let rest = fixture.details(&fixture.others(fixture.leader));
    let mut leader = fixture.client(fixture.leader).await;
    let mut block = BlockWriter::new(1, 7);
    block.chunk(&mut leader, &rest, &data(10_000, 1)).await;
    fixture.commit(&block).await;
    let closed = fixture.close(1).await;
    let commits: Vec<u64> = closed.iter().map(|replica| replica.bcsid).collect();
    assert!(
        commits.iter().all(|commit| *commit == commits[0]),
        "{commits:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn deletion_frees_the_bytes_of_every_replica() {
    let fixture = Fixture::new(&[]).await;
    let rest = fixture.details(&fixture.others(fixture.leader));
    let mut leader = fixture.client(fixture.leader).await;
    let mut block = BlockWriter::new(1, 7);
    block.chunk(&mut leader, &rest, &data(10_000, 1)).await;
    fixture.commit(&block).await;
    for member in &fixture.members {
        fixture.read(*member, block.block).await;
        assert!(fixture.file(*member, 7).is_some());
        let transaction = DeletedBlocksTransaction {
            tx_id: 1,
            container_id: 1,
            local_ids: vec![7],
        };
        let delete = DeleteBlocks {
            transactions: vec![transaction],
        };
        let status = fixture
            .scm
            .execute(*member, Body::DeleteBlocks(delete))
            .await;
        assert_eq!(status.deleted_transactions, [1]);
        assert!(fixture.file(*member, 7).is_none());
    }
}

/// Creates the closed container 1 with several blocks on one of three datanodes.
async fn with_closed_container(settings: &[(&str, &str)]) -> (Fixture, Uuid, Vec<Vec<u8>>) {
    let mut fixture = Fixture::new(settings).await;
    let source = fixture.leader;
    let (single, _) = fixture.scm.pipeline(&[source]).await;
    fixture.pipeline.clone_from(&single);
    let mut client = fixture.client(source).await;
    let mut blocks = Vec::new();
    for local in 0..5 {
        let bytes = data(100_000 + 7 * local as usize, local as u64);
        client.store((1, local), &bytes).await;
        blocks.push(bytes);
    }
    let close = CloseContainer {
        container_id: 1,
        pipeline_id: single,
        force: false,
    };
    assert!(
        fixture
            .scm
            .execute(source, Body::CloseContainer(close))
            .await
            .success
    );
    (fixture, source, blocks)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_closed_container_is_replicated_and_survives_a_restart() {
    let (mut fixture, source, blocks) = with_closed_container(&[]).await;
    let target = fixture.others(source)[0];
    let copy = ReplicateContainer {
        yields: false,
        container_id: 1,
        target: Some(fixture.scm.details(target)),
    };
    let status = fixture
        .scm
        .execute(source, Body::ReplicateContainer(copy.clone()))
        .await;
    assert!(status.success, "{}", status.message);
    let again = fixture
        .scm
        .execute(source, Body::ReplicateContainer(copy))
        .await;
    assert!(
        !again.success && again.message.contains("already"),
        "{}",
        again.message
    );
    fixture.scm.replica(target, 1, |r| r.block_count == 5).await;
    drop(fixture.datanodes.remove(&target).unwrap());
    let restarted = start(&fixture.scm, fixture.dirs[&target].path(), &[]).await;
    fixture.datanodes.insert(target, restarted);
    for (local, bytes) in blocks.iter().enumerate() {
        assert!(fixture.read(target, (1, local as i64)).await == *bytes);
    }
    let replica = fixture.scm.replica(target, 1, |r| r.block_count == 5).await;
    assert_eq!(replica.state(), ReplicaState::ReplicaClosed);
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_data_is_not_copied() {
    let (fixture, source, _) = with_closed_container(&[]).await;
    let target = fixture.others(source)[0];
    damage(&fixture.file(source, 3).unwrap());
    let copy = ReplicateContainer {
        yields: false,
        container_id: 1,
        target: Some(fixture.scm.details(target)),
    };
    let status = fixture
        .scm
        .execute(source, Body::ReplicateContainer(copy))
        .await;
    assert!(
        !status.success && status.message.contains("checksum"),
        "{}",
        status.message
    );
    assert!(fixture.datanodes[&target].containers().find(1).is_none());
    let kept = fixture.file(target, 3).and_then(|it| it.metadata().ok());
    assert!(
        kept.is_none_or(|it| it.len() <= 50_000),
        "only the data before the damage is kept for another source"
    );
    fixture
        .scm
        .replica(source, 1, |r| r.state() == ReplicaState::ReplicaUnhealthy)
        .await;
}

/// Flips one bit.
fn damage(file: &Path) {
    let mut bytes = std::fs::read(file).unwrap();
    bytes[50_000] ^= 8;
    std::fs::write(file, bytes).unwrap();
}

const SCANNING: &[(&str, &str)] = &[
    ("hdds.container.scrub.data.scan.interval", "100ms"),
    ("hdds.container.scrub.volume.bytes.per.second", "1GB"),
];

#[tokio::test(flavor = "multi_thread")]
async fn the_scanner_reports_damage_and_the_block_is_not_served() {
    let (fixture, source, _) = with_closed_container(SCANNING).await;
    damage(&fixture.file(source, 3).unwrap());
    fixture
        .scm
        .replica(source, 1, |r| r.state() == ReplicaState::ReplicaUnhealthy)
        .await;
    let mut client = fixture.client(source).await;
    assert_eq!(
        client.read((1, 3), 0, None).await.unwrap_err().0,
        Code::UnableToFindChunk
    );
    client.read((1, 2), 0, None).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_that_the_scanner_finds_is_repaired_from_another_member() {
    let fixture = Fixture::new(SCANNING).await;
    let rest = fixture.details(&fixture.others(fixture.leader));
    let mut leader = fixture.client(fixture.leader).await;
    let mut block = BlockWriter::new(1, 7);
    block.chunk(&mut leader, &rest, &data(100_000, 1)).await;
    fixture.commit(&block).await;
    let file = fixture.file(fixture.leader, 7).unwrap();
    fixture.close(1).await;
    damage(&file);
    until("the repair", async || {
        (std::fs::read(&file).unwrap() == block.written).then_some(())
    })
    .await;
    fixture
        .scm
        .replica(fixture.leader, 1, |r| {
            r.state() == ReplicaState::ReplicaClosed
        })
        .await;
    assert!(fixture.read(fixture.leader, block.block).await == block.written);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_scanner_finds_a_damaged_or_deleted_block_of_an_open_container() {
    let fixture = Fixture::new(SCANNING).await;
    let rest = fixture.details(&fixture.others(fixture.leader));
    let mut leader = fixture.client(fixture.leader).await;
    let faults: [fn(&Path); 2] = [damage, |file| std::fs::remove_file(file).unwrap()];
    for (fault, local) in faults.into_iter().zip(1..) {
        let mut block = BlockWriter::new(1, local);
        block.chunk(&mut leader, &rest, &data(100_000, 1)).await;
        fixture.commit(&block).await;
        let file = fixture.file(fixture.leader, local).unwrap();
        fault(&file);
        until("the repair", async || {
            (std::fs::read(&file).ok()? == block.written).then_some(())
        })
        .await;
    }
}
