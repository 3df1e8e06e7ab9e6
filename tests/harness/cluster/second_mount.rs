//! A further mount of a cluster, in a process of its own.

use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::Duration;

use nix::mount::{MntFlags, umount2};
use nix::sys::signal::Signal;
use tempfile::TempDir;

use super::{START_TIMEOUT, binary, pause, send_signal};
use crate::daemons::is_mounted;
use crate::fsck::responds;
use crate::signal::{await_exit, kill_child, server_of};
use crate::wait::wait_for;

/// An `ozone mount` process. Killed and unmounted on drop.
pub struct SecondMount {
    child: Child,
    dir: TempDir,
    /// A killed mount leaves its session at the OM, which would delay the next test of a shared cluster.
    pub(super) ends_its_session: bool,
}

impl SecondMount {
    /// Pauses the process for `time`, like a suspended machine.
    pub fn pause(&self, time: Duration) {
        pause(self.pid(), time);
    }

    /// Sends a signal to the process.
    pub fn signal(&self, signal: Signal) {
        send_signal(self.guard_pid(), signal);
    }

    /// Mounts the namespace of the OM at `om` on `dir`, with options as for `-o`.
    pub fn start(om: &str, dir: TempDir, options: &str) -> Self {
        let mut command = Command::new(binary());
        command
            .args(["mount", om])
            .arg(dir.path())
            .args(["-o", options]);
        Self::spawn(command, dir)
    }

    /// Runs a command that mounts on `dir`.
    pub fn spawn(mut command: Command, dir: TempDir) -> Self {
        let child = command
            .stdin(Stdio::null())
            .spawn()
            .expect("the binary starts");
        let mount = Self {
            child,
            dir,
            ends_its_session: false,
        };
        wait_for(START_TIMEOUT, || match is_mounted(mount.path()) {
            true => Ok(()),
            false => Err("the second mount did not come up".to_owned()),
        });
        mount
    }

    /// The id of the process that serves the mount.
    pub fn pid(&self) -> u32 {
        server_of(self.guard_pid())
    }

    /// The process id of the command, which the cluster shows for the mount.
    pub fn guard_pid(&self) -> u32 {
        self.child.id()
    }

    /// The mount point.
    pub fn path(&self) -> &Path {
        self.dir.path()
    }

    /// Sends SIGKILL and waits for the process to exit.
    pub fn kill9(&mut self) {
        kill_child(&mut self.child).expect("SIGKILL");
    }
}

impl Drop for SecondMount {
    fn drop(&mut self) {
        let is_running = || responds(self.guard_pid()) && responds(self.pid());
        if self.ends_its_session
            && !thread::panicking()
            && is_running()
            && umount2(self.path(), MntFlags::empty()).is_ok()
        {
            // The kill below ends a process that outlives its mount.
            let _ = await_exit(self.guard_pid());
        }
        let _ = kill_child(&mut self.child);
        // Fails harmlessly if nothing is mounted.
        let _ = umount2(self.path(), MntFlags::MNT_DETACH);
    }
}
