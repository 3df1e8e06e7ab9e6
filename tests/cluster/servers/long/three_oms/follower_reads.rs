//! The long tests of [`crate::three_oms::follower_reads`].

use std::fs;

use nix::sys::signal::Signal;
use nix::unistd::Pid;
use ozone_tests::Daemon;
use ozone_tests::signal::kill;
use ozone_tests::wait::wait_for;

use crate::three_oms::follower_reads::follower_reads;
use crate::three_oms::{TIMEOUT, start};

#[test]
fn a_mount_reads_from_followers_and_goes_on_while_one_is_paused() {
    let mut cluster = start(&[], 3);
    cluster.spawn_with(Daemon::Mount, &["-o", "read=follower"]);
    wait_for(TIMEOUT, || cluster.ready(Daemon::Mount));
    cluster.succeed(&["freon", "ockg", "-n", "60", "-s", "10", "-p", "dir"]);
    let dir = cluster.mountpoint().join("vol1/bucket1/dir");
    let check = |keys: std::ops::Range<usize>| {
        for key in keys {
            assert_eq!(fs::read(dir.join(key.to_string())).unwrap().len(), 10);
            cluster.succeed(&["sh", "key", "delete", &format!("vol1/bucket1/dir/{key}")]);
            assert!(!dir.join(key.to_string()).exists());
        }
    };
    check(0..10);
    assert!(follower_reads(&cluster) > 0);
    let follower = Daemon::OmNode(if cluster.om_leader() == 3 { 2 } else { 3 });
    kill(
        Pid::from_raw(cluster.pid(follower).try_into().unwrap()),
        Signal::SIGSTOP,
    )
    .unwrap();
    check(10..15);
    assert_eq!(fs::read_dir(&dir).unwrap().count(), 45);
}
