//! Disks of datanodes that fail, hang or fill up.

use std::fs::File;
use std::io::Write;

use ozone_tests::freeze::Frozen;
use ozone_tests::power::PowerDisk;
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, Daemons};

use crate::fixture::{
    Background, KEY, MIB, TIMEOUT, create_bucket, datanode, options, put, start, store_key,
};

const RESERVE: u64 = 8 * MIB;

/// Starts a cluster whose only datanode stores on `disk`. Returns the disk as findings name it.
fn on_disk(disk: &PowerDisk, properties: &[(&'static str, &'static str)]) -> (Daemons, String) {
    let mut options = options(1);
    options.properties.extend([
        ("ozone.scm.container.size", "16MB"),
        ("ozone.scm.block.size", "4MB"),
    ]);
    options.properties.extend(properties);
    let (mut cluster, dir) = (
        Daemons::new(options),
        disk.path().join("data").display().to_string(),
    );
    cluster.set(
        "hdds.datanode.volume.min.free.space",
        &format!("{RESERVE}B"),
    );
    cluster.set_datanode_property(1, "hdds.datanode.dir", &dir);
    cluster.start_servers();
    create_bucket(&cluster);
    store_key(&cluster);
    let name = format!("disk {dir} of datanode {}", datanode(&cluster, 1));
    (cluster, name)
}

#[test]
fn a_disk_that_returns_errors_has_failed() {
    let disk = PowerDisk::new();
    let (cluster, name) = on_disk(&disk, &[]);
    disk.fail();
    cluster
        .doctor()
        .finds("disk_failed", &[&name, "Input/output error"]);
    // The commit of the key is durable only in the log of the pipeline.
    cluster.succeed(&["admin", "pipeline", "close", "--all"]);
    wait_for(TIMEOUT, || {
        let log = cluster.log(Daemon::Datanode(1));
        log.contains("keeps its only log").then_some(()).ok_or(log)
    });
    // The datanode has closed its files, and takes the disk back by itself.
    disk.recover();
    cluster.doctor().clears("disk_failed");
    let read = cluster.ozone(&["sh", "key", "cat", KEY]);
    assert!(
        read.stdout == std::fs::read(cluster.dir().join("local")).unwrap(),
        "{}",
        String::from_utf8_lossy(&read.stderr)
    );
}

#[test]
fn an_emptied_disk_is_reported_as_new() {
    let cluster = start(options(3));
    store_key(&cluster);
    std::fs::rename(cluster.data_dir(1), cluster.dir().join("aside")).unwrap();
    let found = cluster
        .doctor()
        .finds("disk_replaced", &[&datanode(&cluster, 1), "DS-"]);
    assert_eq!(found.severity, "notice");
}

#[test]
fn a_frozen_disk_hangs_until_it_is_thawed() {
    let disk = PowerDisk::new();
    let (cluster, name) = on_disk(&disk, &[]);
    let frozen = Frozen::new(&disk);
    let _writer = Background::start(put(&cluster));
    cluster.doctor().finds("disk_stalled", &[&name, "frozen"]);
    drop(frozen);
    cluster.doctor().clears("disk_stalled");
}

#[test]
fn a_disk_that_other_files_have_filled_is_full_and_the_named_command_finds_them() {
    let disk = PowerDisk::sized(100 * MIB);
    let (cluster, name) = on_disk(&disk, &[]);
    let doctor = cluster.doctor();
    disk.fill_until_free(RESERVE);
    let found = doctor.finds("disk_full", &[&name, "other files"]);
    assert_eq!(found.severity, "critical");
    assert!(doctor.follow(&found).contains("ballast"));
    disk.free();
    doctor.clears("disk_full");
}

#[test]
fn a_disk_with_a_few_percent_left_is_nearly_full() {
    let disk = PowerDisk::sized(200 * MIB);
    let (cluster, name) = on_disk(&disk, &[]);
    disk.fill_until_free(RESERVE + 6 * MIB);
    cluster
        .doctor()
        .finds("disk_nearly_full", &[&name, "other files"]);
    disk.free();
    cluster.doctor().clears("disk_nearly_full");
}

#[test]
fn a_disk_that_loses_space_steadily_will_be_full_soon() {
    let disk = PowerDisk::sized(400 * MIB);
    let (cluster, name) = on_disk(&disk, &[("hdds.datanode.fill.rate.window", "1s")]);
    let mut growing = File::create(disk.path().join("growing")).unwrap();
    let grow = || growing.write_all(&vec![1; 64 << 10]).unwrap();
    cluster
        .doctor()
        .finds_during("disk_filling", &[&name, "will be full in", "a day"], grow);
    cluster.doctor().clears("disk_filling");
}

#[test]
fn a_datanode_whose_copies_would_not_fit_on_the_others_is_named() {
    let disks = [(); 4].map(|()| PowerDisk::sized(128 * MIB));
    let mut cluster = Daemons::new(options(4));
    cluster.set("ozone.scm.container.size", "16MB");
    cluster.set("ozone.scm.block.size", "4MB");
    cluster.set(
        "hdds.datanode.volume.min.free.space",
        &format!("{RESERVE}B"),
    );
    for (disk, n) in disks.iter().zip(1..) {
        let dir = disk.path().join("data");
        cluster.set_datanode_property(n, "hdds.datanode.dir", dir.to_str().unwrap());
    }
    cluster.start_servers();
    create_bucket(&cluster);
    let (doctor, local) = (cluster.doctor(), cluster.dir().join("local"));
    std::fs::write(&local, vec![7; 48 << 20]).unwrap();
    cluster.succeed(&["sh", "key", "put", KEY, local.to_str().unwrap()]);
    doctor.clears("under_replicated");
    doctor.clears("repair_space");
    // No disk is nearly full, but one stores at least 36 MiB, and the others have 30 MiB.
    for disk in &disks {
        disk.fill_until_free(RESERVE + 10 * MIB);
    }
    let found = doctor.finds("repair_space", &["the loss of datanode 127.0.0.1:"]);
    assert_eq!(found.severity, "warning");
    disks.iter().for_each(PowerDisk::free);
    doctor.clears("repair_space");
}
