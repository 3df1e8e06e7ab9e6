//! The figures, the progress and the bandwidth limit of one round.

use std::fmt::Display;
use std::io::Write;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use bytesize::ByteSize;
use indicatif::{ProgressBar, ProgressFinish};
use ozone_client::proto::MirrorRound;
use ozone_common::rate::RateLimit;
use ozone_common::report;
use ozone_common::terminal;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::error::{MirrorError, Result};

/// The time between two lines of progress, if stderr is no terminal.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

pub(crate) struct Meter {
    /// Bytes in a second.
    bandwidth: Option<RateLimit>,
    began: Instant,
    bar: ProgressBar,
    counts: Mutex<Counts>,
}

/// Times count from the start of the round.
#[derive(Default)]
struct Counts {
    entries: u64,
    removed: u64,
    skipped: u64,
    postponed: u64,
    unverified: u64,
    bytes: u64,
    expected_bytes: u64,
    logged: Duration,
}

impl Meter {
    pub(crate) fn new(bandwidth: Option<NonZeroU64>) -> Arc<Self> {
        Arc::new(Self {
            bandwidth: bandwidth.map(|it| RateLimit::new(it.get())),
            began: Instant::now(),
            bar: ProgressBar::new_spinner().with_finish(ProgressFinish::AndClear),
            counts: Mutex::default(),
        })
    }

    /// Waits until the limit admits so many bytes of content, and counts them.
    pub(crate) async fn pass(&self, bytes: usize) {
        if let Some(bandwidth) = &self.bandwidth {
            bandwidth.acquire(bytes as u64).await;
        }
        self.update(|counts| counts.bytes += bytes as u64);
    }

    pub(crate) fn count_entries(&self, count: u64) {
        self.update(|counts| counts.entries += count);
    }

    pub(crate) fn count_removed(&self, count: u64) {
        self.update(|counts| counts.removed += count);
    }

    /// Names an entry and its problem.
    pub(crate) fn name(&self, path: &[u8], problem: impl Display) {
        let path = String::from_utf8_lossy(path);
        self.bar.suspend(|| report!("ozone: {path:?} {problem}"));
    }

    /// Names and counts an entry that does not arrive.
    pub(crate) fn skip(&self, path: &[u8], reason: impl Display) {
        self.name(path, format_args!("is skipped: {reason}"));
        self.counts.lock().skipped += 1;
    }

    pub(crate) fn skipped(&self) -> u64 {
        self.counts.lock().skipped
    }

    /// Counts an object that has changed while an import has read it.
    pub(crate) fn count_postponed(&self) {
        self.counts.lock().postponed += 1;
    }

    pub(crate) fn postponed(&self) -> u64 {
        self.counts.lock().postponed
    }

    /// Counts an imported object whose content has no digest to compare.
    pub(crate) fn count_unverified(&self) {
        self.counts.lock().unverified += 1;
    }

    /// Announces content that is yet to pass.
    pub(crate) fn announce(&self, bytes: u64) {
        self.update(|counts| counts.expected_bytes = counts.expected_bytes.saturating_add(bytes));
    }

    fn update(&self, change: impl FnOnce(&mut Counts)) {
        let (mut counts, now) = (self.counts.lock(), self.began.elapsed());
        change(&mut counts);
        if !self.bar.is_hidden() {
            self.bar.set_message(counts.describe(now));
            self.bar.tick();
        } else if now >= counts.logged + LOG_INTERVAL {
            counts.logged = now;
            report!("ozone: {}", counts.describe(now));
        }
    }

    /// Prints the figures of a pass of an import.
    pub(crate) fn report_pass(&self, is_open: bool, render: Render) -> Result<()> {
        self.bar.finish_and_clear();
        let counts = self.counts.lock();
        print(
            render,
            &json!({
                "entries": counts.entries,
                "removed": counts.removed,
                "bytes": counts.bytes,
                "unverified": counts.unverified,
                "postponed": counts.postponed,
                "skipped": counts.skipped,
                "writable": is_open,
                "seconds": self.began.elapsed().as_millis() as f64 / 1000.0,
            }),
        )
    }

    /// Prints the figures of the complete round.
    pub(crate) fn report(&self, round: &MirrorRound, render: Render) -> Result<()> {
        self.bar.finish_and_clear();
        if round.omitted > 0 {
            report!(
                "ozone: warning: the copy lacks {} files that are encrypted with customers' keys (SSE-C): copy them through S3",
                round.omitted
            );
        }
        if round.skipped > 0 {
            report!(
                "ozone: {} skipped files are missing from the copy, or have older content there",
                round.skipped
            );
        }
        let counts = self.counts.lock();
        print(
            render,
            &json!({
                "snapshot": round.snapshot,
                "entries": counts.entries,
                "removed": counts.removed,
                "bytes": counts.bytes,
                "omitted": round.omitted,
                "skipped": round.skipped,
                "seconds": self.began.elapsed().as_millis() as f64 / 1000.0,
            }),
        )
    }
}

impl Counts {
    fn describe(&self, elapsed: Duration) -> String {
        let rate = ByteSize((self.bytes as f64 / elapsed.as_secs_f64().max(1.0)) as u64);
        let (sent, known) = (
            ByteSize(self.bytes),
            ByteSize(self.expected_bytes.max(self.bytes)),
        );
        format!(
            "{} entries, {} removed, {sent} of {known} found so far, {rate}/s",
            self.entries, self.removed
        )
    }
}

/// Formats a result of the command for standard output.
pub type Render = fn(&Value) -> String;

pub(crate) fn print(render: Render, result: &Value) -> Result<()> {
    writeln!(std::io::stdout(), "{}", terminal::lines(&render(result))).map_err(MirrorError::Output)
}
