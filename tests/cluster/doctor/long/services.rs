//! Faults of OMs and SCMs.

use std::fs;

use nix::sys::signal::Signal;
use ozone_tests::corrupt::{flip, flip_table};
use ozone_tests::freeze::Frozen;
use ozone_tests::power::PowerDisk;
use ozone_tests::{Daemon, Daemons};

use crate::fixture::{Background, MIB, options, start};

#[test]
fn a_killed_om_and_a_paused_scm_leave_no_leader() {
    let mut cluster = start(options(1));
    let doctor = cluster.doctor();
    cluster.kill9(Daemon::Om);
    let om = cluster.property("ozone.om.address");
    let found = doctor.finds("no_leader", &["No OM leads", om, "takes no connection"]);
    assert_eq!(found.severity, "critical");
    assert!(found.command.starts_with("systemctl start ozone-om "));
    cluster.start_one(Daemon::Om);
    doctor.clears("no_leader");

    cluster.signal(Daemon::Scm, Signal::SIGSTOP);
    let found = doctor.finds("no_leader", &["No SCM leads", "paused"]);
    assert!(found.command.starts_with("systemctl restart ozone-scm "));
    cluster.signal(Daemon::Scm, Signal::SIGCONT);
    doctor.clears("no_leader");
}

#[test]
fn a_killed_leader_of_three_oms_is_out_of_service() {
    let mut cluster = Daemons::with_oms(options(1), 3);
    let (doctor, leader) = (cluster.doctor(), cluster.om_leader());
    cluster.kill9(Daemon::OmNode(leader));
    let name = format!(
        "OM om{leader} at {}",
        cluster.om_property("ozone.om.address", leader)
    );
    let found = doctor.finds("member_down", &[&name, "takes no connection"]);
    assert_eq!(found.severity, "warning");
    cluster.spawn(Daemon::OmNode(leader));
    doctor.clears("member_down");
}

/// Starts a cluster whose OM has its log on `disk`.
fn with_om_log_on(disk: &PowerDisk) -> Daemons {
    let mut cluster = Daemons::new(options(1));
    cluster.set(
        "ozone.om.ratis.storage.dir",
        disk.path().join("log").to_str().unwrap(),
    );
    cluster.start_servers();
    cluster
}

#[test]
fn a_frozen_disk_stalls_the_log_of_an_om() {
    let disk = PowerDisk::new();
    let cluster = with_om_log_on(&disk);
    let frozen = Frozen::new(&disk);
    let _change = Background::start(cluster.command(&["sh", "volume", "create", "vol"]));
    let (om, path) = (cluster.property("ozone.om.address"), disk.path());
    cluster
        .doctor()
        .finds("log_stalled", &[om, "hangs", path.to_str().unwrap()]);
    drop(frozen);
    cluster.doctor().clears("log_stalled");
}

#[test]
fn a_filled_disk_under_the_log_of_an_om_is_nearly_full() {
    let disk = PowerDisk::sized(200 * MIB);
    let cluster = with_om_log_on(&disk);
    disk.fill_until_free(32 * MIB);
    let (om, path) = (cluster.property("ozone.om.address"), disk.path());
    let found = cluster
        .doctor()
        .finds("metadata_disk_full", &[om, path.to_str().unwrap()]);
    assert_eq!(found.severity, "critical");
    assert!(cluster.doctor().follow(&found).contains("ballast"));
}

#[test]
fn an_om_that_is_marked_as_diverged_is_named_until_it_has_a_new_copy() {
    let mut cluster = Daemons::with_oms(options(1), 3);
    // Without a leader to copy from, the mark stays.
    (1..=3).for_each(|n| cluster.kill9(Daemon::OmNode(n)));
    fs::write(cluster.om_dir(2).join("db.checkpoints/diverged"), "").unwrap();
    cluster.spawn(Daemon::OmNode(2));
    cluster
        .doctor()
        .finds("replica_diverged", &["OM om2 ", "checksum"]);
    [1, 3]
        .into_iter()
        .for_each(|n| cluster.spawn(Daemon::OmNode(n)));
    cluster.doctor().clears("replica_diverged");
}

#[test]
fn scm_leaves_the_checkpoints_of_an_om_in_the_same_directory_alone() {
    let mut cluster = start(options(1));
    let transfer = cluster.dir().join("metadata/db.checkpoints/out-1");
    fs::create_dir(&transfer).unwrap();
    cluster.kill9(Daemon::Scm);
    cluster.start_one(Daemon::Scm);
    assert!(transfer.exists());
}

#[test]
fn a_single_om_with_a_corrupt_database_serves_its_intact_rows_and_is_named() {
    let mut cluster = start(options(1));
    let doctor = cluster.doctor();
    cluster.succeed(&["fs", "-touchz", "/vol/bucket/key"]);
    cluster.stop(Daemon::Om);
    let db = std::path::Path::new(cluster.property("ozone.metadata.dirs")).join("om.db");
    let file = flip_table(&db, "fileTable");
    cluster.spawn(Daemon::Om);
    doctor.clears("no_leader");
    for args in [
        &["info", "vol/bucket/key"][..],
        &["rename", "vol/bucket", "key", "other"],
    ] {
        assert!(
            !cluster
                .ozone(&[&["sh", "key"], args].concat())
                .status
                .success()
        );
    }
    let found = doctor.finds(
        "database_corrupt",
        &[file.file_name().unwrap().to_str().unwrap()],
    );
    assert_eq!(found.severity, "critical");
    assert_eq!(cluster.health(Daemon::Om).unwrap().0, 503);
    // RocksDB refuses all writes once a compaction has read the file.
    let change = cluster.ozone(&["sh", "volume", "create", "other"]);
    let error = String::from_utf8_lossy(&change.stderr);
    assert!(
        change.status.success() || error.contains("accepts no changes"),
        "{error}"
    );
    cluster.succeed(&["sh", "bucket", "info", "vol/bucket"]);

    cluster.stop(Daemon::Om);
    flip(&file, 10);
    cluster.start_one(Daemon::Om);
    doctor.clears("database_corrupt");
}

#[test]
fn one_copy_on_three_datanodes_is_a_warning() {
    let mut options = options(3);
    options.replication = "ONE";
    let mut cluster = start(options);
    let found = cluster
        .doctor()
        .finds("single_copy", &["ONE", "3 datanodes"]);
    assert_eq!(found.severity, "warning");
    cluster.set("ozone.server.default.replication", "THREE");
    cluster.stop(Daemon::Om);
    cluster.start_one(Daemon::Om);
    cluster.doctor().clears("single_copy");

    let mut put = crate::fixture::put(&cluster);
    assert!(
        put.args(["--replication", "ONE"])
            .status()
            .unwrap()
            .success()
    );
    let found = cluster.doctor().finds("single_copy", &["written with"]);
    assert_eq!(found.severity, "notice");
}

#[test]
fn safe_mode_is_named_with_its_reason() {
    let mut cluster = start(options(1));
    let doctor = cluster.doctor();
    cluster.succeed(&["admin", "safemode", "enter"]);
    doctor.cures(&doctor.finds("safe_mode", &["administrator"]));

    cluster.kill9(Daemon::Datanode(1));
    cluster.kill9(Daemon::Scm);
    cluster.spawn(Daemon::Scm);
    let found = doctor.finds("safe_mode", &["0 of 1 datanodes"]);
    // To force the exit would not bring the datanode back.
    assert!(!found.command.contains("exit"), "{found:?}");
    doctor.follow(&found);
    cluster.start_one(Daemon::Datanode(1));
    doctor.clears("safe_mode");
}

#[test]
fn a_stopped_replication_manager_is_started_by_the_named_command() {
    let cluster = start(options(1));
    let doctor = cluster.doctor();
    cluster.succeed(&["admin", "replicationmanager", "stop"]);
    doctor.cures(&doctor.finds("replication_stopped", &["replicationmanager stop"]));
}

#[test]
fn a_single_om_is_intact_again_without_a_restart_after_a_transient_read_error() {
    let mut cluster = start(options(1));
    cluster.succeed(&["fs", "-touchz", "/vol/bucket/key"]);
    cluster.succeed(&["sh", "snapshot", "create", "vol/bucket", "snap"]);
    cluster.stop(Daemon::Om);
    cluster.set("ozone.metadata.scrub.interval", "1s");
    let db = std::path::Path::new(cluster.property("ozone.metadata.dirs")).join("om.db");
    // No compaction reads a snapshot, so the OM does not halt.
    let snapshot = std::fs::read_dir(db.join("snapshots"))
        .unwrap()
        .next()
        .unwrap();
    let file = snapshot.unwrap().path().join("CURRENT");
    flip(&file, 0);
    cluster.spawn(Daemon::Om);
    cluster.doctor().clears("no_leader");
    let info = ["sh", "key", "info", "vol/bucket/.snapshot/snap/key"];
    assert!(!cluster.ozone(&info).status.success());
    cluster.doctor().finds("database_corrupt", &[]);
    flip(&file, 0);
    cluster.doctor().clears("database_corrupt");
    cluster.succeed(&info);
}

#[test]
fn the_copies_that_a_recovery_keeps_are_a_notice() {
    let mut cluster = start(options(1));
    cluster.kill9(Daemon::Om);
    cluster.succeed(&["om", "--recover"]);
    cluster.start_one(Daemon::Om);
    let doctor = cluster.doctor();
    let mut found = doctor.finds("replaced_copies", &["B beside", "OM"]);
    assert_eq!(found.severity, "notice");
    assert!(doctor.follow(&found).contains("om.db.replaced-"));
    found.command = found.command.replace("du -sh", "rm -r");
    doctor.cures(&found);
}

#[test]
fn an_upgrade_that_is_not_finalized_is_a_notice() {
    let mut options = options(1);
    options
        .properties
        .push(("ozone.om.init.default.layout.version", "17"));
    let cluster = start(options);
    let found = cluster
        .doctor()
        .finds("upgrade_pending", &["not finalized"]);
    assert_eq!(found.severity, "notice");
    cluster.doctor().cures(&found);
}
