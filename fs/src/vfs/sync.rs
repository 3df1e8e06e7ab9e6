//! Commits all changes of the mount.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use nix::errno::Errno;
use ozone_macros::boxed_async;

use crate::data::flush::Flusher;
use crate::data::publish::Publisher;
use crate::errno::Result;
use crate::session::losses::Losses;
use crate::session::timeouts::Timeouts;
use crate::write_back_queue::WriteBackQueue;

/// Commits everything, and reports whether a change was lost.
pub(crate) struct Syncer {
    /// The number of lost changes when the unmount began.
    losses_before: OnceLock<u64>,
    /// The same at the last fsync of the mount's root.
    losses_reported: AtomicU64,
    losses_at_syncfs: AtomicU64,
    queue: Arc<WriteBackQueue>,
    timeouts: Arc<Timeouts>,
    losses: Arc<Losses>,
    flusher: Arc<Flusher>,
    publisher: Arc<Publisher>,
}

#[boxed_async]
impl Syncer {
    pub(crate) fn new(
        queue: &Arc<WriteBackQueue>,
        timeouts: &Arc<Timeouts>,
        losses: &Arc<Losses>,
        flusher: &Arc<Flusher>,
        publisher: &Arc<Publisher>,
    ) -> Arc<Self> {
        Arc::new(Self {
            losses_before: OnceLock::default(),
            losses_reported: AtomicU64::default(),
            losses_at_syncfs: AtomicU64::default(),
            queue: queue.clone(),
            timeouts: timeouts.clone(),
            losses: losses.clone(),
            flusher: flusher.clone(),
            publisher: publisher.clone(),
        })
    }

    /// Commits all changes before an unmount, and starts the shutdown timeout. Returns false if changes remain unsent
    /// or any was lost since the first call.
    pub(super) async fn sync_before_unmount(&self) -> bool {
        let losses = || self.losses.count();
        let before = *self.losses_before.get_or_init(losses);
        self.timeouts.begin_shutdown();
        let sent = tokio::select! {
            biased;
            sent = self.commit_all() => sent,
            () = self.timeouts.expired() => Err(Errno::ETIMEDOUT.into()),
        };
        if let Err(error) = &sent {
            tracing::error!(%error, "changes could not be sent");
        }
        sent.is_ok() && losses() == before
    }

    /// Commits all changes while the mount keeps running. Fails with EIO if a change was lost since the last call.
    pub(super) async fn sync_all(&self) -> Result<()> {
        self.commit_all().await?;
        self.report_losses(&self.losses_reported)
    }

    /// Like [`Self::sync_all`], for syncfs(2). The kernel sends the same request for the sync(2) of any user, and discards that
    /// result. So this publishes no object that is still open, and leaves the losses to `sync_all` too.
    pub(super) async fn sync_fs(&self) -> Result<()> {
        self.flusher.flush_all().await;
        self.queue.drain().await?;
        self.report_losses(&self.losses_at_syncfs)
    }

    fn report_losses(&self, reported: &AtomicU64) -> Result<()> {
        let losses = self.losses.count();
        match reported.swap(losses, Ordering::Relaxed) == losses {
            true => Ok(()),
            false => Err(Errno::EIO.into()),
        }
    }

    async fn commit_all(&self) -> Result<()> {
        self.flusher.flush_all().await;
        let published = self.publisher.publish_all().await;
        self.queue.drain().await.and(published)
    }
}
