//! Keeps buffered changes within quotas: renews reservations ([`crate::write_back::quotas`]).

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{StreamExt, stream};
use ozone_client::ClientError;
use ozone_common::clock::Clock;
use ozone_macros::boxed_async;
use tokio::sync::watch;

use crate::cache::dirty_files::DirtyFiles;
use crate::data::flush::{FLUSH_CONCURRENCY, Flusher};
use crate::errno::Result;
use crate::session::sessions::Sessions;
use crate::wire::ReserveQuotaRequest;
use crate::write_back::quotas::{Quotas, Renewal};
use crate::write_back_queue::WriteBackQueue;

/// A reservation that was not used for this long is returned.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(1);
/// Shortest pause between renewals.
const MIN_PAUSE: Duration = Duration::from_millis(20);

/// Renews the mount's quota reservations.
pub(crate) struct Reservations {
    dirty: Arc<DirtyFiles>,
    queue: Arc<WriteBackQueue>,
    sessions: Arc<Sessions>,
    quotas: Arc<Quotas>,
    flusher: Arc<Flusher>,
    clock: Arc<dyn Clock>,
}

#[boxed_async]
impl Reservations {
    pub(crate) fn new(
        dirty: &Arc<DirtyFiles>,
        queue: &Arc<WriteBackQueue>,
        sessions: &Arc<Sessions>,
        quotas: &Arc<Quotas>,
        flusher: &Arc<Flusher>,
        clock: &Arc<dyn Clock>,
    ) -> Arc<Self> {
        Arc::new(Self {
            dirty: dirty.clone(),
            queue: queue.clone(),
            sessions: sessions.clone(),
            quotas: quotas.clone(),
            flusher: flusher.clone(),
            clock: clock.clone(),
        })
    }

    /// Renews and returns reservations, until `stop`. A renewal that waits for a file delays no other.
    pub(crate) async fn run(self: Arc<Self>, mut stop: watch::Receiver<bool>) {
        let mut next_round = self.clock.monotonic() + RENEWAL_INTERVAL;
        let mut running = FuturesUnordered::new();
        loop {
            let mut due = pin!(self.await_round(next_round));
            loop {
                tokio::select! {
                    () = &mut due => break,
                    Some(()) = running.next() => {}
                    // A flush must not be dropped halfway.
                    _ = stop.changed() => return running.collect().await,
                }
            }
            let is_early = self.clock.monotonic() < next_round;
            if !is_early {
                next_round = self.clock.monotonic() + RENEWAL_INTERVAL;
            }
            let renewals = self.quotas.begin_renewals(is_early).into_iter();
            running.extend(renewals.map(|renewal| self.renew_reservation(renewal)));
        }
    }

    /// Returns at the time `latest`, or when a credit is running out.
    async fn await_round(&self, latest: Duration) {
        self.clock.sleep(MIN_PAUSE).await;
        tokio::select! {
            () = self.quotas.low.notified() => {}
            () = self.clock.sleep(latest.saturating_sub(self.clock.monotonic())) => {}
        }
    }

    /// Sends all changes of the bucket that were buffered before the call.
    async fn flush_bucket(&self, bucket: u64) -> Result<()> {
        self.dirty.drain_admitted();
        let mut files: Vec<_> = self.dirty.files().collect();
        files.retain(|file| file.parent().bucket_id == bucket && file.has_unqueued_data());
        stream::iter(&files)
            .for_each_concurrent(FLUSH_CONCURRENCY, |file| self.flusher.write_out(file))
            .await;
        self.queue.drain().await
    }

    async fn renew_reservation(&self, renewal: Renewal) {
        // Afterwards, `keep` covers all that is buffered.
        if self.flush_bucket(renewal.root.bucket_id).await.is_err() {
            return self.quotas.abandon_renewal(renewal);
        }
        let request = ReserveQuotaRequest {
            session: self.sessions.current().id(),
            root: Some(renewal.root),
            scope: renewal.scope,
            keep: Some(renewal.keep),
            wants_more: renewal.wants_more,
        };
        match self.sessions.namespace().reserve_quota(request).await {
            Ok(reply) => self.quotas.end_renewal(renewal, Some(reply)),
            Err(ClientError::Om { .. } | ClientError::SessionExpired) => {
                self.quotas.end_renewal(renewal, None)
            }
            Err(error) => {
                tracing::debug!(%error, "cannot renew a quota reservation");
                self.quotas.abandon_renewal(renewal);
            }
        }
    }
}
