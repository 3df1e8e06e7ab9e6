//! How long the mount waits for an unavailable cluster: indefinitely, like a hard NFS mount, or for the `-o soft`
//! timeout. During shutdown all waits are bounded.

use std::sync::Arc;
use std::time::Duration;

use nix::errno::Errno;
use ozone_client::data::ProgressWatch;
use ozone_common::clock::Clock;
use ozone_macros::boxed_async;
use tokio::sync::watch;

use crate::errno::Result;

/// Counted from the start of the shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(30);
/// Minimum time for an operation that starts late in the shutdown.
const MIN_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct Timeouts {
    soft: Option<Duration>,
    /// When the shutdown began.
    shutdown_at: watch::Sender<Option<Duration>>,
    clock: Arc<dyn Clock>,
}

#[boxed_async]
impl Timeouts {
    pub(crate) fn new(soft: Option<Duration>, clock: Arc<dyn Clock>) -> Self {
        Self {
            soft,
            shutdown_at: watch::Sender::new(None),
            clock,
        }
    }

    /// Starts the shutdown timeout. Idempotent.
    pub(crate) fn begin_shutdown(&self) {
        let now = self.clock.monotonic();
        self.shutdown_at
            .send_modify(|shutdown_at| *shutdown_at = shutdown_at.or(Some(now)));
    }

    /// Runs `work`. On timeout, cancels it and fails with ETIMEDOUT.
    pub(crate) async fn run_bounded<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        let watch = ProgressWatch::default();
        tokio::select! {
            biased;
            done = watch.observe(work) => done,
            () = self.stalled(&watch) => Err(Errno::ETIMEDOUT.into()),
        }
    }

    /// Completes when an operation that starts at the first poll has timed out.
    pub(crate) async fn expired(&self) {
        self.stalled(&ProgressWatch::default()).await;
    }

    /// Like [`expired`](Self::expired), but the time of `soft` starts again with each progress of the datanodes.
    pub(crate) async fn stalled(&self, watch: &ProgressWatch) {
        let began = self.clock.monotonic();
        let soft = async {
            match self.soft {
                Some(soft) => {
                    self.clock.sleep(soft).await;
                    watch.quiet_for(soft).await;
                }
                None => std::future::pending().await,
            }
        };
        let end = async {
            let mut shutdown_at = self.shutdown_at.subscribe();
            // The sender lives as long as this borrow.
            let shutdown_at = shutdown_at.wait_for(Option::is_some).await;
            let shutdown_at = shutdown_at
                .map_or(None, |shutdown_at| *shutdown_at)
                .unwrap_or(began);
            let until = (shutdown_at + SHUTDOWN_TIMEOUT).max(began + MIN_SHUTDOWN_TIMEOUT);
            let left = until.saturating_sub(self.clock.monotonic());
            self.clock.sleep(left).await;
        };
        tokio::select! {
            () = soft => {}
            () = end => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::poll;
    use ozone_common::clock::ManualClock;

    use super::*;

    #[tokio::test]
    async fn a_hard_mount_times_out_only_at_shutdown_unlike_a_soft_one() {
        let clock = Arc::new(ManualClock::new(0));
        let hard = Timeouts::new(None, clock.clone());
        let soft = Timeouts::new(Some(Duration::from_secs(100)), clock.clone());
        let (mut hard_out, mut soft_out) = (pin!(hard.expired()), pin!(soft.expired()));
        assert!(poll!(&mut hard_out).is_pending() && poll!(&mut soft_out).is_pending());
        clock.advance(Duration::from_secs(100));
        assert!(poll!(&mut soft_out).is_ready());
        clock.advance(Duration::from_secs(1_000_000));
        assert!(poll!(&mut hard_out).is_pending());
        hard.begin_shutdown();
        assert!(poll!(&mut hard_out).is_pending());
        clock.advance(SHUTDOWN_TIMEOUT);
        assert!(poll!(&mut hard_out).is_ready());
        let mut late = pin!(hard.expired());
        assert!(poll!(&mut late).is_pending());
        clock.advance(MIN_SHUTDOWN_TIMEOUT);
        assert!(poll!(&mut late).is_ready());
    }
}
