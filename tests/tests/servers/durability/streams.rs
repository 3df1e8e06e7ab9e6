//! A stream that fills several blocks at once.

use std::fs::{self, File};
use std::io::Write;
use std::time::Duration;

use ozone_tests::content::bytes;
use ozone_tests::power::PowerDisk;
use ozone_tests::slow::SlowDisks;
use ozone_tests::{Cluster, ClusterOptions};

const MIB: usize = 1 << 20;
/// Far more than the mount may buffer here.
const LENGTH_MIB: u64 = 256;
/// The rest fits into the mount's buffer, so only the fsync forces these bytes out.
const SYNCED_MIB: u64 = LENGTH_MIB - 24;

#[test]
fn a_power_cut_leaves_a_prefix_of_a_wide_stream() {
    let (disk, scratch) = (PowerDisk::sized(4 << 30), tempfile::tempdir().unwrap());
    let slow = SlowDisks::new(scratch.path(), "disks");
    let mut cluster = Cluster::start(ClusterOptions {
        datanodes: 3,
        // Each datanode has one disk, so three copies would leave none for a second block.
        replication: Some("ONE"),
        dir: Some(disk.path().join("data")),
        environment: slow.environment(),
        ..ClusterOptions::single_replica()
    });
    let path = cluster.bucket("vol", "wide").join("stream");
    let mut file = File::create_new(&path).unwrap();
    file.sync_all().unwrap();
    slow.set_fsync(Duration::from_millis(400));
    for n in 0..LENGTH_MIB {
        if n == SYNCED_MIB {
            file.sync_all().unwrap();
        }
        file.write_all(&bytes(n, MIB)).unwrap();
    }
    disk.power_cut(&mut cluster);
    drop(file);
    slow.set_fsync(Duration::ZERO);
    cluster.restart();
    let content = fs::read(&path).unwrap();
    let synced = SYNCED_MIB as usize * MIB;
    assert!(content.len() >= synced, "{} bytes", content.len());
    for (piece, n) in content.chunks(MIB).zip(0..) {
        assert!(bytes(n, MIB).starts_with(piece), "MiB {n} differs");
    }
    let info = cluster.ozone(&["sh", "key", "info", "/vol/wide/stream"]);
    let extents = String::from_utf8_lossy(&info.stdout)
        .matches("localID")
        .count();
    assert!(extents > 3, "the stream was not wide: {info:?}");
}
