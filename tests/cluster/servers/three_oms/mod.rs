//! A service of three OMs in separate processes. The tests of `failover` add network faults and concurrent clients.

pub(crate) mod follower_reads;

use std::fs;
use std::time::Duration;

use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, DaemonOptions, Daemons};

pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);

pub(crate) fn start(properties: &[(&'static str, &'static str)], oms: usize) -> Daemons {
    let options = DaemonOptions {
        properties: properties.to_vec(),
        ..DaemonOptions::single_replica()
    };
    Daemons::with_oms(options, oms)
}

/// Returns the sum of an OM's counter.
pub(crate) fn counter(cluster: &Daemons, om: usize, name: &str) -> u64 {
    let values = ozone_tests::metrics::values(cluster.http_port(Daemon::OmNode(om)), name, &[]);
    values
        .iter()
        .map(|value| value.parse::<u64>().unwrap())
        .sum()
}

/// Makes `om` the leader, as soon as it has caught up.
pub(crate) fn transfer(cluster: &Daemons, om: usize) {
    let node = format!("om{om}");
    wait_for(TIMEOUT, || {
        let output = cluster.ozone(&["admin", "om", "transfer", "-id", "oms", "-n", &node]);
        let done =
            output.stdout == format!("Transfer leadership successfully to {node}.\n").as_bytes();
        done.then_some(()).ok_or_else(|| format!("{output:?}"))
    });
}

pub(crate) fn refusal(cluster: &Daemons, args: &[&str]) -> String {
    let output = cluster.ozone(args);
    assert_eq!(output.status.code(), Some(255), "{output:?}");
    String::from_utf8(output.stderr).unwrap()
}

#[test]
fn a_mount_with_one_address_outlives_the_death_of_each_om() {
    let mut cluster = start(&[], 3);
    cluster.start_one(Daemon::Mount);
    let bucket = cluster.bucket("vol", "bucket");
    for n in 1..=3 {
        let node = format!("om{n}");
        transfer(&cluster, n);
        fs::write(bucket.join(format!("before-{n}")), &node).unwrap();
        cluster.kill9(Daemon::OmNode(n));
        fs::write(bucket.join(format!("after-{n}")), &node).unwrap();
        for name in ["before", "after"] {
            assert_eq!(
                cluster.succeed(&["sh", "key", "cat", &format!("vol/bucket/{name}-{n}")]),
                node
            );
        }
        cluster.start_one(Daemon::OmNode(n));
    }
    cluster.assert_equal_oms();
}

#[test]
fn the_checksum_command_fails_while_an_om_is_down() {
    let mut cluster = start(&[], 3);
    cluster.kill9(Daemon::OmNode(2));
    let error = refusal(&cluster, &["admin", "om", "checksum"]);
    assert!(error.contains("no checksum from om2"), "{error}");
    wait_for(TIMEOUT, || {
        let table = cluster.succeed(&["admin", "om", "roles", "--table"]);
        let is_shown = table.contains("| 127.0.0.1 |   om2   | UNAVAILABLE |");
        (is_shown && table.contains("FOLLOWER"))
            .then_some(())
            .ok_or(table)
    });
}

#[test]
fn a_decommissioned_om_exits_and_stays_out() {
    let mut cluster = start(&[], 3);
    let unknown = refusal(&cluster, &["admin", "om", "decommission", "-nodeid=om9"]);
    assert!(unknown.contains("om1, om2, om3"), "{unknown}");
    let leader = cluster.om_leader();
    let node = format!("om{leader}");
    let elsewhere = refusal(
        &cluster,
        &[
            "admin",
            "om",
            "decommission",
            "-nodeid",
            &node,
            "-hostname",
            "other",
        ],
    );
    assert!(elsewhere.contains("is on 127.0.0.1"), "{elsewhere}");
    let done = cluster.succeed(&[
        "admin",
        "om",
        "decommission",
        "-id=oms",
        "-nodeid",
        &node,
        "-hostname=127.0.0.1",
    ]);
    assert_eq!(done, format!("Successfully decommissioned OM {node}\n"));
    let status = wait_for(TIMEOUT, || {
        cluster
            .ended(Daemon::OmNode(leader))
            .ok_or("it runs".to_owned())
    });
    assert!(!status.success());
    let again = cluster.om_command(leader, &[]).output().unwrap();
    assert!(
        String::from_utf8_lossy(&again.stderr).contains("decommissioned"),
        "{again:?}"
    );
    cluster.wait_for_voters(2);
    cluster.succeed(&["sh", "volume", "create", "/vol"]);
}
