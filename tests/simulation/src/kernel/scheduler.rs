//! Decides which thread runs next, and at which simulated time.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use super::context::Context;

/// A woken thread usually runs within this many microseconds.
const LATENCY_US: u64 = 100;
/// One wake in this many takes up to [`STARVED_US`].
const STARVED_ONE_IN: u64 = 300;
const STARVED_US: u64 = 30_000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Priority {
    /// The thread runs after a random latency.
    Normal,
    /// The thread runs before all others, even if its process is dead. RocksDB shares its threads among all databases,
    /// and holds real mutexes while it waits for them. A call and the compactions that it causes thus form one step.
    Immediate,
}

/// A time, and a sequence number that breaks ties.
type Turn = (Duration, u64);

struct Thread {
    context: &'static Context,
    process: usize,
    /// Its `pthread_t`; 0 for the main thread and for one that has ended.
    handle: usize,
    waits_on: Option<usize>,
    turn: Option<Turn>,
    woken: bool,
}

pub(super) struct ProcessState {
    pub(super) name: &'static str,
    pub(super) skew: Duration,
    frozen_until: Duration,
}

pub(super) struct Scheduler {
    pub(super) now: Duration,
    pub(super) random: u64,
    pub(super) digest: u64,
    processes: Vec<ProcessState>,
    threads: Vec<Thread>,
    current: usize,
    /// A stack.
    immediate: Vec<usize>,
    turns: BTreeMap<Turn, usize>,
    sequence: u64,
    waiters: BTreeMap<usize, VecDeque<usize>>,
}

/// The output function of SplitMix64.
fn mix(mut value: u64) -> u64 {
    value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ (value >> 31)
}

impl Scheduler {
    pub(super) const fn new() -> Self {
        Self {
            now: Duration::ZERO,
            random: 0,
            digest: 0,
            processes: Vec::new(),
            threads: Vec::new(),
            current: 0,
            immediate: Vec::new(),
            turns: BTreeMap::new(),
            sequence: 0,
            waiters: BTreeMap::new(),
        }
    }

    /// Has an effect only in the first call, which may precede `main`.
    pub(super) fn adopt_main_thread(&mut self) {
        if self.threads.is_empty() {
            let process = self.add_process("main", Duration::ZERO);
            self.push_thread(Context::leak(), process, 0);
        }
    }

    pub(super) fn below(&mut self, bound: u64) -> u64 {
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        ((u128::from(mix(self.random)) * u128::from(bound)) >> 64) as u64
    }

    pub(super) fn record(&mut self, value: u64) {
        self.digest = mix(self.digest.wrapping_add(value).wrapping_add(1));
    }

    pub(super) fn add_process(&mut self, name: &'static str, skew: Duration) -> usize {
        self.processes.push(ProcessState {
            name,
            skew,
            frozen_until: Duration::ZERO,
        });
        self.processes.len() - 1
    }

    pub(super) fn process(&self) -> &ProcessState {
        &self.processes[self.threads[self.current].process]
    }

    /// Moves the running thread to `process`.
    pub(super) fn enter(&mut self, process: usize) {
        self.threads[self.current].process = process;
    }

    pub(super) fn freeze(&mut self, process: usize, until: Duration) {
        let frozen_until = &mut self.processes[process].frozen_until;
        *frozen_until = until.max(*frozen_until);
    }

    fn push_thread(&mut self, context: &'static Context, process: usize, handle: usize) {
        self.threads.push(Thread {
            context,
            process,
            handle,
            waits_on: None,
            turn: None,
            woken: false,
        });
    }

    /// Adds a child of the running thread.
    pub(super) fn add_thread(&mut self, context: &'static Context, handle: usize) {
        self.immediate.push(self.threads.len());
        self.push_thread(context, self.threads[self.current].process, handle);
    }

    pub(super) fn threads_alive(&self) -> usize {
        self.threads.iter().filter(|t| t.handle != 0).count()
    }

    pub(super) fn is_alive(&self, handle: usize) -> bool {
        self.threads.iter().rev().any(|t| t.handle == handle)
    }

    /// Ends the running thread, and wakes the thread that joins it. Returns the context of the former.
    pub(super) fn end_thread(&mut self) -> &'static Context {
        let handle = std::mem::take(&mut self.threads[self.current].handle);
        self.wake(handle, 1, Priority::Immediate);
        self.threads[self.current].context
    }

    /// Records the wait of the running thread, and returns its context.
    pub(super) fn suspend(
        &mut self,
        address: Option<usize>,
        until: Option<Duration>,
    ) -> &'static Context {
        let id = self.current;
        if let Some(address) = address {
            self.waiters.entry(address).or_default().push_back(id);
        }
        if let Some(until) = until {
            // Time passes even in a loop of expired timeouts.
            self.schedule(id, until.max(self.now + Duration::from_micros(1)));
        }
        let thread = &mut self.threads[id];
        (thread.waits_on, thread.woken) = (address, false);
        thread.context
    }

    pub(super) fn was_woken(&self) -> bool {
        self.threads[self.current].woken
    }

    pub(super) fn wake(&mut self, address: usize, count: usize, priority: Priority) -> usize {
        let mut woken = 0;
        while woken < count
            && let Some(&id) = self.waiters.get(&address).and_then(VecDeque::front)
        {
            self.end_wait(id);
            self.threads[id].woken = true;
            match priority {
                Priority::Immediate => self.immediate.push(id),
                Priority::Normal => {
                    let at = self.now + self.latency();
                    self.schedule(id, at);
                }
            }
            woken += 1;
        }
        woken
    }

    fn latency(&mut self) -> Duration {
        let bound = match self.below(STARVED_ONE_IN) {
            0 => STARVED_US,
            _ => LATENCY_US,
        };
        Duration::from_micros(1 + self.below(bound))
    }

    fn schedule(&mut self, id: usize, at: Duration) {
        self.sequence += 1;
        self.threads[id].turn = Some((at, self.sequence));
        self.turns.insert((at, self.sequence), id);
    }

    fn end_wait(&mut self, id: usize) {
        let thread = &mut self.threads[id];
        if let Some(turn) = thread.turn.take() {
            self.turns.remove(&turn);
        }
        if let Some(address) = thread.waits_on.take()
            && let Some(waiters) = self.waiters.get_mut(&address)
        {
            waiters.retain(|waiter| *waiter != id);
            if waiters.is_empty() {
                self.waiters.remove(&address);
            }
        }
    }

    /// Makes another thread the running one, and returns its context.
    pub(super) fn select_next(&mut self) -> &'static Context {
        self.current = self.immediate.pop().unwrap_or_else(|| self.next_turn());
        self.threads[self.current].context
    }

    fn next_turn(&mut self) -> usize {
        loop {
            let first = self.turns.pop_first();
            let ((at, _), id) = first.expect("the main thread waits with a timeout");
            let process = self.threads[id].process;
            match self.processes[process].frozen_until {
                Duration::MAX => {}
                until if until > at => {
                    let at = until + self.latency();
                    self.schedule(id, at);
                }
                _ => {
                    self.now = at;
                    self.end_wait(id);
                    self.record(at.as_nanos() as u64 ^ process as u64);
                    return id;
                }
            }
        }
    }
}
