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
    /// Each with its role.
    servers: Vec<(&'static str, Process)>,
    mounts: Vec<Process>,
}

impl Processes {
    pub(super) fn add_server(&mut self, role: &'static str, server: Process) {
        self.servers.push((role, server));
    }

    pub(super) fn add_mount(&mut self, mount: Process) {
        self.mounts.retain(Process::is_alive);
        self.mounts.push(mount);
    }

    pub(super) fn with_roles(&self) -> impl Iterator<Item = (&'static str, &Process)> {
        let servers = self.servers.iter().map(|(role, server)| (*role, server));
        let mounts = self.mounts.iter().map(|mount| ("mount", mount));
        servers.chain(mounts).filter(|(_, it)| it.is_alive())
    }

    fn running(&self) -> impl Iterator<Item = &Process> {
        self.with_roles().map(|(_, process)| process)
    }

    pub(super) fn cpu_seconds(&self) -> f64 {
        self.running().filter_map(|it| cpu_seconds(it.pid)).sum()
    }

    pub(super) fn page_faults(&self) -> u64 {
        let stats = self.running().flat_map(Process::stat);
        stats.map(|it| it.minflt + it.majflt).sum()
    }

    pub(super) fn wake_ups(&self) -> WakeUps {
        WakeUps(self.running().flat_map(wake_ups).collect())
    }
}

impl Drop for Processes {
    fn drop(&mut self) {
        for (_, server) in self.servers.iter().filter(|(_, it)| it.is_alive()) {
            let pid = Pid::from_raw(server.pid);
            if let Err(error) = kill(pid, Signal::SIGKILL).and_then(|()| waitpid(pid, None)) {
                eprintln!("cannot stop process {pid}: {error}");
            }
        }
    }
}

/// Returns the id of each thread of a process, and how often it has gone to sleep.
pub(crate) fn wake_ups(process: &Process) -> impl Iterator<Item = (i32, u64)> + use<> {
    let threads = process.tasks().into_iter().flatten().flatten();
    threads.filter_map(|it| Some((it.tid, it.status().ok()?.voluntary_ctxt_switches?)))
}

/// Reads the CPU clock of a process. The ticks in `/proc` are too coarse for an idle one.
#[allow(unsafe_code)]
pub(crate) fn cpu_seconds(pid: i32) -> Option<f64> {
    let mut clock = 0;
    // SAFETY: the call writes one value of the type that its pointer has.
    let is_known = unsafe { libc::clock_getcpuclockid(pid, &raw mut clock) } == 0;
    Some(is_known.then(|| nanoseconds(clock))?? as f64 / 1e9)
}

/// Reads a clock of the kernel.
#[allow(unsafe_code)]
pub(crate) fn nanoseconds(clock: libc::clockid_t) -> Option<i64> {
    let mut time = libc::timespec {
        tv_sec: 0,
        tv_nsec: 0,
    };
    // SAFETY: the call writes one value of the type that its pointer has.
    let is_known = unsafe { libc::clock_gettime(clock, &raw mut time) } == 0;
    is_known.then_some(time.tv_sec * 1_000_000_000 + time.tv_nsec)
}
