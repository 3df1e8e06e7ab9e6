//! Pipeline creation and replacement, and leaving safe mode.

use std::sync::Arc;

use ozone_common::clock::{Clock, ManualClock, SystemClock};
use ozone_proto::hdds::LifeCycleState;
use ozone_proto::hdds::ReplicationFactor::{One, Three};
use ozone_proto::hdds::block::Status;
use ozone_proto::scm::SetSafeModeRequest;
use ozone_proto::scm::command::Body;

use crate::support::datanode::{FakeDatanode, heartbeat_until};
use crate::support::om::{FakeOm, id, state_of};
use crate::support::server::{TIMEOUT, config, start, start_with};

#[tokio::test(flavor = "multi_thread")]
async fn the_first_registration_opens_a_pipeline_and_ends_safe_mode() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(&config(dir.path())).await;
    let om = FakeOm::connect(&server).await;
    let (status, message) = om.allocate(One, 1, None).await.unwrap_err();
    assert_eq!(status, Status::SafeModeException);
    assert!(message.contains("0 of 1 datanodes"), "{message}");
    let mut datanode = FakeDatanode::new(&server, 1).await;
    let registered = datanode.register().await;
    assert_eq!(registered.scm_id, server.identity().scm_id.to_string());
    assert_eq!(registered.heartbeat_interval_ms, 5_000);
    // One response carries the command, and the next report opens the pipeline. No timer is involved.
    let command = async {
        // On a slow disk, SCM may respond before the command is queued.
        loop {
            let response = datanode.heartbeat().await;
            assert!(response.next_heartbeat_ms > 0 && response.term > 0);
            if let Some(first) = response.commands.into_iter().next() {
                return first.body;
            }
        }
    };
    let received = tokio::time::timeout(TIMEOUT, command).await.unwrap();
    assert!(matches!(received, Some(Body::CreatePipeline(_))));
    let nodes = std::slice::from_mut(&mut datanode);
    let allocate = async || om.allocate(One, 2, None).await.ok();
    let blocks = heartbeat_until("blocks", nodes, allocate).await;
    assert_eq!(blocks.len(), 2);
    let pipeline = blocks[0].pipeline.as_ref().unwrap();
    assert_eq!(pipeline.members[0].uuid, Some(datanode.uuid.to_string()));
    assert_eq!(pipeline.leader_id, Some(datanode.uuid.to_string()));
    assert!(!om.status().await.safe_mode);
    let (status, message) = om.allocate(Three, 1, None).await.unwrap_err();
    assert_eq!(status, Status::FailedToFindActivePipeline);
    assert!(
        message.contains("1 healthy datanodes, 3 are needed"),
        "{message}"
    );
    server.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn three_datanodes_serve_three_replicas_and_a_broken_pipeline_is_replaced() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(&config(dir.path())).await;
    let om = FakeOm::connect(&server).await;
    let mut datanodes = Vec::new();
    for n in 1..=3 {
        datanodes.push(FakeDatanode::new(&server, n).await);
        datanodes.last_mut().unwrap().register().await;
    }
    let allocate = || async { om.allocate(Three, 1, None).await.ok() };
    let blocks = heartbeat_until("RATIS/THREE block", &mut datanodes, allocate).await;
    let pipeline = blocks[0].pipeline.clone().unwrap();
    assert_eq!(pipeline.members.len(), 3);
    let broken = pipeline.id.id.clone().unwrap();
    let container = id(&blocks[0]).container_id;
    for (n, datanode) in (1..).zip(&mut datanodes) {
        datanode.write(container, n, 10);
        datanode.no_quorum = true;
    }
    datanodes[0].request_close(&broken);
    let replaced = || async {
        let blocks = om.allocate(Three, 1, None).await.ok()?;
        let new = blocks[0].pipeline.clone()?;
        let pipelines = om.status().await.pipelines;
        let gone = !pipelines
            .iter()
            .any(|p| p.id.id.as_ref() == Some(&broken) && p.state == Some(2));
        (gone && new.id.id != Some(broken.clone())).then_some(new)
    };
    heartbeat_until("replacement", &mut datanodes, replaced).await;
    // The container closes at the highest of its three sequence ids.
    let closed =
        || async { (state_of(&om, container).await == LifeCycleState::Closed).then_some(()) };
    heartbeat_until("closed container", &mut datanodes, closed).await;
    let forced = datanodes.iter().map(|d| {
        d.received
            .iter()
            .filter(|b| matches!(b, Body::CloseContainer(c) if c.force))
            .count()
    });
    assert_eq!(forced.collect::<Vec<_>>(), [0, 0, 1]);
    assert!(!datanodes.iter().any(|d| d.pipelines.contains_key(&broken)));
    server.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_scm_defers_writers_until_its_known_datanodes_have_registered() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(&config(dir.path())).await;
    let om = FakeOm::connect(&server).await;
    for n in 1..=3 {
        FakeDatanode::new(&server, n).await.register().await;
    }
    let planned = || async {
        let pipelines = om.status().await.pipelines;
        pipelines.into_iter().find(|it| it.members.len() == 3)
    };
    heartbeat_until("a pipeline that is not open", &mut [], planned).await;
    server.shutdown().await;

    let clock = Arc::new(ManualClock::new(SystemClock::new().wall_ms()));
    let server = start_with(&config(dir.path()), clock).await;
    let om = FakeOm::connect(&server).await;
    let exit = SetSafeModeRequest { on: false };
    om.admin().set_safe_mode(exit).await.unwrap();
    let (status, message) = om.allocate(Three, 1, None).await.unwrap_err();
    assert_eq!(status, Status::SafeModeException, "{message}");
    assert!(message.contains("still registering"), "{message}");
    server.shutdown().await;
}
