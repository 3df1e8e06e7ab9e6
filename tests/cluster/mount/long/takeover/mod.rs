//! The long tests of [`crate::takeover`].

mod load;
mod mappings;
mod store;

use std::fs;

use nix::errno::Errno;
use nix::sys::signal::Signal;
use nix::sys::statvfs::statvfs;
use ozone_tests::signal::await_exit;
use ozone_tests::{Cluster, ClusterOptions};

use crate::locks::program::{signal, wait_until};
use crate::takeover::{CRASH_LOOP, Fixture, await_device, lock_holder, with_installed_program};

#[test]
fn a_soft_mount_ends_if_no_server_can_take_over() {
    let mut cluster = Cluster::start(ClusterOptions::single_replica());
    let mount = cluster.mount_again_with("soft=10");
    await_device(mount.guard_pid());
    cluster.kill9();
    signal(mount.pid(), Signal::SIGKILL);
    await_exit(mount.guard_pid()).unwrap();
    wait_until("the mount is disconnected", || {
        statvfs(mount.path()).err() == Some(Errno::ENOTCONN)
    });
}

#[test]
fn a_mount_outlasts_an_installed_program_that_does_not_start() {
    let fixture = with_installed_program();
    let (holder, scratch) = (
        lock_holder(&fixture.here("file")),
        fixture.cluster.scratch(),
    );
    fs::remove_file(scratch.join("ozone")).unwrap();
    std::os::unix::fs::symlink("/bin/false", scratch.join("ozone")).unwrap();
    let server = fixture.mount.pid();
    fixture.mount.signal(Signal::SIGHUP);
    wait_until("the upgrade fails", || {
        let log = fs::read_to_string(scratch.join("log")).unwrap();
        log.contains("the old one continues")
    });
    assert_eq!(fixture.mount.pid(), server);
    fixture.crash();
    holder.run("write('new') or os.fsync(fd)");
}

#[test]
fn a_crash_loop_ends_the_mount_and_its_locks() {
    let fixture = Fixture::start();
    let _holder = lock_holder(&fixture.here("file"));
    for _ in 1..CRASH_LOOP {
        fixture.crash();
    }
    fixture.assert_crash_ends_mount("file");
}
