//! A mount that has died releases its locks and directories without an eviction.

use nix::sys::signal::Signal;
use nix::unistd::Pid;
use ozone_tests::cluster::SecondMount;
use ozone_tests::signal::await_exit;
use ozone_tests::{Cluster, ClusterOptions, Daemon, DaemonOptions, Daemons};

use super::open_durable;
use super::program::{Program, signal};

const NO_EVICTION: (&str, &str) = ("ozone.om.session.eviction.timeout", "10h");
const LOCK: &str = "lock('flock', 'write', wait=True)";

fn start() -> Cluster {
    let mut options = ClusterOptions::single_replica();
    let (key, value) = NO_EVICTION;
    options.sets.push(format!("{key}={value}"));
    Cluster::start(options)
}

/// Kills both processes of a mount, so that neither reports the death.
fn kill_without_report(mount: &mut SecondMount) {
    let server = mount.pid();
    // A stopped guard starts no other server.
    let guard = Pid::from_raw(mount.guard_pid().cast_signed());
    nix::sys::signal::kill(guard, Signal::SIGSTOP).unwrap();
    signal(server, Signal::SIGKILL);
    await_exit(server).unwrap();
    mount.kill9();
}

#[test]
fn the_reaper_of_a_killed_mount_frees_its_lock_in_a_secure_cluster() {
    let mut options = DaemonOptions::single_replica();
    let secure = ("ozone.security.enabled", "true");
    options.properties.extend([secure, NO_EVICTION]);
    let mut daemons = Daemons::new(options);
    daemons.start_secure_scm();
    daemons.succeed(&["om", "--init"]);
    for daemon in [Daemon::Om, Daemon::Datanode(1), Daemon::Mount] {
        daemons.start_one(daemon);
    }
    let waiter = open_durable(&daemons.bucket("vol", "bucket").join("file"));
    let dir = tempfile::tempdir().unwrap();
    let mut mount = daemons.command(&["mount", daemons.property("ozone.om.address")]);
    mount.arg(dir.path());
    let mut second = SecondMount::spawn(mount, dir);
    let holder = Program::open(&second.path().join("vol/bucket/file"));
    holder.run(LOCK);
    waiter.block_on("flock");
    second.kill9();
    assert_eq!(waiter.reply(), "ok");
}

#[test]
fn the_next_mount_frees_a_mount_that_was_killed_with_its_guard_but_not_a_paused_one() {
    let cluster = start();
    let bucket = cluster.bucket("vol", "bucket");
    let [of_dead, of_paused] = ["dead", "paused"].map(|name| open_durable(&bucket.join(name)));
    let (mut dead, paused) = (cluster.mount_again(), cluster.mount_again());
    let holders = [(&dead, "dead"), (&paused, "paused")].map(|(mount, name)| {
        let holder = Program::open(&mount.path().join("vol/bucket").join(name));
        holder.run(LOCK);
        holder
    });
    for rival in [&of_dead, &of_paused] {
        assert_eq!(rival.eval("lock('flock', 'write')"), "EAGAIN");
    }
    kill_without_report(&mut dead);
    paused.signal(Signal::SIGSTOP);
    let _next = cluster.mount_again();
    paused.signal(Signal::SIGCONT);
    of_dead.run(LOCK);
    assert_eq!(of_paused.eval("lock('flock', 'write')"), "EAGAIN");
    holders[1].run("write('kept') or os.fsync(fd)");
}

#[test]
fn a_restart_of_a_killed_cluster_frees_the_lock_and_the_directory_of_its_mount() {
    let mut cluster = start();
    let bucket = cluster.bucket("vol", "bucket");
    let holder = open_durable(&bucket.join("file"));
    holder.run(LOCK);
    cluster.await_delegation(&bucket);
    cluster.kill9();
    drop(holder);
    cluster.restart();
    open_durable(&bucket.join("new"));
    Program::open(&bucket.join("file")).run(LOCK);
}
