//! OM calls: idempotent retries and leader failover.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use bytes::Bytes;
use ozone_client::objects::{KeyName, S3Key};
use ozone_client::{Client, ClientConfig, ClientError};
use ozone_common::caller::Caller;
use ozone_common::clock::{Clock, ManualClock, SystemClock};
use ozone_proto::om::{Status, Type};

use crate::cluster::Cluster;
use crate::om::FakeOm;

/// Returns a clock that advances in steps on the thread of the fake OM. A stall of the machine uses up only one step of a deadline.
fn stepping_clock() -> Arc<dyn Clock> {
    const STEP: Duration = Duration::from_millis(2);
    let clock = Arc::new(ManualClock::new(SystemClock::new().wall_ms()));
    let advanced = clock.clone();
    tokio::spawn(async move {
        loop {
            tokio::time::sleep(STEP).await;
            advanced.advance(STEP);
        }
    });
    clock
}

#[tokio::test]
async fn a_client_refuses_an_om_from_before_the_oldest_supported_release() {
    let om = FakeOm::start().await;
    *om.is_older.lock() = true;
    let Err(error) = Client::connect(ClientConfig::new(vec![om.address.clone()])).await else {
        panic!("the client has connected")
    };
    assert!(error.to_string().contains("release 0.6.0"), "{error}");
}

#[tokio::test]
async fn a_retry_after_a_lost_reply_keeps_its_call_id() {
    let cluster = Cluster::start(&[]).await;
    let mut writer = cluster.writer().await;
    writer.write(0, Bytes::from_static(b"once")).await.unwrap();
    let extents = writer.flush().await.unwrap();
    cluster.om.lose_replies.store(1, SeqCst);
    cluster.commit(extents).await;
    assert_eq!(cluster.om.file.lock().commits, 1);
    let commit = i32::from(Type::Commit);
    let seen = cluster.om.seen.borrow().clone();
    let calls: Vec<u64> = seen
        .iter()
        .filter(|s| s.command == commit)
        .map(|s| s.call)
        .collect();
    assert_eq!(calls.len(), 2);
    assert!(calls.iter().all(|call| *call == calls[0]), "{calls:?}");
    assert!(seen.iter().all(|s| s.lowest <= s.call));
}

#[tokio::test]
async fn a_put_with_unknown_outcome_is_retried_past_the_deadline() {
    let om = FakeOm::start().await;
    let mut config = ClientConfig::new(vec![om.address.clone()]);
    config.om_deadline = Duration::from_millis(200);
    config.clock = stepping_clock();
    let client = Client::connect(config).await.unwrap();
    om.lose_replies.store(u64::MAX, SeqCst);
    let name = KeyName {
        volume: "vol",
        bucket: "bucket",
        key: "key",
    };
    let upload = client.objects().upload(name, None);
    let put = tokio::spawn(upload.put(S3Key::default()));
    // With growing backoff, 30 attempts take longer than the deadline of one call.
    let mut seen = om.seen.subscribe();
    seen.wait_for(|seen| seen.len() > 30).await.unwrap();
    om.lose_replies.store(0, SeqCst);
    put.await.unwrap().unwrap();
    assert_eq!(om.file.lock().commits, 1);
}

#[tokio::test]
async fn a_busy_om_fails_an_s3_request_and_makes_a_command_wait_past_the_deadline() {
    let om = FakeOm::start().await;
    let mut config = ClientConfig::new(vec![om.address.clone()]);
    config.om_deadline = Duration::from_millis(500);
    config.clock = stepping_clock();
    let client = Client::connect(config).await.unwrap();
    *om.status.lock() = Some(Status::Busy.into());
    let lookup = Box::pin(client.objects().bucket_properties("vol", "bucket"));
    let error = ozone_telemetry::request::begin("s3", lookup)
        .await
        .unwrap_err();
    assert_eq!(error.om_status(), Some(Status::Busy), "{error}");
    let recovery = async {
        // Two attempts share a pause of at least 10 ms.
        let mut seen = om.seen.subscribe();
        seen.wait_for(|seen| seen.len() > 110).await.unwrap();
        *om.status.lock() = None;
        Ok::<(), ClientError>(())
    };
    tokio::try_join!(client.objects().service_list(), recovery).unwrap();
}

#[tokio::test]
async fn different_calls_have_different_ids() {
    let cluster = Cluster::start(&[]).await;
    for _ in 0..3 {
        cluster.client.objects().service_list().await.unwrap();
    }
    let calls: Vec<u64> = cluster.om.seen.borrow().iter().map(|s| s.call).collect();
    assert!(calls.is_sorted_by(|a, b| a < b), "{calls:?}");
}

#[tokio::test]
async fn the_status_of_a_newer_release_is_an_error() {
    let om = FakeOm::start().await;
    let config = ClientConfig::new(vec![om.address.clone()]);
    let client = Client::connect(config).await.unwrap();
    *om.status.lock() = Some(i32::MAX);
    let error = client.objects().service_list().await.unwrap_err();
    assert_eq!(error.om_status(), Some(Status::InternalError), "{error}");
}

#[tokio::test]
async fn the_leader_is_found_through_a_follower() {
    let (follower, leader) = (FakeOm::start().await, FakeOm::start().await);
    *follower.follower_of.lock() = Some(Some(leader.address.clone()));
    let config = ClientConfig::new(vec![follower.address.clone(), leader.address.clone()]);
    let client = Client::connect(config).await.unwrap();
    client.objects().service_list().await.unwrap();
    client.objects().service_list().await.unwrap();
    assert_eq!(follower.seen.borrow().len(), 1, "the leader is cached");
    assert_eq!(leader.seen.borrow().len(), 3);
}

#[tokio::test]
async fn a_dead_leader_is_replaced_by_another_server() {
    let (first, second) = (FakeOm::start().await, FakeOm::start().await);
    let config = ClientConfig::new(vec![first.address.clone(), second.address.clone()]);
    let client = Client::connect(config).await.unwrap();
    first.die();
    client.objects().service_list().await.unwrap();
    assert_eq!(second.seen.borrow().len(), 1);
}

#[tokio::test]
async fn connect_times_out_without_a_leader() {
    let om = FakeOm::start().await;
    *om.follower_of.lock() = Some(None);
    let mut config = ClientConfig::new(vec![om.address.clone()]);
    config.om_deadline = Duration::from_secs(2);
    let error = Client::connect(config).await.unwrap_err();
    assert!(matches!(error, ClientError::Timeout { .. }), "{error}");
    assert!(error.to_string().contains("NOT_LEADER"), "{error}");
}

#[tokio::test]
async fn connect_to_an_unreachable_om_reports_its_address() {
    let om = FakeOm::start().await;
    om.die();
    let mut config = ClientConfig::new(vec![om.address.clone()]);
    config.first_deadline = Duration::from_secs(2);
    let error = Client::connect(config).await.unwrap_err();
    assert!(matches!(error, ClientError::NoOm { .. }), "{error}");
    for words in [om.address.as_str(), "ozone.om.address", "refused"] {
        assert!(error.to_string().contains(words), "{error}");
    }
}

#[tokio::test]
async fn an_om_error_keeps_its_status() {
    let cluster = Cluster::start(&[]).await;
    let error = cluster
        .client
        .objects()
        .delete_volume("vol")
        .await
        .unwrap_err();
    assert_eq!(error.om_status(), Some(Status::NotSupportedOperation));
    assert_eq!(error.errno(), libc::EOPNOTSUPP);
}

#[tokio::test]
async fn calls_carry_the_uid_of_their_caller() {
    let cluster = Cluster::start(&[]).await;
    let mut caller = Caller::of_process();
    caller.uid = 4321;
    let other = cluster.client.as_caller(caller.clone());
    other.objects().service_list().await.unwrap();
    let inode = cluster.om.inode().r#ref.unwrap();
    let namespace = cluster.client.namespace().for_caller(&caller);
    namespace.get_attr(inode.clone()).await.unwrap();
    cluster.client.namespace().get_attr(inode).await.unwrap();
    let uids: Vec<u32> = cluster.om.seen.borrow().iter().map(|s| s.uid).collect();
    let own = Caller::of_process().uid;
    assert_eq!(uids, [own, 4321, 4321, own]);
}
