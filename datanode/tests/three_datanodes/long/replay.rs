//! The long tests of [`crate::replay`].

use ozone_proto::hdds::datanode::Result as Code;
use ozone_proto::scm::command::Body;
use ozone_proto::scm::{DeleteBlocks, DeleteContainer, DeletedBlocksTransaction};
use uuid::Uuid;

use crate::common::until;
use crate::damaged_logs::find;
use crate::fixture::Fixture;
use crate::replay::{close, refusal, restart, stopped};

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
