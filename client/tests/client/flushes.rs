//! The round trips of small flushes.

use std::sync::atomic::Ordering::SeqCst;

use ozone_proto::hdds::datanode::Result as Code;

use crate::cluster::{Cluster, assert_same, data};

const APPEND: usize = 64 << 10;

/// Flushes four appends, and returns the number of requests to datanodes for each.
async fn append(cluster: &Cluster) -> Vec<u64> {
    let content = data(4 * APPEND as u64);
    let (mut writer, mut requests) = (cluster.writer().await, Vec::new());
    for at in (0..content.len()).step_by(APPEND) {
        writer
            .write(at as u64, content.slice(at..at + APPEND))
            .await
            .unwrap();
        cluster.commit(writer.flush().await.unwrap()).await;
        let nodes = cluster.nodes.iter();
        requests.push(nodes.map(|it| it.requests.swap(0, SeqCst)).sum());
    }
    assert_same(&cluster.read_all().await, &content);
    requests
}

#[tokio::test]
async fn a_small_flush_takes_one_request_and_only_the_first_closes_the_block_file() {
    let cluster = Cluster::start(&[3]).await;
    assert_eq!(append(&cluster).await, [1; 4]);
    assert_eq!(cluster.nodes[0].eofs.load(SeqCst), 1);
}

#[tokio::test]
async fn small_flushes_move_to_a_new_leader_without_repeating_a_chunk() {
    let cluster = Cluster::start(&[3]).await;
    *cluster.nodes[0].leader.lock() = Some("node-2".into());
    assert_eq!(append(&cluster).await, [2, 1, 1, 1]);
}

#[tokio::test]
async fn a_stored_chunk_whose_commit_is_refused_is_not_durable() {
    let cluster = Cluster::start(&[1]).await;
    *cluster.nodes[0].put_error.lock() = Some(Code::ContainerNotOpen);
    let mut writer = cluster.writer().await;
    writer.write(0, data(APPEND as u64)).await.unwrap();
    writer.flush().await.unwrap_err();
}
