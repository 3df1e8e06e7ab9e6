//! "Healthy" and `ok-to-stop` need current evidence. Heartbeats are 3 s apart here, so the first diagnosis after a fault
//! cannot rely on them.

use std::fs;
use std::io::{BufRead, BufReader};
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Stdio;

use ozone_tests::freeze::Frozen;
use ozone_tests::power::PowerDisk;
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, Daemons};
use serde_json::Value;

use crate::fixture::{TIMEOUT, create_bucket, datanode, options, put, start, store_key};

/// Returns the exit code and the JSON of a command.
fn run(cluster: &Daemons, line: &str) -> (i32, Value) {
    let args: Vec<_> = line.split(' ').chain(["--json"]).collect();
    let output = cluster.ozone(&args);
    (
        output.status.code().unwrap(),
        serde_json::from_slice(&output.stdout).unwrap_or_default(),
    )
}

/// Waits until the JSON of a command satisfies `check`.
fn until(cluster: &Daemons, line: &str, check: impl Fn(&Value) -> bool) {
    wait_for(TIMEOUT, || {
        let (_, reply) = run(cluster, line);
        check(&reply).then_some(()).ok_or(reply.to_string())
    });
}

fn await_tolerance(cluster: &Daemons, datanodes: u64, oms: u64) {
    let expected = [("datanodes", datanodes), ("oms", oms), ("scms", 0)];
    until(cluster, "doctor", |it| {
        expected
            .iter()
            .all(|(name, count)| it["survives"][name] == *count)
    });
}

fn has_healthy_pipeline(list: &Value) -> bool {
    list.as_array()
        .into_iter()
        .flatten()
        .any(|it| it["healthy"] == true)
}

fn copy(from: &Path, to: &Path) {
    ozone_tests::shell::run(from, "cp", &["-a", ".", to.to_str().unwrap()]);
}

fn wipe(dir: &Path) {
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        wait_for(TIMEOUT, || {
            let removed = fs::remove_dir_all(&path).or_else(|_| fs::remove_file(&path));
            removed.map_err(|error| error.to_string())
        });
    }
}

#[test]
fn a_killed_datanode_and_a_wiped_disk_count_at_once() {
    let mut cluster = start(options(3));
    store_key(&cluster);
    await_tolerance(&cluster, 2, 0);
    let [first, second, third] = [1, 2, 3].map(|n| datanode(&cluster, n));
    let stop = |names: &str| format!("admin datanode ok-to-stop {names}");
    let pipelines = "admin pipeline list -r THREE";
    until(&cluster, pipelines, has_healthy_pipeline);
    wait_for(TIMEOUT, || match run(&cluster, &stop(&first)) {
        (0, _) => Ok(()),
        refusal => Err(format!("{refusal:?}")),
    });
    assert_eq!(run(&cluster, &stop(&format!("{first} {second}"))).0, 1);
    assert_eq!(run(&cluster, &stop("unknown.example")).0, 3);

    cluster.kill9(Daemon::Datanode(3));
    let (code, diagnosis) = run(&cluster, "doctor");
    assert!(
        code > 0 && diagnosis["survives"]["datanodes"] != 2,
        "{diagnosis}"
    );
    let (code, refusal) = run(&cluster, &stop(&first));
    assert!(code == 1 && refusal["containerCount"] == 1, "{refusal}");
    cluster
        .doctor()
        .finds("copies_unconfirmed", &["1 container", &third]);
    until(&cluster, &stop(&third), |it| it["okToStop"] == true);
    until(&cluster, pipelines, |it| !has_healthy_pipeline(it));
    cluster.start_one(Daemon::Datanode(3));
    await_tolerance(&cluster, 2, 0);

    cluster.succeed(&["admin", "replicationmanager", "stop"]);
    wipe(&cluster.data_dir(2));
    let (_, diagnosis) = run(&cluster, "doctor");
    assert!(diagnosis["survives"]["datanodes"] != 2, "{diagnosis}");
    cluster.doctor().finds("under_replicated", &["1 container"]);
    until(&cluster, "admin container report", |it| {
        it["containerHealthState"]
            .as_str()
            .is_some_and(|state| state.ends_with("UNDER_REPLICATED"))
    });
    cluster.succeed(&["admin", "replicationmanager", "start"]);
    await_tolerance(&cluster, 2, 0);
}

#[test]
fn deleted_block_files_are_restored_on_one_datanode_after_another() {
    let cluster = start(options(3));
    store_key(&cluster);
    await_tolerance(&cluster, 2, 0);
    for n in 1..=3 {
        let find = |action: &[&str]| {
            let mut find = std::process::Command::new("find");
            find.arg(cluster.data_dir(n))
                .args(["-name", "*.block", "-printf", "%f %s"]);
            find.args(action).output().unwrap().stdout
        };
        let deleted = find(&["-delete"]);
        assert!(!deleted.is_empty());
        until(&cluster, "doctor", |it| {
            it["survives"]["datanodes"] == 2 && find(&[]) == deleted
        });
    }
}

#[test]
fn an_open_container_that_has_lost_all_replicas_is_missing_after_a_restart_of_scm() {
    let mut cluster = start(options(1));
    store_key(&cluster);
    // The second survey follows SCM's reply to the heartbeat that reports the commit.
    (0..2).for_each(|_| cluster.doctor().clears("datanode_unreachable"));
    let abandon = "admin container abandon --force 1";
    assert_ne!(run(&cluster, abandon).0, 0);
    cluster.kill9(Daemon::Datanode(1));
    cluster.stop(Daemon::Scm);
    wipe(&cluster.data_dir(1));
    cluster.spawn(Daemon::Scm);
    cluster.spawn(Daemon::Datanode(1));
    cluster
        .doctor()
        .finds("containers_missing", &["1 container"]);
    let (_, report) = run(&cluster, "admin container report");
    assert_eq!(report["containerHealthState"], "MISSING");
    assert_eq!(run(&cluster, abandon).0, 0);
    cluster.doctor().clears("containers_missing");
    cluster.kill9(Daemon::Scm);
}

#[test]
fn an_old_copy_of_scm_adopts_the_newer_containers_once_it_may_leave_safe_mode() {
    let mut cluster = Daemons::new(options(1));
    let [state, backup] = ["scm-state", "scm-backup"].map(|name| cluster.dir().join(name));
    for (key, name) in [
        ("ozone.scm.db.dirs", "db"),
        ("ozone.scm.ratis.storage.dir", "log"),
    ] {
        cluster.set(key, state.join(name).to_str().unwrap());
    }
    cluster.start_servers();
    cluster.succeed(&["admin", "safemode", "enter"]);
    cluster.stop(Daemon::Scm);
    copy(&state, &backup);
    cluster.start_one(Daemon::Scm);
    cluster.succeed(&["admin", "safemode", "exit"]);
    create_bucket(&cluster);
    // The forced exit has not waited for the datanode.
    wait_for(TIMEOUT, || {
        let output = put(&cluster).output().unwrap();
        output
            .status
            .success()
            .then_some(())
            .ok_or(format!("{output:?}"))
    });
    cluster.kill9(Daemon::Scm);
    wipe(&state);
    copy(&backup, &state);
    cluster.spawn(Daemon::Scm);
    let found = cluster
        .doctor()
        .finds("containers_unknown", &["1 container"]);
    assert_eq!(found.severity, "critical");
    cluster.succeed(&["admin", "safemode", "exit"]);
    cluster.doctor().finds("deletion_suspended", &["old copy"]);
    cluster.doctor().clears("containers_unknown");
    cluster.kill9(Daemon::Scm);
}

#[test]
fn a_datanode_whose_heartbeat_is_not_overdue_is_probed_at_its_data_port() {
    let mut cluster = Daemons::new(options(1));
    cluster.set("hdds.heartbeat.interval", "60s");
    cluster.start_servers();
    cluster.doctor().clears("datanode_unreachable");
    cluster.kill9(Daemon::Datanode(1));
    let phrases = [&*datanode(&cluster, 1), "data port"];
    cluster.doctor().finds("datanode_unreachable", &phrases);
}

#[test]
fn a_datanode_whose_log_hangs_does_not_follow_and_the_others_must_not_stop() {
    let disk = PowerDisk::new();
    let mut cluster = Daemons::new(options(3));
    let logs = disk.path().join("logs");
    cluster.set_datanode_property(
        3,
        "hdds.container.ratis.datanode.storage.dir",
        logs.to_str().unwrap(),
    );
    cluster.start_servers();
    create_bucket(&cluster);
    store_key(&cluster);
    await_tolerance(&cluster, 2, 0);
    let frozen = Frozen::new(&disk);
    let write = || store_key(&cluster);
    cluster
        .doctor()
        .finds_during("pipeline_lagging", &[&datanode(&cluster, 3)], write);
    let stop = format!("admin datanode ok-to-stop {}", datanode(&cluster, 1));
    assert_eq!(run(&cluster, &stop).0, 1);
    drop(frozen);
    until(&cluster, &stop, |it| it["okToStop"] == true);
}

#[test]
fn an_om_whose_disk_hangs_does_not_follow_and_is_no_spare() {
    let disk = PowerDisk::new();
    let mut cluster = Daemons::with_oms(options(1), 3);
    let follower = cluster.om_leader() % 3 + 1;
    let (dir, moved) = (cluster.om_dir(follower), disk.path().join("om"));
    cluster.stop(Daemon::OmNode(follower));
    copy(&dir, &moved);
    fs::remove_dir_all(&dir).unwrap();
    symlink(&moved, &dir).unwrap();
    cluster.spawn(Daemon::OmNode(follower));
    await_tolerance(&cluster, 0, 1);
    let frozen = Frozen::new(&disk);
    create_bucket(&cluster);
    cluster
        .doctor()
        .finds("member_lagging", &[&format!("OM om{follower} ")]);
    await_tolerance(&cluster, 0, 0);
    drop(frozen);
    await_tolerance(&cluster, 0, 1);
}

#[test]
fn commits_that_no_replica_has_can_be_abandoned() {
    let mut cluster = start(options(1));
    let (data, backup) = (cluster.data_dir(1), cluster.dir().join("backup"));
    store_key(&cluster);
    cluster.succeed(&["sh", "key", "rename", "vol/bucket", "key", "old"]);
    cluster.stop(Daemon::Datanode(1));
    copy(&data, &backup);
    cluster.start_one(Daemon::Datanode(1));
    store_key(&cluster);
    cluster.succeed(&["admin", "pipeline", "close", "--all"]);
    until(&cluster, "admin container info 1", |it| {
        it["containerInfo"]["state"] == "CLOSED"
    });
    wait_for(TIMEOUT, || {
        let log = cluster.log(Daemon::Datanode(1));
        log.contains("pipeline closed").then_some(()).ok_or(log)
    });
    cluster.stop(Daemon::Datanode(1));
    wipe(&data);
    copy(&backup, &data);
    cluster.start_one(Daemon::Datanode(1));
    cluster
        .doctor()
        .finds("containers_damaged", &["1 container"]);
    cluster.succeed(&["admin", "container", "abandon", "--force", "1"]);
    cluster.doctor().clears("containers_damaged");
    assert!(
        cluster
            .ozone(&["sh", "key", "cat", "vol/bucket/old"])
            .status
            .success()
    );
    cluster.kill9(Daemon::Scm);
}

#[test]
fn fsck_is_incomplete_if_a_replica_cannot_be_searched_for_leaks() {
    let mut cluster = start(options(1));
    store_key(&cluster);
    cluster.doctor().clears("datanode_unreachable");
    cluster.succeed(&["fs", "-rm", "-skipTrash", "/vol/bucket/key"]);
    cluster.kill9(Daemon::Datanode(1));
    let (code, report) = run(&cluster, "admin fsck --settle=0s");
    assert!(code == 3 && report["unlistedReplicas"] == 1, "{report}");

    // The replica may return during `--settle`.
    let mut fsck = cluster.command(&["admin", "fsck", "--settle=2m"]);
    let mut fsck = fsck.stderr(Stdio::piped()).spawn().unwrap();
    let mut progress = BufReader::new(fsck.stderr.take().unwrap()).lines();
    let has_waited = progress.any(|line| line.unwrap().starts_with("Checked"));
    cluster.start_one(Daemon::Datanode(1));
    assert_eq!((fsck.wait().unwrap().code(), has_waited), (Some(0), true));
}
