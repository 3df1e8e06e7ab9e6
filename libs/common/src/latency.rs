//! Estimates how long a repeated operation takes, for timeouts that follow the hardware.

use std::collections::VecDeque;
use std::time::Duration;

/// Pacing. A slow sample counts for one to two of these periods.
const PERIOD_SECS: u64 = 20;
/// Number of samples for the median.
const NEWEST: usize = 9;

/// The recent durations of one operation. Each `now` is the time of one monotonic clock.
#[derive(Debug, Clone, Default)]
pub struct Latency {
    /// Number of the period of the last sample.
    period: u64,
    /// The two highest samples, descending, of that period and of the one before.
    peaks: [[Duration; 2]; 2],
    newest: VecDeque<Duration>,
}

impl Latency {
    pub fn record(&mut self, now: Duration, took: Duration) {
        let [[first, second], before] = self.peaks_at(now);
        self.peaks = [[first.max(took), second.max(first.min(took))], before];
        self.period = self.period.max(now.as_secs() / PERIOD_SECS);
        self.newest.truncate(NEWEST - 1);
        self.newest.push_front(took);
    }

    fn peaks_at(&self, now: Duration) -> [[Duration; 2]; 2] {
        match (now.as_secs() / PERIOD_SECS).saturating_sub(self.period) {
            0 => self.peaks,
            1 => [Default::default(), self.peaks[0]],
            _ => Default::default(),
        }
    }

    /// Returns the second-highest sample of the last 20 to 40 s, or zero. One hang thus lengthens no timeout.
    pub fn recurring(&self, now: Duration) -> Duration {
        let [[a, b], [c, d]] = self.peaks_at(now);
        a.min(c).max(b).max(d)
    }

    /// Returns the median of the last nine samples, however old, or zero.
    pub fn typical(&self) -> Duration {
        let mut sorted = Vec::from(self.newest.clone());
        sorted.sort_unstable();
        let middle = sorted.len().saturating_sub(1) / 2;
        sorted.get(middle).copied().unwrap_or_default()
    }

    /// Returns [`Self::typical`] if it is evidence of the present: five or more samples, the last within 40 to 60 s.
    pub fn sustained(&self, now: Duration) -> Option<Duration> {
        let is_recent = now.as_secs() / PERIOD_SECS <= self.period + 2;
        (is_recent && self.newest.len() > NEWEST / 2).then(|| self.typical())
    }

    /// Returns the last sample, or zero.
    pub fn latest(&self) -> Duration {
        self.newest.front().copied().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_delay_counts_when_it_recurs_and_until_it_is_old() {
        let (mut latency, secs) = (Latency::default(), Duration::from_secs);
        for took in [1, 9, 1, 1] {
            latency.record(secs(19), secs(took));
        }
        assert_eq!(latency.recurring(secs(19)), secs(1));
        assert_eq!(latency.sustained(secs(19)), None);
        latency.record(secs(21), secs(5));
        assert_eq!(latency.sustained(secs(79)), Some(secs(1)));
        assert_eq!(latency.sustained(secs(80)), None);
        assert_eq!(latency.recurring(secs(39)), secs(5));
        assert_eq!(latency.recurring(secs(40)), secs(0));
        assert_eq!((latency.typical(), latency.latest()), (secs(1), secs(5)));
    }
}
