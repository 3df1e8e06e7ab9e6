//! The long tests of [`crate::clients`].

use std::process::Command;

use nix::sys::signal::Signal;
use ozone_tests::doctor::Finding;
use ozone_tests::{Cluster, ClusterOptions, Daemon};

use crate::clients::{WRITER, without_timeout};
use crate::fixture::{Background, KEY, options, start, store_key};

#[test]
fn a_reader_fails_rather_than_pass_writes_that_a_live_mount_cannot_store() {
    let mut cluster = start(options(1));
    store_key(&cluster);
    cluster.start_one(Daemon::Mount);
    cluster.signal(Daemon::Datanode(1), Signal::SIGSTOP);
    let (path, mut python) = (format!("{KEY}-new"), Command::new("python3"));
    python.args(["-c", &WRITER.replace("b'x'", "bytes(1 << 18)")]);
    python.arg(cluster.mountpoint().join(&path));
    let mut writer = Background::start(python);
    writer.await_output();
    let read = cluster
        .command(&["sh", "key", "cat", &path])
        .output()
        .unwrap();
    cluster.signal(Daemon::Datanode(1), Signal::SIGCONT);
    assert!(!read.status.success(), "{} bytes", read.stdout.len());
}

#[test]
fn a_mount_that_cannot_store_its_buffer_keeps_a_reader_waiting() {
    let mut cluster = start(options(1));
    store_key(&cluster);
    cluster.start_one(Daemon::Mount);
    let (doctor, mount) = (cluster.doctor(), cluster.mountpoint());
    cluster.signal(Daemon::Datanode(1), Signal::SIGSTOP);
    let (path, mut python) = (format!("{KEY}-new"), Command::new("python3"));
    python.args(["-c", WRITER]).arg(mount.join(&path));
    let mut writer = Background::start(python);
    writer.await_output();
    let mut reader = Background::start(cluster.command(&["sh", "key", "cat", &path]));
    let phrases = [&path, mount.to_str().unwrap(), "does not finish a recall"];
    let found = doctor.finds_during("lease_wait", &phrases, || reader.repeat());
    assert!(found.command.starts_with("ozone client evict "));
    cluster.signal(Daemon::Datanode(1), Signal::SIGCONT);
    doctor.clears("lease_wait");
}

#[test]
fn a_paused_writer_is_named_when_scheduled_snapshots_lack_its_changes() {
    let cluster = without_timeout(ClusterOptions::single_replica());
    let (doctor, mount) = (cluster.doctor(), cluster.mount_again());
    cluster.bucket("vol", "bucket");
    cluster.sh("snapshot schedule set vol/bucket --every 1s --keep 1");
    let mut python = Command::new("python3");
    python.args(["-c", WRITER]).arg(mount.path().join(KEY));
    let mut writer = Background::start(python);
    writer.await_output();
    mount.signal(Signal::SIGSTOP);
    // The pause may begin just after a recall.
    let pause_again = || {
        let idle = |it: &Finding| it.rule == "mount_silent" && it.severity == "notice";
        if doctor.findings().iter().any(idle) {
            mount.signal(Signal::SIGCONT);
            doctor.clears("mount_silent");
            mount.signal(Signal::SIGSTOP);
        }
    };
    let path = mount.path().to_str().unwrap();
    let phrases = ["Scheduled snapshots", path, "unresponsive"];
    doctor.cures(&doctor.finds_during("job_postponed", &phrases, pause_again));
    mount.signal(Signal::SIGCONT);
}

#[test]
fn a_paused_mount_is_silent_until_it_continues() {
    let cluster = Cluster::start(ClusterOptions::default());
    let (doctor, mount) = (cluster.doctor(), cluster.mount_again());
    cluster.bucket("vol", "bucket");
    mount.signal(Signal::SIGSTOP);
    let name = format!("(pid {})", mount.guard_pid());
    let phrases = [mount.path().to_str().unwrap(), &name, "paused"];
    // It holds nothing that another client could need.
    assert_eq!(doctor.finds("mount_silent", &phrases).severity, "notice");
    mount.signal(Signal::SIGCONT);
    doctor.clears("mount_silent");
}
