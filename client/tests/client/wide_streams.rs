//! Streams that keep several blocks open.

use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use bytes::Bytes;
use ozone_client::FileWriter;
use ozone_proto::hdds::datanode::{DiskLoad, Result as Code};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use crate::cluster::{Cluster, MIB, WAIT_TIMEOUT, assert_same, data};
use crate::node::FakeNode;
use crate::om::DIR;

async fn start(busy_percent: u32) -> (Cluster, FileWriter, Bytes) {
    let cluster = Cluster::start(&[1, 1, 1]).await;
    let (writer, content) = stream(&cluster, busy_percent, false, || {}).await;
    (cluster, writer, content)
}

/// Writes a stream whose first block gets 12 MiB and cannot commit. The first two containers share a disk.
async fn stream(
    cluster: &Cluster,
    busy_percent: u32,
    encrypts: bool,
    after_first_block: impl FnOnce(),
) -> (FileWriter, Bytes) {
    cluster
        .om
        .pipelines
        .lock()
        .insert(0, vec![cluster.nodes[0].clone()]);
    *cluster.om.spread.lock() = 4;
    for node in &cluster.nodes {
        *node.load.lock() = Some(DiskLoad {
            storage_id: Some("first".into()),
            busy_percent: Some(busy_percent),
            disks: Some(2),
        });
    }
    *cluster.nodes[0].leader.lock() = Some("unknown".into());
    let (session, blocks) = (cluster.session().await, cluster.client.data());
    let mut writer = blocks.writer_with(DIR, &session, None, encrypts);
    let content = data(28 * MIB);
    let first = 12 * MIB as usize;
    writer.write(0, content.slice(..first)).await.unwrap();
    // Each review makes one query. Two find the busy disk and the spares, and the third opens them.
    run_until(&mut writer, || {
        cluster.nodes[0].load_queries.load(SeqCst) >= 7
    })
    .await;
    after_first_block();
    writer
        .write(first as u64, content.slice(first..))
        .await
        .unwrap();
    (writer, content)
}

/// Puts a proxy before `node`. After a signal, its connections stay open and move no byte.
async fn pausable(node: &FakeNode) -> watch::Sender<()> {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let proxy = listener.local_addr().unwrap().port();
    let port = std::mem::replace(&mut *node.port.lock(), proxy);
    let (pause, paused) = watch::channel(());
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let mut server = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
            client.set_nodelay(true).unwrap();
            server.set_nodelay(true).unwrap();
            let mut paused = paused.clone();
            tokio::spawn(async move {
                tokio::select! {
                    biased;
                    _ = paused.changed() => std::future::pending::<()>().await,
                    _ = tokio::io::copy_bidirectional(&mut client, &mut server) => {}
                }
            });
        }
    });
    pause
}

async fn run_until(writer: &mut FileWriter, condition: impl Fn() -> bool) {
    let polling = async {
        while !condition() {
            writer.proceed(true).await.unwrap();
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::time::timeout(WAIT_TIMEOUT, polling).await.unwrap();
}

/// Commits the stream, verifies it, and returns the lengths of its extents.
async fn finish(cluster: &Cluster, mut writer: FileWriter, content: &Bytes) -> Vec<u64> {
    *cluster.nodes[0].leader.lock() = None;
    let extents = writer.flush().await.unwrap();
    let lengths = extents.iter().map(|it| it.length).collect();
    cluster.commit(extents).await;
    assert_same(&cluster.read_all().await, content);
    lengths
}

#[tokio::test]
async fn a_busy_disk_spreads_long_runs_over_other_disks_and_only_a_prefix_is_durable() {
    let (cluster, mut writer, content) = start(100).await;
    let queries = || cluster.nodes[0].load_queries.load(SeqCst);
    run_until(&mut writer, || {
        cluster.nodes[1..].iter().all(|it| it.puts.load(SeqCst) > 0)
    })
    .await;
    let seen = queries();
    run_until(&mut writer, || queries() > seen).await;
    assert!(writer.take_durable().is_empty());
    let runs = finish(&cluster, writer, &content).await;
    assert!(
        runs.iter().rev().skip(1).all(|it| *it >= 4 * MIB),
        "{runs:?}"
    );
    assert!(cluster.nodes.iter().all(|it| it.blocks.lock().len() == 1));
}

#[tokio::test]
async fn a_slow_stream_on_an_idle_disk_stays_in_one_block() {
    let (cluster, writer, content) = start(10).await;
    assert_eq!(finish(&cluster, writer, &content).await, [28 * MIB]);
    assert_eq!(cluster.om.excluded.lock().len(), 1, "allocations");
}

#[tokio::test]
async fn the_other_blocks_take_the_runs_of_a_failed_one() {
    let (cluster, writer, content) = start(100).await;
    *cluster.om.spread.lock() = 1;
    *cluster.nodes[0].put_error.lock() = Some(Code::ContainerNotOpen);
    finish(&cluster, writer, &content).await;
    assert!(cluster.nodes[1..].iter().all(|it| it.puts.load(SeqCst) > 0));
}

#[tokio::test]
async fn a_hung_block_is_replaced_while_an_earlier_one_keeps_replying() {
    let cluster = Cluster::with(&[1, 1, 1], |it| it.blocks.write_timeout = WAIT_TIMEOUT * 2).await;
    let pause = pausable(&cluster.nodes[1]).await;
    let (mut writer, content) = stream(&cluster, 100, false, || pause.send(()).unwrap()).await;
    // The first block gets a refusal ten times a second, so this counts round trips until the failover.
    let (first, hung) = (&cluster.nodes[0], &cluster.nodes[1]);
    let before = first.requests.load(SeqCst);
    while writer.pending() as u64 > 12 * MIB {
        assert!(first.requests.load(SeqCst) < before + 100, "no failover");
        writer.proceed(true).await.unwrap();
        writer.next_reply().await.unwrap();
    }
    assert!(hung.blocks.lock().is_empty());
    finish(&cluster, writer, &content).await;
}

#[tokio::test]
async fn an_encrypted_wide_stream_has_long_runs_and_reads_back() {
    let cluster = Cluster::start(&[1, 1, 1]).await;
    let (writer, content) = stream(&cluster, 100, true, || {}).await;
    let runs = finish(&cluster, writer, &content).await;
    assert!((2..=7).contains(&runs.len()), "{runs:?}");
    assert!(cluster.nodes[1..].iter().any(|it| it.puts.load(SeqCst) > 0));
    let file = cluster.om.file.lock();
    assert!(file.extents.iter().all(|it| it.secret().is_some()));
}

#[tokio::test]
async fn a_stream_widens_while_every_pipeline_has_a_dead_member() {
    let cluster = Cluster::start(&[3]).await;
    cluster.om.pipelines.lock().push(cluster.nodes.clone());
    *cluster.om.spread.lock() = 2;
    cluster.nodes[2].die();
    for node in &cluster.nodes {
        // Without the id of a disk, the second container may get the second disk.
        *node.load.lock() = Some(DiskLoad {
            storage_id: None,
            busy_percent: Some(100),
            disks: Some(2),
        });
        *node.leader.lock() = Some("unknown".into());
    }
    let (mut writer, content) = (cluster.writer().await, data(16 * MIB));
    let (node, first) = (&cluster.nodes[0], 12 * MIB as usize);
    writer.write(0, content.slice(..first)).await.unwrap();
    run_until(&mut writer, || node.chunks.load(SeqCst) >= 12).await;
    // The writer now knows of the dead member. The next reviews find the busy disk and a spare, and open it.
    let seen = node.load_queries.load(SeqCst);
    run_until(&mut writer, || node.load_queries.load(SeqCst) >= seen + 7).await;
    writer
        .write(first as u64, content.slice(first..))
        .await
        .unwrap();
    finish(&cluster, writer, &content).await;
    assert_eq!(node.blocks.lock().len(), 2);
}
