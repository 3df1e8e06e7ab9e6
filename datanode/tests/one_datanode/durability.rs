//! Committed data survives crashes, power cuts and disk faults.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use ozone_blockio::{BlockError, Streams};
use ozone_common::net::TcpNet;
use ozone_datanode::{DatanodeOptions, DatanodeServer};
use ozone_disk::{FaultyDisk, PowerCut, RealDisk};
use ozone_proto::hdds::datanode::Result as Code;
use ozone_proto::scm::command::Body;
use ozone_proto::scm::{CloseContainer, ClosePipeline, ReplicaState};
use ozone_rpc::channel::{Channels, ClientIdentity};

use crate::common;
use crate::common::client::chunk_info;
use crate::common::{Client, StalledDisk, data, start, start_on};
use crate::fixture::{BLOCK, Fixture};

#[tokio::test(flavor = "multi_thread")]
async fn committed_blocks_survive_an_unclean_stop() {
    let Fixture {
        dir,
        scm,
        datanode,
        pipeline,
    } = Fixture::new().await;
    let bytes = data(100_000, 1);
    let uuid = datanode.uuid();
    let mut client = Client::connect(datanode.addresses().client, scm.key(), &pipeline).await;
    let bcsid = client.store(BLOCK, &bytes).await;
    client
        .write(BLOCK, 100_000, b"never committed")
        .await
        .unwrap();
    drop(client);
    drop(datanode);
    let datanode = start(&scm, dir.path(), &[]).await;
    assert_eq!(datanode.uuid(), uuid);
    let mut client = Client::connect(datanode.addresses().client, scm.key(), &pipeline).await;
    assert_eq!(client.read(BLOCK, 0, None).await.unwrap(), bytes);
    scm.leader(&pipeline, &[uuid]).await;
    let more = data(5_000, 2);
    common::until("the pipeline to resume", async || {
        client.write(BLOCK, 100_000, &more).await.unwrap();
        let put = client
            .put(BLOCK, vec![chunk_info(100_000, &more)])
            .await
            .ok()?;
        assert!(put.1 > bcsid);
        Some(())
    })
    .await;
    assert_eq!(
        client.read(BLOCK, 0, None).await.unwrap(),
        [bytes, more].concat()
    );
    datanode.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_synced_commit_survives_a_power_cut() {
    for seed in 0..6 {
        let faulty = FaultyDisk::with_power_cuts(Arc::new(RealDisk));
        let Fixture {
            dir,
            scm,
            datanode,
            pipeline,
        } = Fixture::on(faulty.clone()).await;
        let bytes = data(70_000, seed);
        let mut client = Client::connect(datanode.addresses().client, scm.key(), &pipeline).await;
        client.store(BLOCK, &bytes).await;
        client.write(BLOCK, 70_000, b"lazy").await.unwrap();
        drop(client);
        faulty.power_off();
        drop(datanode);
        let cut = if seed == 0 {
            PowerCut::Clean
        } else {
            PowerCut::Random(seed)
        };
        faulty.crash(cut).unwrap();
        let datanode = start_on(&scm, dir.path(), faulty).await;
        let mut client = Client::connect(datanode.addresses().client, scm.key(), &pipeline).await;
        let read = common::until("log replay", async || {
            client.read(BLOCK, 0, None).await.ok()
        });
        assert_eq!(read.await, bytes, "seed {seed}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_rejects_writes_until_space_is_freed() {
    let faulty = FaultyDisk::new(Arc::new(RealDisk));
    let fixture = Fixture::on(faulty.clone()).await;
    let mut client = fixture.client().await;
    client.store(BLOCK, &data(1_000, 1)).await;
    faulty.limit_free_space(Some((1 << 20) + 1_000));
    let refused = client
        .write(BLOCK, 1_000, &data(1_001, 2))
        .await
        .unwrap_err();
    assert_eq!(refused.0, Code::DiskOutOfSpace, "{}", refused.1);
    faulty.limit_free_space(None);
    client.write(BLOCK, 1_000, &data(1_001, 2)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pipeline_with_a_failed_log_is_reported_and_replaced() {
    let faulty = FaultyDisk::new(Arc::new(RealDisk));
    let mut fixture = Fixture::on(faulty.clone()).await;
    let uuid = fixture.datanode.uuid();
    let mut client = fixture.client().await;
    let bytes = data(1_000, 1);
    client.store(BLOCK, &bytes).await;
    let lost = (BLOCK.0, BLOCK.1 + 1);
    client.write(lost, 0, &bytes).await.unwrap();
    // This commit fsyncs only the log.
    faulty.fail_sync(1);
    let put = client.put_request(lost, vec![chunk_info(0, &bytes)], false);
    assert_ne!(client.call(put.clone()).await.result(), Code::Success);
    // A retry makes the client switch pipelines.
    common::until("the pipeline to stop", async || {
        let response = client.call(put.clone()).await;
        (response.result() == Code::PipelineNotFound).then_some(())
    })
    .await;
    let action = fixture.scm.action(uuid).await;
    assert_eq!(action.pipeline_id, fixture.pipeline);
    assert!(!action.can_wait, "{}", action.reason);
    let health = common::http(&fixture.datanode, "/health").await;
    assert!(
        health.starts_with("HTTP/1.1 503") && health.contains("has stopped"),
        "{health}"
    );
    // React as SCM would.
    let close = Body::ClosePipeline(ClosePipeline {
        pipeline_id: fixture.pipeline.clone(),
    });
    let closed = fixture.scm.execute(uuid, close).await;
    assert!(closed.success, "{}", closed.message);
    assert_eq!(client.read(BLOCK, 0, None).await.unwrap(), bytes);
    (fixture.pipeline, _) = fixture.scm.pipeline(&[uuid]).await;
    fixture.client().await.store((2, 1), &bytes).await;
    let health = common::http(&fixture.datanode, "/health").await;
    assert!(health.starts_with("HTTP/1.1 200"), "{health}");
}

#[tokio::test(flavor = "multi_thread")]
async fn commits_lost_by_a_damaged_database_are_replayed() {
    let Fixture {
        dir,
        scm,
        datanode,
        pipeline,
    } = Fixture::new().await;
    let bytes = data(10_000, 1);
    let mut client = Client::connect(datanode.addresses().client, scm.key(), &pipeline).await;
    for local in 1..=5 {
        client.store((1, local), &bytes).await;
    }
    drop(client);
    // A graceful shutdown persists the applied position.
    datanode.shutdown().await;
    for log in volume_db_wals(dir.path()) {
        let mut content = std::fs::read(&log).unwrap();
        let middle = content.len() / 2;
        content[middle] ^= 1;
        std::fs::write(log, content).unwrap();
    }
    let datanode = start(&scm, dir.path(), &[]).await;
    let mut client = Client::connect(datanode.addresses().client, scm.key(), &pipeline).await;
    for local in 1..=5 {
        let read = common::until("the block", async || {
            client.read((1, local), 0, None).await.ok()
        });
        assert_eq!(read.await, bytes);
    }
}

/// Returns the write-ahead logs of the volume databases.
fn volume_db_wals(dir: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(dir).unwrap().map(|e| e.unwrap().path());
    let found = entries.flat_map(|path| match path.is_dir() {
        true => volume_db_wals(&path),
        false => vec![path],
    });
    let is_log = |path: &PathBuf| {
        let in_volume_db = path.parent().unwrap().ends_with("container.db");
        in_volume_db && path.extension().is_some_and(|ext| ext == "log")
    };
    found.filter(is_log).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn heartbeats_continue_while_a_disk_is_stalled() {
    let faulty = FaultyDisk::new(Arc::new(RealDisk));
    let fixture = Fixture::on(faulty.clone()).await;
    let uuid = fixture.datanode.uuid();
    fixture.client().await.store(BLOCK, &data(1_000, 1)).await;
    let close = Body::ClosePipeline(ClosePipeline {
        pipeline_id: fixture.pipeline.clone(),
    });
    assert!(fixture.scm.execute(uuid, close).await.success);
    let stalled = StalledDisk::new(&faulty);
    // The close writes the descriptor and blocks in fsync.
    let close = CloseContainer {
        container_id: BLOCK.0,
        pipeline_id: fixture.pipeline.clone(),
        force: true,
    };
    let closing = fixture.scm.command(uuid, Body::CloseContainer(close));
    stalled.wait_blocked(1).await;
    fixture.scm.heartbeats(5).await;
    drop(stalled);
    let closed = fixture.scm.status(closing).await;
    assert!(closed.success, "{}", closed.message);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stalled_disk_reports_no_progress_and_the_next_call_gets_a_new_stream() {
    let faulty = FaultyDisk::new(Arc::new(RealDisk));
    let (dir, scm) = (tempfile::tempdir().unwrap(), common::FakeScm::start().await);
    // The fixture would switch the detection of stalls off.
    let mut options = DatanodeOptions::new(common::config(dir.path(), &[]));
    options.scm = vec![scm.address()];
    options.disk = faulty.clone();
    let datanode = DatanodeServer::start(options).await.unwrap();
    let _ = datanode.wait_registered().await;
    let (pipeline, _) = scm.pipeline(&[datanode.uuid()]).await;
    let client = Client::connect(datanode.addresses().client, scm.key(), &pipeline).await;
    let request = client.write_request(BLOCK, 0, &data(1_000, 1), &[]);
    let streams = Streams::new(Arc::new(Channels::new(
        TcpNet::shared(),
        ClientIdentity::Plaintext,
    )));
    let address = datanode.addresses().client.to_string();
    let write = async |limit| {
        let mut call = streams.send(address.as_str().into(), request.clone(), limit);
        tokio::time::timeout(common::TIMEOUT, call.response())
            .await
            .unwrap()
    };
    // The creation of the container blocks in fsync.
    let stalled = StalledDisk::new(&faulty);
    let error = write(Duration::from_secs(2)).await.unwrap_err();
    assert!(matches!(error, BlockError::Timeout { .. }), "{error}");
    drop(stalled);
    assert_eq!(
        write(common::TIMEOUT).await.unwrap().result(),
        Code::Success
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn chunks_that_wait_for_a_hung_fsync_do_not_hold_up_the_rest_of_their_stream() {
    const STUCK: u64 = 100;
    let faulty = FaultyDisk::new(Arc::new(RealDisk));
    let fixture = Fixture::on(faulty.clone()).await;
    let (mut client, bytes) = (fixture.client().await, data(1_000, 1));
    client.write(BLOCK, 0, &bytes).await.unwrap();
    // The creation of the second container blocks in fsync.
    let stalled = StalledDisk::new(&faulty);
    for number in 0..STUCK {
        let request = client.write_request((2, 1), number * 1_000, &bytes, &[]);
        client.send(request).await;
    }
    client.write(BLOCK, 1_000, &bytes).await.unwrap();
    drop(stalled);
    for _ in 0..STUCK {
        let response = client.receive().await;
        assert_eq!(response.result(), Code::Success, "{}", response.message());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_fsync_fails_the_commit_and_the_volume() {
    let faulty = FaultyDisk::new(Arc::new(RealDisk));
    let fixture = Fixture::on(faulty.clone()).await;
    let mut client = fixture.client().await;
    let bytes = data(1_000, 1);
    client.write(BLOCK, 0, &bytes).await.unwrap();
    faulty.fail_sync(1);
    let refused = client
        .put(BLOCK, vec![chunk_info(0, &bytes)])
        .await
        .unwrap_err();
    assert_eq!(refused.0, Code::IoException, "{}", refused.1);
    assert_eq!(fixture.datanode.volume_failures().len(), 1);
    let uuid = fixture.datanode.uuid();
    common::until("the report of the loss", async || {
        let replica = fixture.scm.last_report(uuid, 1);
        let is_lost = replica.is_none_or(|it| it.state() == ReplicaState::ReplicaDeleted);
        (is_lost
            && fixture
                .scm
                .storage(uuid)
                .first()?
                .failure
                .contains("accept-volume"))
        .then_some(())
    })
    .await;
    fixture.scm.heartbeats(10).await;
    assert!(fixture.scm.storage(uuid)[0].failed);

    std::fs::write(fixture.dir.path().join("data/accept-volume"), "").unwrap();
    common::until("a commit in the same container", async || {
        client.write(BLOCK, 0, &bytes).await.ok()?;
        client.put(BLOCK, vec![chunk_info(0, &bytes)]).await.ok()
    })
    .await;
}
