//! The clock by which the leader lets leases expire. It stands still while the leader could renew none.
//!
//! Suppose that the leader is without a quorum for two seconds. By true time all leases have expired, so each mount would
//! have to drop its whole cache. A slow clock is safe: the mount goes by its own, and the leader only waits longer.

use std::sync::{Arc, Weak};
use std::time::Duration;

use ozone_common::clock::{Clock, Sleep};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::Leader;
use super::grants::LEASE_DURATION;

/// Pacing of the confirmations of leadership: half a tick of the process.
const INTERVAL: Duration = Duration::from_millis(125);
/// Pacing: how long the clock runs after a confirmation.
const RUN_TIME: Duration = Duration::from_millis(250);
/// Deadline of a confirmation, after which no session counts as silent. Shorter than the timeout of a session.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(3);

/// Starts at the time of the true clock, and only falls behind it.
#[derive(Debug)]
pub(super) struct LeaseClock {
    clock: Arc<dyn Clock>,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// The true time at which the clock stops.
    runs_until: Duration,
    /// The total time of earlier stops.
    behind: Duration,
}

impl LeaseClock {
    pub(super) fn new(clock: Arc<dyn Clock>) -> Self {
        let state = State {
            runs_until: clock.monotonic() + RUN_TIME,
            behind: Duration::ZERO,
        };
        Self {
            clock,
            state: state.into(),
        }
    }

    fn wind(&self) {
        let (mut state, now) = (self.state.lock(), self.clock.monotonic());
        let stopped_at = std::mem::replace(&mut state.runs_until, now + RUN_TIME);
        state.behind += now.saturating_sub(stopped_at);
    }
}

impl Clock for LeaseClock {
    fn wall_ns(&self) -> u64 {
        self.clock.wall_ns()
    }

    fn monotonic(&self) -> Duration {
        let state = self.state.lock();
        self.clock.monotonic().min(state.runs_until) - state.behind
    }

    /// Sleeps by true time, so that long polls return. A wait for an expiry reads the clock again.
    fn sleep(&self, duration: Duration) -> Sleep {
        self.clock.sleep(duration)
    }
}

impl Leader {
    /// Lets leases and sessions age only while a quorum confirms the leader. Returns when the tenure has ended.
    ///
    /// After `stop`, a suspended tenure ends, because its proposals would hold up the shutdown.
    pub(crate) async fn track_quorum(leader: Weak<Self>, stop: CancellationToken) {
        while let Some(leader) = leader.upgrade() {
            let Some(pause) = leader.await_quorum(&stop).await else {
                return;
            };
            let pause = leader.clock.sleep(pause);
            drop(leader);
            pause.await;
        }
    }

    /// Returns the time until the next confirmation, or `None` if the tenure has ended.
    async fn await_quorum(&self, stop: &CancellationToken) -> Option<Duration> {
        let (began, mut was_suspended) = (self.now(), false);
        let mut confirmation = self.tenure.read_index();
        loop {
            tokio::select! {
                biased;
                () = self.tenure.ended() => return None,
                confirmed = &mut confirmation => break confirmed.ok().map(drop)?,
                () = self.clock.sleep(INTERVAL) => {}
            }
            if self.tenure.is_interrupted() || self.now() > began + CONFIRM_TIMEOUT {
                if !std::mem::replace(&mut was_suspended, true) {
                    tracing::warn!(
                        "the leader waits for a quorum, and keeps the state of its clients"
                    );
                }
                self.open_files.keep_all_alive(self.now());
                if stop.is_cancelled() {
                    self.tenure.end();
                }
            }
        }
        if was_suspended {
            tracing::info!("the leader has a quorum again");
            // The mounts have looked for another leader, and need time to return.
            return Some(LEASE_DURATION);
        }
        self.lease_clock.wind();
        Some(self.clock.until_tick(INTERVAL))
    }
}

#[cfg(test)]
mod tests {
    use ozone_common::clock::ManualClock;

    use super::*;

    #[test]
    fn time_without_a_quorum_does_not_count() {
        let truth = Arc::new(ManualClock::new(0));
        let clock = LeaseClock::new(truth.clone());
        let start = clock.monotonic();
        truth.advance(LEASE_DURATION * 60);
        assert_eq!(clock.monotonic(), start + RUN_TIME);
        for _ in 0..10 {
            clock.wind();
            truth.advance(INTERVAL);
        }
        assert_eq!(clock.monotonic(), start + RUN_TIME + INTERVAL * 10);
    }
}
