//! The latest result of a query that may be slow or hang, for reports that many callers ask for often.

use std::sync::Arc;
use std::time::Duration;

use crate::supervisor;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// A query that is faster runs for every caller.
const CHEAP: Duration = Duration::from_millis(200);
/// The pause after a query, in multiples of its time beyond [`CHEAP`], and at most.
const PAUSE_FACTOR: u32 = 10;
const MAX_PAUSE: Duration = Duration::from_secs(20);
/// An older result is not returned.
const MAX_AGE: Duration = Duration::from_secs(60);
/// How long callers wait for a query, with and without an earlier result.
const WAIT: Duration = Duration::from_millis(400);
const FIRST_WAIT: Duration = Duration::from_secs(1);

struct State<T> {
    /// With the end of its query.
    last: Option<(T, Instant)>,
    running_since: Option<Instant>,
    pause_until: Option<Instant>,
}

impl<T> State<T> {
    fn recent(&self) -> Option<&T> {
        let (value, at) = self.last.as_ref()?;
        (at.elapsed() < MAX_AGE).then_some(value)
    }
}

fn pause_after(took: Duration) -> Duration {
    (took.saturating_sub(CHEAP) * PAUSE_FACTOR).min(MAX_PAUSE)
}

/// Runs one query at a time, so that a disk that hangs costs one thread, and runs a slow query less often.
pub struct Sampler<T>(Arc<watch::Sender<State<T>>>);

impl<T> Default for Sampler<T> {
    fn default() -> Self {
        Self(Arc::new(watch::Sender::new(State {
            last: None,
            running_since: None,
            pause_until: None,
        })))
    }
}

impl<T: Clone + Send + Sync + 'static> Sampler<T> {
    /// Returns the result of `query` if that is due and ends soon, and otherwise a recent one. A query that fails returns
    /// `None`. It continues when its caller gives up.
    pub async fn get(&self, query: impl Future<Output = Option<T>> + Send + 'static) -> Option<T> {
        let now = Instant::now();
        let begins = self.0.send_if_modified(|state| {
            let is_due =
                state.running_since.is_none() && state.pause_until.is_none_or(|end| end <= now);
            state.running_since = state.running_since.or(is_due.then_some(now));
            is_due
        });
        if begins {
            supervisor::spawn("sampler", Self::run(self.0.clone(), query, now));
        }
        let mut changes = self.0.subscribe();
        let (since, wait) = {
            let state = changes.borrow();
            (
                state.running_since,
                if state.recent().is_some() {
                    WAIT
                } else {
                    FIRST_WAIT
                },
            )
        };
        if let Some(began) = since {
            let _ = timeout_at(
                began + wait,
                changes.wait_for(|state| state.running_since != since),
            )
            .await;
        }
        self.0.borrow().recent().cloned()
    }

    async fn run(
        state: Arc<watch::Sender<State<T>>>,
        query: impl Future<Output = Option<T>> + Send + 'static,
        began: Instant,
    ) {
        // A task of its own, so that a panic does not end all further queries.
        let (value, now) = (tokio::spawn(query).await.ok().flatten(), Instant::now());
        let pause = pause_after(now - began);
        state.send_replace(State {
            last: value.map(|value| (value, now)),
            running_since: None,
            pause_until: Some(now + pause),
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_slow_query_is_followed_by_a_pause() {
        let pauses =
            [0, 200, 700, 60_000].map(|ms| pause_after(Duration::from_millis(ms)).as_secs());
        assert_eq!(pauses, [0, 0, 5, 20]);
    }

    #[tokio::test]
    async fn a_query_that_hangs_is_not_repeated_and_leaves_the_earlier_result() {
        let sampler = Sampler::default();
        assert_eq!(sampler.get(async { Some(1) }).await, Some(1));
        // On a starved CPU, the first query may have earned a pause.
        while sampler.0.borrow().running_since.is_none() {
            assert_eq!(sampler.get(std::future::pending()).await, Some(1));
        }
        assert_eq!(sampler.get(async { Some(2) }).await, Some(1));
    }
}
