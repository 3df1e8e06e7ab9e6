//! Operations of S3, the shell and the background jobs on files that a mount has open.

use std::fs::{self, File};
use std::io::Write;

use ozone_tests::Cluster;

#[test]
fn a_rewrite_passes_readers_and_waits_for_writers() {
    let cluster = Cluster::shared();
    let vol = cluster.volume();
    let (path, second) = (
        cluster.bucket(&vol, "bucket").join("log"),
        cluster.mount_again(),
    );
    let mut writer = File::create(&path).unwrap();
    writer.write_all(b"one").unwrap();
    writer.sync_all().unwrap();
    let reader = File::open(second.path().join(format!("{vol}/bucket/log"))).unwrap();
    let rewrite = &format!("key rewrite -t RATIS -r ONE {vol}/bucket/log");
    assert!(cluster.sh_refused(rewrite).contains("a mount is writing"));
    writer.write_all(b" two").unwrap();
    drop(writer);
    cluster.sh(rewrite);
    assert_eq!(std::io::read_to_string(reader).unwrap(), "one two");
    assert_eq!(fs::read(&path).unwrap(), b"one two");
}
