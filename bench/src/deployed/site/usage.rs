//! The processes of a system, and the resources that they use.

use std::collections::HashMap;
use std::ops::Sub;

use nix::libc;
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::waitpid;
use nix::unistd::Pid;
use procfs::process::Process;

/// Resources that the servers and mounts of a system have used.
#[derive(Clone, Copy, Default)]
pub(crate) struct Usage {
    pub(crate) cpu_seconds: f64,
    pub(crate) page_faults: f64,
    /// In both directions. All systems share this link.
    pub(crate) client_link_bytes: f64,
    /// Sent by any host, including that of the clients.
    pub(crate) link_bytes: f64,
}

impl Sub for Usage {
    type Output = Self;

    fn sub(self, before: Self) -> Self {
        Self {
            cpu_seconds: self.cpu_seconds - before.cpu_seconds,
            page_faults: self.page_faults - before.page_faults,
            client_link_bytes: self.client_link_bytes - before.client_link_bytes,
            link_bytes: self.link_bytes - before.link_bytes,
        }
    }
}

/// How often each thread has gone to sleep.
pub(crate) struct WakeUps(HashMap<i32, u64>);

impl WakeUps {
    /// Returns the growth, without the threads that have ended meanwhile.
    pub(crate) fn since(&self, before: &Self) -> u64 {
        let earlier = |thread| before.0.get(thread).copied().unwrap_or(0);
        self.0
            .iter()
            .map(|(thread, count)| count.saturating_sub(earlier(thread)))
            .sum()
    }
}

/// Children of the benchmark. A drop kills the servers.
#[derive(Default)]
pub(super) struct Processes {
    servers: Vec<Process>,
    mounts: Vec<Process>,
}

impl Processes {
    pub(super) fn add_server(&mut self, server: Process) {
        self.servers.push(server);
    }

    pub(super) fn add_mount(&mut self, mount: Process) {
        self.mounts.retain(Process::is_alive);
        self.mounts.push(mount);
    }

    fn running(&self) -> impl Iterator<Item = &Process> {
        self.servers
            .iter()
            .chain(&self.mounts)
            .filter(|it| it.is_alive())
    }

    pub(super) fn cpu_seconds(&self) -> f64 {
        self.running().filter_map(|it| cpu_seconds(it.pid)).sum()
    }

    pub(super) fn page_faults(&self) -> u64 {
        let stats = self.running().flat_map(Process::stat);
        stats.map(|it| it.minflt + it.majflt).sum()
    }

    pub(super) fn wake_ups(&self) -> WakeUps {
        let threads = self.running().flat_map(Process::tasks).flatten().flatten();
        let counts =
            threads.filter_map(|it| Some((it.tid, it.status().ok()?.voluntary_ctxt_switches?)));
        WakeUps(counts.collect())
    }
}

impl Drop for Processes {
    fn drop(&mut self) {
        for server in self.servers.iter().filter(|it| it.is_alive()) {
            let pid = Pid::from_raw(server.pid);
            if let Err(error) = kill(pid, Signal::SIGKILL).and_then(|()| waitpid(pid, None)) {
                eprintln!("cannot stop process {pid}: {error}");
            }
        }
    }
}

/// Reads the CPU clock of a process. The ticks in `/proc` are too coarse for an idle one.
#[allow(unsafe_code)]
fn cpu_seconds(pid: i32) -> Option<f64> {
    let mut clock = 0;
    let mut time = libc::timespec {
        tv_sec: 0,
        tv_nsec: 0,
    };
    // SAFETY: each call writes one value of the type that its pointer has.
    let known = unsafe {
        libc::clock_getcpuclockid(pid, &raw mut clock) == 0
            && libc::clock_gettime(clock, &raw mut time) == 0
    };
    known.then_some(time.tv_sec as f64 + time.tv_nsec as f64 / 1e9)
}
