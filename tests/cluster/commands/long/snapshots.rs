//! The long tests of [`crate::snapshots`].

use std::fs::{self};

use ozone_tests::blocks;
use ozone_tests::content::write_durably;
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions};

use crate::snapshots::RECLAIM_TIMEOUT;
/// Bytes written by the readiness probe, which may stay allocated while the cluster runs.
const PROBE_BYTES: u64 = 64 << 10;

/// Returns the bytes allocated to block files on the datanode.
fn used(cluster: &Cluster) -> u64 {
    blocks::used(&cluster.dir().join("datanode-1/data"))
}

#[test]
fn deleting_a_snapshot_frees_its_exclusive_blocks() {
    let mut cluster = Cluster::start(ClusterOptions {
        sets: [
            "ozone.block.deleting.service.interval=200ms",
            "ozone.snapshot.deleting.service.interval=200ms",
            "ozone.om.freed.block.grace=0s",
        ]
        .map(str::to_owned)
        .to_vec(),
        ..Default::default()
    });
    let bucket = cluster.bucket("vol", "bucket");
    for n in 0..4 {
        write_durably(&bucket.join(n.to_string()), &vec![n; 2 << 20]).unwrap();
    }
    cluster.sh("snapshot create vol/bucket one");
    fs::remove_file(bucket.join("0")).unwrap();
    cluster.sh("snapshot create vol/bucket two");
    fs::remove_file(bucket.join("1")).unwrap();
    fs::File::open(&bucket).unwrap().sync_all().unwrap();
    assert!(used(&cluster) >= 8 << 20);
    cluster.kill9();
    cluster.restart();
    let snapshot_dir = bucket.join(".snapshot");
    assert_eq!(
        fs::read(snapshot_dir.join("one/0")).unwrap(),
        vec![0; 2 << 20]
    );
    assert_eq!(
        fs::read(snapshot_dir.join("two/1")).unwrap(),
        vec![1; 2 << 20]
    );
    let held = cluster.sh_refused("bucket delete vol/bucket");
    assert!(
        held.contains("BUCKET_NOT_EMPTY") || held.contains("CONTAINS_SNAPSHOT"),
        "{held}"
    );

    cluster.sh("snapshot delete vol/bucket one");
    wait_for(RECLAIM_TIMEOUT, || match used(&cluster) {
        used if used < 7 << 20 => Ok(()),
        used => Err(format!("blocks use {used} bytes")),
    });
    assert!(
        used(&cluster) >= 6 << 20,
        "blocks of the second snapshot were freed"
    );
    assert_eq!(
        fs::read(snapshot_dir.join("two/1")).unwrap(),
        vec![1; 2 << 20]
    );
    cluster.sh("snapshot delete vol/bucket two");
    for n in 2..4 {
        fs::remove_file(bucket.join(n.to_string())).unwrap();
    }
    wait_for(RECLAIM_TIMEOUT, || match used(&cluster) {
        used if used <= PROBE_BYTES => Ok(()),
        used => Err(format!("blocks use {used} bytes")),
    });
    let checkpoints = cluster.dir().join("om/data/om.db/snapshots");
    assert!(checkpoints.is_dir());
    wait_for(RECLAIM_TIMEOUT, || {
        match fs::read_dir(&checkpoints).unwrap().count() {
            0 => Ok(()),
            left => Err(format!("{left} checkpoints are left")),
        }
    });
}
