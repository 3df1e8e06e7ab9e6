//! Reads that followers serve.

use std::fs;

use ozone_tests::metrics::await_delegation;
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, Daemons};

use super::{TIMEOUT, counter, start};

const FOLLOWER_READS: [(&str, &str); 1] = [("ozone.client.follower.read.enabled", "true")];

pub(crate) fn follower_reads(cluster: &Daemons) -> u64 {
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
