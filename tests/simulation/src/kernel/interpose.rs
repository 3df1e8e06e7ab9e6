//! Replaces the functions of the C library that wait, start threads, or read time or randomness. The linker prefers
//! these definitions, also for the calls of Rust's standard library and of libstdc++.
//!
//! The safety conditions of each function are those of its manual page.
#![allow(unsafe_code)]

use std::ffi::{c_char, c_int, c_long, c_uint, c_void};
use std::io::IoSlice;
use std::sync::OnceLock;
use std::time::Duration;

use libc::{clockid_t, pthread_cond_t, pthread_mutex_t, pthread_t, timespec};
use parking_lot::Mutex;

use super::context::Context;
use super::{Priority, below, devices, now, real, scheduler, wait, wake};

/// The wall time and the monotonic time at the start of a run.
const WALL_ORIGIN: Duration = Duration::from_secs(1_800_000_000);
const MONOTONIC_ORIGIN: Duration = Duration::from_secs(1000);
/// `PTHREAD_DESTRUCTOR_ITERATIONS`.
const DESTRUCTOR_ROUNDS: usize = 4;

/// While this is set, it replaces all clocks, and each reading advances it.
static TICKING: Mutex<Option<Duration>> = Mutex::new(None);

type Routine = unsafe extern "C" fn(*mut c_void) -> *mut c_void;

/// Ends the process without destructors, which would wait for the threads of killed servers.
pub(crate) fn exit(code: c_int) -> ! {
    // SAFETY: no conditions.
    unsafe { libc::_exit(code) }
}

/// Runs `work` with clocks that are far in the future, and that advance with each reading.
pub(super) fn with_ticking_clock(work: impl FnOnce()) {
    *TICKING.lock() = Some(WALL_ORIGIN);
    work();
    *TICKING.lock() = None;
}

fn origin(clock: clockid_t) -> Duration {
    match clock {
        libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE => {
            WALL_ORIGIN + scheduler().process().skew
        }
        _ => MONOTONIC_ORIGIN,
    }
}

fn duration(time: &timespec) -> Duration {
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

/// Converts a reading of `clock` to simulated time.
fn deadline(clock: clockid_t, time: &timespec) -> Duration {
    duration(time).saturating_sub(origin(clock))
}

fn fail(errno: c_int) -> c_long {
    // SAFETY: the location is valid for this thread.
    unsafe { *libc::__errno_location() = errno };
    -1
}

#[unsafe(no_mangle)]
extern "C" fn clock_gettime(clock: clockid_t, out: &mut timespec) -> c_int {
    let time = match &mut *TICKING.lock() {
        Some(time) => std::mem::replace(time, *time + Duration::from_micros(20)),
        None => origin(clock) + now(),
    };
    (out.tv_sec, out.tv_nsec) = (time.as_secs() as _, time.subsec_nanos().into());
    // Only the leases of mounts use this clock. RocksDB and parking_lot read the others under locks that all hosts share.
    if clock == libc::CLOCK_BOOTTIME {
        ozone_common::preemption::point();
    }
    0
}

#[unsafe(no_mangle)]
extern "C" fn gettimeofday(out: &mut libc::timeval, _zone: *mut c_void) -> c_int {
    let time = origin(libc::CLOCK_REALTIME) + now();
    (out.tv_sec, out.tv_usec) = (time.as_secs() as _, time.subsec_micros().into());
    0
}

#[unsafe(no_mangle)]
unsafe extern "C" fn nanosleep(time: *const timespec, left: *mut timespec) -> c_int {
    // SAFETY: the conditions are the same.
    unsafe { clock_nanosleep(libc::CLOCK_MONOTONIC, 0, time, left) }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn clock_nanosleep(
    clock: clockid_t,
    flags: c_int,
    time: *const timespec,
    _left: *mut timespec,
) -> c_int {
    // SAFETY: the caller passes a valid time.
    let time = unsafe { &*time };
    let until = match flags {
        libc::TIMER_ABSTIME => deadline(clock, time),
        _ => now().saturating_add(duration(time)),
    };
    wait(None, Some(until));
    0
}

#[unsafe(no_mangle)]
extern "C" fn sched_yield() -> c_int {
    0
}

/// Reports one CPU. Concurrent maps choose their number of shards by the CPUs, and thereby the order of their entries.
#[unsafe(no_mangle)]
unsafe extern "C" fn sched_getaffinity(_thread: libc::pid_t, size: usize, set: *mut u8) -> c_int {
    // SAFETY: the caller passes a set of `size` bytes.
    let set = unsafe { std::slice::from_raw_parts_mut(set, size) };
    set.fill(0);
    set[0] = 1;
    0
}

/// There are no real sockets, so clients do without the short circuit to the datanode.
#[unsafe(no_mangle)]
extern "C" fn socket(_domain: c_int, _kind: c_int, _protocol: c_int) -> c_int {
    fail(libc::EAFNOSUPPORT) as c_int
}

/// The real files outlive every simulated crash, so they need no fsync.
#[unsafe(no_mangle)]
extern "C" fn fsync(_file: c_int) -> c_int {
    0
}

#[unsafe(no_mangle)]
extern "C" fn fdatasync(file: c_int) -> c_int {
    crate::wal::record_sync(file);
    0
}

/// Skips the preallocation of RocksDB, which would take hundreds of megabytes. It changes neither lengths nor contents.
#[unsafe(no_mangle)]
extern "C" fn fallocate(file: c_int, mode: c_int, offset: i64, length: i64) -> c_int {
    if mode == libc::FALLOC_FL_KEEP_SIZE {
        return 0;
    }
    // SAFETY: the call takes no addresses.
    unsafe { real::syscall()(libc::SYS_fallocate, file, mode, offset, length) as c_int }
}

/// The original would rename the real main thread, and thus the process.
#[unsafe(no_mangle)]
extern "C" fn pthread_setname_np(_thread: pthread_t, _name: *const c_char) -> c_int {
    0
}

#[unsafe(no_mangle)]
unsafe extern "C" fn read(file: c_int, buffer: *mut c_void, length: usize) -> isize {
    let Some(device) = devices::find(file) else {
        // SAFETY: the arguments are the caller's.
        return unsafe { real::syscall()(libc::SYS_read, file, buffer, length) as isize };
    };
    let Some(message) = device.read() else {
        return fail(libc::ENODEV) as isize;
    };
    assert!(message.len() <= length, "the buffer holds any message");
    // SAFETY: the buffer has `length` bytes.
    unsafe { buffer.copy_from(message.as_ptr().cast(), message.len()) };
    message.len() as isize
}

#[unsafe(no_mangle)]
unsafe extern "C" fn writev(file: c_int, parts: *const libc::iovec, count: c_int) -> isize {
    let Some(device) = devices::find(file) else {
        // SAFETY: the arguments are the caller's.
        return unsafe { real::syscall()(libc::SYS_writev, file, parts, count as usize) as isize };
    };
    // SAFETY: there are `count` parts, and `IoSlice` has the layout of `iovec`.
    let parts: &[IoSlice<'_>] = unsafe { std::slice::from_raw_parts(parts.cast(), count as usize) };
    let message = Vec::from_iter(parts.iter().map(|part| &**part)).concat();
    let length = message.len();
    device.write(message);
    length as isize
}

#[unsafe(no_mangle)]
unsafe extern "C" fn close(file: c_int) -> c_int {
    devices::remove(file);
    // SAFETY: the caller owns the descriptor.
    unsafe { real::syscall()(libc::SYS_close, file) as c_int }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(buffer: *mut c_void, length: usize, _flags: c_uint) -> isize {
    for at in 0..length {
        // SAFETY: the buffer has `length` bytes.
        unsafe { buffer.cast::<u8>().add(at).write(below(256) as u8) };
    }
    length as isize
}

/// The original is variadic. On x86-64 Linux, that does not change how integers are passed.
#[unsafe(no_mangle)]
unsafe extern "C" fn syscall(
    number: c_long,
    a: usize,
    b: usize,
    c: usize,
    d: usize,
    e: usize,
    f: usize,
) -> c_long {
    // SAFETY: the arguments are valid for the system call `number`.
    unsafe {
        match number {
            libc::SYS_futex => futex(a as _, b as c_int, c as u32, d as _),
            libc::SYS_getrandom => getrandom(a as _, b, 0) as c_long,
            _ => real::syscall()(number, a, b, c, d, e, f),
        }
    }
}

/// All locks, channels and idle runtimes of Rust code wait here.
unsafe fn futex(word: *const u32, op: c_int, value: u32, timeout: *const timespec) -> c_long {
    let op = op & !libc::FUTEX_PRIVATE_FLAG;
    if op == libc::FUTEX_WAKE {
        return wake(word as usize, value as usize, Priority::Normal) as c_long;
    }
    // SAFETY: a wait passes a valid word, and a valid or null timeout.
    let (actual, timeout) = unsafe { (*word, timeout.as_ref()) };
    let until = match op {
        libc::FUTEX_WAIT => timeout.map(|time| now().saturating_add(duration(time))),
        libc::FUTEX_WAIT_BITSET => timeout.map(|time| deadline(libc::CLOCK_MONOTONIC, time)),
        _ => panic!("futex operation {op} is not simulated"),
    };
    if actual != value {
        return fail(libc::EAGAIN);
    }
    match wait(Some(word as usize), until) {
        true => 0,
        false => fail(libc::ETIMEDOUT),
    }
}

/// Only RocksDB uses condition variables of the C library.
unsafe fn wait_for_condition(
    condition: *mut pthread_cond_t,
    mutex: *mut pthread_mutex_t,
    until: Option<Duration>,
) -> c_int {
    // SAFETY: the caller holds the mutex.
    unsafe {
        libc::pthread_mutex_unlock(mutex);
        let woken = wait(Some(condition as usize), until);
        libc::pthread_mutex_lock(mutex);
        if woken { 0 } else { libc::ETIMEDOUT }
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pthread_cond_wait(
    condition: *mut pthread_cond_t,
    mutex: *mut pthread_mutex_t,
) -> c_int {
    // SAFETY: the conditions are the same.
    unsafe { wait_for_condition(condition, mutex, None) }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pthread_cond_timedwait(
    condition: *mut pthread_cond_t,
    mutex: *mut pthread_mutex_t,
    time: &timespec,
) -> c_int {
    // SAFETY: the conditions are the same.
    unsafe { pthread_cond_clockwait(condition, mutex, libc::CLOCK_REALTIME, time) }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pthread_cond_clockwait(
    condition: *mut pthread_cond_t,
    mutex: *mut pthread_mutex_t,
    clock: clockid_t,
    time: &timespec,
) -> c_int {
    // SAFETY: the conditions are the same.
    unsafe { wait_for_condition(condition, mutex, Some(deadline(clock, time))) }
}

#[unsafe(no_mangle)]
extern "C" fn pthread_cond_signal(condition: *mut pthread_cond_t) -> c_int {
    wake(condition as usize, 1, Priority::Immediate);
    0
}

#[unsafe(no_mangle)]
extern "C" fn pthread_cond_broadcast(condition: *mut pthread_cond_t) -> c_int {
    wake(condition as usize, usize::MAX, Priority::Immediate);
    0
}

struct Start {
    context: &'static Context,
    routine: Routine,
    argument: *mut c_void,
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pthread_create(
    handle: *mut pthread_t,
    attributes: *const c_void,
    routine: Routine,
    argument: *mut c_void,
) -> c_int {
    type Create = unsafe extern "C" fn(*mut pthread_t, *const c_void, Routine, *mut Start) -> c_int;
    let context = Context::leak();
    let start = Box::into_raw(Box::new(Start {
        context,
        routine,
        argument,
    }));
    // SAFETY: `run_thread` takes a `Start`, and the other arguments are the caller's.
    let handle = unsafe {
        let errno =
            real::function::<Create>(c"pthread_create")(handle, attributes, run_thread, start);
        assert_eq!(errno, 0, "cannot start a thread");
        *handle
    };
    context.wait_until_parked();
    scheduler().add_thread(context, handle as usize);
    0
}

unsafe extern "C" fn run_thread(start: *mut c_void) -> *mut c_void {
    // SAFETY: `pthread_create` has passed its box, with a routine and its argument.
    unsafe {
        let start = Box::from_raw(start.cast::<Start>());
        start.context.park();
        end_thread(std::ptr::null_mut());
        (start.routine)(start.argument)
    }
}

/// Registers itself as a thread-local destructor until the last round, because the others may wait or wake.
extern "C" fn end_thread(round: *mut c_void) {
    static KEY: OnceLock<libc::pthread_key_t> = OnceLock::new();
    if round as usize == DESTRUCTOR_ROUNDS {
        let mut scheduler = scheduler();
        let own = scheduler.end_thread();
        let next = scheduler.select_next();
        drop(scheduler);
        // SAFETY: this is the last destructor of a thread that `run_thread` has parked.
        return unsafe { own.end(next) };
    }
    let key = KEY.get_or_init(|| {
        let mut key = 0;
        // SAFETY: `key` is writable.
        unsafe { libc::pthread_key_create(&raw mut key, Some(end_thread)) };
        key
    });
    // SAFETY: the key exists, and the value is never dereferenced.
    unsafe { libc::pthread_setspecific(*key, round.wrapping_byte_add(1)) };
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pthread_join(handle: pthread_t, result: *mut *mut c_void) -> c_int {
    type Join = unsafe extern "C" fn(pthread_t, *mut *mut c_void) -> c_int;
    if scheduler().is_alive(handle as usize) {
        wait(Some(handle as usize), None);
    }
    // SAFETY: the arguments are the caller's.
    unsafe { real::function::<Join>(c"pthread_join")(handle, result) }
}
