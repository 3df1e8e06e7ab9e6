//! A client with valid tokens that asks for more than its part of the memory.

use ozone_common::machine::Machine;
use ozone_proto::hdds::datanode::container_command_request_proto::Body as Request;
use ozone_proto::hdds::datanode::{ReadBlockRequestProto, Result as Code, Type};

use crate::common::client::block_id;
use crate::common::{data, http, until};
use crate::fixture::{BLOCK, Fixture};

const PIECE: usize = 8 << 20;
/// Twice the memory for the reads of a disk, on two streams.
const READS: usize = 32;

async fn metric(fixture: &Fixture, name: &str) -> usize {
    let page = http(&fixture.datanode, "/prom").await;
    let line = page
        .lines()
        .find(|it| !it.starts_with('#') && it.contains(name));
    line.map_or(0, |it| it.rsplit(' ').next().unwrap().parse().unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn reads_beyond_the_memory_wait_for_their_reader_and_hold_up_no_write() {
    let fixture = Fixture::new().await;
    let mut writer = fixture.client().await;
    writer.store(BLOCK, &data(PIECE, 1)).await;
    let read = ReadBlockRequestProto {
        block_id: block_id(BLOCK.0, BLOCK.1),
        response_data_size: Some(PIECE as u32),
        ..Default::default()
    };
    let read = writer.request(Type::ReadBlock, BLOCK, Request::ReadBlock(read));
    let mut readers = [fixture.client().await, fixture.client().await];
    for reader in &mut readers {
        for _ in 0..READS {
            reader.send(read.clone()).await;
        }
    }
    // A small host has smaller pools.
    let fitting = (Machine::of_process().memory as usize / 110).min(200 << 20);
    until("the reads that fit", async || {
        fixture.scm.heartbeats(1).await;
        (metric(&fixture, "datanode_read_bytes").await >= fitting).then_some(())
    })
    .await;
    writer.store((1, 102), &data(PIECE, 2)).await;
    let take_all = readers.iter_mut().map(|reader| async move {
        for _ in 0..READS {
            assert_eq!(reader.receive().await.result(), Code::Success);
        }
    });
    futures::future::join_all(take_all).await;
    let waits = metric(&fixture, "wait_seconds_count{pool=\"datanode_reads\"").await;
    assert!(waits >= READS / 2, "{waits}");
}
