//! A service of three OMs in separate processes. The tests of `failover` add network faults and concurrent clients.

mod catch_up;
mod diffs;
mod follower_reads;
mod history;
mod impaired;
mod mirrors;
mod replicas;
mod restores;
mod rights;
mod schedules;

use std::fs;
use std::time::Duration;

use ozone_tests::freeze::Frozen;
use ozone_tests::power::PowerDisk;
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions, Daemon, DaemonOptions, Daemons};

const TIMEOUT: Duration = Duration::from_secs(120);

fn start(properties: &[(&'static str, &'static str)], oms: usize) -> Daemons {
    let options = DaemonOptions {
        properties: properties.to_vec(),
        ..DaemonOptions::single_replica()
    };
    Daemons::with_oms(options, oms)
}

/// Returns the sum of an OM's counter.
fn counter(cluster: &Daemons, om: usize, name: &str) -> u64 {
    let values = ozone_tests::metrics::values(cluster.http_port(Daemon::OmNode(om)), name, &[]);
    values
        .iter()
        .map(|value| value.parse::<u64>().unwrap())
        .sum()
}

/// Makes `om` the leader, as soon as it has caught up.
fn transfer(cluster: &Daemons, om: usize) {
    let node = format!("om{om}");
    wait_for(TIMEOUT, || {
        let output = cluster.ozone(&["admin", "om", "transfer", "-id", "oms", "-n", &node]);
        let done =
            output.stdout == format!("Transfer leadership successfully to {node}.\n").as_bytes();
        done.then_some(()).ok_or_else(|| format!("{output:?}"))
    });
}

fn refusal(cluster: &Daemons, args: &[&str]) -> String {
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
fn a_rolling_restart_causes_no_error() {
    let mut cluster = Daemons::with_oms(DaemonOptions::default(), 3);
    let mut load = cluster.command(&["freon", "ockg", "-n", "1000000", "-t", "4", "-s", "20000"]);
    let mut load = replicas::KillOnDrop(load.stdout(std::process::Stdio::null()).spawn().unwrap());
    let datanodes = [1, 2, 3].map(Daemon::Datanode);
    for server in [Daemon::Scm]
        .into_iter()
        .chain([1, 2, 3].map(Daemon::OmNode))
        .chain(datanodes)
    {
        cluster.stop(server);
        cluster.start_one(server);
        let before = cluster.assert_equal_oms()["appliedIndex"].as_u64().unwrap();
        wait_for(TIMEOUT, || {
            assert_eq!(load.0.try_wait().unwrap(), None, "the load has failed");
            let index = cluster.assert_equal_oms()["appliedIndex"].as_u64().unwrap();
            (index > before + 100)
                .then_some(())
                .ok_or_else(|| format!("index {index}"))
        });
    }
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
fn five_oms_serve_while_two_are_dead() {
    let mut cluster = start(&[], 5);
    let mut dead = Vec::new();
    for volume in ["first", "second"] {
        dead.push(Daemon::OmNode(cluster.om_leader()));
        cluster.kill9(dead[dead.len() - 1]);
        cluster.succeed(&["sh", "volume", "create", volume]);
    }
    dead.into_iter().for_each(|om| cluster.start_one(om));
    assert_eq!(
        cluster.assert_equal_oms()["tables"]["volumeTable"]["rows"],
        2
    );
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

#[test]
fn ozone_up_grows_to_three_oms_and_three_scms() {
    let mut cluster = Cluster::start(ClusterOptions::default());
    let file = cluster.bucket("vol", "bucket").join("file");
    fs::write(&file, vec![7; 100_000]).unwrap();
    cluster.stop();
    cluster.set_args(&["--oms", "3", "--scms", "3"]);
    cluster.restart();
    let roles = |cluster: &Cluster, kind: &str| {
        let scm = cluster
            .summary()
            .iter()
            .find_map(|line| line.trim().strip_prefix("SCM "));
        let scm = format!(
            "ozone.scm.client.address={}",
            scm.unwrap().split_whitespace().next().unwrap()
        );
        String::from_utf8(
            cluster
                .ozone(&["admin", kind, "roles", "--set", &scm])
                .stdout,
        )
        .unwrap()
    };
    for kind in ["om", "scm"] {
        wait_for(TIMEOUT, || {
            let roles = roles(&cluster, kind);
            (roles.matches("FOLLOWER").count() == 2)
                .then_some(())
                .ok_or(roles)
        });
    }
    let resident = ozone_tests::memory::resident_kib(cluster.pid()) >> 10;
    assert!(resident < 350, "the idle cluster takes {resident} MiB");
    cluster.kill9();
    cluster.set_args(&[]);
    cluster.restart();
    assert_eq!(fs::read(&file).unwrap(), vec![7; 100_000]);
    fs::write(&file, vec![8; 100_000]).unwrap();
    assert_eq!(roles(&cluster, "om").lines().count(), 3);
}

#[test]
fn ozone_up_runs_three_of_each_under_tls() {
    let mut cluster = Cluster::new(ClusterOptions::default());
    cluster.set("ozone.security.enabled=true");
    cluster.set("ozone.client.follower.read.enabled=true");
    cluster.set_args(&["--oms", "3", "--scms", "3"]);
    cluster.restart();
    let file = cluster.bucket("vol", "bucket").join("file");
    fs::write(&file, vec![7; 100_000]).unwrap();
    cluster.stop();
    cluster.restart();
    assert_eq!(fs::read(&file).unwrap(), vec![7; 100_000]);
}

#[test]
fn writes_go_on_while_the_disk_of_the_leader_hangs() {
    let disk = PowerDisk::new();
    let mut cluster = start(&[("ozone.om.ratis.log.purge.gap", "100")], 2);
    cluster.configure_oms(3..=3);
    std::os::unix::fs::symlink(disk.path(), cluster.om_dir(3)).unwrap();
    cluster.spawn_with(Daemon::OmNode(3), &["--bootstrap"]);
    cluster.wait_for_voters(3);
    transfer(&cluster, 3);
    let frozen = Frozen::new(&disk);
    cluster.succeed(&["freon", "ockg", "-n", "500", "-s", "100"]);
    cluster.succeed(&["sh", "snapshot", "create", "vol1/bucket1", "snap"]);
    assert_ne!(cluster.om_leader(), 3);
    drop(frozen);
    cluster.assert_equal_oms();
}
