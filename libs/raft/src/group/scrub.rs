//! Finds corruption that no request reads: each member verifies a checkpoint of its own state, at a limited rate.

use std::io;
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::Duration;

use ozone_common::rate::RateLimit;
use tokio::time::{Instant, sleep, timeout};

use super::Group;
use crate::ScrubConfig;

/// The longest wait for the first pass, so that frequent restarts do not prevent all passes.
const FIRST_PAUSE: Duration = Duration::from_secs(600);
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

impl Group {
    /// Starts a pass now. The first clean pass after a restore removes the old state.
    pub fn request_scrub(&self) {
        self.service.scrub_due.notify_one();
    }

    /// Never returns.
    pub(super) async fn scrub_periodically(&self, config: ScrubConfig) {
        // An operator may have replaced the corrupt files.
        let mut pause = if self.damage.corrupt.is_set() {
            Duration::ZERO
        } else {
            config.interval.min(FIRST_PAUSE)
        };
        loop {
            let _ = timeout(pause, self.service.scrub_due.notified()).await;
            pause = config.interval;
            let generation = self.adapter.generation();
            // The only member gets no new copy, so only a pass that begins after the alarm can reset it.
            let is_recheck = self.is_sole_voter() && self.adapter.corruption().is_some();
            let obsolete = async {
                while self.may_scrub(generation, is_recheck) {
                    sleep(CHECK_INTERVAL).await;
                }
            };
            let found = tokio::select! {
                biased;
                () = obsolete => None,
                found = self.scrub(config.bytes_per_second) => Some(found),
            };
            if let Some(found) = found.filter(|_| self.may_scrub(generation, is_recheck)) {
                if is_recheck && matches!(found, Ok(None)) {
                    self.adapter.clear_corruption();
                }
                self.record_scrub(found).await;
            } else if self.is_disk_full() && !self.is_damaged() {
                self.adapter.discard_previous().await;
            }
        }
    }

    /// Returns whether the result of a pass still matters, and the disk has room for its checkpoint.
    fn may_scrub(&self, generation: u64, is_recheck: bool) -> bool {
        generation == self.adapter.generation()
            && !self.adapter.is_rebuilding()
            && !self.adapter.is_halted()
            && (is_recheck || self.adapter.corruption().is_none())
            && !self.is_disk_full()
    }

    async fn scrub(&self, bytes_per_second: u64) -> io::Result<Option<String>> {
        let (files, _) = self.adapter.checkpoint().await?;
        // Dropping this future drops the sender, which stops the reads.
        let (_running, stop) = channel::<()>();
        let pace = pacer(RateLimit::new(bytes_per_second), stop);
        self.adapter.verify(files, pace).await
    }

    async fn record_scrub(&self, found: io::Result<Option<String>>) {
        match found {
            Ok(Some(cause)) => self.mark_corrupt(cause).await,
            Ok(None) if self.damage.corrupt.is_set() => match self.damage.corrupt.clear().await {
                Ok(()) => tracing::info!("the database is intact again"),
                Err(status) => tracing::warn!(
                    cause = status.message(),
                    "cannot remove the mark of corruption"
                ),
            },
            Ok(None) => self.adapter.discard_previous().await,
            Err(cause) => tracing::warn!(%cause, "cannot verify the database"),
        }
    }
}

/// Returns a callback that blocks until the bytes read keep within `limit`. It returns false once `stop` has no sender.
fn pacer(mut limit: RateLimit, stop: Receiver<()>) -> impl FnMut(u64) -> bool {
    move |bytes| {
        let now = Instant::now();
        let pause = limit.record(bytes, now) - now;
        stop.recv_timeout(pause) == Err(RecvTimeoutError::Timeout)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pass_keeps_within_its_rate() {
        let (_running, stop) = channel();
        let began = Instant::now();
        let pace = pacer(RateLimit::new(1000), stop);
        assert!([50, 50, 60].into_iter().all(pace));
        // The first 100 bytes are the burst.
        assert!(began.elapsed() >= Duration::from_millis(50));
    }

    #[test]
    fn a_dropped_pass_stops_even_if_no_pause_is_due() {
        let (running, stop) = channel();
        let mut pace = pacer(RateLimit::new(u64::MAX), stop);
        assert!(pace(1));
        drop(running);
        assert!(!pace(1));
    }
}
