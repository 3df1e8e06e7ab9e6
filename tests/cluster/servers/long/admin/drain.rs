//! Decommission and maintenance.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use nix::sys::signal::Signal;
use nix::unistd::Pid;
use ozone_tests::scms::Scms;
use ozone_tests::signal::kill;
use ozone_tests::{Daemon, blocks, hangs};

use ozone_tests::Daemons;
use ozone_tests::content::{bytes, write_durably};

use super::close_containers;
use crate::admin::{
    FILE_SIZE, admin, assert_admin_refused, assert_files, await_value, json, list, options, uuid,
    write_file,
};

fn await_node(cluster: &Daemons, id: &str, field: &str, expected: &str) {
    await_value(
        cluster,
        &format!("datanode list --node-id {id}"),
        &format!("/0/{field}"),
        expected,
    );
}

/// Starts the OM, the mount, and the first `datanodes`.
fn start_clients_of_scm(cluster: &mut Daemons, datanodes: usize) {
    cluster.succeed(&["om", "--init"]);
    cluster.start_one(Daemon::Om);
    (1..=datanodes).for_each(|n| cluster.start_one(Daemon::Datanode(n)));
    cluster.start_one(Daemon::Mount);
}

/// Starts a cluster without its last datanode, and writes two files.
fn with_spare(datanodes: usize, replication: &'static str) -> Daemons {
    let mut cluster = Daemons::new(options(datanodes + 1, replication));
    cluster.succeed(&["scm", "--init"]);
    cluster.start_one(Daemon::Scm);
    start_clients_of_scm(&mut cluster, datanodes);
    (0..2).for_each(|n| write_file(&cluster, "bucket", n));
    cluster
}

#[test]
fn a_decommission_survives_a_failover_and_loses_no_write() {
    let mut scms = Scms::three(options(4, "THREE"));
    scms.start_primary();
    (2..=3).for_each(|n| scms.join(n));
    start_clients_of_scm(&mut scms.daemons, 3);
    (0..2).for_each(|n| write_file(&scms.daemons, "bucket", n));
    let (id, cluster) = (uuid(&scms.daemons, 1), &mut scms.daemons);
    assert_admin_refused(
        cluster,
        &format!("datanode decommission {id}"),
        &["Insufficient nodes", "--force"],
    );
    assert_admin_refused(
        cluster,
        "datanode decommission 127.0.0.1",
        &["multiple datanodes", "UUID"],
    );
    let work = json(
        cluster,
        &format!("datanode decommission --force --dry-run {id}"),
    );
    assert!(
        work[0]["metrics"]["numOfUnclosedContainers"].as_u64() > Some(0),
        "{work}"
    );
    assert!(list(cluster, "datanode status decommission").is_empty());

    cluster.start_one(Daemon::Datanode(4));
    admin(cluster, "replicationmanager stop");
    let (dir, done) = (
        cluster.mountpoint().join("vol/bucket"),
        std::sync::Arc::new(AtomicBool::new(false)),
    );
    let writer = thread::spawn({
        let done = done.clone();
        move || {
            let write =
                |n: &u64| write_durably(&dir.join(n.to_string()), &bytes(*n, FILE_SIZE)).unwrap();
            (2..40)
                .take_while(|_| !done.load(Ordering::Relaxed))
                .inspect(write)
                .last()
                .unwrap_or(1)
        }
    });
    admin(cluster, &format!("datanode decommission {id}"));
    let leader = scms.leader();
    scms.kill9(leader);
    let cluster = &mut scms.daemons;
    await_value(
        cluster,
        "datanode status decommission",
        "/0/metrics/numOfUnclosedPipelines",
        0,
    );
    assert!(admin(cluster, "datanode status decommission").contains("replicationmanager start"));
    admin(cluster, "replicationmanager start");
    await_node(cluster, &id, "opState", "DECOMMISSIONED");
    done.store(true, Ordering::Relaxed);
    let last = writer.join().unwrap();

    cluster.kill9(Daemon::Datanode(1));
    assert_files(cluster, "bucket", 0..last + 1);
    (2..=3).for_each(|n| cluster.kill9(Daemon::Datanode(n)));
    assert_files(cluster, "bucket", 0..2);
}

#[test]
fn the_only_replica_keeps_its_datanode_until_a_paused_target_has_the_copy() {
    let mut cluster = with_spare(1, "ONE");
    close_containers(&cluster, 0..2);
    cluster.start_one(Daemon::Datanode(2));
    let (id, target) = (uuid(&cluster, 1), uuid(&cluster, 2));
    let pid = Pid::from_raw(cluster.pid(Daemon::Datanode(2)).cast_signed());
    kill(pid, Signal::SIGSTOP).unwrap();
    admin(&cluster, &format!("datanode decommission --force {id}"));
    await_node(&cluster, &target, "healthState", "DEAD");
    await_node(&cluster, &id, "opState", "DECOMMISSIONING");
    // SCM sends the copy to a datanode that is already gone. Once dead, that reports no replicas, but is not drained.
    cluster.kill9(Daemon::Datanode(1));
    kill(pid, Signal::SIGCONT).unwrap();
    await_value(&cluster, "container report", "/stats/MISSING", 1);
    let progress = json(&cluster, "datanode status decommission");
    assert_eq!(progress[0]["metrics"]["numOfUnderReplicatedContainers"], 1);
    assert!(admin(&cluster, "datanode status decommission").contains("container abandon"));
    cluster.start_one(Daemon::Datanode(1));
    await_node(&cluster, &id, "opState", "DECOMMISSIONED");
    assert_admin_refused(
        &cluster,
        &format!("datanode maintenance {id}"),
        &["recommission"],
    );
    cluster.kill9(Daemon::Datanode(1));
    assert_files(&cluster, "bucket", 0..2);
}

#[test]
fn two_dead_members_keep_their_container_unclosed_until_it_is_abandoned() {
    let mut cluster = Daemons::new(options(5, "THREE"));
    cluster.succeed(&["scm", "--init"]);
    cluster.start_one(Daemon::Scm);
    start_clients_of_scm(&mut cluster, 3);
    write_file(&cluster, "bucket", 0);
    cluster.doctor().clears("under_replicated");
    let dead = [1, 2].map(|n| uuid(&cluster, n));
    (1..=2).for_each(|n| cluster.kill9(Daemon::Datanode(n)));
    (4..=5).for_each(|n| cluster.start_one(Daemon::Datanode(n)));
    for n in 4..=5 {
        await_node(&cluster, &uuid(&cluster, n), "healthState", "HEALTHY");
    }
    for id in &dead {
        await_node(&cluster, id, "healthState", "DEAD");
    }
    let info = "container info 1";
    await_value(&cluster, info, "/containerInfo/state", "QUASI_CLOSED");
    assert_admin_refused(
        &cluster,
        "container abandon --force 1",
        &["decommission it"],
    );
    admin(
        &cluster,
        &format!("datanode decommission {}", dead.join(" ")),
    );
    // In this state, the container has all its copies.
    await_value(
        &cluster,
        info,
        "/containerInfo/healthState",
        "QUASI_CLOSED_STUCK",
    );
    let progress = list(&cluster, "datanode status decommission");
    assert_eq!(progress.len(), 2);
    for drain in &progress {
        let unclosed = drain["containers"]["UnClosed"].as_array().unwrap();
        assert!(unclosed.contains(&1.into()), "{drain}");
    }

    admin(&cluster, "container abandon --force 1");
    await_value(&cluster, info, "/containerInfo/healthState", "HEALTHY");
    await_value(&cluster, info, "/containerInfo/state", "CLOSED");
    // The pipeline also has a container that was never written.
    super::stripes::finish_decommission(&cluster, &dead);
    assert_files(&cluster, "bucket", 0..1);
}

#[test]
fn a_maintenance_is_refused_while_another_datanode_is_down_but_not_yet_stale() {
    let mut cluster = hangs::start();
    write_file(&cluster, "bucket", 0);
    let [own, other] = [1, 2].map(|n| uuid(&cluster, n));
    let command = format!("datanode maintenance {own}");
    cluster.kill9(Daemon::Datanode(2));
    assert_admin_refused(&cluster, &command, &[&other, "is down"]);
    cluster.start_one(Daemon::Datanode(2));
    write_file(&cluster, "bucket", 1);
    admin(&cluster, &command);
    await_node(&cluster, &own, "opState", "IN_MAINTENANCE");
}

#[test]
fn writes_continue_during_a_maintenance_and_replicas_are_replaced_only_after_its_end() {
    let mut cluster = with_spare(3, "THREE");
    close_containers(&cluster, 0..2);
    await_value(
        &cluster,
        "container info 1",
        "/containerInfo/healthState",
        "HEALTHY",
    );
    let id = uuid(&cluster, 1);
    admin(&cluster, &format!("datanode maintenance {id}"));
    await_node(&cluster, &id, "opState", "IN_MAINTENANCE");
    cluster.kill9(Daemon::Datanode(1));
    write_file(&cluster, "bucket", 2);
    close_containers(&cluster, 2..3);
    cluster.start_one(Daemon::Datanode(4));
    await_node(&cluster, &id, "healthState", "DEAD");
    assert_eq!(
        json(&cluster, "container report")["stats"]["UNDER_REPLICATED"],
        0
    );
    // File 2 may be copied, because the datanode in maintenance never had it.
    for n in 0..2 {
        let info = cluster.succeed(&["sh", "key", "info", &format!("vol/bucket/{n}")]);
        let block = &blocks::BlockLocation::parse_all(&info)[0];
        assert_eq!(block.file(&cluster.data_dir(4)), None);
    }

    admin(&cluster, &format!("datanode maintenance --end 0.0001 {id}"));
    await_node(&cluster, &id, "opState", "IN_SERVICE");
    await_value(&cluster, "container report", "/stats/UNDER_REPLICATED", 0);
    (2..=3).for_each(|n| cluster.kill9(Daemon::Datanode(n)));
    assert_files(&cluster, "bucket", 0..3);
}

#[test]
fn an_unused_pipeline_of_three_does_not_hold_up_a_decommission() {
    let cluster = Daemons::start(options(3, "ONE"));
    await_value(
        &cluster,
        "pipeline list -r THREE",
        "/0/pipelineState",
        "OPEN",
    );
    let id = uuid(&cluster, 1);
    admin(&cluster, &format!("datanode decommission {id}"));
    await_node(&cluster, &id, "opState", "DECOMMISSIONED");
}
