//! Trims of blocks, and the end of emptied containers.

use std::collections::BTreeSet;

use ozone_proto::hdds::block::{
    Status, TrimBlocksRequest, Type, scm_block_location_request::Body as RequestBody,
};
use ozone_proto::hdds::{
    BlockRanges, ContainerBlockId, ExcludeListProto, LifeCycleState, ReplicationFactor::One,
};
use ozone_proto::scm::command::Body;
use ozone_proto::scm::{
    ContainerReplica, DeleteContainer, GetContainerRequest, SetSafeModeRequest,
};

use crate::support::datanode::{FakeDatanode, heartbeat_until, holders};
use crate::support::om::{FakeOm, id, state_of};
use crate::support::server::{TIMEOUT, config, start};
use crate::support::setup::{closed_container, three_datanodes};

const QUICK: [(&str, &str); 2] = [
    ("ozone.block.deleting.service.interval", "50ms"),
    ("hdds.scm.replication.thread.interval", "50ms"),
];

async fn trim(om: &FakeOm, container_id: i64, bounds: Vec<u64>) -> Status {
    let block = ContainerBlockId {
        container_id,
        local_id: 1,
    };
    let request = TrimBlocksRequest {
        blocks: vec![BlockRanges { block, bounds }],
    };
    om.call(Type::TrimBlocks, RequestBody::TrimBlocksRequest(request))
        .await
        .status()
}

#[tokio::test(flavor = "multi_thread")]
async fn trims_survive_a_restart_and_never_become_deletions() {
    let dir = tempfile::tempdir().unwrap();
    let config = config(dir.path()).with(QUICK).unwrap();
    let server = start(&config).await;
    let om = FakeOm::connect(&server).await;
    let mut datanodes = three_datanodes(&server).await;
    let container = closed_container(&om, &mut datanodes).await;
    for invalid in [vec![1], vec![2, 1], vec![0, 5, 4, 9]] {
        assert_ne!(trim(&om, container, invalid).await, Status::Ok);
    }
    let bounds: Vec<u64> = (0..5_000).collect();
    assert_eq!(trim(&om, container, bounds.clone()).await, Status::Ok);
    server.shutdown().await;

    let server = start(&config).await;
    let om = FakeOm::connect(&server).await;
    datanodes[0].deferrals = 2;
    for datanode in &mut datanodes {
        datanode.reconnect(&server).await;
    }
    let done = || async { (om.status().await.pending_deleted_blocks == 0).then_some(()) };
    heartbeat_until("empty queue", &mut datanodes, done).await;
    for datanode in datanodes {
        assert_eq!((datanode.deleted.len(), datanode.deferrals), (0, 0));
        let mut received = BTreeSet::new();
        for body in datanode.received {
            let Body::TrimBlocks(command) = body else {
                continue;
            };
            for block in command.transactions.iter().flat_map(|it| &it.blocks) {
                received.extend(block.bounds.chunks(2).map(<[u64]>::to_vec));
            }
        }
        assert_eq!(Vec::from_iter(received).concat(), bounds);
    }
    server.shutdown().await;
}

fn empty(datanodes: &mut [FakeDatanode], container: i64) {
    for datanode in datanodes {
        let replica = datanode.containers.get_mut(&container).unwrap();
        *replica = ContainerReplica {
            empty: true,
            block_count: 0,
            used_bytes: 0,
            delete_transaction_id: 1,
            ..replica.clone()
        };
    }
}

async fn has_row(om: &FakeOm, container_id: i64) -> bool {
    om.admin()
        .get_container(GetContainerRequest { container_id })
        .await
        .is_ok()
}

async fn await_deletion(datanode: &mut FakeDatanode, container_id: i64, force: bool) {
    let command = Body::DeleteContainer(DeleteContainer {
        container_id,
        force,
    });
    datanode.received.clear();
    let received = async {
        while !datanode.received.contains(&command) {
            datanode.heartbeat().await;
        }
    };
    tokio::time::timeout(TIMEOUT, received).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_emptied_container_keeps_its_row_while_a_replica_may_return() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(&config(dir.path())).await;
    let om = FakeOm::connect(&server).await;
    let mut datanodes = three_datanodes(&server).await;
    let container = closed_container(&om, &mut datanodes).await;
    let stale = datanodes[0].containers[&container].clone();
    empty(&mut datanodes, container);
    let deleted =
        || async { (state_of(&om, container).await == LifeCycleState::Deleted).then_some(()) };
    heartbeat_until("deletion", &mut datanodes, deleted).await;
    assert_eq!(holders(&datanodes, container), 0);
    server.shutdown().await;

    let server = start(&config(dir.path()).with(QUICK).unwrap()).await;
    let om = FakeOm::connect(&server).await;
    for datanode in &mut datanodes[1..] {
        datanode.reconnect(&server).await;
    }
    om.admin()
        .set_safe_mode(SetSafeModeRequest { on: false })
        .await
        .unwrap();
    // The removal of a container that the absent datanode never had shows that SCM has considered both.
    let exclude = ExcludeListProto {
        datanodes: vec![datanodes[0].uuid.to_string()],
        ..Default::default()
    };
    let allocate = || async { om.allocate(One, 1, Some(exclude.clone())).await.ok() };
    let block = heartbeat_until("a block", &mut datanodes[1..], allocate)
        .await
        .remove(0);
    let other = id(&block).container_id;
    let member = block.pipeline.unwrap().members[0].uuid_text();
    let at = datanodes
        .iter()
        .position(|it| it.uuid.to_string() == member)
        .unwrap();
    datanodes[at].write(other, 1, 10);
    empty(&mut datanodes[at..=at], other);
    datanodes[at].to_close.push(other);
    let removed = async |container| (!has_row(&om, container).await).then_some(());
    heartbeat_until("the removal of the other row", &mut datanodes[1..], || {
        removed(other)
    })
    .await;
    assert!(has_row(&om, container).await);

    datanodes[0].containers.insert(container, stale.clone());
    datanodes[0].reconnect(&server).await;
    await_deletion(&mut datanodes[0], container, true).await;
    heartbeat_until("the removal of the row", &mut datanodes, || {
        removed(container)
    })
    .await;

    // Without the row, only an empty replica is deleted.
    for datanode in &mut datanodes[1..] {
        datanode.containers.insert(container, stale.clone());
        datanode.heartbeat().await;
    }
    empty(&mut datanodes[2..], container);
    await_deletion(&mut datanodes[2], container, false).await;
    datanodes[1].heartbeat().await;
    assert_eq!(holders(&datanodes, container), 1);
    server.shutdown().await;
}
