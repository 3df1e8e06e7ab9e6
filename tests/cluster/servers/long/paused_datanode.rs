//! A paused datanode keeps its connections open but never responds. Applications see a delay but no error, and no data
//! is lost when it resumes.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::process::Command;
use std::time::Duration;

use ozone_tests::cluster::Paused;
use ozone_tests::content::{bytes, write_durably};
use ozone_tests::hangs::{
    RECORD, Writers, assert_no_timeout, assert_records, record, remount, start,
};
use ozone_tests::ports::free_ports;
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, DaemonOptions, Daemons};

/// Number and size of the files to read. They are too large to be inline, and too small for short-circuit reads.
const FILES: u64 = 60;
const FILE: usize = 100 << 10;

fn pause(cluster: &Daemons, datanode: usize) -> Paused {
    Paused::new(cluster.pid(Daemon::Datanode(datanode)))
}

#[test]
fn writers_continue_when_any_one_datanode_is_paused() {
    let mut cluster = start();
    let bucket = cluster.bucket("vol", "bucket");
    let mut writers = Writers::start(&bucket, "file");
    writers.await_records();
    for datanode in 1..=3 {
        let paused = pause(&cluster, datanode);
        write_durably(&bucket.join("new"), &bytes(0, FILE)).unwrap();
        writers.await_records();
        drop(paused);
        // The datanode catches up meanwhile.
        writers.await_records();
    }
    writers.stop();
    assert_no_timeout(&cluster);
    remount(&mut cluster);
    writers.assert_files();
    cluster.stop_all();
}

#[test]
fn readers_avoid_a_paused_datanode() {
    let mut cluster = start();
    let bucket = cluster.bucket("vol", "bucket");
    let path = |n: u64| bucket.join(format!("file-{n}"));
    for n in 0..FILES {
        write_durably(&path(n), &bytes(n, FILE)).unwrap();
    }
    for datanode in 1..=3 {
        remount(&mut cluster);
        let _paused = pause(&cluster, datanode);
        for n in 0..FILES {
            assert!(fs::read(path(n)).unwrap() == bytes(n, FILE), "file {n}");
        }
        assert_no_timeout(&cluster);
    }
    cluster.stop_all();
}

#[test]
fn a_writer_waits_while_two_of_three_datanodes_are_paused() {
    let mut cluster = start();
    let path = cluster.bucket("vol", "bucket").join("file");
    write_durably(&path, &bytes(1, RECORD)).unwrap();
    let content = bytes(2, 1 << 20);
    let paused = [pause(&cluster, 1), pause(&cluster, 2)];
    // Write from a separate process: other tests' children would inherit the descriptor, and block closing it at exec.
    let source = cluster.dir().join("source");
    fs::write(&source, &content).unwrap();
    let mut writer = Command::new("dd")
        .args(["bs=1M", "conv=fsync", "status=none"])
        .arg(format!("if={}", source.display()))
        .arg(format!("of={}", path.display()))
        .spawn()
        .unwrap();
    // Wait for more retries than a writer makes after datanode errors. A writer that happens to send to a paused
    // datanode retries only when that connection times out. If liveness probes end the attempts instead, each takes 20 s.
    wait_for(Duration::from_secs(360), || {
        let log = cluster.log(Daemon::Mount);
        let lost = log
            .matches("block write failed: retrying on a new block")
            .count()
            + log.matches("no block is available: retrying").count();
        assert!(
            writer.try_wait().unwrap().is_none(),
            "the write returned without a quorum"
        );
        let timeouts = log.matches("timed out").count();
        // Once SCM has no pipeline to give out, the mount repeats the whole flush.
        let is_repeated = |line: &str| line.contains("flush failed") && line.contains("attempt=16");
        (lost > 10 || timeouts > 2 || log.lines().any(is_repeated))
            .then_some(())
            .ok_or(format!("{lost} attempts"))
    });
    drop(paused);
    assert!(writer.wait().unwrap().success());
    assert!(fs::read(&path).unwrap() == content);
    cluster.stop_all();
}

#[test]
fn a_writer_leaves_a_paused_pipeline_for_a_healthy_one_before_any_timeout() {
    let mut cluster = Daemons::start(DaemonOptions::default());
    let path = cluster.bucket("vol", "bucket").join("file");
    let file = File::create(&path).unwrap();
    let append = |n: u64| {
        file.write_all_at(&record(0, n), n * RECORD as u64).unwrap();
        file.sync_all().unwrap();
    };
    append(0);
    let paused = [1, 2, 3].map(|n| pause(&cluster, n));
    let pipelines = |cluster: &Daemons| {
        let list = cluster.succeed(&["admin", "pipeline", "list"]);
        (list.contains("RATIS/THREE, State:OPEN"), list)
    };
    // Otherwise SCM would mix new and paused datanodes in its pipelines.
    wait_for(Duration::from_secs(120), || {
        let (is_open, list) = pipelines(&cluster);
        (!is_open).then_some(()).ok_or(list)
    });
    for _ in 0..3 {
        let new = cluster.add_datanode();
        cluster.start_one(Daemon::Datanode(new));
    }
    wait_for(Duration::from_secs(120), || {
        let (is_open, list) = pipelines(&cluster);
        is_open.then_some(()).ok_or(list)
    });
    append(1);
    drop((paused, file));
    let log = cluster.log(Daemon::Mount);
    assert!(log.contains("no quorum responds to liveness"), "{log}");
    assert_records(&path, 0, 2);
    cluster.stop_all();
}

#[test]
fn a_datanode_on_a_new_port_stands_in_for_a_paused_one() {
    let mut cluster = start();
    let path = cluster.bucket("vol", "bucket").join("file");
    let file = File::create(&path).unwrap();
    let append = |n: u64| {
        file.write_all_at(&record(0, n), n * RECORD as u64).unwrap();
        file.sync_all().unwrap();
    };
    append(0);
    for moved in 1..=3 {
        cluster.kill9(Daemon::Datanode(moved));
        let port = free_ports(1)[0].to_string();
        cluster.set_datanode_property(moved, "hdds.container.ipc.port", &port);
        cluster.start_one(Daemon::Datanode(moved));
        let _paused = pause(&cluster, moved % 3 + 1);
        append(moved as u64);
    }
    drop(file);
    let log = cluster.log(Daemon::Mount);
    for symptom in ["timed out", "has no leader", "flush failed"] {
        assert!(!log.contains(symptom), "{symptom}: {log}");
    }
    remount(&mut cluster);
    assert_records(&path, 0, 4);
    cluster.stop_all();
}
