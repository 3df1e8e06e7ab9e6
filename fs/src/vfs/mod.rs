//! The filesystem, independent of the kernel: system calls as async methods with typed results. [`crate::fuse`] drives
//! it from `/dev/fuse`. Each call enters in `router`, which passes it to the tree that owns the inode or handle.
//!
//! Guarantees:
//!
//! - Names and attributes are current at the time of the call: fetched from the OM, or cached under a lease.
//! - A write is visible to every later read on this mount. It is committed by `fsync`, by `flush` (close), or within
//!   about two seconds.
//! - A failed commit is reported once to each handle of the file.
//! - Under a directory delegation, changes of names and attributes, and small closed files, may stay in memory for about a
//!   second, or until another client accesses the directory ([`crate::write_back_queue`]).
//!
//! The kernel checks permission bits (`default_permissions`), unless the OM does ([`access`]). Where they do not
//! suffice, the OM checks too ([`guards`]).

mod access;
pub(crate) mod arguments;
pub(crate) mod epoch;
mod export;
mod guards;
mod holes;
pub(crate) mod listing;
mod live;
mod locks;
mod manage_snapshots;
mod nodes;
mod paths;

mod resource;
mod root;
pub(crate) mod router;
mod snapshot;
mod stale_retries;
pub(crate) mod statfs;
mod sync;
mod takeover;
mod tree;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use futures::future::BoxFuture;
use ozone_client::Client;
use ozone_common::clock::SystemClock;
use ozone_common::supervisor::Supervisor;
use ozone_macros::boxed_async;
use tokio::sync::watch;

use crate::assembly::{Base, DataPath, Metadata, lock_manager, spawn_tasks};
use crate::cache::handles::HandleTable;
use crate::cache::inode::ROOT;
use crate::cache::inode::table::InodeTable;
use crate::cache::leases::Leases;
use crate::cache::snapshot_inodes::SnapshotInodes;
use crate::coherence::renewal::LeaseRenewer;
use crate::data::write::{AdmittedWrite, DataWriter};
use crate::disk_cache::DiskCache;
use crate::errno::Result;
use crate::host::boot_clock::BootClock;
use crate::kernel::entries::Entries;
use crate::kernel::fences::Fences;
use crate::kernel::invalidator::Invalidator;
use crate::kernel::moves::Moves;
use crate::kernel::overlay::Overlays;
use crate::kernel::pending_replies::PendingReplies;
use crate::kernel::{KernelCache, NodeMask};
use crate::ledger::Ledger;
use crate::locks::LockManager;
use crate::session::release_queue::DueReleases;
use crate::vfs::takeover::Takeover;

use crate::session::callers::Callers;
use crate::session::sessions::Sessions;
use crate::session::timeouts::Timeouts;
use crate::settings::Settings;
use crate::vfs::live::assembly::live_tree;
use crate::vfs::live::open::Opener;
use crate::vfs::router::Trees;
use crate::vfs::stale_retries::StaleRetries;
use crate::vfs::sync::Syncer;
use crate::write_back::approvals::Approvals;
use crate::write_back_queue::WriteBackQueue;

/// The entry of all system calls of one mount, during one [`epoch`].
pub(crate) struct Vfs {
    trees: Trees,
    /// The inode number of the mount's root.
    root: AtomicU64,
    mask: NodeMask,
    stale_retries: Arc<StaleRetries>,
    ttl: Duration,
    /// Set with `rights=om`.
    approvals: Option<Arc<Approvals>>,
    guards: guards::GuardCache,
    queue: Arc<WriteBackQueue>,
    leases: Arc<Leases>,
    inodes: Arc<InodeTable>,
    handles: Arc<HandleTable>,

    snapshot_inodes: Arc<SnapshotInodes>,
    sessions: Arc<Sessions>,
    callers: Arc<Callers>,
    timeouts: Arc<Timeouts>,
    invalidator: Arc<Invalidator>,
    overlays: Arc<Overlays>,
    fences: Arc<Fences>,
    moves: Arc<Moves>,
    entries: Arc<Entries>,
    replies: Arc<PendingReplies>,
    writer: Arc<DataWriter>,
    lock_manager: Arc<LockManager>,
    syncer: Arc<Syncer>,
    takeover: Takeover,
    ledger: Ledger,
    disk_cache: Option<Arc<DiskCache>>,
    supervisor: Supervisor,
    stop: watch::Sender<bool>,
}

#[boxed_async]
impl Vfs {
    /// Opens a session with the OM and starts the background work of a mount.
    pub(crate) async fn start(
        client: Client,
        settings: Settings,
        disk_cache: Option<Arc<DiskCache>>,
        mask: NodeMask,
    ) -> Result<Arc<Self>> {
        let (base, due) = Self::connect(client, settings, disk_cache.as_ref()).await?;
        let tasks = base.tasks.clone();
        let (vfs, renewer) = Self::assemble(base, due, disk_cache, mask);
        tasks.spawn("lease-renewer", renewer.run(vfs.stop.subscribe()));
        Ok(Arc::new(vfs))
    }

    async fn connect(
        client: Client,
        settings: Settings,
        disk_cache: Option<&Arc<DiskCache>>,
    ) -> Result<(Base, DueReleases)> {
        let client = match disk_cache {
            Some(cache) => client.with_page_store(cache.clone()),
            None => client,
        };
        let (clock, lease_clock) = (Arc::new(SystemClock::new()), Arc::new(BootClock::default()));
        Base::connect(client, settings, clock, lease_clock).await
    }

    fn assemble(
        base: Base,
        due: DueReleases,
        disk_cache: Option<Arc<DiskCache>>,
        mask: NodeMask,
    ) -> (Self, Arc<LeaseRenewer>) {
        let metadata = Metadata::new(&base, mask);
        let data = DataPath::new(&base, &metadata);
        let lock_manager = lock_manager(mask, &base, &metadata, &data);
        let renewer = spawn_tasks(&base, &metadata, &data, &lock_manager, due);
        let syncer = Syncer::new(
            &base.queue,
            &base.timeouts,
            &base.losses,
            &data.flusher,
            &data.publisher,
        );
        let opener = Opener::new(
            &base.inodes,
            &base.handles,
            &base.queue,
            &base.sessions,
            &base.callers,
            &base.releases,
            &metadata.requests,
            &metadata.delegations,
            &metadata.local_opens,
            &data.flusher,
        );
        let live = live_tree(&base, &metadata, &data, &lock_manager, &opener, mask);
        let vfs = Self {
            trees: Trees::new(&base, live),
            takeover: Takeover::new(&base, &metadata, &data, &opener),
            ledger: base.settings.ledger.clone(),
            root: AtomicU64::new(ROOT),
            mask,
            stale_retries: Arc::default(),
            guards: Default::default(),
            queue: base.queue,
            leases: base.leases,
            inodes: base.inodes,
            handles: base.handles,

            snapshot_inodes: base.snapshot_inodes,
            sessions: base.sessions,
            callers: base.callers,
            timeouts: base.timeouts,
            invalidator: metadata.invalidator,
            overlays: metadata.overlays,
            fences: metadata.fences,
            moves: metadata.moves,
            entries: metadata.entries,
            replies: metadata.replies,
            writer: data.writer,
            lock_manager,
            syncer,
            disk_cache,
            supervisor: base.tasks.supervisor().clone(),
            stop: base.stop,
            ttl: base.settings.ttl,
            approvals: base.approvals,
        };
        (vfs, renewer)
    }

    /// Commits all changes, stops the background tasks and closes the session. Returns the result of [`Vfs::sync`].
    pub(crate) async fn shutdown(&self) -> bool {
        let committed = self.sync().await;
        self.stop.send_replace(true);
        self.sessions.close().await;
        if let Some(cache) = &self.disk_cache {
            cache.flush().await;
        }
        committed
    }

    /// Whether any file or directory is open.
    pub(crate) fn has_handles(&self) -> bool {
        self.handles.has_handles() || self.snapshot_inodes.has_handles()
    }

    /// Connects the kernel's cache after mounting.
    pub(crate) fn set_kernel(&self, kernel: Arc<dyn KernelCache>) {
        self.invalidator.set_kernel(kernel);
    }

    /// Sets whether the kernel allows mmap on direct I/O handles.
    pub(crate) fn set_direct_mmap(&self, direct_mmap: bool) {
        self.handles.set_direct_mmap(direct_mmap);
    }

    pub(crate) fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    pub(crate) fn supervisor(&self) -> &Supervisor {
        &self.supervisor
    }

    pub(crate) fn stale_retries(&self) -> &Arc<StaleRetries> {
        &self.stale_retries
    }

    /// See [`DataWriter::buffer_write`].
    pub(crate) fn buffer_write(
        &self,
        to: AdmittedWrite<'_>,
        data: &[u8],
        acknowledge: impl FnOnce(),
    ) -> Option<BoxFuture<'static, ()>> {
        // The write may be acknowledged before a panic.
        let write = || self.writer.buffer_write(to, data, acknowledge);
        self.supervisor.watch("write", write)
    }

    /// See [`Syncer::sync_before_unmount`].
    pub(crate) async fn sync(&self) -> bool {
        let synced = Box::pin(self.syncer.sync_before_unmount());
        self.supervisor.unless_failed(synced).await.unwrap_or(false)
    }
}
