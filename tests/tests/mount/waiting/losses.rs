//! The errors that end a wait for data.

use ozone_tests::s3::Gateway;
use ozone_tests::wait::wait_for;
use ozone_tests::webhdfs::HttpFs;
use ozone_tests::{Daemon, DaemonOptions, Daemons, corrupt};
use serde_json::Value;

use super::{LAYOUTS, Program, TIMEOUT, keep_waiting, ozone, remount, start, striped};

fn expect_eio(cluster: &Daemons, command: &str) -> Program {
    Program::start(
        cluster,
        &format!("LC_ALL=C {command} 2>&1 >/dev/null | grep -q Input/output"),
    )
}

fn corrupt_blocks(cluster: &Daemons, datanode: usize) {
    let is_block = |path: &std::path::Path| path.extension().is_some_and(|it| it == "block");
    for block in corrupt::find(&cluster.data_dir(datanode), &is_block) {
        corrupt::flip(&block, 5);
    }
}

fn await_dead_datanode(cluster: &Daemons) {
    wait_for(TIMEOUT, || {
        let list = ozone(cluster, "admin datanode list --json");
        list.contains("DEAD").then_some(()).ok_or(list)
    });
}

#[test]
fn a_soft_mount_and_the_gateways_give_up_on_unreachable_data() {
    let mut cluster = start(DaemonOptions::single_replica());
    let (gateway, httpfs) = (Gateway::start(&cluster, "root"), HttpFs::start(&cluster));
    remount(&mut cluster, "soft=5");
    cluster.kill9(Daemon::Datanode(1));
    let programs = [
        "cat fso/data",
        "cat obs/data",
        "dd if=data of=obs/new bs=1M conv=fsync",
    ]
    .map(|it| {
        Program::start(
            &cluster,
            &format!("LC_ALL=C {it} 2>&1 | grep -qE 'Input/output|timed out'"),
        )
    });
    std::thread::scope(|scope| {
        let (s3, webhdfs) = (&gateway.s3, &httpfs.client);
        scope.spawn(|| assert_eq!(s3.call("GET", "/obs/data", b"").status, 503));
        scope.spawn(|| assert_eq!(s3.call("PUT", "/obs/put", &[1; 50_000]).status, 503));
        assert_eq!(webhdfs.send("GET /s3v/fso/data?op=OPEN", b"").status, 503);
    });
    programs.into_iter().for_each(Program::succeeds);
}

#[test]
fn a_read_waits_for_a_dead_datanode_until_an_operator_gives_it_up() {
    let mut cluster = start(DaemonOptions::single_replica());
    let list: Value = serde_json::from_str(&ozone(&cluster, "admin datanode list --json")).unwrap();
    cluster.kill9(Daemon::Datanode(1));
    let mut readers = LAYOUTS.map(|it| expect_eio(&cluster, &format!("cat {it}/data")));
    await_dead_datanode(&cluster);
    keep_waiting(&mut readers, 5);
    ozone(
        &cluster,
        &format!(
            "admin datanode decommission --force {}",
            list[0]["id"].as_str().unwrap()
        ),
    );
    readers.into_iter().for_each(Program::succeeds);
}

#[test]
fn a_read_waits_for_the_only_intact_replica_on_a_dead_datanode() {
    let mut cluster = start(DaemonOptions::default());
    cluster.assert_fsck_passes("/s3v");
    cluster.stop(Daemon::Datanode(3));
    await_dead_datanode(&cluster);
    (1..=2).for_each(|datanode| corrupt_blocks(&cluster, datanode));
    let mut readers = LAYOUTS.map(|it| Program::start(&cluster, &format!("cmp data {it}/data")));
    keep_waiting(&mut readers, 5);
    cluster.start_one(Daemon::Datanode(3));
    readers.into_iter().for_each(Program::succeeds);
    cluster.kill9(Daemon::Scm);
}

#[test]
fn a_stripe_with_three_damaged_cells_is_lost() {
    let mut cluster = start(striped());
    (1..=3).for_each(|datanode| corrupt_blocks(&cluster, datanode));
    for layout in LAYOUTS {
        expect_eio(&cluster, &format!("cat {layout}/data")).succeeds();
    }
    cluster.kill9(Daemon::Scm);
}
