//! Samples and their statistics.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::error::Result;
use crate::targets::TargetKind;

/// A row of the table.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Workload {
    pub(crate) name: &'static str,
    /// The unit of the rate.
    pub(crate) unit: &'static str,
    /// The mount's goal with replication ONE, as a fraction of the raw disk's rate.
    pub(crate) goal: Option<f64>,
}

impl Workload {
    /// A row in files per second, without a goal.
    pub(crate) const fn files(name: &'static str) -> Self {
        Self {
            name,
            unit: "files/s",
            goal: None,
        }
    }
}

/// Counts of FUSE requests, of OM requests, of the write-back batches among those, and of the fsyncs of all Raft logs.
pub(crate) type Requests = [f64; 4];

/// A workload's rates, indexed by target and round.
#[derive(Debug)]
pub(crate) struct Row {
    pub(crate) workload: Workload,
    rates: [Vec<f64>; 3],
}

impl Row {
    /// Returns a target's median rate.
    pub(crate) fn rate(&self, kind: TargetKind) -> f64 {
        median(&self.rates[kind as usize])
    }

    /// Returns the mount's rate divided by that of `to`, for each round.
    fn ratios(&self, to: TargetKind) -> Vec<f64> {
        let mount = &self.rates[TargetKind::Mount as usize];
        let others = &self.rates[to as usize];
        mount.iter().zip(others).map(|(m, o)| m / o).collect()
    }

    /// Returns the median of the per-round ratios.
    pub(crate) fn ratio(&self, to: TargetKind) -> f64 {
        median(&self.ratios(to))
    }

    /// Returns the minimum and maximum of the per-round ratios.
    pub(crate) fn range(&self, to: TargetKind) -> (f64, f64) {
        let ratios = self.ratios(to);
        let min = ratios.iter().copied().fold(f64::INFINITY, f64::min);
        (min, ratios.iter().copied().fold(0.0, f64::max))
    }
}

/// All measurements, in the order of the first round.
#[derive(Debug, Default)]
pub(crate) struct Results {
    pub(crate) rows: Vec<Row>,
    /// The mount's requests for each unit of work, by workload, in the last round.
    pub(crate) requests: BTreeMap<&'static str, Requests>,
}

impl Results {
    /// Records that `amount` units of work took `time`.
    pub(crate) fn record(
        &mut self,
        workload: Workload,
        kind: TargetKind,
        amount: f64,
        time: Duration,
    ) {
        let rate = amount / time.as_secs_f64();
        let unit = workload.unit;
        eprintln!(
            "  {:<28} {:>5}  {rate:>10.1} {unit}",
            workload.name,
            kind.name()
        );
        let known = self.rows.iter().position(|row| row.workload == workload);
        let at = known.unwrap_or_else(|| {
            self.rows.push(Row {
                workload,
                rates: Default::default(),
            });
            self.rows.len() - 1
        });
        self.rows[at].rates[kind as usize].push(rate);
    }
}

/// Runs `work` and returns its result and duration.
pub(crate) fn timed<T>(work: impl FnOnce() -> Result<T>) -> Result<(T, Duration)> {
    let start = Instant::now();
    let done = work()?;
    Ok((done, start.elapsed()))
}

/// Returns the median, or NaN if there are no samples.
pub(crate) fn median(samples: &[f64]) -> f64 {
    let mut sorted = samples.to_vec();
    sorted.sort_by(f64::total_cmp);
    match sorted.len() {
        0 => f64::NAN,
        n if n % 2 == 1 => sorted[n / 2],
        n => f64::midpoint(sorted[n / 2 - 1], sorted[n / 2]),
    }
}

#[cfg(test)]
#[allow(clippy::float_cmp)]
mod tests {
    use super::*;

    #[test]
    fn the_median_is_the_middle() {
        assert_eq!(median(&[3.0, 1.0, 9.0]), 3.0);
        assert_eq!(median(&[4.0, 1.0, 9.0, 2.0]), 3.0);
        assert!(median(&[]).is_nan());
    }

    #[test]
    fn ratios_pair_samples_of_the_same_round() {
        let workload = Workload {
            name: "w",
            unit: "files/s",
            goal: None,
        };
        let mut results = Results::default();
        let second = Duration::from_secs(1);
        // In the third round, the disk runs at half speed for both targets.
        for (raw, mount) in [(100.0, 50.0), (100.0, 40.0), (50.0, 25.0)] {
            results.record(workload, TargetKind::Raw, raw, second);
            results.record(workload, TargetKind::Mount, mount, second);
        }
        let row = &results.rows[0];
        assert_eq!(row.rate(TargetKind::Raw), 100.0);
        assert_eq!(row.ratio(TargetKind::Raw), 0.5);
        assert_eq!(row.range(TargetKind::Raw), (0.4, 0.5));
    }
}
