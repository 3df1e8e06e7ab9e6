//! A crash loses a write to an open file of an object store.

use std::fs;
use std::process::Command;

use ozone_tests::cluster::{Paused, SecondMount, binary};
use ozone_tests::{Cluster, ClusterOptions};

use super::{Fixture, await_device};
use crate::locks::program::{Program, wait_until};

/// Returns a key with the object "old", and a program that has committed `change` to it and has then lost a write.
fn crashed_writer(fixture: &Fixture, change: &str) -> (String, Program) {
    let vol = fixture.cluster.volume();
    fixture
        .cluster
        .sh(&format!("bucket create --layout obs {vol}/store"));
    // On a busy machine, the mount may send the write before the crash.
    let attempt = |n| {
        let key = format!("{vol}/store/log{n}");
        let path = fixture.mount.path().join(&key);
        let writer = Program::start(&path, "start() or write('old') or os.fsync(fd)");
        writer.run(change);
        // A search for holes commits buffered writes, and the fsync of a directory sends queued changes. Neither publishes.
        writer.run("os.lseek(fd, 0, os.SEEK_HOLE) and None");
        fs::File::open(path.parent().unwrap())
            .unwrap()
            .sync_all()
            .unwrap();
        writer.eval("os.pwrite(fd, b'lost', 100)");
        fixture.crash();
        (writer.eval("os.pwrite(fd, b'late', 104)") == "EIO").then_some((key, writer))
    };
    (0..8).find_map(attempt).expect("a crash loses a write")
}

#[test]
fn a_log_that_is_opened_again_keeps_its_committed_and_its_later_lines() {
    let log = tempfile::NamedTempFile::new().unwrap();
    let fixture = Fixture::with(|_| {
        let mut command = Command::new(binary());
        command.stderr(log.reopen().unwrap());
        command
    });
    let (key, old) = crashed_writer(&fixture, "os.pwrite(fd, b' before', 3) and None");
    let object = || fixture.cluster.sh(&format!("key cat {key}"));
    let new = Program::start(
        &fixture.mount.path().join(&key),
        "start(os.O_WRONLY | os.O_APPEND) or write(' after')",
    );
    assert_eq!(old.eval("os.close(fd)"), "EIO");
    assert_eq!(object(), "old");
    new.run("os.close(fd)");
    assert_eq!(object(), "old before after");
    wait_until("the mount logs the remedy", || {
        fs::read_to_string(&log).unwrap().contains("draft recover")
    });
}

#[test]
fn a_write_to_a_damaged_edit_fails_at_once_and_the_edit_can_be_recovered() {
    let fixture = Fixture::start();
    let vol = fixture.cluster.volume();
    let (key, old) = crashed_writer(&fixture, "write('b')");
    let path = fixture.mount.path().join(&key);
    let new = Program::start(&path, "start(os.O_WRONLY | os.O_APPEND)");
    assert_eq!(new.eval("write('never stored')"), "EIO");
    drop((old, new));
    wait_until("the draft is set aside", || {
        fixture
            .cluster
            .sh(&format!("draft list {vol}/store"))
            .contains("true")
    });
    assert_eq!(fs::read(path).unwrap(), b"old");
    fixture
        .cluster
        .sh(&format!("draft recover {key} --to found"));
    assert_eq!(
        fixture.cluster.sh(&format!("key cat {vol}/store/found")),
        "bld"
    );
}

#[test]
fn a_descriptor_whose_write_has_timed_out_still_fails_after_a_crash() {
    let cluster = Cluster::start(ClusterOptions::single_replica());
    cluster.bucket("vol", "bucket");
    cluster.sh("bucket create --layout obs vol/store");
    let mount = SecondMount::start(cluster.om_address(), tempfile::tempdir().unwrap(), "soft=2");
    await_device(mount.guard_pid());
    let fixture = Fixture { mount, cluster };
    let path = fixture.mount.path().join("vol/store/log");
    let old = Program::start(&path, "start() or write('old') or os.fsync(fd)");
    // On a busy machine, the mount may send the write before the pause.
    wait_until("a write is lost", || {
        old.eval("os.pwrite(fd, b'x' * 300000, 3)");
        let paused = Paused::new(fixture.cluster.pid());
        old.eval("os.lseek(fd, 0, os.SEEK_HOLE)");
        drop(paused);
        wait_until("the cluster answers", || {
            fs::write(fixture.here("probe"), "").is_ok()
        });
        old.eval("os.pwrite(fd, b'late', 3)") == "ETIMEDOUT"
    });
    let _new = Program::start(
        &path,
        "start(os.O_WRONLY | os.O_APPEND) or write(' after') or os.fsync(fd)",
    );
    fixture.crash();
    // An unreported loss alone would fail the write.
    old.eval("os.fsync(fd)");
    assert_eq!(old.eval("os.pwrite(fd, b'late', 3)"), "ETIMEDOUT");
}
