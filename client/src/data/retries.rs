//! The rule for unreachable data: wait until the client's deadline, which a hard mount does not have (docs/design/caching.md).

use std::time::Duration;

use ozone_blockio::ProgressWatch;
use ozone_common::backoff::Backoff;
use ozone_common::waiting::Wait;
use tokio::time::Instant;

use crate::timesheet::Waiting;
use crate::{ClientError, Result};

/// Pacing: the first and the longest pause between attempts.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(2));

/// The attempts at one read.
pub(crate) struct Retries {
    began: Instant,
    /// The latest progress before the first failure. Later progress extends only its own attempt, so that the attempts end.
    stalled_at: Option<Instant>,
    has_failed: bool,
    deadline: Duration,
    backoff: Backoff,
    notice: Option<Wait>,
}

impl Retries {
    pub(crate) fn new(deadline: Duration) -> Self {
        Self {
            began: Instant::now(),
            stalled_at: None,
            has_failed: false,
            deadline,
            backoff: Backoff::new(BACKOFF.0, BACKOFF.1),
            notice: None,
        }
    }

    /// Runs calls to datanodes, and cancels them if they make no progress until the deadline.
    pub(crate) async fn attempt<T>(&mut self, calls: impl Future<Output = Result<T>>) -> Result<T> {
        let (began, watch, deadline) = (Instant::now(), ProgressWatch::default(), self.deadline);
        let stalled_at = self.stalled_at.unwrap_or(began);
        let left = deadline.saturating_sub(stalled_at.elapsed());
        let [first, later] = [left, deadline].map(|it| it.max(ProgressWatch::GRACE));
        let outcome = watch.bound(calls, first, later).await.unwrap_or_else(|| {
            let reason = format!("its datanodes have made no progress for {deadline:?}");
            Err(ClientError::unavailable("the data", reason))
        });
        if outcome.is_err() && !self.has_failed {
            self.has_failed = true;
            self.stalled_at = Some(watch.latest().unwrap_or(stalled_at));
        }
        outcome
    }

    /// Returns since when the read has made no progress, if an attempt has failed.
    pub(crate) fn stalled_at(&self) -> Option<Instant> {
        self.stalled_at
    }

    /// Counts the time for which this read has waited for a prefetch that stalled at `stalled_at`.
    pub(crate) fn inherit(&mut self, stalled_at: Option<Instant>) {
        self.stalled_at = stalled_at.map(|at| at.max(self.began));
    }

    /// Waits for the next attempt. Returns `error` if it is permanent, or after the deadline.
    pub(crate) async fn pause(&mut self, error: ClientError) -> Result<()> {
        let waited = self.stalled_at.unwrap_or(self.began).elapsed();
        let left = self.deadline.saturating_sub(waited);
        // The blocks of an expired session are gone.
        if !error.is_transient() || matches!(error, ClientError::SessionExpired) || left.is_zero() {
            return Err(error);
        }
        let notice = self.notice.get_or_insert_with(|| {
            tracing::info!(%error, "waiting for unreachable data");
            Wait::begin(|| "datanodes")
        });
        notice.because(&error);
        let _waiting = Waiting::for_datanodes();
        tokio::time::sleep(self.backoff.next_delay().min(left)).await;
        Ok(())
    }
}
