//! The leader's clock for all deletion by age (docs/design/raft.md).
//!
//! Rows carry the wall time of the leader that wrote them. Suppose that OM 1 puts a file into a trash of seven days, and
//! OM 2 takes over a minute later with a clock that is 40 days ahead. By wall times alone, the file is due. OM 2 therefore
//! accepts an age only with one of two proofs: its own clock has run that long without a jump, or the replicated
//! [`clock`] finds its wall time plausible.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use ozone_common::clock::{Clock, JumpDetector, PLAUSIBLE_GAP};
use ozone_proto::namespace::Moment;

use crate::error::Result;
use crate::state::clock;
use crate::store::rows::Rows;

/// Assumption: a caller of [`ExpiryClock::recent`] has read its rows within this many ms.
const MAX_SCAN_MS: u64 = 600_000;

/// Continues the replicated [`clock`] during one tenure. Timestamps are in ms since 1970.
pub(crate) struct ExpiryClock {
    clock: Arc<dyn Clock>,
    jumps: JumpDetector,
    /// The stored uptime in ms at the start of the tenure, and the monotonic time of that start.
    base: (u64, Duration),
}

impl ExpiryClock {
    pub(super) fn new(clock: Arc<dyn Clock>, last_tick: Moment) -> Self {
        Self {
            jumps: JumpDetector::new(&*clock),
            base: (last_tick.uptime_ms, clock.monotonic()),
            clock,
        }
    }

    /// Each command reads this, so a jump that reaches a timestamp is noticed.
    pub(super) fn now(&self) -> Moment {
        let (now, (stored_ms, since)) = (self.jumps.read(&*self.clock), self.base);
        Moment {
            wall_ms: now.wall_ms,
            uptime_ms: stored_ms + now.monotonic.saturating_sub(since).as_millis() as u64,
        }
    }

    /// Returns the uptime that must still pass until the wall clock is trusted, or 0.
    pub(crate) fn doubt_ms(&self, rows: &impl Rows) -> Result<u64> {
        doubt_ms(rows, self.now())
    }

    /// Returns the timestamp up to which all are at least `age` old, or `None` while the wall clock is in doubt.
    pub(crate) fn cutoff(&self, rows: &impl Rows, age: Duration) -> Result<Option<i64>> {
        if let Some(cutoff_ms) = self.jumps.read(&*self.clock).cutoff_ms(age) {
            return Ok(Some(cutoff_ms.cast_signed()));
        }
        let now = self.now();
        if doubt_ms(rows, now)? > 0 {
            return Ok(None);
        }
        if !clock::can_prove(rows, now, age)? {
            return Ok(Some(0));
        }
        // A plausible clock may still be wrong by that gap.
        let cutoff =
            Duration::from_millis(now.wall_ms).saturating_sub(age.saturating_add(PLAUSIBLE_GAP));
        Ok(Some(cutoff.as_millis() as i64))
    }

    /// Returns the timestamps that may be younger than `age`, or `None` if the clock has not been steady for that long.
    /// Later timestamps come from an earlier clock that was ahead. They are old too, and must not hold up a queue.
    pub(crate) fn recent(&self, age: Duration) -> Option<Range<i64>> {
        let now = self.jumps.read(&*self.clock);
        Some(now.cutoff_ms(age)?.cast_signed() + 1..(now.wall_ms + MAX_SCAN_MS).cast_signed())
    }
}

fn doubt_ms(rows: &impl Rows, now: Moment) -> Result<u64> {
    match clock::is_ticking(rows)? {
        true => clock::doubt_ms(rows, now),
        false => Ok(0),
    }
}
