//! The long tests of [`crate::three_oms`].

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

use ozone_tests::freeze::Frozen;
use ozone_tests::power::PowerDisk;
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions, Daemon, DaemonOptions, Daemons};

use crate::three_oms::{TIMEOUT, start, transfer};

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
