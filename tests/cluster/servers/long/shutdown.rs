//! The long tests of [`crate::shutdown`].

use std::fs::{self};

use ozone_tests::content::write_durably;
use ozone_tests::power::PowerDisk;
use ozone_tests::refused::assert_refused;
use ozone_tests::{Cluster, ClusterOptions};

#[test]
fn a_cluster_exits_on_disk_failure_and_recovers_with_the_disk() {
    let disk = PowerDisk::new();
    let mut cluster = Cluster::start(ClusterOptions {
        dir: Some(disk.path().join("data")),
        ..ClusterOptions::single_replica()
    });
    let bucket = cluster.bucket("vol", "bucket");
    let write = |name: &str| write_durably(&bucket.join(name), b"content");
    write("kept").unwrap();
    disk.fail();
    write("lost").expect_err("a write to the failed disk");
    let ended = cluster.wait_for_failure();
    // The message comes from whichever server writes first.
    assert_refused(&ended, &["has stopped", "disk", "start again"]);
    disk.recover();
    cluster.restart();
    assert_eq!(fs::read(bucket.join("kept")).unwrap(), b"content");
    write("more").unwrap();
    cluster.stop();
}
