//! Shows a caller with a deadline whether its calls to datanodes advance.
//!
//! A call has its own timeout, but a read or a write makes many calls in turn. Only their caller can bound the sum.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

/// Pacing: how often a waiting call is checked for progress.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(250);

tokio::task_local! {
    static WATCH: ProgressWatch;
}

/// Records when the calls of some work have last advanced. It does not see spawned tasks, or work under an inner watch.
#[derive(Debug, Clone, Default)]
pub struct ProgressWatch(Arc<Mutex<Option<Instant>>>);

impl ProgressWatch {
    /// Deadline: the time in which a working datanode shows progress. An attempt after the caller's deadline gets this
    /// long, because it may use other datanodes.
    pub const GRACE: Duration = Duration::from_secs(2);

    /// Runs `work`, and records its progress.
    pub fn observe<F: Future>(&self, work: F) -> impl Future<Output = F::Output> + use<F> {
        WATCH.scope(self.clone(), work)
    }

    /// Returns the time of the latest progress.
    pub fn latest(&self) -> Option<Instant> {
        *self.0.lock()
    }

    /// Completes when the latest progress is older than `limit`, and at once if there was none.
    pub async fn quiet_for(&self, limit: Duration) {
        while let Some(quiet) = self.latest().map(|at| at.elapsed())
            && quiet < limit
        {
            sleep(limit - quiet).await;
        }
    }

    /// Like [`observe`](Self::observe), but cancels `work` unless it advances within `first`, and then within each `later`.
    pub async fn bound<F: Future>(
        &self,
        work: F,
        first: Duration,
        later: Duration,
    ) -> Option<F::Output> {
        let stalls = async {
            sleep(first).await;
            self.quiet_for(later).await;
        };
        tokio::select! {
            biased;
            output = self.observe(work) => Some(output),
            () = stalls => None,
        }
    }
}

/// Tells the current watch that the work has advanced.
pub(crate) fn record() {
    let _ = WATCH.try_with(|watch| *watch.0.lock() = Some(Instant::now()));
}

/// Runs `wait`, and records progress whenever a call advances. `sample` returns the id of the awaited call, and the time of
/// its latest progress. The first sample of each call is only a baseline: it includes the start of the call, and the bytes
/// that the socket of a paused datanode still takes. So a request that is merely sent again is no progress.
pub(crate) async fn follow<F: Future>(
    wait: F,
    sample: impl Fn() -> Option<(u64, Instant)>,
) -> F::Output {
    let mut wait = std::pin::pin!(wait);
    if WATCH.try_with(|_| ()).is_err() {
        return wait.await;
    }
    let mut highest = None;
    loop {
        if let Ok(output) = tokio::time::timeout(SAMPLE_INTERVAL, wait.as_mut()).await {
            return output;
        }
        let Some((call, at)) = sample() else { continue };
        match highest {
            Some((known, before)) if known == call && at <= before => continue,
            Some((known, _)) if known == call => record(),
            _ => {}
        }
        highest = Some((call, at));
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::Semaphore;

    use super::*;

    /// Returns whether work may go on after its first limit, once `follow` has taken two samples.
    async fn goes_on(progress: impl Fn(u64) -> (u64, Instant), rest: impl Future) -> bool {
        let (samples, calls) = (Semaphore::new(0), std::cell::Cell::new(0));
        let call = follow(samples.acquire_many(2), || {
            samples.add_permits(1);
            Some(progress(calls.replace(calls.get() + 1)))
        });
        let watch = ProgressWatch::default();
        drop(watch.observe(call).await);
        let bounded = watch.bound(rest, Duration::ZERO, Duration::MAX);
        bounded.await.is_some()
    }

    #[tokio::test]
    async fn only_a_call_that_advances_outlasts_the_limit() {
        let started = Instant::now();
        assert!(
            goes_on(|_| (1, Instant::now()), async {
                sleep(SAMPLE_INTERVAL).await
            })
            .await
        );
        assert!(!goes_on(|_| (1, started), std::future::pending::<()>()).await);
        let resent = |call| (call, Instant::now());
        assert!(!goes_on(resent, std::future::pending::<()>()).await);
    }
}
