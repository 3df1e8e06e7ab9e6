//! The long tests of [`crate::takeover`].

mod load;
mod mappings;
mod store;

use nix::errno::Errno;
use nix::sys::signal::Signal;
use nix::sys::statvfs::statvfs;
use ozone_tests::signal::await_exit;
use ozone_tests::{Cluster, ClusterOptions};

use crate::locks::program::{signal, wait_until};
use crate::takeover::await_device;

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
