//! The long tests of [`crate::operator`].

use std::fs::{self};

use nix::sys::signal::Signal;
use ozone_tests::daemons::is_mounted;
use ozone_tests::{Cluster, ClusterOptions};

#[test]
fn ctrl_c_and_sigterm_stop_cleanly_and_unmount() {
    let mut cluster = Cluster::start(ClusterOptions::default());
    let file = cluster.bucket("vol", "bucket").join("f");
    for signal in [Signal::SIGINT, Signal::SIGTERM] {
        let content = signal.as_str();
        // Not fsynced: stopping commits it.
        fs::write(&file, content).unwrap();
        assert!(is_mounted(&cluster.mountpoint()));
        cluster.signal(signal);
        cluster.wait_for_exit();
        assert!(!is_mounted(&cluster.mountpoint()));
        assert!(fs::read_dir(cluster.mountpoint()).unwrap().next().is_none());
        cluster.restart();
        assert_eq!(fs::read_to_string(&file).unwrap(), content);
    }
    cluster.stop();
}
