//! Starts a [`Vfs`] for each epoch of the namespace.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Duration;

use ozone_client::Client;
use ozone_common::backoff::Backoff;

use crate::disk_cache::DiskCache;
use crate::kernel::{KernelCache, NodeIds, NodeMask};
use crate::mount::MountError;
use crate::settings::Settings;
use crate::vfs::Vfs;
use crate::vfs::epoch::CurrentVfs;

/// Initial and maximum delay between attempts to enter a new epoch.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(5));

/// The parts of a mount that outlast an epoch.
pub(super) struct Epochs {
    client: Client,
    settings: Settings,
    /// Its keys are addresses in blocks, whose bytes are the same in all epochs.
    disk_cache: Option<Arc<DiskCache>>,
    subdir: String,
    /// The newest epoch whose mask the kernel has seen.
    newest: Option<u64>,
}

impl Epochs {
    pub(super) fn new(
        client: Client,
        settings: Settings,
        disk_cache: Option<Arc<DiskCache>>,
        subdir: String,
    ) -> Self {
        Self {
            client,
            settings,
            disk_cache,
            subdir,
            newest: None,
        }
    }

    /// Opens a session in the present epoch, and finds the mount's root.
    pub(super) async fn start_vfs(&mut self) -> Result<Arc<Vfs>, MountError> {
        let client = self.client.pinned();
        let epoch = client.epoch();
        let mask = NodeMask::of_epoch(match Some(epoch) > self.newest {
            true => epoch,
            // The OM has gone back, and has not noticed yet.
            false => RandomState::new().hash_one(()),
        });
        let vfs = Vfs::start(client, self.settings.clone(), self.disk_cache.clone(), mask).await?;
        if let Err(error) = Box::pin(vfs.set_root(&self.subdir)).await {
            vfs.shutdown().await;
            return Err(MountError::Root {
                path: self.subdir.clone(),
                error: Box::new(error),
            });
        }
        self.newest = self.newest.max(Some(epoch));
        Ok(vfs)
    }

    /// Replaces the [`Vfs`] after each restore. Never returns.
    pub(super) async fn follow(
        mut self,
        current: Arc<CurrentVfs>,
        caches: impl Fn(NodeIds) -> Arc<dyn KernelCache>,
    ) {
        loop {
            current.stale().await;
            let mut backoff = Backoff::new(BACKOFF.0, BACKOFF.1);
            let next = loop {
                match self.start_vfs().await {
                    Ok(next) => break next,
                    Err(error) => {
                        tracing::warn!(%error, "cannot continue in the restored namespace: retrying")
                    }
                }
                tokio::time::sleep(backoff.next_delay()).await;
            };
            let kernel = caches(next.nodes());
            current.replace(next, kernel);
        }
    }
}
