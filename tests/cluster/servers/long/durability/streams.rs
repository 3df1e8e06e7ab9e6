//! A stream that fills several blocks at once.

use std::fs::{self, File};
use std::io::Write;
use std::time::Duration;

use ozone_tests::content::bytes;
use ozone_tests::power::PowerDisk;
use ozone_tests::slow::SlowDisks;
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions};

const MIB: usize = 1 << 20;
/// Far more than the mount may buffer here.
const LENGTH_MIB: u64 = 256;
/// The rest fits into the mount's buffer, so only the fsync forces these bytes out.
const SYNCED_MIB: u64 = LENGTH_MIB - 24;
const TIMEOUT: Duration = Duration::from_secs(240);

fn check_wide(cluster: &Cluster) -> Result<(), String> {
    let info = cluster.sh("key info /vol/wide/stream");
    match info.matches("localID").count() {
        ..=3 => Err(format!("the stream is not wide: {info}")),
        _ => Ok(()),
    }
}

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
    let pieces = Vec::from_iter((0..LENGTH_MIB).map(|n| bytes(n, MIB)));
    let (synced, unsynced) = pieces.split_at(SYNCED_MIB as usize);
    let mut fsync = Duration::ZERO;
    // A stream widens only if the disks limit it, so a busy host needs slower ones.
    let mut file = wait_for(TIMEOUT, || {
        let mut file = File::create(&path).unwrap();
        file.sync_all().unwrap();
        fsync += Duration::from_millis(400);
        slow.set_fsync(fsync);
        synced.iter().for_each(|it| file.write_all(it).unwrap());
        file.sync_all().unwrap();
        check_wide(&cluster).map(|()| file)
    });
    unsynced.iter().for_each(|it| file.write_all(it).unwrap());
    disk.power_cut(&mut cluster);
    drop(file);
    slow.set_fsync(Duration::ZERO);
    cluster.restart();
    let content = fs::read(&path).unwrap();
    let synced = SYNCED_MIB as usize * MIB;
    assert!(content.len() >= synced, "{} bytes", content.len());
    for (n, piece) in content.chunks(MIB).enumerate() {
        assert!(pieces[n].starts_with(piece), "MiB {n} differs");
    }
    check_wide(&cluster).unwrap();
}
