//! Block allocation, deletion and location lookup.

use std::collections::HashSet;

use ozone_proto::hdds::ReplicationFactor::One;
use ozone_proto::hdds::block::{
    GetContainerLocationsRequest, Status, Type, scm_block_location_request::Body as RequestBody,
    scm_block_location_response::Body as ResponseBody,
};
use ozone_proto::hdds::{ContainerBlockId, ExcludeListProto, LifeCycleState};
use ozone_proto::scm::CloseContainerRequest;
use ozone_proto::scm::command::Body;

use crate::support::crash::crash_image;
use crate::support::datanode::heartbeat_until;
use crate::support::om::{FakeOm, id, state_of};
use crate::support::server::{CONTAINER_SIZE, config, start};
use crate::support::setup::single_datanode;

#[tokio::test(flavor = "multi_thread")]
async fn block_ids_are_unique_across_restarts_crashes_and_restores() {
    let dir = tempfile::tempdir().unwrap();
    let (home, crashed) = (dir.path().join("home"), dir.path().join("crashed"));
    std::fs::create_dir(&home).unwrap();
    let mut seen = HashSet::new();
    let mut take = |blocks: Vec<_>| {
        for block in &blocks {
            let local = id(block).local_id;
            assert!(seen.insert(local), "{local} twice");
        }
    };
    let server = start(&config(&home)).await;
    let (om, mut datanodes) = single_datanode(&server).await;
    take(om.allocate(One, 500, None).await.unwrap());
    datanodes[0].heartbeat().await;
    // Simulate a crash by copying the directories without a flush.
    crash_image(&home, &crashed);
    take(om.allocate(One, 500, None).await.unwrap());
    server.shutdown().await;

    let server = start(&config(&home)).await;
    datanodes[0].reconnect(&server).await;
    let om = FakeOm::connect(&server).await;
    let allocate = || async { om.allocate(One, 500, None).await.ok() };
    take(heartbeat_until("blocks", &mut datanodes, allocate).await);
    server.shutdown().await;

    // Reserved ids run ahead of the clock by up to two ranges, which is 0.13 s.
    tokio::time::sleep(std::time::Duration::from_millis(200)).await;
    let server = start(&config(&crashed)).await;
    datanodes[0].reconnect(&server).await;
    let om = FakeOm::connect(&server).await;
    let allocate = || async { om.allocate(One, 500, None).await.ok() };
    take(heartbeat_until("blocks", &mut datanodes, allocate).await);
    server.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_blocks_survive_a_restart_and_leave_the_queue_when_acknowledged() {
    let dir = tempfile::tempdir().unwrap();
    let config = config(dir.path());
    let server = start(&config).await;
    let (om, mut datanodes) = single_datanode(&server).await;
    let blocks: Vec<_> = om
        .allocate(One, 10, None)
        .await
        .unwrap()
        .iter()
        .map(id)
        .collect();
    for block in &blocks {
        datanodes[0].write(block.container_id, 10, 100);
    }
    datanodes[0].heartbeat().await;
    datanodes[0].ignore_commands = true;
    let unknown = ContainerBlockId {
        container_id: 999,
        local_id: 1,
    };
    om.delete(&[blocks.clone(), vec![unknown]].concat()).await;
    assert_eq!(om.status().await.pending_deleted_blocks, 10);
    let mut received = false;
    while !received {
        datanodes[0].heartbeat().await;
        received = datanodes[0]
            .received
            .iter()
            .any(|body| matches!(body, Body::DeleteBlocks(_)));
    }
    server.shutdown().await;

    let server = start(&config).await;
    let om = FakeOm::connect(&server).await;
    assert_eq!(om.status().await.pending_deleted_blocks, 10);
    datanodes[0].ignore_commands = false;
    datanodes[0].reconnect(&server).await;
    let done = || async { (om.status().await.pending_deleted_blocks == 0).then_some(()) };
    heartbeat_until("empty queue", &mut datanodes, done).await;
    let deleted = datanodes[0].deleted.clone();
    assert_eq!(
        deleted,
        blocks
            .iter()
            .map(|b| (b.container_id, b.local_id))
            .collect()
    );
    server.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn containers_close_when_full_or_on_request_and_are_replaced() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(&config(dir.path())).await;
    let (om, mut datanodes) = single_datanode(&server).await;
    let first = id(&om.allocate(One, 1, None).await.unwrap()[0]).container_id;
    datanodes[0].write(first, 5, CONTAINER_SIZE * 9 / 10);
    let closed = || async { (state_of(&om, first).await == LifeCycleState::Closed).then_some(()) };
    heartbeat_until("closed container", &mut datanodes, closed).await;
    let second = id(&om.allocate(One, 1, None).await.unwrap()[0]).container_id;
    assert_ne!(first, second);
    let exclude = ExcludeListProto {
        container_ids: vec![second],
        ..ExcludeListProto::default()
    };
    let third = id(&om.allocate(One, 1, Some(exclude)).await.unwrap()[0]).container_id;
    assert!(third != second && third != first);
    datanodes[0].write(second, 1, 10);
    let request = CloseContainerRequest {
        container_id: second,
    };
    om.admin().close_container(request).await.unwrap();
    let closed = || async { (state_of(&om, second).await == LifeCycleState::Closed).then_some(()) };
    heartbeat_until("closed container", &mut datanodes, closed).await;
    // Both open and closed containers have a location.
    let request = GetContainerLocationsRequest {
        with_usable: None,
        container_i_ds: vec![first, third, 999],
        any_datanodes: None,
        client_ip: None,
        list_from: None,
    };
    let response = om
        .call(
            Type::GetContainerLocations,
            RequestBody::GetContainerLocationsRequest(request),
        )
        .await;
    let Some(ResponseBody::GetContainerLocationsResponse(received)) = response.body else {
        panic!("{response:?}");
    };
    let members = received
        .locations
        .iter()
        .map(|l| l.pipeline.as_ref().map(|p| p.members.len()));
    assert_eq!(members.collect::<Vec<_>>(), [Some(1), Some(1), None]);
    assert_eq!(received.capacity, Some(10 << 30));
    server.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn om_of_another_cluster_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(&config(dir.path())).await;
    let (om, _datanodes) = single_datanode(&server).await;
    let call = async |cluster: &str| {
        let body =
            RequestBody::GetContainerLocationsRequest(GetContainerLocationsRequest::default());
        om.call_as(Some(cluster), Type::GetContainerLocations, body)
            .await
    };
    let own = &server.identity().cluster_id;
    assert_eq!(call(own).await.status(), Status::Ok);
    let refused = call("CID-other").await;
    assert_eq!(refused.status(), Status::ScmNotInitialized);
    let text = refused.message.unwrap();
    assert!(text.contains("CID-other") && text.contains(own), "{text}");
    server.shutdown().await;
}
