//! Hedged attempts. A leader that hangs or is cut off sends no error, and its successor is elected before a liveness
//! probe times out. While a probe is late, the call therefore also goes to the other servers.

use std::future::{Future, pending};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::{BACKOFF_DIVISOR, Failover};
use crate::liveness::Liveness;

/// The pause between the first hedged attempts of one call. It grows, because all clients of an overloaded server hedge.
const HEDGE_INTERVAL: Duration = Duration::from_millis(40);

impl Failover {
    /// Completes when a liveness probe of `server` is late. Race it against a request that another server can answer too.
    pub async fn suspected(&self, server: &str) {
        match self.liveness(server) {
            Some(liveness) => liveness.wait_suspected(Instant::now()).await,
            None => pending().await,
        }
    }

    /// Completes when `server` fails a liveness probe, at once if it has already.
    async fn unresponsive(&self, server: &str) {
        match self.liveness(server) {
            Some(liveness) => liveness.wait_unresponsive(Instant::now()).await,
            None => pending().await,
        }
    }

    /// Returns `None` if there is no other server to turn to.
    fn liveness(&self, server: &str) -> Option<Arc<Liveness>> {
        let channels = self.channels.as_ref()?;
        let is_replicated = self.configured.len() > 1 || self.servers().len() > 1;
        is_replicated.then(|| channels.liveness(server).ok())?
    }

    /// Runs beside an attempt at `server`. Returns another server and its reply, or `None` when `server` is unresponsive.
    pub(super) async fn hedge<T, E, R: Future<Output = Result<T, E>>>(
        &self,
        server: &str,
        attempt: &mut impl FnMut(String) -> R,
    ) -> Option<(String, T)> {
        let Some(liveness) = self.liveness(server) else {
            return pending().await;
        };
        let (sent_at, mut turn) = (Instant::now(), 0);
        loop {
            liveness.wait_suspected(sent_at).await;
            if liveness.is_unresponsive() {
                return None;
            }
            if let Some(channels) = self.channels.as_ref().filter(|_| turn == 0) {
                channels.check_all();
            }
            let servers = self.servers();
            let other = &servers[turn % servers.len()];
            turn += 1;
            if other == server {
                continue;
            }
            tokio::select! {
                biased;
                () = self.unresponsive(other) => {}
                // Boxed, so that the future of each call has room for only one attempt.
                outcome = Box::pin(attempt(other.clone())) => {
                    if let Ok(reply) = outcome {
                        return Some((other.clone(), reply));
                    }
                }
            }
            let pause = HEDGE_INTERVAL.max(sent_at.elapsed() / BACKOFF_DIVISOR);
            self.clock.sleep(pause).await;
        }
    }
}
