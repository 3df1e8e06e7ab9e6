//! Facts about calling processes, from `/proc`.
//!
//! The kernel numbers a caller in the mount's PID namespace, and gives one outside of it no number. `/proc` may belong
//! to another namespace, where the same number means another thread.

use std::collections::BTreeSet;
use std::fs;
use std::io::Read;
use std::num::NonZeroU32;
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use nix::libc;
use ozone_macros::boxed_async;
use rustix::process::{Pid, PidfdFlags, pidfd_open, test_kill_process};

/// `PIDFD_THREAD`, since Linux 6.9. Without it, only the first thread of a process has a pidfd.
const ANY_THREAD: PidfdFlags = PidfdFlags::from_bits_retain(libc::O_EXCL.cast_unsigned());

/// Linux numbers its threads below this. Those of the simulation are above.
const PID_MAX_LIMIT: u32 = 1 << 22;
/// The index of `exit_code` in `stat`, among the fields after the name.
const EXIT_CODE_FIELD: usize = 49;

/// Shells redirect to low descriptors.
const SEARCHED_DESCRIPTORS: usize = 32;
/// The limit of open files that most processes have.
const USUAL_DESCRIPTORS: usize = 1024;
/// Ends the search for the ancestors of a process, whose numbers may be reused meanwhile.
const MAX_GENERATIONS: usize = 256;
/// Deadline: ends a wait for a lock that the caller itself may hold, during exec.
const PROC_TIMEOUT: Duration = Duration::from_secs(5);

/// Deadline: a thread that has sent a request sleeps within this time, unless the request is asynchronous.
const SLEEP_TIMEOUT: Duration = Duration::from_millis(50);

/// `NSpid` has one number for each namespace from that of `/proc` down to that of the process.
static IS_PROC_OURS: LazyLock<bool> = LazyLock::new(|| {
    read("/proc/self/status").is_some_and(|status| numbers(&status, "NSpid:").count() <= 1)
});

static HAS_OUTSIDE_CALLERS: AtomicBool = AtomicBool::new(false);

/// What `/proc` tells about a call that may be a `writev`.
pub(crate) enum VectorWrite {
    /// The total length of its buffers.
    Length(u64),
    /// The thread has not gone to sleep: it waits for a core, or its request is asynchronous.
    Unknown,
}

/// The process of a calling thread.
pub(crate) struct Process {
    /// The thread group id, as `/proc` numbers it.
    pub(crate) id: u32,
    /// The supplementary groups of the thread.
    pub(crate) groups: Vec<u32>,
}

#[boxed_async]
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

/// Returns the id and the name of the thread's process. The kernel takes no lasting lock for this, so the call does not block.
pub(crate) fn id_and_name(thread: NonZeroU32) -> Option<(u32, String)> {
    let status = read(&format!("/proc/{}/status", number_in_proc(thread)?))?;
    let id = numbers(&status, "Tgid:").next()?;
    Some((id, read(&format!("/proc/{id}/comm"))?.trim_end().to_owned()))
}

/// The capability to change the owner and the group of any file, as a bit of a set.
pub(crate) const CAP_CHOWN: u64 = 1;
/// The capability to act as the owner of any file.
pub(crate) const CAP_FOWNER: u64 = 1 << 3;

/// Whether the thread is known to have all `wanted` capabilities over the users of this mount.
pub(crate) async fn is_capable(thread: Option<NonZeroU32>, wanted: u64) -> bool {
    let find = move || {
        let number = number_in_proc(thread?)?;
        let status = read(&format!("/proc/{number}/status"))?;
        let digits = status.lines().find_map(|it| it.strip_prefix("CapEff:"))?;
        let effective = u64::from_str_radix(digits.trim(), 16).ok()?;
        // Any user gets all capabilities in a user namespace of its own, but cannot map other users there.
        let has_all_users =
            read(&format!("/proc/{number}/uid_map"))? == read("/proc/self/uid_map")?;
        Some(has_all_users && effective & wanted == wanted)
    };
    matches!(tokio::task::spawn_blocking(find).await, Ok(Some(true)))
}

/// Whether one of the thread's first descriptors is open for writing the inode `ino`. True after a timeout, so that the
/// caller publishes no unfinished object.
pub(crate) async fn can_write(thread: Option<NonZeroU32>, ino: u64) -> bool {
    let find = move || {
        // The last octal digit of the flags is the access mode.
        let is_writable = |line: &str| line.starts_with("flags:") && !line.ends_with('0');
        descriptors(number_in_proc(thread?)?, SEARCHED_DESCRIPTORS)
            .find(|(own, info)| *own == ino && info.lines().any(is_writable))
    };
    let found = tokio::time::timeout(PROC_TIMEOUT, tokio::task::spawn_blocking(find)).await;
    matches!(found, Ok(Ok(Some(_))) | Err(_))
}

/// Returns the inode and the `fdinfo` of the first `limit` descriptors of a process. Blocks.
fn descriptors(number: u32, limit: usize) -> impl Iterator<Item = (u64, String)> {
    let dir = fs::read_dir(format!("/proc/{number}/fdinfo"));
    dir.into_iter().flatten().take(limit).filter_map(|entry| {
        let info = fs::read_to_string(entry.ok()?.path()).ok()?;
        let ino = info
            .lines()
            .find_map(|it| it.strip_prefix("ino:\t"))?
            .parse()
            .ok()?;
        Some((ino, info))
    })
}

/// Whether the thread belongs to the holder of one of the `locks`, each a process and an inode, or to a descendant of it.
/// Returns `None` if `/proc` does not tell.
///
/// In `(flock 9; work) 9>FILE`, the process that takes the lock exits at once, and the lock stays with the descriptor.
/// So each process that has the file open counts as a holder too.
pub(crate) async fn works_under(
    thread: Option<NonZeroU32>,
    locks: Vec<(u32, u64)>,
) -> Option<bool> {
    let status = |number: u32| read(&format!("/proc/{number}/status"));
    let find = move || {
        let own = numbers(&status(number_in_proc(thread?)?)?, "Tgid:").next();
        let parent = |child: &u32| numbers(&status(*child)?, "PPid:").find(|it| *it != 0);
        let lineage = Vec::from_iter(std::iter::successors(own, parent).take(MAX_GENERATIONS));
        let mut holders = locks
            .iter()
            .filter_map(|it| number_in_proc(NonZeroU32::new(it.0)?));
        let files = BTreeSet::from_iter(locks.iter().map(|it| it.1));
        let mut open = lineage
            .iter()
            .flat_map(|it| descriptors(*it, USUAL_DESCRIPTORS));
        Some(holders.any(|it| lineage.contains(&it)) || open.any(|it| files.contains(&it.0)))
    };
    let found = tokio::time::timeout(PROC_TIMEOUT, tokio::task::spawn_blocking(find)).await;
    found.ok()?.ok()?
}

/// Returns the inodes that `is_wanted` selects, and of which the process has dirty pages in a shared, writable mapping.
/// Returns `None` after a timeout.
pub(crate) async fn files_with_stores(
    process: u32,
    is_wanted: impl Fn(u64) -> bool + Send + 'static,
) -> Option<BTreeSet<u64>> {
    let find = move || {
        let number = number_in_proc(NonZeroU32::new(process)?)?;
        let mapped = |line: &str| {
            let mut fields = line.split(' ');
            fields
                .nth(1)
                .filter(|mode| mode.contains('w') && mode.ends_with('s'))?;
            fields.nth(2)?.parse().ok().filter(|ino| is_wanted(*ino))
        };
        // A process that closes a file in exec has no mappings yet, and holds a lock that a read of `maps` would wait for.
        numbers(&read(&format!("/proc/{number}/status"))?, "VmExe:").find(|kib| *kib > 0)?;
        // Unlike `smaps`, this visits no page.
        read(&format!("/proc/{number}/maps"))?
            .lines()
            .find_map(mapped)?;
        let (mut current, mut dirty) = (None, BTreeSet::new());
        for line in read(&format!("/proc/{number}/smaps"))?.lines() {
            current = mapped(line).or(current.filter(|_| !line.starts_with("VmFlags:")));
            dirty.extend(current.filter(|_| line.contains("_Dirty:") && !line.ends_with(" 0 kB")));
        }
        Some(dirty)
    };
    let found = tokio::time::timeout(PROC_TIMEOUT, tokio::task::spawn_blocking(find)).await;
    Some(found.ok()?.ok()?.unwrap_or_default())
}

/// Returns the length of all buffers of the `writev` in which the thread waits for a reply. Returns `None` for another call,
/// and if this process may not inspect the thread.
pub(crate) async fn vector_write_length(thread: Option<NonZeroU32>) -> Option<VectorWrite> {
    const CALLS: [libc::c_long; 3] = [libc::SYS_writev, libc::SYS_pwritev, libc::SYS_pwritev2];
    const WORD: usize = size_of::<usize>();
    let thread = thread.filter(|it| it.get() < PID_MAX_LIMIT)?;
    let find = move || {
        let (number, began) = (number_in_proc(thread)?, Instant::now());
        // The kernel shows the call only once the thread has gone to sleep.
        let call = loop {
            let call = read(&format!("/proc/{number}/syscall"))?;
            if !call.starts_with("running") {
                break call;
            }
            if began.elapsed() > SLEEP_TIMEOUT {
                return Some(VectorWrite::Unknown);
            }
            std::thread::yield_now();
        };
        let mut words = call.split(' ');
        words.next()?.parse().ok().filter(|it| CALLS.contains(it))?;
        // The descriptor comes first.
        let mut arguments = words
            .skip(1)
            .map(|it| u64::from_str_radix(it.strip_prefix("0x")?, 16).ok());
        let (address, count) = (arguments.next()??, arguments.next()??);
        // Each `iovec` has an address and a length.
        let mut vector = vec![0; count.min(libc::UIO_MAXIOV as u64) as usize * 2 * WORD];
        let memory = fs::File::open(format!("/proc/{number}/mem")).ok()?;
        memory.read_exact_at(&mut vector, address).ok()?;
        let lengths = vector.as_chunks::<WORD>().0.iter().skip(1).step_by(2);
        Some(VectorWrite::Length(lengths.fold(0, |sum: u64, it| {
            sum.saturating_add(usize::from_ne_bytes(*it) as u64)
        })))
    };
    let found = tokio::time::timeout(PROC_TIMEOUT, tokio::task::spawn_blocking(find)).await;
    found.ok()?.ok()?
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

/// Whether a signal is ending the thread's process. Takes no lock that a caller of the mount can hold.
pub(crate) fn is_killed(thread: NonZeroU32) -> bool {
    let find = || {
        let number = number_in_proc(thread)?;
        let status = read(&format!("/proc/{number}/status"))?;
        if status.contains("\nVmSize:") {
            return Some(has_fatal_signal(&status));
        }
        // The thread has taken its signal, has freed its memory, and closes its files.
        let stat = read(&format!("/proc/{number}/task/{number}/stat"))?;
        let code = stat
            .rsplit(')')
            .next()?
            .split_whitespace()
            .nth(EXIT_CODE_FIELD)?
            .parse()
            .ok()?;
        Some(libc::WIFSIGNALED(code) || has_fatal_signal(&status))
    };
    find() == Some(true)
}

fn has_fatal_signal(status: &str) -> bool {
    use libc::{SIGCHLD, SIGCONT, SIGKILL, SIGSTOP, SIGTSTP, SIGTTIN, SIGTTOU, SIGURG, SIGWINCH};
    let set = |label| {
        let digits = status.lines().find_map(|line| line.strip_prefix(label));
        digits
            .and_then(|it| u64::from_str_radix(it.trim(), 16).ok())
            .unwrap_or(0)
    };
    let bit = |signal: i32| 1_u64 << (signal - 1);
    let harmless = [
        SIGCHLD, SIGCONT, SIGSTOP, SIGTSTP, SIGTTIN, SIGTTOU, SIGURG, SIGWINCH,
    ];
    let fatal = match numbers(status, "TracerPid:").any(|tracer| tracer != 0) {
        // A debugger can discard any other.
        true => bit(SIGKILL),
        false => {
            !(harmless.into_iter().map(bit).sum::<u64>()
                | set("SigBlk:")
                | set("SigIgn:")
                | set("SigCgt:"))
        }
    };
    (set("SigPnd:") | set("ShdPnd:")) & fatal != 0
}

/// Whether a thread that has sent a request no longer exists.
pub(crate) fn has_exited(thread: NonZeroU32) -> bool {
    thread.get() < PID_MAX_LIMIT
        && Pid::from_raw(thread.get().cast_signed())
            .is_some_and(|pid| test_kill_process(pid) == Err(rustix::io::Errno::SRCH))
}

/// Whether the thread is known to sleep for something other than the reply to a request of its own.
pub(crate) fn awaits_no_reply(thread: NonZeroU32) -> bool {
    /// Parts of the names of kernel functions. An unknown name proves nothing.
    const OTHER_WAITS: [&str; 10] = [
        "folio_wait",
        "folio_lock",
        "wait_on_page",
        "lock_page",
        "fuse_get_req",
        "futex",
        "nanosleep",
        "poll",
        "pipe_",
        "do_wait",
    ];
    let function = number_in_proc(thread).and_then(|it| read(&format!("/proc/{it}/wchan")));
    function.is_some_and(|function| OTHER_WAITS.iter().any(|it| function.contains(it)))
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
    fn only_a_signal_that_will_end_the_process_is_fatal() {
        let pending = |signal: i32, rest| {
            has_fatal_signal(&format!("ShdPnd:\t{:016x}\n{rest}", 1 << (signal - 1)))
        };
        assert!(pending(libc::SIGQUIT, "TracerPid:\t0") && pending(libc::SIGKILL, "TracerPid:\t7"));
        for rest in ["SigCgt:\t04", "SigBlk:\t04", "SigIgn:\t04", "TracerPid:\t7"] {
            assert!(!pending(libc::SIGQUIT, rest), "{rest}");
        }
        assert!(!pending(libc::SIGTSTP, ""));
    }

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
