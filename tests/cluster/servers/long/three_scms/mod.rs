//! The long tests of [`crate::three_scms`].

mod tls;

use std::collections::BTreeSet;
use std::fs;
use std::time::Instant;

use nix::sys::signal::Signal;
use ozone_tests::Daemon;
use ozone_tests::content::bytes;
use ozone_tests::refused::{Refused, assert_refused};
use ozone_tests::scms::{ALL, Scms, TIMEOUT};
use ozone_tests::wait::wait_for;
use serde_json::Value;

use crate::three_scms::{admin, assert_admin_refused, options, three_scms};

const OUT_OF_SAFE_MODE: &str = "SCM is out of safe mode.\n";
/// Too large to be stored inline.
const KEY_SIZE: usize = 100 << 10;

/// Starts the OM and the datanode, and creates the bucket.
fn start_other_servers(cluster: &mut Scms) {
    let daemons = &mut cluster.daemons;
    daemons.succeed(&["om", "--init"]);
    daemons.start_one(Daemon::Om);
    daemons.start_one(Daemon::Datanode(1));
    daemons.succeed(&["sh", "volume", "create", "vol"]);
    daemons.succeed(&["sh", "bucket", "create", "vol/bucket"]);
}

fn file(cluster: &Scms, name: &str) -> String {
    cluster.daemons.dir().join(name).display().to_string()
}

/// Writes the key `n` and returns the local id of its block.
fn put(cluster: &Scms, n: u64) -> u64 {
    let (key, source) = (format!("vol/bucket/{n}"), file(cluster, "source"));
    fs::write(&source, bytes(n, KEY_SIZE)).unwrap();
    cluster
        .daemons
        .succeed(&["sh", "key", "put", &key, &source]);
    let info = cluster.daemons.succeed(&["sh", "key", "info", &key]);
    let info: Value = serde_json::from_str(&info).unwrap();
    info["ozoneKeyLocations"][0]["localID"].as_u64().unwrap()
}

fn assert_readable(cluster: &Scms, n: u64) {
    let output = cluster
        .daemons
        .ozone(&["sh", "key", "cat", &format!("vol/bucket/{n}")]);
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.stdout == bytes(n, KEY_SIZE), "key {n}: {error}");
}

/// Waits until the roles name exactly the three SCMs as voters, with the ids of their `VERSION` files.
fn wait_for_three_voters(cluster: &Scms) {
    let expected = ALL.map(|n| cluster.version(n, "scmUuid"));
    wait_for(TIMEOUT, || {
        let roles = admin(cluster, &["scm", "roles"]);
        let is_complete =
            roles.lines().count() == 3 && expected.iter().all(|id| roles.contains(id));
        (is_complete && !roles.contains("LISTENER"))
            .then_some(())
            .ok_or(roles)
    });
}

/// Asserts that the three databases are equal, and returns the tables of one.
fn assert_equal_replicas(cluster: &Scms) -> Value {
    let report = cluster.daemons.assert_equal_replicas("scm");
    assert_eq!(
        report["members"].as_object().unwrap().len(),
        3,
        "{report:#}"
    );
    report["tables"].clone()
}

fn wait_for_safe_mode(cluster: &Scms, n: usize, on: bool) {
    wait_for(TIMEOUT, || {
        let (_, details) = cluster.health(n)?;
        let address = cluster.property(n, "ozone.scm.client.address");
        let status = admin(cluster, &["safemode", "status", "--scm", address]);
        ((status != OUT_OF_SAFE_MODE) == on)
            .then_some(())
            .ok_or(format!("scm{n}: {details}"))
    });
}

#[test]
fn writes_continue_with_new_block_ids_when_the_leader_is_killed_or_paused() {
    let mut cluster = three_scms(&[]);
    start_other_servers(&mut cluster);
    let mut ids = BTreeSet::from([put(&cluster, 0)]);
    for (n, signal) in (1..).zip([
        Signal::SIGKILL,
        Signal::SIGSTOP,
        Signal::SIGTERM,
        Signal::SIGSTOP,
    ]) {
        let leader = cluster.leader();
        cluster.signal(leader, signal);
        let start = Instant::now();
        assert!(ids.insert(put(&cluster, n)), "a block id was issued twice");
        println!(
            "{signal} to scm{leader}: the next write took {:.2?}",
            start.elapsed()
        );
        assert_ne!(cluster.leader(), leader);
        if signal == Signal::SIGSTOP {
            cluster.signal(leader, Signal::SIGCONT);
        } else {
            cluster.kill9(leader);
            cluster.spawn(leader);
        }
        cluster.wait_healthy(leader);
    }
    // Every SCM accepts the restarted datanode, and the restarted OM gets its keys while the first SCM is silent.
    cluster.daemons.kill9(Daemon::Datanode(1));
    ALL.into_iter().for_each(|n| cluster.kill9(n));
    ALL.into_iter().for_each(|n| cluster.spawn(n));
    cluster.daemons.start_one(Daemon::Datanode(1));
    ALL.into_iter()
        .for_each(|n| wait_for_safe_mode(&cluster, n, false));
    assert_equal_replicas(&cluster);
    cluster.signal(1, Signal::SIGSTOP);
    cluster.daemons.kill9(Daemon::Om);
    cluster.daemons.start_one(Daemon::Om);
    assert!(ids.insert(put(&cluster, 5)), "a block id was issued twice");
    (0..=5).for_each(|n| assert_readable(&cluster, n));
}

#[test]
fn a_leader_without_a_quorum_stops_serving() {
    let cluster = three_scms(&[]);
    let leader = cluster.leader();
    let followers = || ALL.into_iter().filter(|n| *n != leader);
    followers().for_each(|n| cluster.signal(n, Signal::SIGSTOP));
    wait_for(TIMEOUT, || match cluster.health(leader)? {
        (200, details) => Err(format!("still serving: {details}")),
        _ => Ok(()),
    });
    followers().for_each(|n| cluster.signal(n, Signal::SIGCONT));
    assert_eq!(cluster.roles().len(), 3);
}

#[test]
fn a_single_scm_grows_to_three() {
    let mut cluster = Scms::single(options(&[]));
    cluster.start_primary();
    start_other_servers(&mut cluster);
    let first = put(&cluster, 1);
    cluster.configure_three();
    cluster.kill9(1);
    cluster.start(1);
    cluster.join(2);
    cluster.join(3);
    for daemon in [Daemon::Datanode(1), Daemon::Om] {
        cluster.daemons.stop(daemon);
        cluster.daemons.start_one(daemon);
    }
    wait_for_three_voters(&cluster);
    assert_equal_replicas(&cluster);
    cluster.kill9(1);
    assert_ne!(put(&cluster, 2), first);
    assert_readable(&cluster, 1);
}

#[test]
fn an_scm_that_lost_its_disk_is_bootstrapped_under_a_new_id() {
    let mut cluster = three_scms(&[]);
    let cluster_id = cluster.version(1, "clusterID");
    // The primary goes last, because the root key goes with it.
    for n in [3, 1] {
        let (old_id, c_time) = (cluster.version(n, "scmUuid"), cluster.version(n, "cTime"));
        cluster.lose_disk(n);
        assert_refused(
            &Refused::from(&cluster.ozone(n, &["scm", "--init"])),
            &["--bootstrap"],
        );
        cluster.join(n);
        assert_ne!(cluster.version(n, "scmUuid"), old_id);
        assert_eq!(cluster.version(n, "cTime"), c_time);
        assert_eq!(cluster.version(n, "clusterID"), cluster_id);
        wait_for_three_voters(&cluster);
    }
    assert_eq!(assert_equal_replicas(&cluster)["validSCMCerts"]["rows"], 4);

    // An SCM that has forgotten its votes must not return under its id, nor a new id inherit a log.
    cluster.kill9(2);
    let (log, saved) = (cluster.dir(2).join("scm-ha"), cluster.dir(2).join("saved"));
    fs::rename(&log, &saved).unwrap();
    fs::remove_dir_all(cluster.dir(2).join("scm.db")).unwrap();
    assert_refused(
        &Refused::from(&cluster.ozone(2, &["scm"])),
        &["are gone", "--bootstrap"],
    );
    fs::remove_dir_all(cluster.dir(2).join("scm/current")).unwrap();
    fs::rename(&saved, &log).unwrap();
    assert_refused(
        &Refused::from(&cluster.ozone(2, &["scm", "--bootstrap"])),
        &["scm-ha", "earlier SCM"],
    );
}

#[test]
fn with_a_primordial_node_all_scms_run_the_same_commands() {
    let mut cluster = Scms::three(options(&[("ozone.scm.primordial.node.id", "scm2")]));
    for n in [2, 1, 3] {
        let init = cluster.succeed(n, &["scm", "--init"]);
        let bootstrap = cluster.succeed(n, &["scm", "--bootstrap"]);
        assert_eq!(init.contains("skipped"), n != 2, "{init}");
        assert_eq!(bootstrap.contains("skipped"), n == 2, "{bootstrap}");
        assert_eq!(cluster.dir(n).join("scm/ca").exists(), n == 2);
        cluster.start(n);
    }
    // An SCM that has lost only its keys gets a new sub-CA, and keeps its id.
    let id = cluster.version(3, "scmUuid");
    fs::remove_dir_all(cluster.dir(3).join("scm/sub-ca")).unwrap();
    cluster.succeed(3, &["scm", "--bootstrap"]);
    assert!(cluster.dir(3).join("scm/sub-ca/keys/private.pem").exists());
    assert_eq!(cluster.version(3, "scmUuid"), id);
    assert_eq!(
        cluster.version(3, "primaryScmNodeId"),
        cluster.version(2, "scmUuid")
    );
    wait_for_three_voters(&cluster);
}

#[test]
fn safe_mode_commands_apply_to_all_scms() {
    let mut cluster = three_scms(&[]);
    let status = admin(&cluster, &["safemode", "status", "--verbose"]);
    let unmet = "validated:false, DataNodeSafeModeRule, registered datanodes (=0) >= required datanodes (=1)";
    assert!(
        status.starts_with("SCM is in safe mode.\n") && status.contains(unmet),
        "{status}"
    );
    let waited = cluster
        .daemons
        .ozone(&["admin", "safemode", "wait", "-t", "0"]);
    assert_eq!(waited.status.code(), Some(1));
    assert_eq!(
        admin(&cluster, &["safemode", "exit"]),
        "SCM exit safe mode successfully.\n"
    );
    ALL.into_iter()
        .for_each(|n| wait_for_safe_mode(&cluster, n, false));

    start_other_servers(&mut cluster);
    for (verb, is_on) in [("wait", false), ("enter", true), ("status", true)] {
        let printed = admin(&cluster, &["safemode", verb, "--json"]);
        let status: serde_json::Value = serde_json::from_str(&printed).unwrap();
        assert_eq!(status["inSafeMode"], is_on, "{verb}");
    }
    let leader = cluster.leader();
    cluster.kill9(leader);
    assert_eq!(
        admin(&cluster, &["safemode", "status"]),
        "SCM is in safe mode.\n"
    );
    cluster.start(leader);
    let all = admin(&cluster, &["safemode", "status", "--all"]);
    assert_eq!(all.matches("]: in safe mode\n").count(), 3, "{all}");
    admin(&cluster, &["safemode", "exit"]);
    assert_eq!(admin(&cluster, &["safemode", "wait"]), OUT_OF_SAFE_MODE);
    put(&cluster, 1);
}

#[test]
fn an_scm_that_lags_behind_the_log_gets_a_checkpoint() {
    let mut cluster = three_scms(&[("ozone.scm.ha.ratis.log.purge.gap", "5")]);
    cluster.kill9(3);
    start_other_servers(&mut cluster);
    let first = put(&cluster, 1);
    for mode in ["enter", "exit"].repeat(10) {
        admin(&cluster, &["safemode", mode]);
    }
    cluster.start(3);
    assert_equal_replicas(&cluster);
    assert!(cluster.log(3).contains("receiving a checkpoint"));
    admin(&cluster, &["scm", "transfer", "-n", "scm3"]);
    assert_ne!(put(&cluster, 2), first);
    assert_readable(&cluster, 1);
}

#[test]
fn an_scm_of_another_cluster_at_a_configured_address_is_skipped() {
    let mut cluster = three_scms(&[]);
    start_other_servers(&mut cluster);
    put(&cluster, 1);
    // The primary loses its disk while all are down, and its script creates a new cluster.
    cluster.lose_disk(1);
    [2, 3].into_iter().for_each(|n| cluster.kill9(n));
    cluster.start_primary();
    [2, 3].into_iter().for_each(|n| cluster.spawn(n));
    assert_ne!(
        cluster.version(1, "clusterID"),
        cluster.version(2, "clusterID")
    );
    wait_for(TIMEOUT, || {
        let output = cluster.ozone(1, &["scm", "--bootstrap"]);
        let is_refused =
            String::from_utf8_lossy(&output.stderr).contains("another SCM runs cluster");
        is_refused.then_some(()).ok_or(format!("{output:?}"))
    });
    for daemon in [Daemon::Datanode(1), Daemon::Om] {
        cluster.daemons.kill9(daemon);
        cluster.daemons.start_one(daemon);
    }
    put(&cluster, 2);
    [1, 2]
        .into_iter()
        .for_each(|n| assert_readable(&cluster, n));
    // The final fsck refuses to compare the OM with an SCM of another cluster.
    cluster.kill9(1);
}

#[test]
fn a_corrupt_scm_restores_itself_while_it_runs_and_at_its_start() {
    let mut cluster = three_scms(&[]);
    start_other_servers(&mut cluster);
    put(&cluster, 0);
    // A clean stop flushes the rows.
    let stop = |cluster: &mut Scms, n| {
        cluster.daemons.assert_equal_replicas("scm");
        cluster.signal(n, Signal::SIGTERM);
        wait_for(TIMEOUT, || {
            cluster
                .has_exited(n)
                .then_some(())
                .ok_or("it runs".to_owned())
        });
        cluster.kill9(n);
    };
    // SCM reads the containers at its start, and the certificates only for a comparison.
    for (n, table) in [(1, "containers"), (2, "validSCMCerts")] {
        stop(&mut cluster, n);
        ozone_tests::corrupt::flip_table(&cluster.dir(n).join("scm.db"), table);
        cluster.spawn(n);
        wait_for(TIMEOUT, || {
            let output = cluster.daemons.ozone(&["admin", "scm", "checksum"]);
            cluster
                .log(n)
                .contains("has a new copy")
                .then_some(())
                .ok_or(format!("{output:?}"))
        });
        cluster.wait_healthy(n);
        put(&cluster, n as u64);
    }
    cluster.daemons.assert_equal_replicas("scm");
    assert_readable(&cluster, 0);
}

#[test]
fn a_dead_scm_is_unavailable_and_one_of_another_cluster_gets_no_command() {
    let mut cluster = three_scms(&[]);
    cluster.kill9(3);
    wait_for(TIMEOUT, || {
        let roles = cluster.roles();
        let down = roles.iter().filter(|(_, (role, _))| role == "UNAVAILABLE");
        down.map(|(n, _)| *n)
            .eq([3])
            .then_some(())
            .ok_or(format!("{roles:?}"))
    });
    let mut other = Scms::single(options(&[]));
    other.start_primary();
    let key = "ozone.scm.client.address";
    let stray = format!("{key}.scms.scm1={}", other.property(1, key));
    assert_admin_refused(
        &cluster,
        &["scm", "roles", "--set", &stray],
        &["two clusters", key],
    );
}
