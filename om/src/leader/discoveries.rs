//! The times at which this leader has last asked each issuer for its keys.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{OwnedMutexGuard, Semaphore};

/// The most requests that wait for the discovery of one issuer.
const MAX_WAITERS: usize = 256;

/// The last discovery of an issuer.
#[derive(Default)]
pub(crate) struct Discovery {
    /// In monotonic time.
    pub(crate) ended: Option<Duration>,
    pub(crate) failure: Option<String>,
}

struct Slot {
    last: Arc<tokio::sync::Mutex<Discovery>>,
    waiters: Semaphore,
    /// Whether a request has waited in vain since the last successful discovery.
    hangs: AtomicBool,
}

#[derive(Default)]
pub(crate) struct Discoveries(Mutex<HashMap<String, Arc<Slot>>>);

impl Discoveries {
    fn slot(&self, issuer: &str) -> Arc<Slot> {
        let new = || {
            Arc::new(Slot {
                last: Arc::default(),
                waiters: Semaphore::new(MAX_WAITERS),
                hangs: AtomicBool::new(false),
            })
        };
        self.0
            .lock()
            .entry(issuer.to_owned())
            .or_insert_with(new)
            .clone()
    }

    /// Keeps other discoveries from beginning. Waits at most `patience` for one that runs, and then returns `None`.
    ///
    /// After that, no request waits until the issuer has answered: forged tokens would hold all turns of a gateway.
    pub(crate) async fn lock(
        &self,
        issuer: &str,
        patience: Duration,
    ) -> Option<OwnedMutexGuard<Discovery>> {
        let slot = self.slot(issuer);
        if slot.hangs.load(Ordering::Relaxed) {
            return slot.last.clone().try_lock_owned().ok();
        }
        let _place = slot.waiters.try_acquire().ok()?;
        let locked = tokio::time::timeout(patience, slot.last.clone().lock_owned()).await;
        if locked.is_err() {
            slot.hangs.store(true, Ordering::Relaxed);
        }
        locked.ok()
    }

    /// Lets requests wait for this issuer again.
    pub(crate) fn record_answer(&self, issuer: &str) {
        self.slot(issuer).hangs.store(false, Ordering::Relaxed);
    }

    /// Forgets the issuers that fail `exists`.
    pub(crate) fn retain(&self, exists: impl Fn(&str) -> bool) {
        self.0.lock().retain(|name, _| exists(name));
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    const LONG: Duration = Duration::from_secs(3600);

    /// Whether a further request would wait.
    fn waits(all: &Discoveries) -> bool {
        tokio::task::unconstrained(all.lock("corp", LONG))
            .now_or_never()
            .is_none()
    }

    #[tokio::test]
    async fn a_bounded_number_of_requests_wait_for_a_discovery_and_get_its_outcome() {
        let all = Discoveries::default();
        let mut running = all.lock("corp", LONG).await.unwrap();
        let wait = || {
            let ended = all.lock("corp", LONG).map(|last| last.unwrap().ended);
            Box::pin(tokio::task::unconstrained(ended))
        };
        let mut waiters = Vec::from_iter(std::iter::repeat_with(wait).take(MAX_WAITERS));
        for waiter in &mut waiters {
            assert!(waiter.now_or_never().is_none());
        }
        assert!(!waits(&all));
        assert!(all.lock("other", LONG).await.is_some());
        running.ended = Some(LONG);
        drop(running);
        for waiter in waiters {
            assert_eq!(waiter.await, Some(LONG));
        }
    }

    #[tokio::test]
    async fn no_request_waits_for_an_issuer_that_hangs_until_it_has_answered() {
        let all = Discoveries::default();
        let running = all.lock("corp", LONG).await.unwrap();
        assert!(all.lock("corp", Duration::ZERO).await.is_none());
        assert!(!waits(&all));
        drop(running);
        let _next = all.lock("corp", LONG).await.unwrap();
        assert!(!waits(&all));
        all.record_answer("corp");
        assert!(waits(&all));
    }
}
