//! Signals that have taken effect when the call returns.

use std::fs;
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::sys::signal::Signal;
use nix::unistd::Pid;

const STOP_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_micros(200);

/// Like kill(2), but waits for the effect of SIGSTOP. The kernel wakes one thread for that signal, and the others keep
/// serving requests until that thread gets a CPU.
pub fn kill(process: Pid, signal: Signal) -> nix::Result<()> {
    nix::sys::signal::kill(process, signal)?;
    let deadline = Instant::now() + STOP_TIMEOUT;
    while signal == Signal::SIGSTOP && is_stop_pending(process) {
        if Instant::now() > deadline {
            return Err(Errno::ETIMEDOUT);
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

/// The thread that takes the signal interrupts all others.
fn is_stop_pending(process: Pid) -> bool {
    let status = fs::read_to_string(format!("/proc/{process}/status")).unwrap_or_default();
    let field = |name: &str| {
        let value = status.lines().find_map(|line| line.strip_prefix(name));
        value.unwrap_or_default().trim()
    };
    let pending = u64::from_str_radix(field("ShdPnd:"), 16).unwrap_or(0);
    let is_running = !field("State:").starts_with(['T', 'Z']);
    is_running && pending & (1 << (Signal::SIGSTOP as u32 - 1)) != 0
}
