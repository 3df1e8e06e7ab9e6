//! The simulated operating system: a scheduler, clocks and randomness that depend only on the seed.
//!
//! Only one thread runs at a time, until it waits. Running takes no simulated time. When no thread is
//! runnable, the clock jumps to the next timeout. [`interpose`] routes all waits of the process here.

mod context;
mod devices;
mod heap;
mod interpose;
mod real;
mod scheduler;
mod watchdog;

use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

pub(crate) use self::devices::{Device, open_device};
pub(crate) use self::interpose::exit;
use self::scheduler::{Priority, Scheduler};

/// The threads of one run of a server. A new thread belongs to the process of its parent.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Process(usize);

/// This many waiting threads grow the table of parking_lot to 4,096 entries, which suffice for [`MAX_THREADS`].
const TABLE_THREADS: usize = 683;
/// Includes the threads of killed processes.
const MAX_THREADS: usize = 1365;

/// Never contended: only the running thread locks it.
static SCHEDULER: Mutex<Scheduler> = Mutex::new(Scheduler::new());

fn scheduler() -> MutexGuard<'static, Scheduler> {
    let mut scheduler = SCHEDULER.try_lock().expect("only one thread runs");
    scheduler.adopt_main_thread();
    scheduler
}

/// Suspends this thread until a wake on `address`, or until the time `until`. Returns whether it was woken.
#[allow(unsafe_code)]
fn wait(address: Option<usize>, until: Option<Duration>) -> bool {
    let (own, next) = {
        let mut scheduler = scheduler();
        (scheduler.suspend(address, until), scheduler.select_next())
    };
    // SAFETY: the scheduler has returned the contexts of this thread and of one that waits.
    unsafe { own.switch_to(next) };
    scheduler().was_woken()
}

/// Makes up to `count` threads that wait on `address` runnable, and returns their number.
fn wake(address: usize, count: usize, priority: Priority) -> usize {
    scheduler().wake(address, count, priority)
}

/// Runs `calibrate`, which may spin until the clock advances, and then starts the run.
pub(crate) fn boot(seed: u64, calibrate: impl FnOnce()) {
    context::assert_supported();
    heap::install();
    watchdog::start();
    // parking_lot hands a lock to its waiter once a timer expires, and the lock's address selects the timer. These timers
    // start when its table grows. A table that has reached its full size in the far future makes addresses irrelevant.
    static GATE: parking_lot::Mutex<()> = parking_lot::Mutex::new(());
    let closed = GATE.lock();
    let mut threads = Vec::new();
    interpose::with_ticking_clock(|| {
        calibrate();
        threads.resize_with(TABLE_THREADS, || std::thread::spawn(|| drop(GATE.lock())));
        wait(None, Some(Duration::ZERO));
    });
    drop(closed);
    for thread in threads {
        thread.join().expect("the thread ends");
    }
    scheduler().random = seed;
}

/// Returns the simulated time since the start of the run.
pub(crate) fn now() -> Duration {
    scheduler().now
}

/// Returns a random number below `bound`.
pub(crate) fn below(bound: u64) -> u64 {
    scheduler().below(bound)
}

pub(crate) fn one_in(count: u64) -> bool {
    below(count) == 0
}

pub(crate) fn pick<T: Copy>(choices: &[T]) -> T {
    choices[below(choices.len() as u64) as usize]
}

/// Returns a random duration below `milliseconds`.
pub(crate) fn up_to_ms(milliseconds: u64) -> Duration {
    Duration::from_micros(below(milliseconds * 1000))
}

/// Adds to the digest of the run, which also covers each switch of threads.
pub(crate) fn record(value: u64) {
    scheduler().record(value);
}

pub(crate) fn digest() -> u64 {
    scheduler().digest
}

/// Returns the name of the running process.
pub(crate) fn process_name() -> &'static str {
    scheduler().process().name
}

impl Process {
    /// Starts a process whose wall clock is ahead by `skew`.
    pub(crate) fn spawn(
        name: &'static str,
        skew: Duration,
        main: impl FnOnce() + Send + 'static,
    ) -> Self {
        let threads = scheduler().threads_alive();
        assert!(threads < MAX_THREADS, "{threads} threads are too many");
        let process = scheduler().add_process(name, skew);
        std::thread::spawn(move || {
            scheduler().enter(process);
            main();
        });
        Self(process)
    }

    /// Like `SIGSTOP`, and `SIGCONT` after `duration`.
    pub(crate) fn pause(self, duration: Duration) {
        let until = now() + duration;
        scheduler().freeze(self.0, until);
    }

    /// Like `SIGKILL`: no thread runs again, and no destructor runs.
    pub(crate) fn kill(self) {
        scheduler().freeze(self.0, Duration::MAX);
    }
}
