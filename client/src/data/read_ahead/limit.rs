//! Finds the largest window that still raises the rate of a stream.
//!
//! A reader cannot see the cause of its waiting. A larger window helps against a long round trip and against slow disks,
//! but only takes memory if a link or a CPU is full. The reader therefore tries it, and compares the rates.

use tokio::time::Instant;

/// The number of sizes. Each is twice the one before.
const LEVELS: usize = 4;
/// The factor by which a doubled window must raise the rate.
const MIN_GAIN: f64 = 1.25;
/// A size without gain is tried again after this many measurements.
const PROBE_INTERVAL: u32 = 2;

/// The limit of one cursor's window.
#[derive(Debug)]
pub(super) struct Limit {
    base: u64,
    level: usize,
    /// The latest rate at each level, in bytes a second.
    rates: [f64; LEVELS],
    /// Measurements until the next level is tried.
    pause: u32,
    /// The time and the offset at which the current measurement began.
    mark: Option<(Instant, u64)>,
}

impl Limit {
    pub(super) fn new(base: u64) -> Self {
        Self {
            base,
            level: 0,
            rates: [0.0; LEVELS],
            pause: 0,
            mark: None,
        }
    }

    pub(super) fn bytes(&self) -> u64 {
        self.base << self.level
    }

    /// Records that a cursor with a full window has reached `offset`. One measurement lasts for one window.
    pub(super) fn record(&mut self, offset: u64, now: Instant) {
        let (began, from) = *self.mark.get_or_insert((now, offset));
        if offset - from < self.bytes() {
            return;
        }
        let rate = (offset - from) as f64 / (now - began).as_secs_f64().max(1e-6);
        (self.rates[self.level], self.mark) = (rate, None);
        self.pause = self.pause.saturating_sub(1);
        if self.level > 0 && rate < MIN_GAIN * self.rates[self.level - 1] {
            (self.level, self.pause) = (self.level - 1, PROBE_INTERVAL);
        } else if let Some(above) = self.rates.get(self.level + 1)
            && (self.pause == 0 || *above >= MIN_GAIN * rate)
        {
            (self.level, self.pause) = (self.level + 1, 0);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::time::Duration;

    use super::*;

    #[test]
    fn the_limit_grows_only_while_the_rate_does() {
        let (mut limit, mut now, mut offset) = (Limit::new(16), Instant::now(), 0);
        // The rate is proportional to the window, up to `useful`. Returns the limits after they have settled.
        let mut limits = |useful: u64| {
            let step = |_| {
                now += Duration::from_secs(1) / limit.bytes().min(useful) as u32;
                offset += 1;
                limit.record(offset, now);
                limit.bytes()
            };
            let all = Vec::from_iter((0..2000).map(step));
            Vec::from_iter(BTreeSet::from_iter(all[1000..].iter().copied()))
        };
        assert_eq!(limits(8), [16, 32]);
        assert_eq!(limits(32), [32, 64]);
        assert_eq!(limits(1000), [128]);
        assert_eq!(limits(8), [16, 32]);
    }
}
