//! Processes and mounts that end with their owner.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use nix::mount::{MntFlags, umount2};
use nix::sys::signal::Signal;
use nix::unistd::Pid;
use ozone_tests::daemons::is_mounted;
use ozone_tests::signal::{kill, kill_child};
use ozone_tests::wait::wait_for;

use crate::check::RESET_TARGET;
use crate::long::TIMEOUT;
use crate::long::client::Root;

/// A process that is killed when it is dropped.
pub(crate) struct Process {
    child: Child,
    log: PathBuf,
}

impl Process {
    /// Appends the output to `dir/logs/name.log`.
    pub(crate) fn start(mut command: Command, dir: &Path, name: &str) -> Self {
        let log = dir.join(format!("logs/{name}.log"));
        let output = File::options().create(true).append(true).open(&log);
        command
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(output.unwrap());
        let child = command.spawn().unwrap();
        Self { child, log }
    }

    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }

    pub(crate) fn signal(&self, signal: Signal) {
        send_signal(self.id(), signal);
    }

    pub(crate) fn assert_runs(&mut self) {
        if let Some(status) = self.child.try_wait().unwrap() {
            let log = fs::read_to_string(&self.log).unwrap();
            let lines: Vec<_> = log.lines().collect();
            let tail = lines[lines.len().saturating_sub(20)..].join("\n");
            panic!("{} ends with {status}:\n{tail}", self.log.display());
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = kill_child(&mut self.child);
    }
}

pub(crate) fn send_signal(pid: u32, signal: Signal) {
    kill(Pid::from_raw(pid.try_into().unwrap()), signal).unwrap();
}

pub(crate) struct Mount {
    pub(crate) process: Process,
    pub(crate) number: usize,
    path: PathBuf,
}

impl Mount {
    /// `command` lacks only the mount point. Each start uses a new one in `dir`, so that the number identifies the
    /// process that served a call.
    pub(crate) fn start(mut command: Command, dir: &Path, number: usize) -> Self {
        let name = format!("mount-{number}");
        let path = dir.join(&name);
        fs::create_dir(&path).unwrap();
        let levels = std::env::var("OZONE_LOGLEVEL").unwrap_or_else(|_| "info".to_owned());
        command.env("OZONE_LOGLEVEL", format!("{levels},{RESET_TARGET}=debug"));
        command.arg(&path);
        let mut mount = Self {
            process: Process::start(command, dir, &name),
            number,
            path,
        };
        wait_for(TIMEOUT, || {
            mount.process.assert_runs();
            is_mounted(&mount.path)
                .then_some(())
                .ok_or(format!("{name} is not mounted"))
        });
        mount
    }

    /// A bucket of the S3 volume.
    pub(crate) fn root(&self, bucket: &str) -> Root {
        Root {
            mount: self.number,
            log: Some(self.process.log.clone()),
            path: self.path.join("s3v").join(bucket),
        }
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        let _ = kill_child(&mut self.process.child);
        let _ = umount2(&self.path, MntFlags::MNT_DETACH);
    }
}

/// Copies the logs of the cluster in `dir` to a new directory that outlives the test, and returns that.
pub(crate) fn save_logs(dir: &Path) -> PathBuf {
    // TMPDIR may be a tmpfs that ends with the test.
    let parent = env!("CARGO_TARGET_TMPDIR");
    fs::create_dir_all(parent).unwrap();
    let to = tempfile::TempDir::with_prefix_in("ozone-history-", parent)
        .unwrap()
        .keep();
    for log in fs::read_dir(dir.join("logs")).unwrap() {
        let log = log.unwrap();
        fs::copy(log.path(), to.join(log.file_name())).unwrap();
    }
    println!("the logs are in {}", to.display());
    to
}
