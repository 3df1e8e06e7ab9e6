//! Datanode registrations, heartbeats and reports.

use std::sync::Arc;
use std::time::Duration;

use ozone_common::clock::ManualClock;
use ozone_proto::hdds::LifeCycleState;
use ozone_proto::hdds::ReplicationFactor::Three;
use ozone_proto::hdds::block::{
    GetContainerLocationsRequest, Type, scm_block_location_request::Body as RequestBody,
    scm_block_location_response::Body as ResponseBody,
};
use ozone_proto::scm::command::Body;
use ozone_proto::scm::{RegisterRequest, ReplicaState};

use crate::support::datanode::{FakeDatanode, heartbeat_until, holders};
use crate::support::om::{FakeOm, id, open_pipelines, state_of};
use crate::support::server::{CONTAINER_SIZE, config, start, start_with};
use crate::support::setup::{closed_container, three_datanodes};

#[tokio::test(flavor = "multi_thread")]
async fn an_scm_that_was_paused_keeps_its_datanodes_and_pipelines() {
    let dir = tempfile::tempdir().unwrap();
    let clock = Arc::new(ManualClock::new(1_771_013_425_196));
    let server = start_with(&config(dir.path()), clock.clone()).await;
    let om = FakeOm::connect(&server).await;
    let mut datanodes = three_datanodes(&server).await;
    let open = || async { Some(open_pipelines(&om).await).filter(|open| open.len() == 4) };
    let before = heartbeat_until("pipelines", &mut datanodes, open).await;
    clock.advance(Duration::from_secs(3600));
    // Returns after SCM has run a health check.
    server.wait_ready().await.unwrap();
    for datanode in &mut datanodes {
        datanode.heartbeat().await;
    }
    assert_eq!(open_pipelines(&om).await, before);
    server.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn late_report_is_ignored() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(&config(dir.path())).await;
    let om = FakeOm::connect(&server).await;
    let mut datanodes = three_datanodes(&server).await;
    let container = closed_container(&om, &mut datanodes).await;
    for datanode in &mut datanodes {
        datanode.heartbeat().await;
    }
    let first = &mut datanodes[0];
    let now = first.containers[&container].clone();
    first.write(container, 1, 10);
    let (late, received) = (first.sent - 1, first.received.len());
    first.heartbeat_numbered(late).await;
    first.containers.insert(container, now);
    first.heartbeat().await;
    assert_eq!(
        first.received[received..],
        [],
        "the late report caused a command"
    );
    server.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_heartbeat_does_not_hide_a_disk_that_may_return() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(&config(dir.path())).await;
    let om = FakeOm::connect(&server).await;
    let mut datanodes = three_datanodes(&server).await;
    let container = closed_container(&om, &mut datanodes).await;
    let first = &mut datanodes[0];
    first.disks = first.registration().storage;
    first.disks[0].failed = true;
    first.containers.clear();
    first.heartbeat().await;
    first.disks[0].failed = false;
    first.heartbeat_numbered(first.sent - 1).await;
    let request = RequestBody::GetContainerLocationsRequest(GetContainerLocationsRequest {
        container_i_ds: vec![container],
        ..GetContainerLocationsRequest::default()
    });
    let response = om.call(Type::GetContainerLocations, request).await;
    let Some(ResponseBody::GetContainerLocationsResponse(found)) = response.body else {
        panic!("{response:?}");
    };
    let pipeline = found.locations[0].pipeline.as_ref().unwrap();
    assert!(pipeline.absent_holders(), "{pipeline:?}");
    server.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_response_names_the_time_that_its_heartbeat_spent_in_scm() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(&config(dir.path())).await;
    let mut datanode = FakeDatanode::new(&server, 1).await;
    datanode.register().await;
    // A change waits for a pass of the coordinator.
    datanode.write(7, 1, 10);
    let sent = std::time::Instant::now();
    let at_scm = Duration::from_micros(datanode.heartbeat().await.handling_us);
    assert!(!at_scm.is_zero() && at_scm <= sent.elapsed());
    server.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reports_from_a_non_member_have_no_effect() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(&config(dir.path())).await;
    let om = FakeOm::connect(&server).await;
    let mut datanodes = three_datanodes(&server).await;
    let closed = closed_container(&om, &mut datanodes).await;
    let open = id(&om.allocate(Three, 1, None).await.unwrap()[0]).container_id;
    let before = open_pipelines(&om).await;

    let mut non_member = FakeDatanode::new(&server, 666).await;
    non_member.register().await;
    for pipeline in &before {
        non_member.request_close(pipeline);
    }
    // The non-member reports a higher sequence id for both containers, and requests a close of the open one.
    for container in [closed, open] {
        non_member.write(container, 1 << 40, CONTAINER_SIZE);
        let replica = non_member.containers.get_mut(&container).unwrap();
        replica.state = ReplicaState::ReplicaClosed as i32;
    }
    non_member.to_close = vec![open];
    for _ in 0..10 {
        non_member.heartbeat().await;
        for datanode in &mut datanodes {
            datanode.heartbeat().await;
        }
    }
    let after = open_pipelines(&om).await;
    assert!(after.is_superset(&before), "{before:?} {after:?}");
    assert_eq!(state_of(&om, open).await, LifeCycleState::Open);
    assert_eq!(holders(&datanodes, closed), 3);
    let received = datanodes
        .iter()
        .chain([&non_member])
        .flat_map(|d| &d.received);
    let destructive = |body: &&Body| {
        matches!(
            body,
            Body::DeleteContainer(_) | Body::ReplicateContainer(_) | Body::ClosePipeline(_)
        )
    };
    let destructive: Vec<_> = received.filter(destructive).collect();
    assert!(destructive.is_empty(), "{destructive:?}");
    server.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn mismatched_registration_is_refused_with_both_values() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(&config(dir.path())).await;
    let mut datanode = FakeDatanode::new(&server, 1).await;
    datanode.register().await;
    let ours = server.identity();
    let good = datanode.registration();
    let newer = ozone_scm::LAYOUT_VERSION + 1;
    let cases = [
        (
            RegisterRequest {
                max_layout_version: 7,
                ..good.clone()
            },
            ["up to 7".to_owned(), "upgrade the datanode".to_owned()],
        ),
        (
            RegisterRequest {
                cluster_id: "CID-x".to_owned(),
                ..good.clone()
            },
            ["CID-x".to_owned(), ours.cluster_id.clone()],
        ),
        (
            RegisterRequest {
                c_time: 12,
                ..good.clone()
            },
            ["12".to_owned(), ours.c_time.to_string()],
        ),
        (
            RegisterRequest {
                layout_version: newer,
                ..good.clone()
            },
            [newer.to_string(), ozone_scm::LAYOUT_VERSION.to_string()],
        ),
    ];
    for (request, values) in cases {
        let response = datanode.send(request).await;
        assert!(!response.accepted && response.secret_keys.is_empty());
        assert!(
            values.iter().all(|v| response.error.contains(v)),
            "{}",
            response.error
        );
    }
    assert!(datanode.send(good).await.accepted);
    server.shutdown().await;
}
