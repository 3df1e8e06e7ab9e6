//! The errors that end a wait for data.

use nix::sys::signal::Signal;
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

/// Makes all datanodes `fail`. The S3 client waits for a minute, as AWS SDKs do.
fn a_soft_mount_and_the_gateways_give_up(options: DaemonOptions, fail: fn(&mut Daemons, Daemon)) {
    let mut cluster = start(options);
    let (gateway, httpfs) = (Gateway::start(&cluster, "root"), HttpFs::start(&cluster));
    remount(&mut cluster, "soft=5");
    for datanode in cluster.datanode_numbers() {
        fail(&mut cluster, Daemon::Datanode(datanode));
    }
    let programs = [
        "cat fso/data",
        "cat obs/data",
        "dd if=data of=fso/new bs=1M conv=fsync",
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

fn hang(cluster: &mut Daemons, datanode: Daemon) {
    cluster.signal(datanode, Signal::SIGSTOP);
}

#[test]
fn a_soft_mount_and_the_gateways_give_up_on_unreachable_data() {
    a_soft_mount_and_the_gateways_give_up(DaemonOptions::single_replica(), Daemons::kill9);
}

#[test]
fn a_soft_mount_and_the_gateways_give_up_on_hung_replicas() {
    a_soft_mount_and_the_gateways_give_up(DaemonOptions::default(), hang);
}

#[test]
fn a_soft_mount_and_the_gateways_give_up_on_hung_units() {
    a_soft_mount_and_the_gateways_give_up(striped(), hang);
}

#[test]
fn a_read_waits_for_a_dead_datanode_until_an_operator_gives_it_up() {
    let mut cluster = start(DaemonOptions::single_replica());
    let first = first_datanode(&cluster);
    cluster.kill9(Daemon::Datanode(1));
    let mut readers = LAYOUTS.map(|it| expect_eio(&cluster, &format!("cat {it}/data")));
    await_dead_datanode(&cluster);
    keep_waiting(&mut readers, 5);
    ozone(
        &cluster,
        &format!("admin datanode decommission --force {first}"),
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

fn first_datanode(cluster: &Daemons) -> String {
    let list: Value = serde_json::from_str(&ozone(cluster, "admin datanode list --json")).unwrap();
    list[0]["id"].as_str().unwrap().to_owned()
}

fn keep_draft(cluster: &Daemons, name: &str, expression: &str) -> Program {
    let script = format!("exec $PY keeps_a_draft obs/{name} '{expression}'");
    Program::paused(cluster, &script)
}

#[test]
fn an_unpublished_object_follows_its_blocks_to_another_datanode() {
    let mut cluster = start(DaemonOptions::single_replica());
    let mut programs = [
        keep_draft(&cluster, "read", "os.pread(file, len(DATA), 0) == DATA"),
        keep_draft(&cluster, "synced", "os.fsync(file) is None"),
    ];
    let first = first_datanode(&cluster);
    let second = cluster.add_datanode();
    cluster.start_one(Daemon::Datanode(second));
    ozone(
        &cluster,
        &format!("admin datanode decommission --force {first}"),
    );
    wait_for(TIMEOUT, || {
        let list = ozone(&cluster, "admin datanode list --json");
        list.contains("DECOMMISSIONED").then_some(()).ok_or(list)
    });
    cluster.retire_datanode(1);
    programs.iter_mut().for_each(Program::resume);
    programs.into_iter().for_each(Program::succeeds);
    Program::start(&cluster, "cmp data obs/read; cmp data obs/synced").succeeds();
}

#[test]
fn an_unpublished_object_with_a_lost_block_fails_and_replaces_nothing() {
    let mut cluster = start(DaemonOptions::single_replica());
    // The OM holds the content of the small object.
    Program::start(&cluster, "echo old >obs/synced").succeeds();
    let mut programs = [
        keep_draft(&cluster, "read", "fails(os.pread, file, 1, 0)"),
        keep_draft(&cluster, "synced", "fails(os.fsync, file)"),
    ];
    let first = first_datanode(&cluster);
    cluster.kill9(Daemon::Datanode(1));
    await_dead_datanode(&cluster);
    // For the end of the object, which is still in memory.
    let second = cluster.add_datanode();
    cluster.start_one(Daemon::Datanode(second));
    programs.iter_mut().for_each(Program::resume);
    keep_waiting(&mut programs, 3);
    ozone(
        &cluster,
        &format!("admin datanode decommission --force {first}"),
    );
    programs.into_iter().for_each(Program::succeeds);
    wait_for(TIMEOUT, || {
        let list = ozone(&cluster, "sh draft list s3v/obs/read");
        list.contains("read").then_some(()).ok_or(list)
    });
    Program::start(
        &cluster,
        "rm obs/read; while [ $(stat -c%s obs/synced) != 4 ]; do sleep .1; done; grep -qx old obs/synced",
    )
    .succeeds();
    ozone(&cluster, "sh draft delete s3v/obs/synced");
}
