//! The client's view of the entries and byte ranges in which snapshots differ.

use std::fs;
use std::os::unix::fs::FileExt;

use ozone_client::objects::{BucketName, ChangedRange, SnapshotPair};
use ozone_client::{Client, ClientConfig};
use ozone_common::caller::Caller;
use ozone_tests::ageing::punch;
use ozone_tests::content::{bytes, write_unsplit};
use ozone_tests::{Cluster, ClusterOptions};

const MIB: usize = 1 << 20;

#[tokio::test(flavor = "multi_thread")]
async fn only_the_owner_lists_changes_and_their_ranges_are_the_writes_and_holes() {
    let cluster = Cluster::start(ClusterOptions {
        sets: vec!["ozone.acl.enabled=true".to_owned()],
        ..ClusterOptions::single_replica()
    });
    let bucket = cluster.bucket("vol", "bucket");
    cluster.sh("volume addacl -a user:frodo:rl vol");
    cluster.sh("bucket addacl -a user:frodo:rl vol/bucket");
    fs::write(bucket.join("same"), "same").unwrap();
    let file = write_unsplit(&bucket.join("image"), &bytes(1, 8 * MIB)).unwrap();
    file.sync_all().unwrap();
    cluster.sh("snapshot create vol/bucket old");
    for at in [1, 9] {
        file.write_all_at(&bytes(2, MIB), at << 20).unwrap();
    }
    punch(&file, 4 * MIB, MIB);
    file.sync_all().unwrap();
    cluster.sh("snapshot create vol/bucket new");

    let config = ClientConfig::new(vec![cluster.om_address().to_owned()]);
    let client = Client::connect(config).await.unwrap();
    let objects = client.objects();
    let of = BucketName {
        volume: "vol",
        bucket: "bucket",
    };
    let pair = SnapshotPair {
        of,
        from: "old",
        to: "new",
    };
    let root = objects
        .list_changes(pair, Default::default(), 1)
        .await
        .unwrap();
    let other = objects.list_changes(SnapshotPair { from: "", ..pair }, root.next.clone(), 0);
    assert!(other.await.unwrap_err().to_string().contains("cursor"));
    let mut page = objects.list_changes(pair, root.next, 0).await.unwrap();
    assert_eq!((page.changes.len(), page.next.len()), (1, 0));
    let change = page.changes.remove(0);
    let [old, new] = [change.old, change.new].map(|entry| {
        let entry = entry.unwrap();
        assert_eq!(entry.row.unwrap().extents, []);
        entry.r#ref.unwrap()
    });
    let mib = |from: u64, to: u64, is_hole| ChangedRange {
        range: from << 20..to << 20,
        is_hole,
    };
    assert_eq!(
        objects.changed_ranges(Some(&old), &new).await.unwrap(),
        [mib(1, 2, false), mib(4, 5, true), mib(9, 10, false)]
    );
    assert_eq!(
        objects.changed_ranges(None, &new).await.unwrap(),
        [mib(0, 4, false), mib(5, 8, false), mib(9, 10, false)]
    );

    let frodo = client.as_caller(Caller::named("frodo"));
    let listed = frodo
        .objects()
        .list_changes(pair, Default::default(), 0)
        .await;
    let measured = frodo.objects().measure_snapshot(of, "old").await;
    for error in [listed.unwrap_err(), measured.unwrap_err()] {
        assert!(error.to_string().contains("reserved to owners"), "{error}");
    }
    let withheld = frodo.objects().measure_snapshot_now(of, "old", 100).await;
    assert_eq!(withheld.unwrap(), None);
    let shown = objects.measure_snapshot_now(of, "old", 100).await;
    assert!(shown.unwrap().is_some());
}
