//! Small uploads share blocks, flushes and lookups. The runtime has one thread, so uploads that are polled together
//! arrive before their group starts.

use std::collections::{BTreeSet, HashMap};
use std::sync::atomic::Ordering::SeqCst;

use bytes::Bytes;
use futures::future::{join_all, try_join_all};
use futures::{FutureExt, poll};
use ozone_client::objects::{KeyName, S3Key};
use ozone_client::{Objects, Result};
use ozone_proto::encryption::FileEncryption;
use ozone_proto::hdds::datanode::Result as Code;
use ozone_proto::namespace::Extent;
use ozone_proto::namespace::extent::Source;
use ozone_proto::om::{Status, Type};

use crate::cluster::{Cluster, assert_same, data, eventually, until};
use crate::om::FORBIDDEN_KEY;

const SIZE: usize = 100_000;
const KEYS: [&str; 8] = ["a", "b", "c", "d", "e", "f", "g", "h"];

async fn start() -> Cluster {
    let cluster = Cluster::start(&[1]).await;
    *cluster.om.keys.lock() = Some(HashMap::new());
    cluster
}

fn content(key: &str) -> Bytes {
    [key.as_bytes(), &data((SIZE - key.len()) as u64)]
        .concat()
        .into()
}

async fn upload(objects: &Objects, key: &str) -> Result<()> {
    let name = KeyName {
        volume: "vol",
        bucket: "bucket",
        key,
    };
    let (mut upload, mut rest) = (objects.upload(name, None), content(key));
    upload.write(rest.split_to(30_000)).await?;
    upload.write(rest).await?;
    upload.put(S3Key::default()).await.map(drop)
}

async fn put(cluster: &Cluster, key: &str) -> Result<()> {
    upload(cluster.client.objects(), key).await
}

fn keys(cluster: &Cluster) -> HashMap<String, Vec<Extent>> {
    cluster.om.keys.lock().clone().unwrap()
}

fn blocks(cluster: &Cluster) -> BTreeSet<u64> {
    let local = |extent: Extent| match extent.source {
        Some(Source::Block(block)) => block.local,
        _ => panic!("an extent has no block"),
    };
    keys(cluster).into_values().flatten().map(local).collect()
}

async fn assert_intact(cluster: &Cluster, count: usize) {
    assert_eq!(keys(cluster).len(), count);
    for (key, extents) in keys(cluster) {
        cluster.om.file.lock().extents.clear();
        cluster.commit(extents).await;
        assert_same(&cluster.read_all().await, &content(&key));
    }
}

#[tokio::test]
async fn concurrent_uploads_share_one_lookup_block_and_flush() {
    let cluster = start().await;
    try_join_all(KEYS.map(|key| put(&cluster, key)))
        .await
        .unwrap();
    assert_eq!(blocks(&cluster).len(), 1);
    assert_eq!(cluster.nodes[0].puts.load(SeqCst), 1);
    assert_eq!(cluster.om.count(Type::InfoBucket), 1);
    assert_eq!(cluster.om.count(Type::PutKey), KEYS.len());
    assert!(keys(&cluster).values().all(|extents| extents.len() == 1));
    assert_intact(&cluster, KEYS.len()).await;
}

/// Puts so many keys of the largest inline size at once. Returns how many are inline.
async fn inline_among(cluster: &Cluster, count: usize) -> usize {
    cluster.om.keys.lock().as_mut().unwrap().clear();
    let put = async |n: usize| {
        let name = KeyName {
            volume: "vol",
            bucket: "bucket",
            key: &n.to_string(),
        };
        let mut upload = cluster.client.objects().upload(name, None);
        upload.write(data(16 << 10)).await?;
        upload.put(S3Key::default()).await
    };
    try_join_all((0..count).map(put)).await.unwrap();
    let extents = keys(cluster).into_values().flatten();
    extents
        .filter(|it| matches!(it.source, Some(Source::Inline(_))))
        .count()
}

#[tokio::test]
async fn tiny_uploads_share_a_block_only_under_load_and_while_a_datanode_answers() {
    let cluster = start().await;
    assert_eq!(inline_among(&cluster, 28).await, 16);
    assert_eq!(cluster.nodes[0].puts.load(SeqCst), 1);
    assert_eq!(inline_among(&cluster, 16).await, 16);
    for node in &cluster.nodes {
        *node.write_error.lock() = Some(Code::DiskOutOfSpace);
    }
    assert_eq!(inline_among(&cluster, 28).await, 28);
}

#[tokio::test]
async fn a_waiting_group_continues_the_block_and_a_later_upload_does_not() {
    let cluster = start().await;
    cluster.store(&data(SIZE as u64)).await;
    let second = async {
        let lookup = i32::from(Type::InfoBucket);
        until(&cluster.om.seen, |all| {
            all.iter().any(|it| it.command == lookup)
        })
        .await;
        put(&cluster, "b").await
    };
    tokio::try_join!(put(&cluster, "a"), second).unwrap();
    assert_eq!(cluster.om.count(Type::InfoBucket), 2);
    assert_eq!(blocks(&cluster).len(), 1);
    put(&cluster, "c").await.unwrap();
    assert_eq!(blocks(&cluster).len(), 2);
    assert_intact(&cluster, 3).await;
}

#[tokio::test]
async fn a_shared_block_is_released_only_after_its_last_commit() {
    let cluster = start().await;
    cluster.om.lease_ms.store(300, SeqCst);
    let mut slow = put(&cluster, "a").boxed();
    assert!(poll!(&mut slow).is_pending());
    put(&cluster, "b").await.unwrap();
    let shared = blocks(&cluster).pop_first().unwrap();
    put(&cluster, "c").await.unwrap();
    until(&cluster.om.released, |all| !all.is_empty()).await;
    assert!(!cluster.om.released.borrow().contains(&shared));
    slow.await.unwrap();
    until(&cluster.om.released, |all| all.contains(&shared)).await;
}

#[tokio::test]
async fn a_cancelled_upload_is_left_out_of_the_group_that_it_began() {
    let cluster = start().await;
    assert!(put(&cluster, "a").now_or_never().is_none());
    put(&cluster, "b").await.unwrap();
    assert_eq!(keys(&cluster)["b"][0].source_offset(), 0);
    assert_intact(&cluster, 1).await;
}

#[tokio::test]
async fn a_refused_key_fails_alone() {
    for names in [[FORBIDDEN_KEY, "a", "b"], ["a", FORBIDDEN_KEY, "b"]] {
        let cluster = start().await;
        let outcomes = join_all(names.map(|key| put(&cluster, key))).await;
        for (key, outcome) in names.into_iter().zip(outcomes) {
            let refusal = (key == FORBIDDEN_KEY).then_some(Some(Status::PermissionDenied));
            assert_eq!(outcome.err().map(|it| it.om_status()), refusal);
        }
        assert_intact(&cluster, 2).await;
    }
}

#[tokio::test]
async fn other_users_and_requested_encryption_get_their_own_blocks() {
    let cluster = start().await;
    let mut caller = cluster.client.caller().clone();
    caller.user = "another".to_owned();
    let (own, other) = (cluster.client.objects(), cluster.client.as_caller(caller));
    let encrypting = own.encrypting_like(Some(&FileEncryption::default()));
    let all = [own, other.objects(), &encrypting, &encrypting];
    try_join_all(
        all.into_iter()
            .zip(KEYS)
            .map(|(objects, key)| upload(objects, key)),
    )
    .await
    .unwrap();
    assert_eq!(blocks(&cluster).len(), all.len());
}

#[tokio::test]
async fn a_full_group_takes_no_further_upload() {
    let cluster = start().await;
    let names: Vec<_> = (0..25).map(|n| n.to_string()).collect();
    try_join_all(names.iter().map(|key| put(&cluster, key)))
        .await
        .unwrap();
    assert_eq!(cluster.om.count(Type::InfoBucket), 2);
    assert_intact(&cluster, names.len()).await;
}

#[tokio::test]
async fn the_next_group_starts_beside_a_stalled_one() {
    let cluster = start().await;
    cluster.nodes[0].silent.store(true, SeqCst);
    let (mut first, mut second) = (put(&cluster, "a").boxed(), put(&cluster, "b").boxed());
    assert!(poll!(&mut first).is_pending());
    eventually(|| cluster.om.count(Type::InfoBucket) == 1).await;
    assert!(poll!(&mut second).is_pending());
    eventually(|| cluster.om.count(Type::InfoBucket) == 2).await;
    assert!(poll!(&mut first).is_pending());
}
