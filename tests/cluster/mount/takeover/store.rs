//! A descriptor store keeps a mount while neither its guard nor a server runs.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use nix::mount::{MntFlags, umount2};
use nix::sys::signal::Signal;
use nix::sys::statvfs::statvfs;
use ozone_tests::cluster::binary;
use ozone_tests::daemons::{is_mounted, unmount};
use ozone_tests::signal::{await_exit, kill_child};
use ozone_tests::{Cluster, ClusterOptions};
use tempfile::TempDir;

use super::{await_device, bucket, lock_holder};
use crate::locks::program::{Program, signal, wait_until};

pub(crate) struct Node {
    store: Child,
    guard: Option<Child>,
    point: TempDir,
    /// Has the socket.
    run: TempDir,
    cluster: Cluster,
}

fn start_store(socket: &Path) -> Child {
    let mut command = Command::new(binary());
    command.arg("descriptor-store").arg(socket);
    let store = command.stdin(Stdio::null()).spawn().unwrap();
    wait_until("the store listens", || UnixStream::connect(socket).is_ok());
    store
}

impl Node {
    fn start() -> Self {
        Self::on(Cluster::shared_with(ClusterOptions::single_replica()))
    }

    pub(crate) fn on(cluster: Cluster) -> Self {
        let run = tempfile::tempdir().unwrap();
        fs::create_dir_all(cluster.mountpoint().join(bucket(&cluster))).unwrap();
        let mut node = Self {
            store: start_store(&run.path().join("socket")),
            guard: None,
            point: tempfile::tempdir().unwrap(),
            run,
            cluster,
        };
        node.start_guard();
        await_device(node.store.id());
        node
    }

    fn socket(&self) -> PathBuf {
        self.run.path().join("socket")
    }

    pub(crate) fn here(&self, name: &str) -> PathBuf {
        self.point.path().join(bucket(&self.cluster)).join(name)
    }

    pub(crate) fn there(&self, name: &str) -> PathBuf {
        self.cluster
            .mountpoint()
            .join(bucket(&self.cluster))
            .join(name)
    }

    fn command(&self) -> Command {
        let mut command = Command::new(binary());
        command
            .args(["mount", self.cluster.om_address()])
            .arg(self.point.path());
        command.arg("--descriptor-store").arg(self.socket());
        command.stdin(Stdio::null());
        command
    }

    /// Returns the error of a start with these further arguments.
    fn refusal(&self, args: &[&str]) -> String {
        let output = self.command().args(args).output().unwrap();
        assert!(!output.status.success(), "{output:?}");
        String::from_utf8(output.stderr).unwrap()
    }

    pub(crate) fn start_guard(&mut self) {
        self.guard = Some(self.command().spawn().unwrap());
    }

    pub(crate) fn end_guard(&mut self, by: Signal) {
        let mut guard = self.guard.take().unwrap();
        signal(guard.id(), by);
        assert_eq!(guard.wait().unwrap().success(), by == Signal::SIGTERM);
        assert!(is_mounted(self.point.path()));
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // After a kill, the session would wait for a successor and delay the next test of the cluster.
        if let Some(guard) = &self.guard
            && !std::thread::panicking()
            && umount2(self.point.path(), MntFlags::empty()).is_ok()
        {
            // The kill below ends a guard that outlives its mount.
            let _ = await_exit(guard.id());
        }
        for child in self.guard.iter_mut().chain([&mut self.store]) {
            let _ = kill_child(child);
        }
        // Fails harmlessly if nothing is mounted.
        let _ = umount2(self.point.path(), MntFlags::MNT_DETACH);
    }
}

#[test]
fn the_next_command_continues_a_mount_after_sigterm_and_sigkill() {
    let mut node = Node::start();
    assert_eq!(fs::metadata(node.socket()).unwrap().mode() & 0o777, 0o600);
    let holder = lock_holder(&node.here("file"));
    let rival = Program::open(&node.there("file"));
    holder.run("write('mid')");
    for (by, content) in [(Signal::SIGTERM, "mid"), (Signal::SIGKILL, "new")] {
        node.end_guard(by);
        holder.send("os.fsync(fd) or read()");
        node.start_guard();
        assert_eq!(holder.reply(), content);
        assert_eq!(rival.eval("lock('flock', 'write')"), "EAGAIN");
        holder.run("write('new') or os.fsync(fd)");
    }
}

#[test]
fn no_number_of_stop_signals_ends_a_mount_that_the_store_holds() {
    let mut node = Node::start();
    let holder = lock_holder(&node.here("file"));
    for _ in 0..8 {
        let guard = node.guard.as_mut().unwrap();
        while guard.try_wait().unwrap().is_none() {
            signal(guard.id(), Signal::SIGTERM);
            std::thread::yield_now();
        }
        node.start_guard();
        holder.run("os.fstatvfs(fd) and None");
    }
}

#[test]
fn soft_is_refused_with_a_descriptor_store() {
    let line = "mount om /missing -o soft --descriptor-store /missing/socket";
    let output = Command::new(binary())
        .args(line.split(' '))
        .output()
        .unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(error.contains("omit either -o soft"), "{error}");
}

#[test]
fn a_second_guard_and_other_options_are_refused_and_leave_the_mount() {
    let mut node = Node::start();
    let holder = lock_holder(&node.here("file"));
    let error = node.refusal(&[]);
    assert!(error.contains("still serves"), "{error}");
    node.end_guard(Signal::SIGTERM);
    let error = node.refusal(&["-o", "ro"]);
    assert!(error.contains("unmount first"), "{error}");
    node.start_guard();
    holder.run("write('new') or os.fsync(fd)");
}

#[test]
fn a_restarted_store_gets_the_mount_again_and_loses_it_by_an_unmount() {
    let mut node = Node::start();
    kill_child(&mut node.store).unwrap();
    node.store = start_store(&node.socket());
    await_device(node.store.id());
    node.end_guard(Signal::SIGKILL);
    node.start_guard();
    statvfs(node.point.path()).unwrap();
    unmount(node.point.path());
    assert!(node.guard.take().unwrap().wait().unwrap().success());
    node.start_guard();
    wait_until("a new mount exists", || is_mounted(node.point.path()));
}
