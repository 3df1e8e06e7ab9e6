//! Detects pauses of the SCM process.
//!
//! A stopped process or a suspended machine receives no heartbeats. That time must not count toward the datanodes'
//! heartbeat timeouts.

use std::time::Duration;

/// Detects pauses as long gaps between the periodic health checks.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Uptime {
    started: Duration,
    /// Monotonic time at which SCM was last seen running.
    last: Duration,
    /// A longer gap counts as a pause.
    max_gap: Duration,
    /// Total length of all pauses.
    paused: Duration,
}

impl Uptime {
    /// Starts at `now`. The caller must call [`Self::tick`] at least once per `max_gap`.
    pub(crate) fn new(now: Duration, max_gap: Duration) -> Self {
        Self {
            started: now,
            last: now,
            max_gap,
            paused: Duration::ZERO,
        }
    }

    /// Records that SCM is running. Returns the length of the pause that just ended, or zero.
    pub(super) fn tick(&mut self, now: Duration) -> Duration {
        let pause = self.pause_before(now);
        self.last = self.last.max(now);
        self.paused += pause;
        pause
    }

    /// Returns the length of a pause that no tick has recorded yet, or zero.
    pub(super) fn pause_before(&self, now: Duration) -> Duration {
        let gap = now.saturating_sub(self.last);
        if gap > self.max_gap {
            gap
        } else {
            Duration::ZERO
        }
    }

    /// Returns the uptime, excluding pauses.
    pub(super) fn uptime(&self, now: Duration) -> Duration {
        now.saturating_sub(self.started + self.paused)
    }
}
