//! Ends a run in which a thread never waits, or waits outside the simulation. Waiting for a CPU counts for neither.
//!
//! The watchdog is a real thread that the scheduler does not know, so it must not call a function of `interpose`.
#![allow(unsafe_code)]

use std::ffi::{c_int, c_void};
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::ptr::{null, null_mut};

use libc::{pthread_t, timespec};

use super::real;

/// The limit on the CPU time of a run, and on the time for which it sleeps without a break.
const LIMIT_SECONDS: i64 = 120;

struct Watched {
    cpu_clock: libc::clockid_t,
    /// Stays open, so that the numbers of other descriptors do not depend on real time.
    stat: File,
}

/// Watches the calling thread, which runs all simulated threads.
pub(super) fn start() {
    type Watch = extern "C" fn(Box<Watched>) -> !;
    type Create = unsafe extern "C" fn(*mut pthread_t, *const c_void, Watch, Box<Watched>) -> c_int;
    // Two real threads must not race for the first lookup, because the loser would wait in the simulation.
    real::syscall();
    let stat = File::open("/proc/thread-self/stat").expect("/proc is mounted");
    let (mut handle, mut thread) = (0, Box::new(Watched { cpu_clock: 0, stat }));
    // SAFETY: both results are writable, and `watch` takes the box.
    let errno = unsafe {
        libc::pthread_getcpuclockid(libc::pthread_self(), &raw mut thread.cpu_clock);
        real::function::<Create>(c"pthread_create")(&raw mut handle, null(), watch, thread)
    };
    assert_eq!(errno, 0, "cannot start a thread");
}

extern "C" fn watch(thread: Box<Watched>) -> ! {
    let (syscall, mut asleep) = (real::syscall(), 0);
    let [mut used, second] = [0, 1].map(|tv_sec| timespec { tv_sec, tv_nsec: 0 });
    loop {
        let before = (used.tv_sec, used.tv_nsec);
        // SAFETY: both times are valid.
        unsafe {
            syscall(
                libc::SYS_nanosleep,
                &raw const second,
                null_mut::<timespec>(),
            );
            syscall(libc::SYS_clock_gettime, thread.cpu_clock, &raw mut used);
        }
        let has_run = (used.tv_sec, used.tv_nsec) != before;
        asleep = if has_run || is_runnable(&thread.stat) {
            0
        } else {
            asleep + 1
        };
        if used.tv_sec >= LIMIT_SECONDS {
            fail("FAILED: the run has used up its CPU time; look for a loop that never waits\n");
        } else if asleep >= LIMIT_SECONDS {
            fail(
                "FAILED: the run is blocked; look for a lock or a system call that is not simulated\n",
            );
        }
    }
}

/// Returns whether the thread has a CPU or waits for one.
fn is_runnable(stat: &File) -> bool {
    let mut line = [0; 64];
    stat.read_at(&mut line, 0).is_ok() && line.windows(4).any(|field| field == b") R ")
}

fn fail(message: &str) -> ! {
    // SAFETY: the message has that length.
    unsafe {
        libc::write(libc::STDERR_FILENO, message.as_ptr().cast(), message.len());
        libc::_exit(1)
    }
}
