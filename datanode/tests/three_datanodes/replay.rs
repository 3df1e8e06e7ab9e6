//! Restarted members that have not replayed their pipeline's log yet.

use ozone_proto::hdds::datanode::Result as Code;
use ozone_proto::scm::command::Body;
use ozone_proto::scm::{
    ClosePipeline, CommandStatus, DeleteBlocks, DeleteContainer, DeletedBlocksTransaction,
};
use uuid::Uuid;

use crate::common::client::BlockWriter;
use crate::common::{data, start, until};
use crate::damaged_logs::find;
use crate::fixture::Fixture;

/// Returns a pipeline with one block and all members stopped.
async fn stopped() -> (Fixture, BlockWriter) {
    let mut fixture = Fixture::new(&[]).await;
    let mut block = BlockWriter::new(1, 1);
    let mut leader = fixture.client(fixture.leader).await;
    let rest = fixture.details(&fixture.others(fixture.leader));
    block.chunk(&mut leader, &rest, &data(20_000, 1)).await;
    fixture.commit(&block).await;
    for member in fixture.members.clone() {
        fixture.read(member, block.block).await;
    }
    for (_, datanode) in fixture.datanodes.drain() {
        datanode.shutdown().await;
    }
    (fixture, block)
}

async fn restart(fixture: &mut Fixture, member: Uuid) {
    let datanode = start(&fixture.scm, fixture.dirs[&member].path(), &[]).await;
    fixture.datanodes.insert(member, datanode);
}

async fn close(fixture: &Fixture, member: Uuid) -> CommandStatus {
    let pipeline_id = fixture.pipeline.clone();
    let close = Body::ClosePipeline(ClosePipeline { pipeline_id });
    fixture.scm.execute(member, close).await
}

async fn delete_block(fixture: &Fixture, member: Uuid, container_id: i64) -> Vec<i64> {
    let transaction = DeletedBlocksTransaction {
        tx_id: 7,
        container_id,
        local_ids: vec![1],
    };
    let delete = Body::DeleteBlocks(DeleteBlocks {
        transactions: vec![transaction],
    });
    fixture
        .scm
        .execute(member, delete)
        .await
        .deleted_transactions
}

async fn refusal(fixture: &Fixture, member: Uuid, block: (i64, i64)) -> Code {
    let mut client = fixture.client(member).await;
    client.read(block, 0, None).await.unwrap_err().0
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_deleted_before_replay_completes() {
    let (mut fixture, block) = stopped().await;
    let (first, second) = (fixture.members[0], fixture.members[1]);
    restart(&mut fixture, first).await;
    let log = find(&fixture.dirs[&first].path().join("meta"), &fixture.pipeline).unwrap();
    let closed = close(&fixture, first).await;
    assert!(!closed.success && closed.message.contains("not been replayed"));
    assert!(log.exists());
    // Blocks are deleted neither in the existing container nor in a container that replay may create.
    assert!(delete_block(&fixture, first, 1).await.is_empty());
    assert!(delete_block(&fixture, first, 2).await.is_empty());
    let delete = Body::DeleteContainer(DeleteContainer {
        container_id: 1,
        force: true,
    });
    assert!(!fixture.scm.execute(first, delete).await.success);
    assert!(fixture.read(first, block.block).await == block.written);
    for unknown in [(1, 9), (2, 1)] {
        assert_eq!(
            refusal(&fixture, first, unknown).await,
            Code::LogNotReplayed
        );
    }

    restart(&mut fixture, second).await;
    fixture
        .scm
        .send_pipeline(&fixture.pipeline, &fixture.members);
    until("log replay", async || {
        close(&fixture, first).await.success.then_some(())
    })
    .await;
    assert!(!log.exists());
    assert_eq!(refusal(&fixture, first, (1, 9)).await, Code::NoSuchBlock);
    assert_eq!(
        refusal(&fixture, first, (2, 1)).await,
        Code::ContainerNotFound
    );
    assert_eq!(delete_block(&fixture, first, 1).await, [7]);
    assert_eq!(delete_block(&fixture, first, 2).await, [7]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_member_leaves_without_waiting_for_a_leader() {
    let (mut fixture, block) = stopped().await;
    let (others, late) = ([fixture.members[0], fixture.members[1]], fixture.members[2]);
    for member in others {
        restart(&mut fixture, member).await;
    }
    fixture
        .scm
        .send_pipeline(&fixture.pipeline, &fixture.members);
    fixture.scm.leader(&fixture.pipeline, &others).await;
    // Both replay before either leaves, because the other would have no leader then.
    for member in others {
        until("log replay", async || {
            (refusal(&fixture, member, (1, 9)).await == Code::NoSuchBlock).then_some(())
        })
        .await;
    }
    for member in others {
        assert!(close(&fixture, member).await.success);
    }
    restart(&mut fixture, late).await;
    fixture
        .scm
        .send_pipeline(&fixture.pipeline, &fixture.members);
    until("the member to leave", async || {
        close(&fixture, late).await.success.then_some(())
    })
    .await;
    assert!(fixture.read(late, block.block).await == block.written);
}
