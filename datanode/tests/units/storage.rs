//! Writes, reads, trims and copies of a unit.

use ozone_proto::hdds::datanode::Result as Code;
use ozone_proto::scm::ReplicateContainer;
use ozone_proto::scm::command::Body;

use crate::fixture::{Block, CELL, CONTAINER, Fixture, STRIPE};

#[tokio::test(flavor = "multi_thread")]
async fn full_stripes_survive_a_power_cut_and_can_be_continued() {
    let mut units = Fixture::new(1).await;
    let (first, longer) = (Block::new(1, STRIPE), Block::new(1, STRIPE + 9));
    assert_eq!(units.write(1, &first).await, Code::Success);
    units.cut_power(1).await;
    units.assert_holds(1, &first).await;
    for block in [&longer, &longer, &first] {
        assert_eq!(units.write(1, block).await, Code::Success);
    }
    assert_eq!(
        units.write(1, &Block::new(1, STRIPE + 10)).await,
        Code::ChunkFileInconsistency
    );
    units.assert_holds(1, &longer).await;

    let mut other = Block::new(2, 9);
    other.stripes.cell_checksums[0] ^= 1;
    assert_eq!(units.write(1, &other).await, Code::ChecksumMismatch);
    other.stripes.cell_checksums.pop();
    assert_eq!(units.write(1, &other).await, Code::MalformedRequest);

    units.close(1).await;
    assert_eq!(
        units.write(1, &Block::new(3, 9)).await,
        Code::ContainerNotOpen
    );
    units.remove(1).await;
    assert_eq!(
        units.write(1, &Block::new(3, 9)).await,
        Code::ContainerNotFound
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_unit_refuses_requests_for_a_replica_or_another_unit() {
    let units = Fixture::new(1).await;
    assert_eq!(units.write(1, &Block::new(1, 9)).await, Code::Success);
    let (mut client, block) = (units.client(1).await, (CONTAINER, 1));
    for unit in [None, Some(0), Some(2), Some(257)] {
        client.unit = unit;
        let codes = [
            client.read(block, 0, Some(9)).await.unwrap_err().0,
            client.write(block, 9, b"x").await.unwrap_err().0,
            client.put(block, Vec::new()).await.unwrap_err().0,
        ];
        assert_eq!(codes, [Code::ContainerNotFound; 3], "{unit:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn trims_add_up_to_whole_stripes_across_a_restart_and_a_copy() {
    let (mut units, block) = (Fixture::new(2).await, Block::new(1, 2 * STRIPE + 9));
    assert_eq!(units.write(1, &block).await, Code::Success);
    units.trim(1, &block, 0..STRIPE - 1).await;
    units.assert_holds(1, &block).await;
    units.cut_power(1).await;
    units.trim(1, &block, STRIPE - 1..STRIPE + 1).await;
    assert_eq!(units.read(1, &block, 0..1).await, Code::RangeTrimmed);
    assert_eq!(
        units.read(1, &block, CELL..2 * CELL + 9).await,
        Code::Success
    );

    units.close(1).await;
    units.remove(2).await;
    let copy = ReplicateContainer {
        yields: false,
        container_id: CONTAINER,
        target: Some(units.details(2)),
    };
    units.succeed(1, Body::ReplicateContainer(copy)).await;
    units
        .await_report(2, |it| (it.replica_index, it.used_bytes) == (1, CELL + 9))
        .await;
    units.trim(2, &block, STRIPE + 1..2 * STRIPE + 9).await;
    units.await_report(2, |it| it.used_bytes == 0).await;
}
