//! Operations of S3, the shell and the background jobs on files that a mount has open.

use std::fs::{self, File};
use std::io::Write;

use ozone_tests::cluster::binary;
use ozone_tests::s3::S3;
use ozone_tests::{Cluster, ClusterOptions};

#[test]
fn no_operation_loses_a_write_or_widens_a_right() {
    let sets = [
        "ozone.acl.enabled=true",
        "ozone.om.snapshot.rename.allowed=true",
        "ozone.lifecycle.day=100ms",
        "ozone.lifecycle.service.interval=1s",
        "ozone.om.conversion.delay=1s",
        "ozone.block.deleting.service.interval=1s",
        "ozone.snapshot.deleting.service.interval=1s",
    ];
    let cluster = Cluster::start(ClusterOptions {
        datanodes: 5,
        sets: sets.map(String::from).to_vec(),
        ..Default::default()
    });
    let (second, other) = (cluster.mount_again(), S3::of(&cluster, "bin"));
    S3::of(&cluster, "root").script_with(
        "open_files.py",
        &[
            binary().to_str().unwrap(),
            cluster.om_address(),
            &cluster.om_http().to_string(),
            cluster.mountpoint().to_str().unwrap(),
            second.path().to_str().unwrap(),
            &other.id,
            &other.secret,
        ],
    );
}

#[test]
fn a_rewrite_passes_readers_and_waits_for_writers() {
    let cluster = Cluster::start(ClusterOptions::default());
    let (path, second) = (
        cluster.bucket("vol", "bucket").join("log"),
        cluster.mount_again(),
    );
    let mut writer = File::create(&path).unwrap();
    writer.write_all(b"one").unwrap();
    writer.sync_all().unwrap();
    let reader = File::open(second.path().join("vol/bucket/log")).unwrap();
    let rewrite = "key rewrite -t RATIS -r ONE vol/bucket/log";
    assert!(cluster.sh_refused(rewrite).contains("a mount is writing"));
    writer.write_all(b" two").unwrap();
    drop(writer);
    cluster.sh(rewrite);
    assert_eq!(std::io::read_to_string(reader).unwrap(), "one two");
    assert_eq!(fs::read(&path).unwrap(), b"one two");
}
