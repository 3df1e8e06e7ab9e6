//! Starts a [`Vfs`] for each epoch of the namespace.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Duration;

use ozone_client::Client;
use ozone_common::backoff::Backoff;
use ozone_macros::boxed_async;
use prost::Message;

use crate::disk_cache::DiskCache;
use crate::kernel::{KernelCache, NodeIds, NodeMask};
use crate::ledger::Kind;
use crate::mount::MountError;
use crate::settings::Settings;
use crate::vfs::Vfs;
use crate::vfs::epoch::CurrentVfs;

/// Initial and maximum delay between attempts to enter a new epoch.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(5));

/// The record of the present epoch. It follows all others that a [`Vfs`] writes at its start.
#[derive(Clone, PartialEq, Message)]
struct TreeRecord {
    #[prost(uint64, tag = "1")]
    epoch: u64,
    #[prost(uint64, tag = "2")]
    newest: u64,
    #[prost(uint64, tag = "3")]
    mask: u64,
    #[prost(uint64, tag = "4")]
    root: u64,
}

/// Returns the node ids of the server that uses the `ledger`.
pub(super) fn peek_nodes(ledger: &std::fs::File) -> std::io::Result<Option<NodeIds>> {
    let tree = crate::ledger::peek::<TreeRecord>(ledger, Kind::Tree)?.pop();
    Ok(tree.map(|it| NodeIds {
        root: it.root,
        mask: NodeMask::default().with(it.mask),
    }))
}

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

#[boxed_async]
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
        self.settings.ledger = self.settings.ledger.begin_epoch();
        let vfs = Vfs::start(client, self.settings.clone(), self.disk_cache.clone(), mask).await?;
        if let Err(error) = self.enter_root(&vfs).await {
            vfs.shutdown().await;
            return Err(error);
        }
        self.newest = self.newest.max(Some(epoch));
        self.settings.ledger.put(Kind::Tree, 0, || TreeRecord {
            epoch,
            newest: self.newest.unwrap_or(epoch),
            mask: mask.bits(),
            root: vfs.nodes().root,
        });
        Ok(vfs)
    }

    async fn enter_root(&self, vfs: &Vfs) -> Result<(), MountError> {
        let refused = |error| MountError::Root {
            path: self.subdir.clone(),
            error: Box::new(error),
        };
        vfs.set_root(&self.subdir).await.map_err(refused)?;
        if self.settings.is_exclusive && !vfs.lock_root().await? {
            return Err(MountError::Locked(self.subdir.trim_matches('/').to_owned()));
        }
        Ok(())
    }

    /// Continues the [`Vfs`] of the last server, unless the namespace was restored since.
    pub(super) async fn take_over(&mut self) -> Result<Arc<Vfs>, MountError> {
        let client = self.client.pinned();
        let last: Option<TreeRecord> = self.settings.ledger.get(Kind::Tree, 0);
        // Without the record, the kernel may have seen any mask.
        self.newest = Some(last.as_ref().map_or(u64::MAX, |it| it.newest));
        let Some(last) = last.filter(|it| it.epoch == client.epoch()) else {
            tracing::warn!(
                "the namespace was restored: open files are stale, and buffered changes are lost"
            );
            return self.start_vfs().await;
        };
        let tree = (NodeMask::default().with(last.mask), last.root);
        let (settings, disk_cache) = (self.settings.clone(), self.disk_cache.clone());
        Ok(Vfs::take_over(client, settings, disk_cache, tree).await?)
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
