//! Chunk forwarding and quorum commits.

use ozone_proto::hdds::datanode::container_command_request_proto::Body as Request;
use ozone_proto::hdds::datanode::container_command_response_proto::Body as Reply;
use ozone_proto::hdds::datanode::{DatanodeBlockId, MeasureBlockRequest, Result as Code, Type};
use ozone_proto::scm::{ClosePipeline, command::Body};
use ozone_security::token::AccessMode;
use uuid::Uuid;

use crate::common::client::{BlockWriter, chunk_info, claims};
use crate::common::{data, until};
use crate::fixture::{Fixture, sorted};

#[tokio::test(flavor = "multi_thread")]
async fn a_chunk_goes_to_all_members_and_is_read_from_any() {
    let fixture = Fixture::new(&[]).await;
    let rest = fixture.details(&fixture.others(fixture.leader));
    let mut leader = fixture.client(fixture.leader).await;
    let mut block = BlockWriter::new(1, 7);
    let all_members = sorted(fixture.members.iter().map(Uuid::to_string).collect());
    for seed in 0..5 {
        let stored = block.chunk(&mut leader, &rest, &data(700_000, seed)).await;
        assert_eq!(sorted(stored), all_members);
    }
    let (length, bcsid) = fixture.commit(&block).await;
    assert_eq!(length, 3_500_000);
    for member in &fixture.members {
        assert!(fixture.read(*member, block.block).await == block.written);
        fixture
            .scm
            .replica(*member, 1, |r| {
                r.used_bytes == 3_500_000 && r.bcsid == bcsid
            })
            .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_redirects_commits_to_the_leader() {
    let fixture = Fixture::new(&[]).await;
    until("the leader's name", async || {
        let leader = fixture.leader().await;
        let follower = fixture.others(leader)[0];
        let mut client = fixture.client(follower).await;
        client.write((1, 7), 0, b"bytes").await.unwrap();
        let request = client.put_request((1, 7), vec![chunk_info(0, b"bytes")], true);
        let response = client.call(request).await;
        let named = response.leader_uuid == Some(leader.to_string());
        (response.result() == Code::PipelineNotLeader && named).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn bytes_on_a_minority_are_not_committed() {
    let fixture = Fixture::new(&[]).await;
    let mut blocks = 7..;
    let refused = until("a response from the leader", async || {
        let block = (1, blocks.next().unwrap());
        let mut leader = fixture.client(fixture.leader().await).await;
        leader.write(block, 0, b"bytes").await.unwrap();
        let put = leader.put(block, vec![chunk_info(0, b"bytes")]).await;
        Some(put.unwrap_err()).filter(|(code, _)| *code != Code::PipelineNotLeader)
    })
    .await;
    assert_eq!(refused.0, Code::IoException);
    assert!(refused.1.contains("on 1 of 3 members"), "{}", refused.1);
}

#[tokio::test(flavor = "multi_thread")]
async fn staged_data_is_acknowledged_only_when_every_member_serves_it() {
    let mut fixture = Fixture::new(&[]).await;
    let mut ordinary = BlockWriter::new(1, 6);
    let rest = fixture.details(&fixture.others(fixture.leader));
    ordinary
        .chunk(&mut fixture.client(fixture.leader).await, &rest, b"bytes")
        .await;
    fixture.commit(&ordinary).await;
    let mut blocks = 7..;
    for (followers, expected) in [(1, Code::IoException), (2, Code::Success)] {
        let block = until("the verdict of the leader", async || {
            let (block, id) = ((1, blocks.next().unwrap()), fixture.leader().await);
            let mut leader = fixture.client(id).await;
            let rest = fixture.details(&fixture.others(id)[..followers]);
            BlockWriter::new(block.0, block.1)
                .chunk(&mut leader, &rest, b"bytes")
                .await;
            let mut secret = claims(block, u64::MAX / 2, vec![AccessMode::Write]);
            secret.is_staged = true;
            let mut put = leader.put_request(block, vec![chunk_info(0, b"bytes")], true);
            put.encoded_token = Some(secret.sign(&leader.key).encode_text());
            let result = leader.call(put).await.result();
            assert!(followers == 2 || result != Code::Success);
            (result == expected).then_some(block)
        })
        .await;
        if expected == Code::Success {
            for member in &fixture.members {
                assert_eq!(
                    fixture
                        .client(*member)
                        .await
                        .read(block, 0, None)
                        .await
                        .unwrap(),
                    b"bytes"
                );
            }
            let survivor = fixture.members[0];
            fixture.datanodes.retain(|id, _| *id == survivor);
            let leave = ClosePipeline {
                pipeline_id: fixture.pipeline.clone(),
            };
            assert!(
                fixture
                    .scm
                    .execute(survivor, Body::ClosePipeline(leave))
                    .await
                    .success
            );
            assert_eq!(final_length(&fixture, survivor, block).await, Some(5));
            assert_eq!(final_length(&fixture, survivor, ordinary.block).await, None);
        }
    }
}

async fn final_length(fixture: &Fixture, member: Uuid, block: (i64, i64)) -> Option<i64> {
    let mut client = fixture.client(member).await;
    let body = Request::MeasureBlock(MeasureBlockRequest {
        block_id: DatanodeBlockId {
            container_id: block.0,
            local_id: block.1,
            ..Default::default()
        },
        pipeline_id: fixture.pipeline.clone(),
        finalize: true,
    });
    let mut request = client.request(Type::MeasureBlock, block, body);
    request.encoded_token = Some(
        claims(block, u64::MAX / 2, vec![AccessMode::Copy])
            .sign(&client.key)
            .encode_text(),
    );
    match client.call(request).await.body {
        Some(Reply::MeasureBlock(reply)) => reply.committed.map(|it| it.block_length),
        other => panic!("{other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bypassed_member_fetches_committed_data() {
    let fixture = Fixture::new(&[]).await;
    let others = fixture.others(fixture.leader);
    let mut leader = fixture.client(fixture.leader).await;
    let mut block = BlockWriter::new(1, 7);
    for seed in 0..3 {
        let stored = block
            .chunk(
                &mut leader,
                &fixture.details(&others[..1]),
                &data(300_000, seed),
            )
            .await;
        assert_eq!(stored.len(), 2);
        fixture.commit(&block).await;
    }
    until("all commits on the third member", async || {
        let read = fixture.read(others[1], block.block).await;
        (read == block.written).then_some(())
    })
    .await;
    // Once the member has caught up, it accepts chunks again.
    let stored = block
        .chunk(&mut leader, &fixture.details(&others), &data(1_000, 9))
        .await;
    assert_eq!(stored.len(), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_commits_data_stored_only_on_followers() {
    let fixture = Fixture::new(&[]).await;
    let others = fixture.others(fixture.leader);
    let mut head = fixture.client(others[0]).await;
    let mut block = BlockWriter::new(1, 7);
    let stored = block
        .chunk(&mut head, &fixture.details(&others[1..]), &data(300_000, 1))
        .await;
    assert_eq!(stored.len(), 2);
    assert_eq!(fixture.commit(&block).await.0, 300_000);
    assert!(fixture.read(fixture.leader, block.block).await == block.written);
}

/// Kills `victim` midway through a block and continues to write through `head`.
async fn write_despite_kill(fixture: &mut Fixture, head: Uuid, victim: Uuid) {
    let rest: Vec<Uuid> = fixture.others(head);
    // Put the victim in the middle of the chain, where it forwards chunks.
    let mut order: Vec<Uuid> = vec![victim];
    order.extend(rest.iter().copied().filter(|m| *m != victim));
    let order = fixture.details(&order);
    let mut writer = fixture.client(head).await;
    let mut block = BlockWriter::new(1, 7);
    for seed in 0..4 {
        block.chunk(&mut writer, &order, &data(200_000, seed)).await;
    }
    drop(fixture.datanodes.remove(&victim).unwrap());
    for seed in 4..10 {
        let stored = block.chunk(&mut writer, &order, &data(200_000, seed)).await;
        assert_eq!(stored.len(), 2, "{stored:?}");
    }
    assert_eq!(fixture.commit(&block).await.0, 2_000_000);
    for member in fixture.others(victim) {
        assert!(fixture.read(member, block.block).await == block.written);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_continue_when_a_follower_is_killed() {
    let mut fixture = Fixture::new(&[]).await;
    let (head, victim) = (fixture.leader, fixture.others(fixture.leader)[0]);
    write_despite_kill(&mut fixture, head, victim).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_continue_when_the_leader_is_killed() {
    let mut fixture = Fixture::new(&[]).await;
    let (victim, head) = (fixture.leader, fixture.others(fixture.leader)[0]);
    write_despite_kill(&mut fixture, head, victim).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn chunks_are_forwarded_only_to_pipeline_members() {
    let fixture = Fixture::new(&[]).await;
    let outsider = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    outsider.set_nonblocking(true).unwrap();
    let mut named = fixture.details(&fixture.others(fixture.leader));
    named[0].uuid = Some(Uuid::nil().to_string());
    for port in named.iter_mut().flat_map(|member| &mut member.ports) {
        port.value = outsider.local_addr().unwrap().port().into();
    }
    let mut head = fixture.client(fixture.leader).await;
    BlockWriter::new(1, 7)
        .chunk(&mut head, &named, b"bytes")
        .await;
    outsider.accept().expect_err("no datanode connects");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_block_is_committed_by_the_pipeline_of_its_container_only() {
    let mut fixture = Fixture::new(&[]).await;
    let mut block = BlockWriter::new(1, 7);
    block
        .chunk(&mut fixture.client(fixture.leader).await, &[], b"bytes")
        .await;
    fixture.pipeline = fixture.scm.pipeline(&[fixture.leader]).await.0;
    let refused = block
        .commit(&mut fixture.client(fixture.leader).await)
        .await;
    assert_eq!(refused.unwrap_err().0, Code::InvalidContainerState);
}
