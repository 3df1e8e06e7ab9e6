//! Busy polling of the FUSE device while one thread calls in a tight loop (docs/design/caching.md).
//!
//! Waking a sleeping reader costs as much as a request that is served from memory. So one reader polls for the next
//! request, and the others park, because the kernel would wake them in vain. Correctness never depends on this: parked
//! readers return after [`PARK_TIMEOUT`], whatever the polling one does.

use std::os::fd::{AsFd, OwnedFd};
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use parking_lot::{Condvar, Mutex};

/// Longest time for which a reader parks.
const PARK_TIMEOUT: Duration = Duration::from_millis(10);
/// Each short gap between requests adds one credit, and a long one halves them. Polling needs half of the maximum.
const MAX_CREDITS: u32 = 8;
/// A poll that takes this long has lost its CPU to other work, which a sleeping reader might have preempted.
const STARVED: Duration = Duration::from_millis(1);
/// Estimated gain of a poll that is not starved.
const GAIN: Duration = Duration::from_micros(10);
/// When the losses exceed the gains by this much, the machine is overloaded, and polling stops for [`BACKOFF`].
const MAX_DEBT: Duration = Duration::from_millis(30);
const BACKOFF: Duration = Duration::from_secs(1);

/// Coordinates the threads that read requests.
pub(crate) struct BusyPoll {
    device: OnceLock<OwnedFd>,
    policy: Mutex<Policy>,
    unpark: Condvar,
}

/// The step of a reader before its next read.
#[derive(Debug, PartialEq, Eq)]
enum Next {
    Read,
    Poll(Duration),
    Park,
}

struct Policy {
    /// Longest poll; zero disables polling.
    window: Duration,
    readers: usize,
    parked: usize,
    /// Thread id of the last caller.
    caller: u32,
    credits: u32,
    last_reply: Instant,
    /// Time lost in starved polls, less the gains since.
    debt: Duration,
    suspended_until: Instant,
}

impl BusyPoll {
    /// `readers` threads serve the device. One polls for up to `window` after each reply.
    pub(crate) fn new(readers: usize, window: Duration) -> Self {
        Self {
            device: OnceLock::new(),
            policy: Mutex::new(Policy::new(readers, window, Instant::now())),
            unpark: Condvar::new(),
        }
    }

    /// Enables polling. Until then, requests take no lock here.
    pub(crate) fn enable(&self, device: OwnedFd) {
        self.device.get_or_init(|| device);
    }

    /// Called by a reader that has answered a request of the thread `caller`, which it read at `started`. Returns when
    /// the reader should read again.
    pub(super) fn after_reply(&self, caller: u32, started: Instant) {
        let Some(device) = self.device.get() else {
            return;
        };
        let now = Instant::now();
        let mut policy = self.policy.lock();
        match policy.next(caller, started, now) {
            Next::Read if policy.credits == 0 => drop(self.unpark.notify_all()),
            Next::Read => {}
            Next::Park => {
                policy.parked += 1;
                self.unpark.wait_for(&mut policy, PARK_TIMEOUT);
                policy.parked -= 1;
            }
            Next::Poll(window) => {
                drop(policy);
                let polled = poll_until_readable(device, now, window);
                self.policy.lock().record_poll(now + polled, polled);
            }
        }
    }

    /// Called before a request that keeps its reader busy, so that others serve the requests that arrive meanwhile.
    pub(super) fn before_bulk_request(&self) {
        if self.device.get().is_some() {
            self.policy.lock().credits = 0;
            self.unpark.notify_all();
        }
    }
}

impl Policy {
    fn new(readers: usize, window: Duration, now: Instant) -> Self {
        Self {
            window,
            readers,
            parked: 0,
            caller: 0,
            credits: 0,
            last_reply: now,
            debt: Duration::ZERO,
            suspended_until: now,
        }
    }

    /// Records a request that was read at `started` and answered at `now`. The thread id is 0 for RELEASE, and
    /// for all callers outside the mount's PID namespace.
    fn next(&mut self, caller: u32, started: Instant, now: Instant) -> Next {
        let gap = started.saturating_duration_since(self.last_reply);
        self.last_reply = now;
        self.credits = if caller == 0 {
            self.credits.saturating_sub(1)
        } else if caller != self.caller {
            self.caller = caller;
            0
        } else if gap < self.window && now >= self.suspended_until {
            (self.credits + 1).min(MAX_CREDITS)
        } else {
            self.credits / 2
        };
        if self.credits < MAX_CREDITS / 2 {
            Next::Read
        } else if self.parked + 1 < self.readers {
            Next::Park
        } else {
            Next::Poll(self.window)
        }
    }

    /// Records a poll that ended at `now` and took `polled`.
    fn record_poll(&mut self, now: Instant, polled: Duration) {
        if polled < STARVED.max(2 * self.window) {
            self.debt = self.debt.saturating_sub(GAIN);
            return;
        }
        self.debt += polled;
        if self.debt > MAX_DEBT {
            // The next attempt gives up sooner.
            (self.debt, self.suspended_until) = (MAX_DEBT / 2, now + BACKOFF);
        }
    }
}

/// Polls until a request waits or `window` has passed, and returns the time since `since`. Yields to all other work.
fn poll_until_readable(device: &OwnedFd, since: Instant, window: Duration) -> Duration {
    let mut polled = [PollFd::new(device.as_fd(), PollFlags::POLLIN)];
    while poll(&mut polled, PollTimeout::ZERO) == Ok(0) && since.elapsed() < window {
        std::thread::yield_now();
    }
    since.elapsed()
}

#[cfg(test)]
mod tests {
    use super::*;

    const WINDOW: Duration = Duration::from_micros(100);
    const SHORT: Duration = Duration::from_micros(10);

    /// Records eight requests of the `callers` in turn, `gap` apart. Returns the last decision.
    fn requests(policy: &mut Policy, callers: &[u32], gap: Duration) -> Option<Next> {
        let mut request = |caller: &u32| {
            let at = policy.last_reply + gap;
            policy.next(*caller, at, at)
        };
        let mut decisions: Vec<_> = callers.iter().cycle().take(8).map(&mut request).collect();
        decisions.pop()
    }

    #[test]
    fn readers_park_during_a_tight_loop_except_the_last_which_polls() {
        let mut policy = Policy::new(2, WINDOW, Instant::now());
        assert_eq!(requests(&mut policy, &[7], SHORT), Some(Next::Park));
        policy.parked = 1;
        assert_eq!(
            requests(&mut policy, &[7, 7, 0], SHORT),
            Some(Next::Poll(WINDOW))
        );
    }

    #[test]
    fn sparse_requests_several_callers_and_a_window_of_zero_cause_no_polling() {
        for (window, callers, gap) in [
            (WINDOW, &[7][..], WINDOW),
            (WINDOW, &[7, 8], SHORT),
            (WINDOW, &[0], SHORT),
            (Duration::ZERO, &[7], Duration::ZERO),
        ] {
            let mut policy = Policy::new(1, window, Instant::now());
            assert_eq!(requests(&mut policy, callers, gap), Some(Next::Read));
        }
    }

    #[test]
    fn polling_pauses_when_it_loses_more_than_it_gains() {
        let mut policy = Policy::new(1, WINDOW, Instant::now());
        for _ in 0..100 {
            policy.record_poll(policy.last_reply, STARVED);
            (0..100).for_each(|_| policy.record_poll(policy.last_reply, SHORT));
        }
        assert_eq!(requests(&mut policy, &[7], SHORT), Some(Next::Poll(WINDOW)));
        (0..100).for_each(|_| policy.record_poll(policy.last_reply, STARVED));
        assert_eq!(requests(&mut policy, &[7], SHORT), Some(Next::Read));
        policy.last_reply += BACKOFF;
        assert_eq!(requests(&mut policy, &[7], SHORT), Some(Next::Poll(WINDOW)));
    }
}
