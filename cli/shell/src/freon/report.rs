//! The summary of a load test, as Ozone prints it.

use std::fmt;
use std::time::Duration;

use hdrhistogram::Histogram;

use crate::error::{CliError, Result};
use crate::output::print_stderr;

/// Latency quantiles and their labels in Ozone's output.
const QUANTILES: [(f64, &str); 6] = [
    (0.5, "median ="),
    (0.75, "75% <="),
    (0.95, "95% <="),
    (0.98, "98% <="),
    (0.99, "99% <="),
    (0.999, "99.9% <="),
];

/// Keeps microseconds exact up to 262 ms in 2 MiB. Each doubling of the longest latency takes another MiB.
const SIGNIFICANT_DIGITS: u8 = 5;

/// The results of a load test.
pub(super) struct Report {
    timer: &'static str,
    /// The latency of each successful operation, in microseconds.
    times: Histogram<u64>,
    failures: u64,
    elapsed: Duration,
    bytes: u64,
}

impl Report {
    pub(super) fn new(timer: &'static str) -> Result<Self> {
        Ok(Self {
            timer,
            times: Histogram::new(SIGNIFICANT_DIGITS)?,
            failures: 0,
            elapsed: Duration::ZERO,
            bytes: 0,
        })
    }

    pub(super) fn add_success(&mut self, latency: Duration, bytes: u64) {
        self.times += latency.as_micros() as u64;
        self.bytes += bytes;
    }

    pub(super) fn add_failure(&mut self) {
        self.failures += 1;
    }

    /// Records the duration of the whole test.
    pub(super) fn finish(self, elapsed: Duration) -> Self {
        Self { elapsed, ..self }
    }

    pub(super) fn successes(&self) -> u64 {
        self.times.len()
    }

    /// Prints the summary, and fails if any operation failed.
    pub(super) fn conclude(&self) -> Result<()> {
        print_stderr(&self.to_string());
        self.check()
    }

    /// Fails if any operation failed.
    pub(super) fn check(&self) -> Result<()> {
        match self.failures {
            0 => Ok(()),
            _ => Err(CliError::LoadTest),
        }
    }

    /// Returns the nearest-rank latency quantile, in milliseconds.
    fn quantile(&self, fraction: f64) -> f64 {
        self.times.value_at_quantile(fraction) as f64 / 1e3
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.elapsed.as_secs_f64();
        writeln!(f, "-- Timers {:-<70}\n{}", "", self.timer)?;
        writeln!(f, "{:>20} {}", "count =", self.times.len())?;
        let mut line =
            |name: &str, value: f64, unit: &str| writeln!(f, "{name:>20} {value:.2} {unit}");
        let rate = |amount: f64| if seconds > 0.0 { amount / seconds } else { 0.0 };
        let calls = rate(self.times.len() as f64);
        let mebibytes = rate(self.bytes as f64) / f64::from(1 << 20);
        line("mean rate =", calls, "calls/second")?;
        line("throughput =", mebibytes, "MB/second")?;
        line("min =", self.quantile(0.0), "milliseconds")?;
        line("max =", self.quantile(1.0), "milliseconds")?;
        line("mean =", self.times.mean() / 1e3, "milliseconds")?;
        line("stddev =", self.times.stdev() / 1e3, "milliseconds")?;
        for (fraction, name) in QUANTILES {
            line(name, self.quantile(fraction), "milliseconds")?;
        }
        writeln!(f, "\n\nTotal execution time (sec): {seconds:.0}")?;
        writeln!(f, "Failures: {}", self.failures)?;
        write!(f, "Successful executions: {}", self.successes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_summary_has_ozones_lines() {
        let mut report = Report::new("key-create").unwrap();
        for ms in (1..=100).rev() {
            report.add_success(
                Duration::from_millis(ms),
                if ms <= 10 { 1 << 20 } else { 0 },
            );
        }
        let text = report.finish(Duration::from_secs(2)).to_string();
        for line in [
            "-- Timers ----------------------------------------------------------------------",
            "key-create",
            "             count = 100",
            "         mean rate = 50.00 calls/second",
            "        throughput = 5.00 MB/second",
            "               min = 1.00 milliseconds",
            "               max = 100.00 milliseconds",
            "              mean = 50.50 milliseconds",
            "            stddev = 28.87 milliseconds",
            "            median = 50.00 milliseconds",
            "              75% <= 75.00 milliseconds",
            "            99.9% <= 100.00 milliseconds",
            "Total execution time (sec): 2",
            "Failures: 0",
            "Successful executions: 100",
        ] {
            assert!(text.lines().any(|l| l == line), "{line:?} in\n{text}");
        }
    }

    #[test]
    fn a_run_without_success_has_a_summary_too() {
        let mut report = Report::new("key-create").unwrap();
        (0..3).for_each(|_| report.add_failure());
        let report = report.finish(Duration::ZERO);
        let text = report.to_string();
        assert!(
            text.contains("Failures: 3\nSuccessful executions: 0"),
            "{text}"
        );
        assert!(!text.contains("NaN") && !text.contains("inf"), "{text}");
        assert!(report.check().is_err());
    }
}
