//! Cluster shutdown with a busy mount or a failed disk.

use std::fs::{self, File};
use std::time::Duration;

use nix::sys::signal::Signal;
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions};

const STOP_TIMEOUT: Duration = Duration::from_secs(30);

#[test]
fn shutdown_completes_when_the_last_open_file_is_closed() {
    let mut cluster = Cluster::start(ClusterOptions::single_replica());
    let path = cluster.bucket("vol", "bucket").join("f");
    fs::write(&path, "content").unwrap();
    let used = File::open(&path).unwrap();
    cluster.signal(Signal::SIGTERM);
    wait_for(STOP_TIMEOUT, || {
        match cluster.errors().contains("stopping once more") {
            true => Ok(()),
            false => Err(format!(
                "no message about the busy mount: {}",
                cluster.errors()
            )),
        }
    });
    drop(used);
    cluster.wait_for_exit();
    let mounts = fs::read_to_string("/proc/self/mounts").unwrap();
    assert!(!mounts.contains(cluster.mountpoint().to_str().unwrap()));
    cluster.restart();
    let mounts = fs::read_to_string("/proc/self/mounts").unwrap();
    let mountpoint = cluster.mountpoint();
    let mount = mounts
        .lines()
        .find(|line| line.contains(mountpoint.to_str().unwrap()))
        .unwrap();
    assert!(mount.contains("noatime"), "{mount}");
    assert_eq!(fs::read_to_string(&path).unwrap(), "content");
    cluster.stop();
}
