//! Facts about calling processes, from `/proc`.
//!
//! The kernel numbers a caller in the mount's PID namespace, and gives one outside of it no number. `/proc` may belong
//! to another namespace, where the same number means another thread.

use std::fs;
use std::io::Read;
use std::num::NonZeroU32;
use std::os::fd::AsRawFd;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rustix::process::{Pid, PidfdFlags, pidfd_open};

/// `PIDFD_THREAD`, since Linux 6.9. Without it, only the first thread of a process has a pidfd.
const ANY_THREAD: PidfdFlags = PidfdFlags::from_bits_retain(nix::libc::O_EXCL.cast_unsigned());

/// Shells redirect to low descriptors.
const SEARCHED_DESCRIPTORS: usize = 32;
/// Ends a wait for a lock that the caller itself may hold, during exec.
const PROC_TIMEOUT: Duration = Duration::from_secs(5);

/// `NSpid` has one number for each namespace from that of `/proc` down to that of the process.
static IS_PROC_OURS: LazyLock<bool> = LazyLock::new(|| {
    read("/proc/self/status").is_some_and(|status| numbers(&status, "NSpid:").count() <= 1)
});

static HAS_OUTSIDE_CALLERS: AtomicBool = AtomicBool::new(false);

/// The process of a calling thread.
pub(crate) struct Process {
    /// The thread group id, as `/proc` numbers it.
    pub(crate) id: u32,
    /// The supplementary groups of the thread.
    pub(crate) groups: Vec<u32>,
}

impl Process {
    /// Returns `None` if the thread has no number, has exited, or is not visible in `/proc`.
    pub(crate) async fn of(thread: Option<NonZeroU32>) -> Option<Self> {
        let thread = thread?;
        let find = move || {
            let number = number_in_proc(thread)?;
            // Unlike `stat`, `status` takes no lock that a process holds during exec.
            let status = read(&format!("/proc/{number}/status"))?;
            let id = numbers(&status, "Tgid:").next()?;
            let groups = numbers(&status, "Groups:").collect();
            Some(Self { id, groups })
        };
        tokio::task::spawn_blocking(find).await.ok()?
    }
}

/// Whether one of the thread's first descriptors is known to be open for writing the inode `ino`.
pub(crate) async fn can_write(thread: Option<NonZeroU32>, ino: u64) -> bool {
    let find = move || {
        let dir = fs::read_dir(format!("/proc/{}/fdinfo", number_in_proc(thread?)?)).ok()?;
        let wanted = format!("\nino:\t{ino}\n");
        // The last octal digit of the flags is the access mode.
        let is_writable = |line: &str| line.starts_with("flags:") && !line.ends_with('0');
        dir.take(SEARCHED_DESCRIPTORS)
            .filter_map(|entry| fs::read_to_string(entry.ok()?.path()).ok())
            .find(|info| info.contains(&wanted) && info.lines().any(is_writable))
    };
    let found = tokio::time::timeout(PROC_TIMEOUT, tokio::task::spawn_blocking(find)).await;
    matches!(found, Ok(Ok(Some(_))))
}

/// Returns the CPU time of a thread. The kernel takes no lock for this, so the call does not block.
pub(crate) fn cpu_time(thread: NonZeroU32) -> Option<Duration> {
    let times = read(&format!("/proc/{}/schedstat", number_in_proc(thread)?))?;
    let nanoseconds = times.split(' ').next()?.parse().ok()?;
    // A kernel without these statistics reports 0.
    (nanoseconds > 0).then(|| Duration::from_nanos(nanoseconds))
}

/// Whether the thread, which waits for a reply, is known to run a 32-bit program. Reads no file of any disk or mount.
pub(crate) fn is_32_bit(thread: Option<NonZeroU32>) -> bool {
    let first_word = || {
        let path = format!("/proc/{}/auxv", number_in_proc(thread?)?);
        let mut word = [0; 8];
        fs::File::open(path).ok()?.read_exact(&mut word).ok()?;
        Some(u64::from_ne_bytes(word))
    };
    // The vector begins with a small type number. With words of 32 bits, these bytes also hold its value.
    first_word().is_some_and(|word| word > u64::from(u32::MAX))
}

/// Records a call from outside of the mount's PID namespace.
pub(crate) fn note_outside_caller() {
    HAS_OUTSIDE_CALLERS.store(true, Ordering::Relaxed);
}

/// Whether `/proc` shows all processes that have used the mount. Blocks.
pub(crate) fn are_all_visible() -> bool {
    !HAS_OUTSIDE_CALLERS.load(Ordering::Relaxed) && fs::read_link("/proc/self").is_ok()
}

/// Translates a thread's number to the namespace of `/proc`.
fn number_in_proc(thread: NonZeroU32) -> Option<u32> {
    if *IS_PROC_OURS {
        return Some(thread.get());
    }
    let pid = Pid::from_raw(thread.get().try_into().ok()?)?;
    let pidfd = pidfd_open(pid, ANY_THREAD)
        .or_else(|_| pidfd_open(pid, PidfdFlags::empty()))
        .ok()?;
    let info = read(&format!("/proc/thread-self/fdinfo/{}", pidfd.as_raw_fd()))?;
    numbers(&info, "Pid:").next()
}

/// The name of a process need not be UTF-8.
fn read(path: &str) -> Option<String> {
    Some(String::from_utf8_lossy(&fs::read(path).ok()?).into_owned())
}

/// Parses the numbers in the line that starts with `label`.
fn numbers<'t>(text: &'t str, label: &str) -> impl Iterator<Item = u32> + use<'t> {
    let line = text.lines().find_map(|line| line.strip_prefix(label));
    line.unwrap_or_default()
        .split_whitespace()
        .filter_map(|word| word.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_of_the_status_has_any_count_of_numbers() {
        let groups = |status| Vec::from_iter(numbers(status, "Groups:"));
        assert_eq!(
            groups("Name:\tcat\nUid:\t5\nGroups:\t4 24 1000 \nVmPeak:\t1 kB\n"),
            [4, 24, 1000]
        );
        assert!(groups("Name:\tcat\nGroups:\t \n").is_empty() && groups("").is_empty());
    }
}
