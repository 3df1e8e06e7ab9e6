//! Signals that have taken effect when the call returns.

use std::fs;
use std::process::Child;
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::sys::signal::Signal;
use nix::unistd::Pid;

const STOP_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_micros(200);

/// Like kill(2), but waits for the effect of SIGSTOP. The kernel wakes one thread for that signal, and the others keep
/// serving requests until that thread gets a CPU.
///
/// For `ozone mount`, SIGSTOP and SIGCONT reach its server, and SIGKILL waits until that has followed it.
pub fn kill(process: Pid, signal: Signal) -> nix::Result<()> {
    let server = server_of(process.as_raw().cast_unsigned());
    let is_pause = matches!(signal, Signal::SIGSTOP | Signal::SIGCONT);
    let target = if is_pause {
        Pid::from_raw(server.cast_signed())
    } else {
        process
    };
    nix::sys::signal::kill(target, signal)?;
    match signal {
        Signal::SIGSTOP => wait_while(|| is_stop_pending(server)),
        Signal::SIGKILL if server.cast_signed() != process.as_raw() => {
            wait_while(|| is_alive(server))
        }
        _ => Ok(()),
    }
}

/// Sends SIGKILL, and waits for the exit. For `ozone mount`, also waits for all threads of its server.
pub fn kill_child(child: &mut Child) -> std::io::Result<()> {
    let server = server_of(child.id());
    child.kill()?;
    child.wait()?;
    if server != child.id() {
        await_exit(server)?;
    }
    Ok(())
}

/// Waits until all threads of a process have ended.
pub fn await_exit(process: u32) -> nix::Result<()> {
    wait_while(|| {
        is_alive(process)
            || field(process, "Threads:")
                .parse()
                .is_ok_and(|threads: u32| threads > 1)
    })
}

/// Returns the oldest server of the `ozone mount` with this id, or `process` itself if it has none.
pub fn server_of(process: u32) -> u32 {
    let children =
        fs::read_to_string(format!("/proc/{process}/task/{process}/children")).unwrap_or_default();
    let is_server = |child: &u32| {
        let environment = fs::read(format!("/proc/{child}/environ")).unwrap_or_default();
        environment
            .split(|byte| *byte == 0)
            .any(|it| it.starts_with(b"OZONE_MOUNT_SERVER="))
    };
    let mut children = children
        .split_whitespace()
        .filter_map(|child| child.parse::<u32>().ok());
    children.find(is_server).unwrap_or(process)
}

/// Returns the file `name` in `/proc` of all threads of a process, or nothing after its end.
pub fn of_threads(process: u32, name: &str) -> String {
    let listing = fs::read_dir(format!("/proc/{process}/task"));
    let threads = listing.into_iter().flatten().flatten();
    let texts = threads.filter_map(|it| fs::read_to_string(it.path().join(name)).ok());
    texts.collect::<Vec<_>>().join(" ")
}

fn wait_while(is_pending: impl Fn() -> bool) -> nix::Result<()> {
    let deadline = Instant::now() + STOP_TIMEOUT;
    while is_pending() {
        if Instant::now() > deadline {
            return Err(Errno::ETIMEDOUT);
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

/// Whether the main thread exists and has not exited.
fn is_alive(process: u32) -> bool {
    field(process, "State:").starts_with(|state: char| !matches!(state, 'Z' | 'X'))
}

/// The thread that takes the signal interrupts all others.
fn is_stop_pending(process: u32) -> bool {
    let pending = u64::from_str_radix(&field(process, "ShdPnd:"), 16).unwrap_or(0);
    let is_running = !field(process, "State:").starts_with(['T', 'Z']);
    is_running && pending & (1 << (Signal::SIGSTOP as u32 - 1)) != 0
}

/// Returns a field of the status of a process, or nothing after its end.
fn field(process: u32, name: &str) -> String {
    let status = fs::read_to_string(format!("/proc/{process}/status")).unwrap_or_default();
    let value = status.lines().find_map(|line| line.strip_prefix(name));
    value.unwrap_or_default().trim().to_owned()
}
