//! Mounts that are silent, and clients that wait for others.

use std::process::Command;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use nix::unistd::Pid;
use ozone_tests::content::write_durably;
use ozone_tests::signal::kill;
use ozone_tests::wait::wait_for;
use ozone_tests::{Cluster, ClusterOptions, Daemon};

use crate::fixture::{Background, KEY, TIMEOUT, options, start, store_key};

const SESSION_LEASE: Duration = Duration::from_secs(10);
/// Writes to a file until it is killed, and prints a line once it has begun.
const WRITER: &str = "
import os, sys
file = os.open(sys.argv[1], os.O_WRONLY | os.O_CREAT)
os.write(file, b'x')
print(flush=True)
while True: os.pwrite(file, bytes(1 << 18), 0)
";

#[test]
fn a_paused_mount_is_silent_until_it_continues() {
    let cluster = Cluster::start(ClusterOptions::default());
    let (doctor, mount) = (cluster.doctor(), cluster.mount_again());
    cluster.bucket("vol", "bucket");
    let file = mount.path().join(KEY);
    let pid = Pid::from_raw(mount.pid().cast_signed());
    kill(pid, Signal::SIGSTOP).unwrap();
    let (name, mut paused_at) = (format!("(pid {pid})"), Instant::now());
    // A starved doctor may miss the time until the session expires.
    let pause_again = || {
        if paused_at.elapsed() > SESSION_LEASE {
            kill(pid, Signal::SIGCONT).unwrap();
            wait_for(TIMEOUT, || {
                write_durably(&file, b"").map_err(|e| e.to_string())
            });
            kill(pid, Signal::SIGSTOP).unwrap();
            paused_at = Instant::now();
        }
    };
    doctor.finds_during(
        "mount_silent",
        &[mount.path().to_str().unwrap(), &name, "paused"],
        pause_again,
    );
    kill(pid, Signal::SIGCONT).unwrap();
    doctor.clears("mount_silent");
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
    let phrases = [&path, mount.to_str().unwrap(), "holds the lease"];
    doctor.finds_during("lease_wait", &phrases, || reader.repeat());
    cluster.signal(Daemon::Datanode(1), Signal::SIGCONT);
    doctor.clears("lease_wait");
}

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
fn a_wait_for_a_lock_names_the_process_that_holds_it() {
    let cluster = Cluster::start(ClusterOptions::default());
    let (doctor, second) = (cluster.doctor(), cluster.mount_again());
    write_durably(&cluster.bucket("vol", "bucket").join("key"), b"").unwrap();
    let lock = |mount: &std::path::Path| {
        let mut flock = Command::new("flock");
        flock
            .arg("--no-fork")
            .arg(mount.join(KEY))
            .args(["sh", "-c", "echo; read -r _"]);
        Background::start(flock)
    };
    let mut holder = lock(&cluster.mountpoint());
    holder.await_output();
    let mut waiter = lock(second.path());
    let process = format!("Process {} holds it", holder.pid());
    let found = doctor.finds(
        "lock_wait",
        &[second.path().to_str().unwrap(), KEY, &process],
    );
    assert!(
        found
            .command
            .starts_with(&format!("ps -fp {} ", holder.pid()))
    );
    drop(holder);
    waiter.await_output();
    doctor.clears("lock_wait");
}
