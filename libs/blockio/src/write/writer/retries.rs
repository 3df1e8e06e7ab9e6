//! The failures of one writer, and its budget for chunks that it sends again. This module does no I/O.
//!
//! A failure repeats at most the bytes that are sent and not committed. The budget limits those bytes, so it slows a writer
//! whose blocks keep failing, and never stops it.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use ozone_common::backoff::Backoff;
use ozone_common::waiting::Wait;
use ozone_rpc::liveness::Liveness;
use tokio::time::Instant;

/// Pacing: the initial and the maximum pause before a new block.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(2));
/// The full budget, in write windows. A writer that has lost two windows still runs at full speed.
const BUDGET_WINDOWS: usize = 3;
/// Retries may add one byte for so many that are committed.
const COMMITTED_BYTES_PER_RESENT_BYTE: usize = 5;

/// The facts about the latest failed block that decide on further attempts.
#[derive(Debug, Default)]
pub(super) struct FailedBlock {
    pub(super) is_out_of_space: bool,
    pub(super) members: Vec<Arc<Liveness>>,
    /// The block was staged.
    pub(super) needs_all_members: bool,
}

#[derive(Debug)]
pub(super) struct WriteRetries {
    /// Failures since the last successful `PutBlock`.
    failures: u32,
    /// The time of the first of them, and the wait that lasts as long as they do.
    outage: Option<(Instant, Wait)>,
    backoff: Backoff,
    /// The pause after the latest failure.
    delay: Duration,
    /// Resent bytes that commits have not paid for yet.
    debt: usize,
    pub(super) failed_block: FailedBlock,
    /// The time that a writer with a deadline has waited for datanodes since their latest progress.
    pub(super) silence: Duration,
}

impl WriteRetries {
    pub(super) fn new() -> Self {
        Self {
            failures: 0,
            outage: None,
            backoff: Backoff::new(BACKOFF.0, BACKOFF.1),
            delay: Duration::ZERO,
            debt: 0,
            failed_block: FailedBlock::default(),
            silence: Duration::ZERO,
        }
    }

    pub(super) fn failures(&self) -> u32 {
        self.failures
    }

    /// Returns the time since the first of the current failures, with the silence before it.
    pub(super) fn elapsed(&self) -> Duration {
        let outage = self.outage.as_ref();
        outage.map_or(Duration::ZERO, |(since, _)| since.elapsed())
    }

    pub(super) fn record(&mut self, error: impl Display) {
        let now = Instant::now();
        let since = now.checked_sub(self.silence).unwrap_or(now);
        let begin = || (since, Wait::begin(|| "datanodes"));
        self.outage.get_or_insert_with(begin).1.because(error);
        self.failures += 1;
        self.delay = self.backoff.next_delay();
    }

    /// Grants further attempts, by counting only `failures` of the current ones.
    pub(super) fn rewind_to(&mut self, failures: u32) {
        self.failures = failures.max(1);
    }

    /// Forgets the current failures, but not their cost.
    pub(super) fn reset(&mut self) {
        self.silence = Duration::ZERO;
        if self.outage.take().is_some() {
            self.failures = 0;
            self.backoff.reset();
        }
    }

    /// Waits before the next attempt, if the latest one has failed.
    pub(super) async fn pause(&self) {
        if self.failures > 0 {
            tokio::time::sleep(self.delay).await;
        }
    }

    /// Records that a writer with a write window of `window` bytes sends `bytes` again.
    pub(super) fn charge(&mut self, bytes: usize, window: usize) {
        self.debt = (self.debt + bytes).min(window.saturating_mul(BUDGET_WINDOWS));
    }

    /// Records a successful `PutBlock`.
    pub(super) fn committed(&mut self, bytes: usize) {
        self.reset();
        let earned = bytes / COMMITTED_BYTES_PER_RESENT_BYTE;
        self.debt = self.debt.saturating_sub(earned);
    }

    /// Whether the budget allows another chunk beside `sent` uncommitted bytes. It always allows one chunk.
    pub(super) fn may_send(&self, sent: usize, window: usize) -> bool {
        sent == 0 || sent + self.debt < window.saturating_mul(BUDGET_WINDOWS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHUNK: usize = 1 << 20;
    const WINDOW: usize = 32 * CHUNK;

    /// Returns the bytes that a writer sends before it waits for a commit.
    fn burst(retries: &WriteRetries) -> usize {
        let mut sent = (0..WINDOW).step_by(CHUNK);
        sent.find(|sent| !retries.may_send(*sent, WINDOW))
            .unwrap_or(WINDOW)
    }

    #[test]
    fn two_lost_windows_do_not_slow_a_writer() {
        let mut retries = WriteRetries::new();
        retries.charge(2 * WINDOW, WINDOW);
        assert_eq!(burst(&retries), WINDOW);
    }

    #[test]
    fn blocks_that_fail_after_their_first_commit_soon_cost_one_chunk_each() {
        let (mut retries, mut resent) = (WriteRetries::new(), 0);
        for _ in 0..100 {
            retries.committed(CHUNK);
            let lost = burst(&retries);
            assert!(lost >= CHUNK);
            retries.charge(lost, WINDOW);
            resent += lost;
        }
        assert!(resent <= BUDGET_WINDOWS * WINDOW + 100 * CHUNK, "{resent}");
    }

    #[test]
    fn commits_restore_the_window_after_an_outage_of_any_length() {
        let mut retries = WriteRetries::new();
        retries.charge(1000 * WINDOW, WINDOW);
        assert_eq!(burst(&retries), CHUNK);
        retries.committed(COMMITTED_BYTES_PER_RESENT_BYTE * WINDOW);
        assert_eq!(burst(&retries), WINDOW);
    }
}
