//! The rule for unreachable data: wait until the client's deadline, which a hard mount does not have (docs/adr/0066).

use std::time::Duration;

use ozone_common::backoff::Backoff;
use ozone_common::waiting::Wait;
use tokio::time::Instant;

use crate::{ClientError, Result};

/// Pacing: the first and the longest pause between attempts.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(2));

/// The attempts at one read or write.
pub(crate) struct Retries {
    began: Instant,
    deadline: Duration,
    backoff: Backoff,
    notice: Option<Wait>,
}

impl Retries {
    pub(crate) fn new(deadline: Duration) -> Self {
        Self {
            began: Instant::now(),
            deadline,
            backoff: Backoff::new(BACKOFF.0, BACKOFF.1),
            notice: None,
        }
    }

    /// Waits for the next attempt. Returns `error` if it is permanent, or after the deadline.
    pub(crate) async fn pause(&mut self, error: ClientError) -> Result<()> {
        let left = self.deadline.saturating_sub(self.began.elapsed());
        // The blocks of an expired session are gone.
        if !error.is_transient() || matches!(error, ClientError::SessionExpired) || left.is_zero() {
            return Err(error);
        }
        let notice = self.notice.get_or_insert_with(|| {
            tracing::info!(%error, "waiting for unreachable data");
            Wait::begin(|| "datanodes")
        });
        notice.because(&error);
        tokio::time::sleep(self.backoff.next_delay().min(left)).await;
        Ok(())
    }
}
