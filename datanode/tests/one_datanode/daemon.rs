//! Cluster membership and the HTTP endpoints.

use ozone_datanode::{DatanodeOptions, DatanodeServer};
use ozone_proto::scm::DeleteBlocks;
use ozone_proto::scm::command::Body;

use crate::common;
use crate::common::{FakeScm, data, http};
use crate::fixture::{BLOCK, Fixture};

#[tokio::test(flavor = "multi_thread")]
async fn an_scm_of_another_cluster_is_not_joined() {
    let Fixture { dir, datanode, .. } = Fixture::new().await;
    datanode.shutdown().await;
    let other = FakeScm::of_cluster("CID-other").await;
    let mut options = DatanodeOptions::new(common::config(dir.path(), &[]));
    options.scm = vec![other.address()];
    let datanode = common::until("the directory to be released", async || {
        DatanodeServer::start(options.clone()).await.ok()
    })
    .await;
    let text = datanode.wait_registered().await.unwrap_err().to_string();
    assert!(
        text.contains("CID-other") && text.contains(common::scm::CLUSTER),
        "{text}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn all_responsive_scms_get_heartbeats_and_only_the_newest_term_commands() {
    let dir = tempfile::tempdir().unwrap();
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let (deposed, leader) = (FakeScm::start().await, FakeScm::start().await);
    deposed.set_term(1);
    leader.set_term(2);
    let mut options = DatanodeOptions::new(common::config(dir.path(), &[]));
    options.scm = vec![
        silent.local_addr().unwrap().to_string(),
        deposed.address(),
        leader.address(),
    ];
    let datanode = DatanodeServer::start(options).await.unwrap();
    let command = || Body::DeleteBlocks(DeleteBlocks::default());
    assert!(leader.execute(datanode.uuid(), command()).await.success);

    let stale = deposed.command(datanode.uuid(), command());
    deposed.heartbeats(3).await;
    deposed.set_term(3);
    assert!(deposed.execute(datanode.uuid(), command()).await.success);
    assert!(!deposed.has_status(stale));
}

#[tokio::test(flavor = "multi_thread")]
async fn metrics_and_health_are_served() {
    let fixture = Fixture::new().await;
    fixture.client().await.store(BLOCK, &data(1_000, 1)).await;
    for (path, expected) in [
        ("/health", "\"registered\":true"),
        ("/prom", "datanode_write_bytes_total"),
    ] {
        let text = http(&fixture.datanode, path).await;
        assert!(
            text.starts_with("HTTP/1.1 200") && text.contains(expected),
            "{text}"
        );
    }
}
