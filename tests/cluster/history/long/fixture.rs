//! The cluster under test, with its mounts and S3 gateway, and the faults that are injected into it.

use std::path::Path;

use nix::sys::signal::Signal;
use ozone_tests::ports::free_ports;
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, DaemonOptions, Daemons};

use crate::long::TIMEOUT;
use crate::long::client::Root;
use crate::long::process::{Mount, Process, send_signal};
use crate::long::remote::{BUCKET, Remote};
use crate::long::round::{Effect, UnderTest};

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
    /// SIGSTOP for the mount with this index, later SIGKILL and a new start. Until then no reaper reports it.
    Hang(usize),
}

impl Fault {
    pub(crate) fn target(self) -> Target {
        match self {
            Self::Stop(target) | Self::Kill(target) => target,
            Self::Hang(index) => Target::Mount(index),
        }
    }

    /// The index of the mount that the fault kills.
    fn victim(self) -> Option<usize> {
        match self {
            Self::Kill(Target::Mount(index)) | Self::Hang(index) => Some(index),
            _ => None,
        }
    }
}

fn mount(daemons: &Daemons, number: usize) -> Mount {
    let command = daemons.command(&["mount", daemons.property("ozone.om.address")]);
    Mount::start(command, daemons.dir(), number)
}

pub(crate) struct Fixture {
    mounts: Vec<Mount>,
    gateway: Process,
    daemons: Daemons,
    remote: Remote,
}

impl Fixture {
    /// Starts three datanodes, the OM, SCM, the gateway and the mounts, and creates the bucket.
    pub(crate) fn start(mounts: usize) -> Self {
        let mut daemons = Daemons::new(DaemonOptions::default());
        let endpoint = format!("127.0.0.1:{}", free_ports(1)[0]);
        daemons.set("ozone.s3g.http-address", &endpoint);
        daemons.start_servers();
        daemons.succeed(&["fs", "-mkdir", "-p", &format!("/s3v/{BUCKET}")]);
        Self {
            gateway: Process::start(daemons.command(&["s3g"]), daemons.dir(), "s3g"),
            remote: Remote::connect(endpoint, daemons.site_file()),
            mounts: (0..mounts).map(|number| mount(&daemons, number)).collect(),
            daemons,
        }
    }

    pub(crate) fn dir(&self) -> &Path {
        self.daemons.dir()
    }

    /// The directories that the OM has recalled since its last start.
    pub(crate) fn recalls(&self) -> u64 {
        ozone_tests::metrics::directory_recalls(self.daemons.http_port(Daemon::Om))
    }

    fn signal(&self, target: Target, signal: Signal) {
        match target {
            Target::Server(daemon) => send_signal(self.daemons.pid(daemon), signal),
            Target::Mount(index) => self.mounts[index].process.signal(signal),
        }
    }
}

impl UnderTest for Fixture {
    type Fault = Fault;

    fn roots(&self) -> Vec<Root> {
        self.mounts.iter().map(|mount| mount.root(BUCKET)).collect()
    }

    fn remote(&self) -> Remote {
        self.remote.clone()
    }

    fn effect(&self, faults: &[Fault]) -> Effect {
        let mut effect = Effect::default();
        for fault in faults {
            match (fault.victim(), fault.target()) {
                (Some(index), _) => effect.killed = Some(index),
                (None, Target::Mount(index)) => effect.silent = Some(index),
                (None, Target::Server(daemon)) => effect.ends_all_leases |= daemon == Daemon::Om,
            }
        }
        effect
    }

    fn inject(&mut self, faults: &[Fault]) {
        for &fault in faults {
            match fault {
                Fault::Stop(_) | Fault::Hang(_) => self.signal(fault.target(), Signal::SIGSTOP),
                Fault::Kill(Target::Server(daemon)) => self.daemons.kill9(daemon),
                Fault::Kill(mount) => self.signal(mount, Signal::SIGKILL),
            }
        }
    }

    /// Continues or restarts the targets. Panics if any other process has ended.
    fn heal(&mut self, faults: &[Fault]) {
        // One target may need another to become ready, so all servers run before the first wait.
        for &fault in faults {
            match fault {
                Fault::Stop(target) => self.signal(target, Signal::SIGCONT),
                Fault::Kill(Target::Server(daemon)) => self.daemons.spawn(daemon),
                Fault::Kill(Target::Mount(_)) => {}
                Fault::Hang(_) => self.signal(fault.target(), Signal::SIGKILL),
            }
        }
        for fault in faults {
            if let Target::Server(daemon) = fault.target() {
                wait_for(TIMEOUT, || self.daemons.ready(daemon));
            }
        }
        for index in faults.iter().copied().filter_map(Fault::victim) {
            let number = self.mounts[index].number + self.mounts.len();
            self.mounts[index] = mount(&self.daemons, number);
        }
        self.daemons.assert_running();
        let mounts = self.mounts.iter_mut().map(|mount| &mut mount.process);
        mounts
            .chain([&mut self.gateway])
            .for_each(Process::assert_runs);
    }
}
