//! Runs this program again in PID and mount namespaces of its own. When their first process ends, the kernel kills the
//! servers, and removes the mounts and the network.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;

use nix::sched::{CloneFlags, unshare};
use nix::sys::signal::{SigSet, Signal};
use nix::unistd::Uid;
use tempfile::TempDir;

use crate::error::{BenchError, Result, io_error, system_error};

/// Passes the data directory into the sandbox.
const VARIABLE: &str = "OZONE_BENCH_SANDBOX";

fn signals() -> SigSet {
    SigSet::from_iter([
        Signal::SIGINT,
        Signal::SIGTERM,
        Signal::SIGHUP,
        Signal::SIGCHLD,
    ])
}

/// Returns the data directory, if this process runs in the sandbox.
pub(crate) fn directory() -> Option<PathBuf> {
    env::var_os(VARIABLE).map(PathBuf::from)
}

/// Returns whether data and logs outlast the run.
pub(super) fn keeps_data() -> bool {
    env::var_os("KEEP_DATA").is_some()
}

/// Unblocks the signals that [`run`] blocks. Child processes inherit the mask.
pub(super) fn unblock_signals() -> Result<()> {
    signals()
        .thread_unblock()
        .map_err(system_error("unblock signals"))
}

/// Runs the sandbox with a temporary directory in `base`. The process must have no other thread, which would receive
/// the signals.
pub(crate) fn run(base: &Path) -> Result<()> {
    if !Uid::effective().is_root() {
        return Err(BenchError::NotRoot);
    }
    signals()
        .thread_block()
        .map_err(system_error("block signals"))?;
    let dir = TempDir::with_prefix_in("deployed-", base);
    let mut dir = dir.map_err(io_error("create a directory in", base))?;
    if keeps_data() {
        dir.disable_cleanup(true);
        eprintln!("keeping data and logs in {}", dir.path().display());
    }
    // All later children of a thread would belong to the new namespace.
    let supervisor = thread::spawn(move || supervise(dir.path()));
    supervisor.join().map_err(|_| BenchError::Panicked)??;
    unblock_signals()
}

fn supervise(dir: &Path) -> Result<()> {
    unshare(CloneFlags::CLONE_NEWPID).map_err(system_error("create a PID namespace"))?;
    // The first process is a shell, because a process that waits for a hung mount cannot be killed.
    let mut first = Command::new("setpriv")
        .args(["--pdeathsig", "KILL", "unshare", "--mount-proc"])
        .args(["sh", "-c", r#"ulimit -n "$(ulimit -Hn)"; "$@"; exit"#, "sh"])
        .arg(env::current_exe().map_err(system_error("find ozone-bench"))?)
        .args(env::args_os().skip(1))
        .env(VARIABLE, dir)
        .envs([("no_proxy", "*"), ("NO_PROXY", "*")])
        .spawn()
        .map_err(system_error("start setpriv, which is part of util-linux"))?;
    loop {
        let signal = signals().wait().map_err(system_error("wait for signals"))?;
        if signal != Signal::SIGCHLD {
            let ended = first.kill().and_then(|()| first.wait());
            ended.map_err(system_error("stop the servers"))?;
            return Err(BenchError::Interrupted(signal));
        }
        if let Some(status) = first
            .try_wait()
            .map_err(system_error("wait for the benchmark"))?
        {
            return status.success().then_some(()).ok_or(BenchError::Incomplete);
        }
    }
}
