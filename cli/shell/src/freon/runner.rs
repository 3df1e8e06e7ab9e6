//! Runs an operation repeatedly on concurrent workers and measures its latency.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use ozone_common::rng::{OsRng, Rng};
use ozone_common::units::parse_duration;
use parking_lot::Mutex;

use super::report::Report;
use crate::error::{CliError, Result};
use crate::output::print_stderr;

/// Length of a random key prefix.
const PREFIX_LENGTH: usize = 10;
const PREFIX_LETTERS: &[u8] = b"abcdefghijklmnopqrstuvwxyz0123456789";

/// Options of every load test.
#[derive(Debug, Clone, clap::Args)]
pub(super) struct RunOptions {
    /// Number of objects
    #[arg(short, long, default_value_t = 1000, value_parser = clap::value_parser!(u64).range(1..))]
    number_of_tests: u64,
    /// Number of concurrent workers
    #[arg(short, long, default_value_t = 10, value_parser = clap::value_parser!(u16).range(1..))]
    threads: u16,
    /// Objects are named PREFIX/NUMBER (default: a random prefix)
    #[arg(short, long, default_value = "", hide_default_value = true)]
    prefix: String,
    /// Run for this long, such as 30s, regardless of the number of objects
    #[arg(long, value_parser = parse_duration)]
    duration: Option<Duration>,
    /// Continue after a failure
    #[arg(short, long)]
    fail_at_end: bool,
}

/// Hands out object numbers to the workers.
struct Queue {
    next: AtomicU64,
    limit: u64,
    deadline: Option<Instant>,
    stopped: AtomicBool,
}

impl Queue {
    fn take(&self) -> Option<u64> {
        let late = self.deadline.is_some_and(|end| Instant::now() >= end);
        if late || self.stopped.load(Ordering::Relaxed) {
            return None;
        }
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        (number < self.limit).then_some(number)
    }
}

pub(super) fn random_name() -> String {
    let letter = |_| {
        let at = OsRng.below(PREFIX_LETTERS.len() as u64);
        char::from(PREFIX_LETTERS[usize::try_from(at).unwrap_or_default()])
    };
    (0..PREFIX_LENGTH).map(letter).collect()
}

impl RunOptions {
    pub(super) fn new(number_of_tests: u64, threads: u16) -> Self {
        Self {
            number_of_tests,
            threads,
            prefix: String::new(),
            duration: None,
            fail_at_end: false,
        }
    }

    /// Returns the configured key prefix, or a new random one.
    pub(super) fn prefix(&self) -> String {
        if !self.prefix.is_empty() {
            return self.prefix.clone();
        }
        random_name()
    }

    /// Runs `task` for each object number. Task errors are printed to stderr immediately and counted in the report.
    /// Fails only if a worker panics.
    pub(super) async fn run<T, F>(&self, timer: &'static str, task: T) -> Result<Report>
    where
        T: Fn(u64) -> F + Send + Sync + 'static,
        F: Future<Output = Result<u64>> + Send,
    {
        let report = Arc::new(Mutex::new(Report::new(timer)?));
        let started = Instant::now();
        let queue = Arc::new(Queue {
            next: AtomicU64::new(0),
            limit: match self.duration {
                Some(_) => u64::MAX,
                None => self.number_of_tests,
            },
            deadline: self.duration.map(|duration| started + duration),
            stopped: AtomicBool::new(false),
        });
        let task = Arc::new(task);
        let mut workers = Vec::new();
        for _ in 0..self.threads {
            let (queue, task, report) = (queue.clone(), task.clone(), report.clone());
            let fail_at_end = self.fail_at_end;
            workers.push(tokio::spawn(async move {
                while let Some(number) = queue.take() {
                    let start = Instant::now();
                    match task(number).await {
                        Ok(moved) => {
                            let latency = start.elapsed();
                            report.lock().add_success(latency, moved);
                        }
                        Err(error) => {
                            print_stderr(&format!("{timer} {number} failed: {}", error.report()));
                            report.lock().add_failure();
                            queue.stopped.fetch_or(!fail_at_end, Ordering::Relaxed);
                        }
                    }
                }
            }));
        }
        for worker in workers {
            worker.await.map_err(|_| CliError::Panicked)?;
        }
        let report = Arc::into_inner(report).ok_or(CliError::Panicked)?;
        Ok(report.into_inner().finish(started.elapsed()))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn options(number_of_tests: u64, fail_at_end: bool) -> RunOptions {
        RunOptions {
            fail_at_end,
            ..RunOptions::new(number_of_tests, 3)
        }
    }

    #[tokio::test]
    async fn each_number_is_done_once() {
        let seen: Arc<Mutex<Vec<u64>>> = Arc::default();
        let recorded = seen.clone();
        let report = options(100, false)
            .run("work", move |number| {
                let seen = seen.clone();
                async move {
                    seen.lock().push(number);
                    Ok(2)
                }
            })
            .await
            .unwrap();
        let seen = recorded.lock();
        assert_eq!(seen.len(), 100);
        assert_eq!(seen.iter().copied().collect::<BTreeSet<_>>().len(), 100);
        assert!(report.to_string().contains("Successful executions: 100"));
        assert!(report.check().is_ok());
    }

    async fn with_failures(fail_at_end: bool) -> Report {
        let task = |number| async move {
            match number {
                10 => Err(CliError::Argument("no".to_owned())),
                _ => Ok(0),
            }
        };
        options(100_000, fail_at_end)
            .run("work", task)
            .await
            .unwrap()
    }

    #[tokio::test]
    async fn a_failure_stops_the_run_without_fail_at_end() {
        let stopped = with_failures(false).await;
        assert!(stopped.successes() < 99_999);
        let whole = with_failures(true).await;
        assert_eq!(whole.successes(), 99_999);
        for report in [stopped, whole] {
            assert!(report.to_string().contains("Failures: 1"));
            assert!(report.check().is_err());
        }
    }

    #[test]
    fn the_default_prefix_is_random() {
        let options = options(1, false);
        let (one, other) = (options.prefix(), options.prefix());
        assert_eq!(one.len(), PREFIX_LENGTH);
        assert_ne!(one, other);
    }
}
