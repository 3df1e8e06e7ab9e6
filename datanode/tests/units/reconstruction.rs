//! Decoding of lost and damaged units.

use std::time::{Duration, Instant};

use ozone_proto::hdds::datanode::Result as Code;
use ozone_proto::scm::ReplicaState::{ReplicaClosed, ReplicaUnhealthy};

use crate::fixture::{Block, CELL, Fixture, STRIPE};

#[tokio::test(flavor = "multi_thread")]
async fn any_two_units_are_rebuilt_from_the_other_three() {
    let blocks = [Block::new(1, 7), Block::new(2, STRIPE + CELL + 7)];
    let units = Fixture::closed(&blocks).await;
    for lost in (1..=5).flat_map(|one| (1..one).map(move |other| [one, other])) {
        let kept = Vec::from_iter((1..=5).filter(|it| !lost.contains(it)));
        for unit in lost {
            units.remove(unit).await;
            units.reconstruct(unit, &kept).await.unwrap();
            for block in &blocks {
                units.assert_holds(unit, block).await;
            }
        }
    }
    units.remove(1).await;
    let error = units.reconstruct(1, &[2, 3, 3]).await.unwrap_err();
    assert!(error.contains("fewer than 3 units"), "{error}");
    assert_eq!(
        units.read(1, &blocks[0], 0..1).await,
        Code::ContainerNotFound
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stale_unit_reports_fewer_stripes_until_it_is_completed() {
    let units = Fixture::new(4).await;
    let blocks = [Block::new(1, 2 * STRIPE), Block::new(2, 7)];
    for unit in 1..=4 {
        assert_eq!(
            units.write(unit, &Block::new(1, STRIPE)).await,
            Code::Success
        );
        if unit > 1 {
            for block in &blocks {
                assert_eq!(units.write(unit, block).await, Code::Success);
            }
        }
        units.close(unit).await;
    }
    units.await_report(1, |it| it.bcsid == 1).await;
    units.reconstruct(1, &[2, 3, 4]).await.unwrap();
    units
        .await_report(1, |it| (it.state(), it.bcsid) == (ReplicaClosed, 3))
        .await;
    for block in &blocks {
        units.assert_holds(1, block).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn units_that_are_all_damaged_repair_each_other() {
    let blocks = [Block::new(1, 3 * STRIPE)];
    let (units, block) = (Fixture::closed(&blocks).await, &blocks[0]);
    for unit in 1..=5 {
        let at = u64::from(unit % 3) * CELL;
        units.flip(unit, block, at);
        assert_eq!(
            units.read(unit, block, at..at + 1).await,
            Code::ChecksumMismatch
        );
        units
            .await_report(unit, |it| it.state() == ReplicaUnhealthy)
            .await;
    }
    assert_eq!(units.read(3, block, CELL..3 * CELL).await, Code::Success);
    for unit in 1..=5 {
        let others = Vec::from_iter((1..=5).filter(|it| *it != unit));
        units.reconstruct(unit, &others).await.unwrap();
        units
            .await_report(unit, |it| it.state() == ReplicaClosed)
            .await;
        units.assert_holds(unit, block).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reconstruction_resumes_after_a_power_cut() {
    let blocks = [Block::new(1, 2 * STRIPE)];
    let (mut units, block) = (Fixture::closed(&blocks).await, &blocks[0]);
    units.remove(1).await;
    units.flip(2, block, 0);
    units.reconstruct(1, &[2, 3, 4]).await.unwrap_err();
    units
        .await_report(2, |it| it.state() == ReplicaUnhealthy)
        .await;
    units.cut_power(1).await;
    units
        .await_report(1, |it| it.state() == ReplicaUnhealthy)
        .await;
    assert_eq!(units.read(1, block, 0..1).await, Code::ChecksumMismatch);
    assert_eq!(units.listed_cells(1, block).await, [CELL]);

    // Now only the other stripe can be decoded.
    units.flip(2, block, 0);
    units.flip(2, block, CELL);
    units.reconstruct(1, &[2, 3, 4]).await.unwrap();
    units
        .await_report(1, |it| it.state() == ReplicaClosed)
        .await;
    units.cut_power(1).await;
    units.assert_holds(1, block).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_decoded_cell_that_differs_from_the_written_one_is_never_served() {
    let (units, mut block) = (Fixture::new(4).await, Block::new(1, STRIPE));
    block.stripes.cell_checksums[0] ^= 1;
    for unit in 2..=4 {
        assert_eq!(units.write(unit, &block).await, Code::Success);
        units.close(unit).await;
    }
    units.remove(1).await;
    let error = units.reconstruct(1, &[2, 3, 4]).await.unwrap_err();
    assert!(
        error.contains("differs from the one that was written"),
        "{error}"
    );
    assert_eq!(units.read(1, &block, 0..1).await, Code::ChecksumMismatch);
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_writes_trims_and_deletions_do_not_keep_a_unit_damaged() {
    let units = Fixture::new(5).await;
    let (block, failed) = (Block::new(1, 2 * STRIPE), Block::new(1, 3 * STRIPE));
    let (orphan, deleted) = (Block::new(2, STRIPE), Block::new(3, 9));
    for unit in 1..=5 {
        let blocks: &[_] = if unit <= 2 {
            &[&failed, &orphan, &deleted]
        } else {
            &[&block, &deleted]
        };
        for block in blocks {
            assert_eq!(units.write(unit, block).await, Code::Success);
        }
        units.close(unit).await;
    }
    units.trim(3, &block, STRIPE..2 * STRIPE).await;
    units.remove(5).await;
    units.reconstruct(5, &[1, 2, 3]).await.unwrap();
    units
        .await_report(5, |it| {
            (it.state(), it.block_count, it.used_bytes) == (ReplicaClosed, 2, CELL + 9)
        })
        .await;

    units.delete(1, &deleted).await;
    units.flip(1, &failed, 2 * CELL);
    assert_eq!(
        units.read(1, &failed, 0..3 * CELL).await,
        Code::ChecksumMismatch
    );
    units
        .await_report(1, |it| it.state() == ReplicaUnhealthy)
        .await;
    units.reconstruct(1, &[2, 3, 4, 5]).await.unwrap();
    units
        .await_report(1, |it| it.state() == ReplicaClosed)
        .await;
    assert_eq!(units.read(1, &deleted, 0..1).await, Code::NoSuchBlock);
    for unit in [1, 5] {
        assert_eq!(units.read(unit, &block, 0..CELL).await, Code::Success);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_source_keeps_its_own_bandwidth_limit() {
    let mut units = Fixture::closed(&[Block::new(1, STRIPE)]).await;
    units
        .restart(
            2,
            &[("hdds.datanode.replication.bytes.per.second", "200KB")],
        )
        .await;
    units.remove(1).await;
    let began = Instant::now();
    units.reconstruct(1, &[2, 3, 4]).await.unwrap();
    assert!(began.elapsed() > Duration::from_secs(2));
}
