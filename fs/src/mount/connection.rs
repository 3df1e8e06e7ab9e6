//! The kernel's FUSE connection. It outlives an unmount while a bind mount or another mount namespace has a copy of the
//! mount. Each container that starts after the mount may have one.

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::thread;

use nix::mount::{MsFlags, mount};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sched::{CloneFlags, unshare};

/// The mount point of `fusectl`, which has a directory for each connection.
const CONTROL_DIR: &str = "/sys/fs/fuse/connections";

/// Whether the connection of a FUSE device still exists.
pub fn is_connected(device: BorrowedFd<'_>) -> bool {
    let mut polled = [PollFd::new(device, PollFlags::empty())];
    // The device reports POLLERR after the end.
    poll(&mut polled, PollTimeout::ZERO) != Ok(1)
}

/// The connection of one mount.
pub(super) struct Connection(OwnedFd);

impl Connection {
    pub(super) fn new(fuse_device: OwnedFd) -> Self {
        Self(fuse_device)
    }

    pub(super) fn device(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }

    pub(super) fn is_alive(&self) -> bool {
        is_connected(self.device())
    }

    /// Ends the connection of the filesystem `device` (`major:minor`). Calls on its copies then fail with ENOTCONN. Blocks.
    pub(super) fn abort(&self, device: &str) -> io::Result<()> {
        let path = format!("{CONTROL_DIR}/{}/abort", device.trim_start_matches("0:"));
        let open = || File::options().write(true).open(&path);
        let control = open().or_else(|_| {
            thread::scope(|scope| {
                let opening = thread::Builder::new()
                    .spawn_scoped(scope, || mount_control_dir().and_then(|()| open()))?;
                opening
                    .join()
                    .unwrap_or_else(|_| Err(io::Error::other("the thread panicked")))
            })
        });
        // After the end of this connection, the number may belong to another one.
        if !self.is_alive() {
            return Ok(());
        }
        control?.write_all(b"1")
    }
}

/// Mounts `fusectl` for the calling thread only. Containers usually lack it.
fn mount_control_dir() -> io::Result<()> {
    let (none, kind) = (None::<&str>, Some("fusectl"));
    unshare(CloneFlags::CLONE_NEWNS)?;
    mount(none, "/", none, MsFlags::MS_REC | MsFlags::MS_PRIVATE, none)?;
    Ok(mount(kind, CONTROL_DIR, kind, MsFlags::empty(), none)?)
}
