//! The cluster under test, with its mounts and S3 gateway, and the faults that are injected into it.

use std::fs::{self, File};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};

use nix::mount::{MntFlags, umount2};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use ozone_tests::daemons::is_mounted;
use ozone_tests::ports::free_ports;
use ozone_tests::s3::S3;
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, DaemonOptions, Daemons};

use crate::TIMEOUT;
use crate::client::Root;
use crate::remote::{BUCKET, Remote};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Target {
    Server(Daemon),
    /// Counted from 0.
    Mount(usize),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    /// SIGSTOP, later SIGCONT.
    Stop(Target),
    /// SIGKILL, later a new start.
    Kill(Target),
}

impl Fault {
    pub(crate) fn target(self) -> Target {
        let (Self::Stop(target) | Self::Kill(target)) = self;
        target
    }
}

/// A process that is killed when it is dropped.
struct Process(Child);

impl Process {
    fn start(daemons: &Daemons, name: &str, arguments: &[&str]) -> Self {
        let log = File::create(daemons.dir().join(format!("logs/{name}.log"))).unwrap();
        let mut command = daemons.command(arguments);
        command
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log);
        Self(command.spawn().unwrap())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

struct Mount {
    process: Process,
    number: usize,
    path: PathBuf,
}

impl Mount {
    /// Each start uses a new mount point, so that the number identifies the process that served a call.
    fn start(daemons: &Daemons, number: usize) -> Self {
        let name = format!("mount-{number}");
        let path = daemons.dir().join(&name);
        fs::create_dir(&path).unwrap();
        let arguments = [
            "mount",
            daemons.property("ozone.om.address"),
            path.to_str().unwrap(),
        ];
        let process = Process::start(daemons, &name, &arguments);
        let mount = Self {
            process,
            number,
            path,
        };
        wait_for(TIMEOUT, || {
            is_mounted(&mount.path)
                .then_some(())
                .ok_or(format!("{name} is not mounted"))
        });
        mount
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        let _ = self.process.0.kill();
        let _ = umount2(&self.path, MntFlags::MNT_DETACH);
    }
}

pub(crate) struct Fixture {
    mounts: Vec<Mount>,
    gateway: Process,
    daemons: Daemons,
    pub(crate) remote: Remote,
}

impl Fixture {
    /// Starts three datanodes, the OM, SCM, the gateway and the mounts, and creates the bucket.
    pub(crate) fn start(mounts: usize) -> Self {
        let mut daemons = Daemons::new(DaemonOptions::default());
        let endpoint = format!("127.0.0.1:{}", free_ports(1)[0]);
        daemons.set("ozone.s3g.http-address", &endpoint);
        daemons.start_servers();
        daemons.succeed(&["fs", "-mkdir", "-p", &format!("/s3v/{BUCKET}")]);
        let secret = daemons.succeed(&["s3", "getsecret", "-u", "root"]);
        let secret = secret
            .lines()
            .find_map(|line| line.strip_prefix("awsSecret="));
        let gateway = Process::start(&daemons, "s3g", &["s3g"]);
        wait_for(TIMEOUT, || {
            TcpStream::connect(&endpoint).map_err(|error| format!("gateway: {error}"))
        });
        let s3 = S3 {
            endpoint,
            id: "root".to_owned(),
            secret: secret.unwrap().to_owned(),
        };
        Self {
            mounts: (0..mounts)
                .map(|number| Mount::start(&daemons, number))
                .collect(),
            gateway,
            remote: Remote {
                s3,
                site_file: daemons.site_file(),
            },
            daemons,
        }
    }

    /// The bucket in each mount.
    pub(crate) fn roots(&self) -> Vec<Root> {
        let root = |mount: &Mount| Root {
            mount: mount.number,
            path: mount.path.join("s3v").join(BUCKET),
        };
        self.mounts.iter().map(root).collect()
    }

    pub(crate) fn inject(&mut self, fault: Fault) {
        match fault {
            Fault::Stop(target) => self.signal(target, Signal::SIGSTOP),
            Fault::Kill(Target::Server(daemon)) => self.daemons.kill9(daemon),
            Fault::Kill(mount) => self.signal(mount, Signal::SIGKILL),
        }
    }

    /// Continues or restarts the targets. Panics if any other process has ended.
    pub(crate) fn heal(&mut self, faults: &[Fault]) {
        // One target may need another to become ready, so all servers run before the first wait.
        for &fault in faults {
            match fault {
                Fault::Stop(target) => self.signal(target, Signal::SIGCONT),
                Fault::Kill(Target::Server(daemon)) => self.daemons.spawn(daemon),
                Fault::Kill(Target::Mount(_)) => {}
            }
        }
        for fault in faults {
            if let Target::Server(daemon) = fault.target() {
                wait_for(TIMEOUT, || self.daemons.ready(daemon));
            }
        }
        for &fault in faults {
            if let Fault::Kill(Target::Mount(index)) = fault {
                let number = self.mounts[index].number + self.mounts.len();
                self.mounts[index] = Mount::start(&self.daemons, number);
            }
        }
        self.daemons.assert_running();
        let mounts = self.mounts.iter_mut().map(|mount| &mut mount.process);
        for process in mounts.chain([&mut self.gateway]) {
            assert_eq!(
                process.0.try_wait().unwrap(),
                None,
                "a mount or the gateway has ended"
            );
        }
    }

    fn signal(&self, target: Target, signal: Signal) {
        let pid = match target {
            Target::Server(daemon) => self.daemons.pid(daemon),
            Target::Mount(index) => self.mounts[index].process.0.id(),
        };
        kill(Pid::from_raw(pid.try_into().unwrap()), signal).unwrap();
    }

    /// Copies the logs of all processes.
    pub(crate) fn save_logs(&self, to: &Path) {
        for log in fs::read_dir(self.daemons.dir().join("logs")).unwrap() {
            let log = log.unwrap();
            fs::copy(log.path(), to.join(log.file_name())).unwrap();
        }
    }
}
