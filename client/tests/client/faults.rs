//! Writes during datanode failures: no accepted data is lost, and none is reported as durable too early.

use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use bytes::Bytes;
use ozone_client::ClientError;
use ozone_proto::hdds::datanode::Result as Code;

use crate::cluster::{Cluster, MIB, WAIT_TIMEOUT, assert_same, data, eventually};
use crate::om::DIR;

/// Writes 12 MiB in pieces of 1 MiB.
async fn write_pieces(cluster: &Cluster) -> Bytes {
    let content = data(12 * MIB);
    let mut writer = cluster.writer().await;
    for n in 0..12 {
        let at = n * MIB;
        let piece = content.slice(at as usize..(at + MIB) as usize);
        writer.write(at, piece).await.unwrap();
    }
    cluster.commit(writer.flush().await.unwrap()).await;
    writer.close().await;
    content
}

#[tokio::test]
async fn a_container_that_closes_mid_write_loses_nothing() {
    let cluster = Cluster::with(&[1, 1], |config| {
        config.blocks.write_window = 4 * MIB as usize
    })
    .await;
    cluster.nodes[0].closes_after.store(7, SeqCst);
    let content = write_pieces(&cluster).await;
    assert!(
        cluster.nodes[0].puts.load(SeqCst) > 0,
        "the first datanode committed some chunks"
    );
    let excluded = cluster.om.excluded.lock().clone();
    assert!(
        excluded.iter().any(|list| list.container_ids == [1]),
        "{excluded:?}"
    );
    assert_same(&cluster.read_all().await, &content);
}

#[tokio::test]
async fn a_node_that_dies_mid_write_is_replaced_by_a_new_block_elsewhere() {
    let cluster = Cluster::start(&[1, 1]).await;
    cluster.nodes[0].dies_after.store(5, SeqCst);
    let content = write_pieces(&cluster).await;
    let excluded = cluster.om.excluded.lock().clone();
    assert!(
        excluded.iter().any(|list| list.datanodes == ["node-0"]),
        "{excluded:?}"
    );
    assert!(cluster.nodes[1].puts.load(SeqCst) > 0);
    assert_same(&cluster.read_all().await, &content);
}

#[tokio::test]
async fn a_write_continues_with_a_quorum() {
    let cluster = Cluster::start(&[3]).await;
    cluster.nodes[0].dies_after.store(4, SeqCst);
    let content = write_pieces(&cluster).await;
    assert!(cluster.nodes[1].puts.load(SeqCst) > 0);
    assert_same(&cluster.read_all().await, &content);
}

#[tokio::test]
async fn a_follower_that_is_dead_does_not_stop_a_write() {
    let cluster = Cluster::with(&[3, 3], |config| {
        config.blocks.write_window = 2 * MIB as usize
    })
    .await;
    cluster.nodes[2].die();
    let content = write_pieces(&cluster).await;
    assert!(
        cluster.nodes[3].puts.load(SeqCst) > 0,
        "a healthy pipeline is preferred"
    );
    assert_same(&cluster.read_all().await, &content);
}

#[tokio::test]
async fn the_leader_of_the_pipeline_is_followed() {
    let cluster = Cluster::start(&[3]).await;
    *cluster.nodes[0].leader.lock() = Some("node-2".into());
    let content = write_pieces(&cluster).await;
    assert_eq!(cluster.nodes[0].puts.load(SeqCst), 0);
    assert!(cluster.nodes[2].puts.load(SeqCst) > 0);
    assert_same(&cluster.read_all().await, &content);
}

#[tokio::test]
async fn a_flush_that_fails_keeps_the_bytes_for_the_next() {
    let cluster = Cluster::start(&[1]).await;
    *cluster.nodes[0].write_error.lock() = Some(Code::DiskOutOfSpace);
    let content = data(3 * MIB);
    let mut writer = cluster.writer().await;
    writer.write(0, content.clone()).await.unwrap();
    let error = writer.flush().await.unwrap_err();
    assert!(
        matches!(
            error,
            ClientError::Datanode {
                result: Code::DiskOutOfSpace,
                ..
            }
        ),
        "{error}"
    );
    assert_eq!(error.errno(), libc::ENOSPC);
    *cluster.nodes[0].write_error.lock() = None;
    cluster.commit(writer.flush().await.unwrap()).await;
    assert_same(&cluster.read_all().await, &content);
}

#[tokio::test]
async fn a_retry_probes_with_a_single_chunk() {
    let cluster = Cluster::start(&[1, 1]).await;
    let refuse = |code| {
        let all = cluster.nodes.iter();
        all.for_each(|node| *node.put_error.lock() = code);
    };
    refuse(Some(Code::ContainerNotOpen));
    let content = data(12 * MIB);
    let mut writer = cluster.writer().await;
    writer.write(0, content.clone()).await.unwrap();
    writer.flush().await.unwrap_err();
    let sent = |cluster: &Cluster| -> u64 {
        let all = cluster.nodes.iter();
        all.map(|node| node.chunks.load(SeqCst)).sum()
    };
    let tried = sent(&cluster);
    refuse(None);
    cluster.commit(writer.flush().await.unwrap()).await;
    let whole = cluster
        .nodes
        .iter()
        .flat_map(|node| node.committed_chunks());
    let whole = whole.count() as u64;
    assert!(
        tried <= whole + 3,
        "{tried} chunks were sent in 4 attempts for a file of {whole} chunks"
    );
    assert_same(&cluster.read_all().await, &content);
}

#[tokio::test]
async fn order_of_writes_survives_a_rewrite() {
    let cluster = Cluster::start(&[1, 1]).await;
    cluster.nodes[0].closes_after.store(1, SeqCst);
    let mut writer = cluster.writer().await;
    let mut want = vec![0; 2 * MIB as usize];
    for (at, fill) in [(0, 1_u8), (MIB, 2), (MIB / 2, 3), (MIB / 4, 4)] {
        let at = at as usize;
        want[at..at + MIB as usize].fill(fill);
        writer
            .write(at as u64, Bytes::from(vec![fill; MIB as usize]))
            .await
            .unwrap();
    }
    cluster.commit(writer.flush().await.unwrap()).await;
    assert_same(&cluster.read_all().await, &want);
}

#[tokio::test]
async fn the_durable_prefix_has_no_gaps_after_the_oldest_block_fails() {
    const PIECES: u64 = 15;
    let cluster = Cluster::with(&[3, 1], |config| {
        config.blocks.write_window = 16 * MIB as usize
    })
    .await;
    // The first block continues with two members, and a second block gets the later chunks. Neither can commit yet.
    let (old, new) = (&cluster.nodes[..2], &cluster.nodes[3]);
    cluster.nodes[2].die();
    for node in old.iter().chain([new]) {
        *node.leader.lock() = Some("unknown".to_owned());
    }
    let content = data(PIECES * MIB);
    let mut writer = cluster.writer().await;
    for n in 0..PIECES {
        let piece = (n * MIB) as usize..((n + 1) * MIB) as usize;
        writer.write(n * MIB, content.slice(piece)).await.unwrap();
        eventually(|| {
            cluster
                .nodes
                .iter()
                .map(|node| node.chunks.load(SeqCst))
                .sum::<u64>()
                > n
        })
        .await;
    }
    assert!(new.chunks.load(SeqCst) > 8, "{}", new.chunks.load(SeqCst));
    for node in old {
        *node.put_error.lock() = Some(Code::PipelineNotFound);
        *node.leader.lock() = None;
    }
    *new.leader.lock() = None;
    let (mut length, mut end) = (0, 0);
    while length < content.len() as u64 {
        writer.proceed(true).await.unwrap();
        if !writer.has_durable() {
            writer.next_reply().await.unwrap();
        }
        for extent in writer.take_durable() {
            length += extent.length;
            end = end.max(extent.file_offset + extent.length);
        }
        assert_eq!(length, end, "the durable extents have a gap");
    }
}

#[tokio::test]
async fn an_open_block_is_replaced_when_its_leader_moves_to_a_new_port() {
    let cluster = Cluster::with(&[3], |config| {
        config.blocks.write_timeout = WAIT_TIMEOUT * 2;
        config.blocks.write_attempts = 1;
    })
    .await;
    for follower in &cluster.nodes[1..] {
        *follower.leader.lock() = Some("node-0".into());
    }
    let (content, mut writer) = (data(MIB), cluster.writer().await);
    for at in [0, MIB] {
        if at > 0 {
            cluster.nodes[0].listen().await;
        }
        writer.write(at, content.clone()).await.unwrap();
        let flushed = tokio::time::timeout(WAIT_TIMEOUT, writer.flush()).await;
        cluster.commit(flushed.unwrap().unwrap()).await;
    }
    assert_same(&cluster.read_all().await, &content.repeat(2));
}

#[tokio::test]
async fn the_deadline_ends_a_write_to_silent_members_before_their_timeouts() {
    let cluster = Cluster::with(&[3], |config| {
        config.data_deadline = Duration::from_secs(1);
        config.blocks.write_timeout = WAIT_TIMEOUT * 2;
    })
    .await;
    for node in &cluster.nodes {
        node.silent.store(true, SeqCst);
    }
    let (session, blocks) = (cluster.session().await, cluster.client.data());
    let mut writer = blocks.waiting_writer(DIR, &session, None, false);
    writer.write(0, data(MIB)).await.unwrap();
    let flushed = tokio::time::timeout(WAIT_TIMEOUT, writer.flush()).await;
    let error = flushed.unwrap().unwrap_err();
    assert!(matches!(error, ClientError::Unavailable { .. }), "{error}");
}

#[tokio::test]
async fn retries_continue_while_a_live_quorum_waits_for_its_pipeline() {
    let cluster = Cluster::with(&[3], |config| config.blocks.write_attempts = 2).await;
    let live = &cluster.nodes[..2];
    cluster.nodes[2].die();
    let refuse = |code| live.iter().for_each(|node| *node.write_error.lock() = code);
    refuse(Some(Code::PipelineNotFound));
    let content = data(MIB);
    tokio::join!(cluster.store(&content), async {
        eventually(|| {
            live.iter()
                .map(|node| node.chunks.load(SeqCst))
                .sum::<u64>()
                > 4
        })
        .await;
        refuse(None);
    });
    assert_same(&cluster.read_all().await, &content);
}
