//! The client's part in garbage collection.

use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use ozone_client::objects::KeyName;
use ozone_proto::hdds::datanode::Result as Code;
use ozone_proto::namespace::{Extent, extent::Source};
use ozone_proto::om::Type;

use crate::cluster::{Cluster, MIB, assert_same, data, eventually, until};
use crate::om::DIR;

fn block_of(extents: &[Extent]) -> u64 {
    match &extents[0].source {
        Some(Source::Block(block)) => block.local,
        other => panic!("{other:?}"),
    }
}

/// Writes a block without committing it.
async fn new_block(cluster: &Cluster, length: u64) -> Vec<Extent> {
    let mut writer = cluster.writer().await;
    writer.write(0, data(length)).await.unwrap();
    writer.flush().await.unwrap()
}

#[tokio::test]
async fn only_scattered_writes_seal_a_block_by_size_and_any_do_by_age() {
    let hour = Duration::from_secs(3600);
    for (step, age, blocks) in [
        (50_000, hour, 1),
        (60_000, hour, 3),
        (50_000, Duration::ZERO, 6),
    ] {
        let cluster = Cluster::with(&[1], |config| {
            (config.blocks.seal_size, config.blocks.seal_age) = (100_000, age);
        })
        .await;
        let (mut writer, mut used) = (cluster.writer().await, Vec::new());
        for n in 0..6 {
            writer.write(n * step, data(50_000)).await.unwrap();
            used.push(block_of(&writer.flush().await.unwrap()));
            writer.committed();
        }
        used.dedup();
        assert_eq!(used.len(), blocks, "steps of {step}, age {age:?}");
    }
}

#[tokio::test]
async fn a_sealed_block_is_released_after_its_commit_and_not_before() {
    let cluster = Cluster::with(&[1], |config| config.blocks.seal_size = 1).await;
    cluster.om.lease_ms.store(600, SeqCst);
    let session = cluster.session().await;
    let [mut writer, mut other] = [(); 2].map(|()| cluster.client.data().writer(DIR, &session));
    writer.write(0, data(50_000)).await.unwrap();
    let sealed = block_of(&writer.flush().await.unwrap());
    writer.write(MIB, data(50_000)).await.unwrap();
    assert_ne!(block_of(&writer.flush().await.unwrap()), sealed);
    // The release of a later block shows that none was pending.
    other.write(0, data(50_000)).await.unwrap();
    let later = block_of(&other.flush().await.unwrap());
    other.close().await;
    until(&cluster.om.released, |all| all.contains(&later)).await;
    assert!(!cluster.om.released.borrow().contains(&sealed));
    writer.committed();
    until(&cluster.om.released, |all| all.contains(&sealed)).await;
}

#[tokio::test]
async fn a_read_follows_data_that_moves_again_and_again() {
    let cluster = Cluster::start(&[1]).await;
    cluster.store(&data(50_000)).await;
    let mut rewrites = Vec::new();
    for _ in 0..4 {
        cluster.nodes[0].delete_blocks();
        rewrites.insert(0, new_block(&cluster, 50_000).await);
    }
    *cluster.om.rewrites.lock() = rewrites;
    assert_same(&cluster.read_all().await, &data(50_000));
}

#[tokio::test]
async fn a_download_fails_rather_than_continue_in_a_newer_version() {
    let cluster = Cluster::start(&[1]).await;
    cluster.store(&data(2 * MIB)).await;
    let name = KeyName {
        volume: "v",
        bucket: "b",
        key: "file",
    };
    let (_, reader) = cluster.client.objects().get_key(name).await.unwrap();
    reader.read(0, 10).await.unwrap();
    cluster.nodes[0].delete_blocks();
    cluster.om.file.lock().extents.clear();
    cluster.store(&data(2 * MIB)).await;
    for _ in 0..2 {
        let error = reader.read(MIB, 10).await.unwrap_err();
        assert_eq!(error.errno(), libc::ESTALE, "{error}");
    }
}

#[tokio::test]
async fn a_writer_outlasts_its_attempts_while_garbage_is_collected() {
    let cluster = Cluster::start(&[1]).await;
    *cluster.nodes[0].write_error.lock() = Some(Code::DiskOutOfSpace);
    cluster.om.reclaimable.store(100 * MIB, SeqCst);
    let collect = async {
        eventually(|| cluster.om.count(Type::StatFs) >= 5).await;
        *cluster.nodes[0].write_error.lock() = None;
    };
    let content = data(50_000);
    tokio::join!(cluster.store(&content), collect);
    assert_same(&cluster.read_all().await, &content);
}
