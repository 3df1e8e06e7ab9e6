//! Restarted members that have not replayed their pipeline's log yet.

use ozone_proto::hdds::datanode::Result as Code;
use ozone_proto::scm::command::Body;
use ozone_proto::scm::{ClosePipeline, CommandStatus};
use uuid::Uuid;

use crate::common::client::BlockWriter;
use crate::common::{data, start, until};
use crate::fixture::Fixture;

/// Returns a pipeline with one block and all members stopped.
pub(crate) async fn stopped() -> (Fixture, BlockWriter) {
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

pub(crate) async fn restart(fixture: &mut Fixture, member: Uuid) {
    let datanode = start(&fixture.scm, fixture.dirs[&member].path(), &[]).await;
    fixture.datanodes.insert(member, datanode);
}

pub(crate) async fn close(fixture: &Fixture, member: Uuid) -> CommandStatus {
    let pipeline_id = fixture.pipeline.clone();
    let close = Body::ClosePipeline(ClosePipeline { pipeline_id });
    fixture.scm.execute(member, close).await
}

pub(crate) async fn refusal(fixture: &Fixture, member: Uuid, block: (i64, i64)) -> Code {
    let mut client = fixture.client(member).await;
    client.read(block, 0, None).await.unwrap_err().0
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
