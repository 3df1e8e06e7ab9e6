//! Hsynced bytes and fences under power cuts, kills and pauses.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::Stdio;

use nix::sys::signal::Signal;
use ozone_tests::corrupt::find;
use ozone_tests::java::Jvm;
use ozone_tests::power::PowerDisk;
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions, Daemon, DaemonOptions, Daemons};

use super::{Journal, TIMEOUT};

const RECOVER: [&str; 6] = [
    "admin",
    "om",
    "lease",
    "recover",
    "--force",
    "--path=/vol/logs/wal",
];

#[test]
#[ignore = "make conformance"]
fn hsynced_bytes_survive_a_power_cut_of_all_servers() {
    let (jvm, disk) = (Jvm::start(), PowerDisk::new());
    let mut cluster = Cluster::start(ClusterOptions {
        dir: Some(disk.path().join("data")),
        ..ClusterOptions::default()
    });
    let path = cluster.bucket("vol", "logs").join("wal");
    let mut wal = Journal::create(&jvm.connect(&cluster.ofs().with_hsync()), "/vol/logs/wal");
    wal.try_grow(300_000).unwrap();
    wal.grow();
    disk.power_cut(&mut cluster);
    cluster.restart();
    wal.assert_is(&fs::read(&path).unwrap());
    assert!(cluster.ozone(&RECOVER).status.success());
    disk.power_cut(&mut cluster);
    cluster.restart();
    wal.assert_is(&fs::read(&path).unwrap());
    fs::File::options().append(true).open(&path).unwrap();
    cluster.stop();
}

#[test]
#[ignore = "make conformance"]
fn hsynced_bytes_and_fences_survive_the_loss_of_leaders() {
    let jvm = Jvm::start();
    let mut cluster = Daemons::with_oms(DaemonOptions::default(), 3);
    cluster.start_one(Daemon::Mount);
    let path = cluster.bucket("vol", "logs").join("wal");
    let mut wal = Journal::create(&jvm.connect(&cluster.ofs().with_hsync()), "/vol/logs/wal");

    let leader = Daemon::OmNode(cluster.om_leader());
    cluster.kill9(leader);
    for _ in 0..2 {
        wal.grow();
        wal.assert_is(&fs::read(&path).unwrap());
    }
    cluster.start_one(leader);

    for datanode in (1..=3).map(Daemon::Datanode) {
        wal.grow();
        cluster.signal(datanode, Signal::SIGSTOP);
        wal.assert_is(&fs::read(&path).unwrap());
        cluster.signal(datanode, Signal::SIGCONT);
    }
    for datanode in (1..=3).map(Daemon::Datanode) {
        wal.grow();
        cluster.kill9(datanode);
        wal.assert_is(&fs::read(&path).unwrap());
        wal.grow();
        cluster.start_one(datanode);
    }

    cluster.succeed(&RECOVER);
    wal.try_grow(10).unwrap_err();
    wal.assert_is(&fs::read(&path).unwrap());
    cluster.assert_equal_oms();
}

#[test]
#[ignore = "make conformance"]
fn without_a_quorum_of_datanodes_an_administrator_can_close_the_file() {
    let jvm = Jvm::start();
    let mut cluster = Daemons::start(DaemonOptions::default());
    let path = cluster.bucket("vol", "logs").join("wal");
    let ofs = jvm.connect(&cluster.ofs().with_hsync());
    let wal = Journal::create(&ofs, "/vol/logs/wal");
    wal.assert_is(&fs::read(&path).unwrap());
    let lost = [1, 2].map(Daemon::Datanode);
    for datanode in lost {
        cluster.kill9(datanode);
    }
    // The last known size may lack acknowledged bytes. A surviving leader still answers during its read lease.
    wait_for(TIMEOUT, || {
        let mut stat = cluster.command(&["fs", "-stat", "%b", "/vol/logs/wal"]);
        let mut stat = stat.stderr(Stdio::piped()).spawn().unwrap();
        let mut notices = BufReader::new(stat.stderr.take().unwrap()).lines();
        let is_refused = notices.any(|it| it.unwrap().contains("--accept-loss"));
        stat.kill().unwrap();
        stat.wait().unwrap();
        is_refused.then_some(()).ok_or("a size is shown".to_owned())
    });
    let om = cluster.property("ozone.om.address");
    let open = cluster.succeed(&["admin", "om", "list-open-files", "--service-host", om]);
    assert!(open.contains("/vol/logs/wal"), "{open}");
    cluster.succeed(&[&RECOVER[..], &["--accept-loss"]].concat());
    assert_eq!(ofs.list("/vol/logs").unwrap(), ["wal"]);
    for datanode in lost {
        cluster.start_one(datanode);
    }
    wal.assert_is(&fs::read(&path).unwrap());
    fs::File::options().append(true).open(&path).unwrap();
}

#[test]
#[ignore = "make conformance"]
fn the_file_of_a_dead_writer_outlives_its_pipeline() {
    let jvm = Jvm::start();
    let mut cluster = Daemons::start(DaemonOptions::default());
    let path = cluster.bucket("vol", "logs").join("wal");
    let mut wal = Journal::create(&jvm.connect(&cluster.ofs().with_hsync()), "/vol/logs/wal");
    // The OM learns of the last bytes only from the copy of the container.
    cluster.kill9(Daemon::Om);
    wal.grow();
    jvm.kill9();
    cluster.retire_datanode(1);
    let spare = cluster.add_datanode();
    cluster.start_one(Daemon::Datanode(spare));
    wait_for(TIMEOUT, || {
        let is_closed = |path: &Path| {
            path.extension().is_some_and(|it| it == "container")
                && fs::read_to_string(path).is_ok_and(|text| text.contains("state: CLOSED"))
        };
        find(&cluster.data_dir(spare), &is_closed)
            .pop()
            .ok_or("no closed copy".to_owned())
    });
    for datanode in [2, 3].map(Daemon::Datanode) {
        cluster.kill9(datanode);
    }
    cluster.start_one(Daemon::Om);
    wal.assert_is(&fs::read(&path).unwrap());
    cluster.succeed(&RECOVER);
    wal.assert_is(&fs::read(&path).unwrap());
}
