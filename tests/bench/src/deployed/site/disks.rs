//! Disks with a limited rate. A seccomp filter stops each positional read or write of a datanode, and a thread of the
//! benchmark lets it continue when the disk would have finished it. Only block files are limited.
//!
//! Throttling a block device would also limit the databases on it, and its rules would outlive a killed benchmark.
//! `write` and `writev` pass the filter, because sockets use them. [`Disks::lift`] reveals data that has bypassed it.

use std::collections::{BTreeSet, HashMap};
use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd, AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::libc::{self, c_long, seccomp_notif, seccomp_notif_resp, sock_filter};
use nix::poll::{PollFd, PollFlags, ppoll};
use parking_lot::Mutex;

/// The transfers that a limit applies to.
#[derive(Clone, Copy)]
pub(crate) enum Direction {
    /// Every read counts as a miss of the page cache.
    Read,
    Write,
}

impl Direction {
    /// Returns the system calls with one buffer, with a vector, and with a vector and flags.
    fn calls(self) -> [c_long; 3] {
        match self {
            Self::Read => [libc::SYS_pread64, libc::SYS_preadv, libc::SYS_preadv2],
            Self::Write => [libc::SYS_pwrite64, libc::SYS_pwritev, libc::SYS_pwritev2],
        }
    }
}

struct Limit {
    direction: Direction,
    bytes_per_second: f64,
    busy_until: HashMap<PathBuf, Instant>,
    bytes: u64,
}

/// The reply to a stopped call.
enum Verdict {
    ContinueAt(Instant),
    WouldBlock,
}

/// The disks of a cluster. They have no limit at first.
#[derive(Clone, Default)]
pub(crate) struct Disks(Arc<Mutex<Option<Limit>>>);

impl Disks {
    /// Limits each disk to `mib` MiB/s.
    pub(crate) fn limit(&self, direction: Direction, mib: u32) {
        *self.0.lock() = Some(Limit {
            direction,
            bytes_per_second: f64::from(mib) * f64::from(1 << 20),
            busy_until: HashMap::new(),
            bytes: 0,
        });
    }

    /// Removes the limit, and returns the bytes that it has applied to.
    pub(crate) fn lift(&self) -> u64 {
        self.0.lock().take().map_or(0, |limit| limit.bytes)
    }

    /// Makes each of `dirs` a disk for the process that `start` spawns. The paths must be canonical, and `start` must
    /// not wait for the process. Fails without root, and before Linux 5.5.
    pub(crate) fn attach<T: Send>(
        &self,
        dirs: Vec<PathBuf>,
        start: impl FnOnce() -> T + Send,
    ) -> io::Result<T> {
        // A thread cannot remove its filter.
        let filtered = || install_filter().map(|listener| (listener, start()));
        let joined = thread::scope(|scope| scope.spawn(filtered).join());
        let (listener, started) =
            joined.unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
        let disks = self.clone();
        thread::spawn(move || {
            if let Err(error) = disks.serve(&listener, &dirs) {
                eprintln!("the limited disks have failed: {error}");
            }
        });
        Ok(started)
    }

    /// Replies to the calls of one process, until it ends.
    fn serve(&self, listener: &OwnedFd, dirs: &[PathBuf]) -> io::Result<()> {
        // At most one call for each thread of the process.
        let mut stopped = BTreeSet::<(Instant, u64)>::new();
        loop {
            let (now, lifted) = (Instant::now(), self.0.lock().is_none());
            while let Some(&(due, id)) = stopped.first()
                && (lifted || due <= now)
            {
                stopped.pop_first();
                reply(listener, id, None)?;
            }
            let timeout = stopped.first().map(|(due, _)| (*due - now).into());
            let mut polled = [PollFd::new(listener.as_fd(), PollFlags::POLLIN)];
            match ppoll(&mut polled, timeout, None) {
                Ok(0) | Err(Errno::EINTR) => continue,
                other => other?,
            };
            if polled[0]
                .revents()
                .is_some_and(|it| it.contains(PollFlags::POLLHUP))
            {
                return Ok(());
            }
            let call = match receive(listener) {
                Err(Errno::ENOENT | Errno::EINTR) => continue,
                other => other?,
            };
            match self.charge(&call, dirs) {
                Some(Verdict::ContinueAt(due)) => _ = stopped.insert((due, call.id)),
                Some(Verdict::WouldBlock) => reply(listener, call.id, Some(Errno::EAGAIN))?,
                None => reply(listener, call.id, None)?,
            }
        }
    }

    /// Queues a call at its disk. Returns `None` if no limit applies to it.
    fn charge(&self, call: &seccomp_notif, dirs: &[PathBuf]) -> Option<Verdict> {
        let calls @ [plain, _, with_flags] = self.0.lock().as_ref()?.direction.calls();
        let number = Some(c_long::from(call.data.nr)).filter(|it| calls.contains(it))?;
        let [fd, address, count, _, _, flags] = call.data.args;
        let file = fs::read_link(format!("/proc/{}/fd/{fd}", call.pid)).ok()?;
        if file.extension()? != "block" {
            return None;
        }
        let disk = dirs.iter().find(|dir| file.starts_with(dir))?;
        if number == with_flags && flags & libc::RWF_NOWAIT as u64 != 0 {
            return Some(Verdict::WouldBlock);
        }
        let bytes = if number == plain {
            count
        } else {
            vector_bytes(call.pid, address, count).ok()?
        };
        let (mut limit, now) = (self.0.lock(), Instant::now());
        let limit = limit.as_mut()?;
        limit.bytes += bytes;
        let due = limit.busy_until.entry(disk.clone()).or_insert(now);
        *due = now.max(*due) + Duration::from_secs_f64(bytes as f64 / limit.bytes_per_second);
        Some(Verdict::ContinueAt(*due))
    }
}

/// Sums the lengths in an array of `iovec` in another process.
fn vector_bytes(pid: u32, address: u64, count: u64) -> io::Result<u64> {
    let mut array = vec![0; count.min(libc::UIO_MAXIOV as u64) as usize * size_of::<libc::iovec>()];
    File::open(format!("/proc/{pid}/mem"))?.read_exact_at(&mut array, address)?;
    let lengths = array.as_chunks().0.iter().skip(1).step_by(2);
    Ok(lengths.map(|it| usize::from_ne_bytes(*it) as u64).sum())
}

/// Filters the calls of this thread and of its later children. Returns the descriptor that reports them.
#[allow(unsafe_code)]
fn install_filter() -> io::Result<OwnedFd> {
    let instruction = |code: u32, k, jf| sock_filter {
        code: code as u16,
        jt: 0,
        jf,
        k,
    };
    // The number of the call is at offset 0.
    let mut code = vec![instruction(
        libc::BPF_LD | libc::BPF_W | libc::BPF_ABS,
        0,
        0,
    )];
    for number in [Direction::Read.calls(), Direction::Write.calls()].concat() {
        code.push(instruction(libc::BPF_JMP | libc::BPF_JEQ, number as u32, 1));
        code.push(instruction(libc::BPF_RET, libc::SECCOMP_RET_USER_NOTIF, 0));
    }
    code.push(instruction(libc::BPF_RET, libc::SECCOMP_RET_ALLOW, 0));
    let program = libc::sock_fprog {
        len: code.len() as u16,
        filter: code.as_mut_ptr(),
    };
    // Without the second flag, some kernels slow a filtered process with mitigations.
    let flags = libc::SECCOMP_FILTER_FLAG_NEW_LISTENER | libc::SECCOMP_FILTER_FLAG_SPEC_ALLOW;
    // SAFETY: the kernel copies `program` and `code` during the call, and returns a new descriptor.
    unsafe {
        let fd = libc::syscall(
            libc::SYS_seccomp,
            libc::SECCOMP_SET_MODE_FILTER,
            flags,
            &raw const program,
        );
        Ok(OwnedFd::from_raw_fd(Errno::result(fd)? as RawFd))
    }
}

#[allow(unsafe_code)]
fn receive(listener: &OwnedFd) -> nix::Result<seccomp_notif> {
    let request = nix::request_code_readwrite!(b'!', 0, size_of::<seccomp_notif>());
    // SAFETY: the struct has only integers, and SECCOMP_IOCTL_NOTIF_RECV fills one such struct.
    unsafe {
        let mut call: seccomp_notif = std::mem::zeroed();
        Errno::result(libc::ioctl(listener.as_raw_fd(), request, &raw mut call))?;
        Ok(call)
    }
}

/// Lets a call continue, or fails it with `error`.
#[allow(unsafe_code)]
fn reply(listener: &OwnedFd, id: u64, error: Option<Errno>) -> nix::Result<()> {
    let (error, flags) = match error {
        Some(error) => (-(error as i32), 0),
        None => (0, libc::SECCOMP_USER_NOTIF_FLAG_CONTINUE as u32),
    };
    let mut response = seccomp_notif_resp {
        id,
        val: 0,
        error,
        flags,
    };
    let request = nix::request_code_readwrite!(b'!', 1, size_of::<seccomp_notif_resp>());
    // SAFETY: SECCOMP_IOCTL_NOTIF_SEND reads one such struct.
    let result = unsafe { libc::ioctl(listener.as_raw_fd(), request, &raw mut response) };
    match Errno::result(result) {
        // A signal has ended the call.
        Ok(_) | Err(Errno::ENOENT) => Ok(()),
        Err(error) => Err(error),
    }
}
