//! Reads that followers serve.

use std::fs;

use nix::sys::signal::Signal;
use nix::unistd::Pid;
use ozone_tests::metrics::await_delegation;
use ozone_tests::signal::kill;
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, Daemons};

use super::{TIMEOUT, counter, start};

const FOLLOWER_READS: [(&str, &str); 1] = [("ozone.client.follower.read.enabled", "true")];

fn follower_reads(cluster: &Daemons) -> u64 {
    (1..=3)
        .map(|om| counter(cluster, om, "om_follower_reads_total"))
        .sum()
}

#[test]
fn a_follower_shows_the_changes_that_a_mount_has_buffered() {
    let mut cluster = start(&FOLLOWER_READS, 3);
    cluster.spawn_with(Daemon::Mount, &["-o", "read=leader"]);
    wait_for(TIMEOUT, || cluster.ready(Daemon::Mount));
    let bucket = cluster.bucket("vol", "bucket");
    let mut round = 0;
    wait_for(TIMEOUT, || {
        await_delegation(
            cluster.http_port(Daemon::OmNode(cluster.om_leader())),
            &bucket,
        );
        round += 1;
        let name = format!("file-{round}");
        fs::write(bucket.join(&name), &name).unwrap();
        assert_eq!(
            cluster.succeed(&["sh", "key", "cat", &format!("vol/bucket/{name}")]),
            name
        );
        let served = follower_reads(&cluster);
        (served >= 3)
            .then_some(())
            .ok_or_else(|| format!("{served} reads by followers"))
    });
}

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
