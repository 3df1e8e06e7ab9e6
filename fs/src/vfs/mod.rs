//! The filesystem, independent of the kernel: system calls as async methods with typed results. [`crate::fuse`] drives
//! it from `/dev/fuse`. Each call enters in `router`, which passes it to the tree that owns the inode or handle.
//!
//! Guarantees:
//!
//! - Names and attributes are current at the time of the call: fetched from the OM, or cached under a lease.
//! - A write is visible to every later read on this mount. It is committed by `fsync`, by `flush` (close), or within
//!   about two seconds.
//! - A failed commit is reported once to each handle of the file.
//! - Under a bucket delegation, changes of names and attributes, and small closed files, may stay in memory for about a
//!   second, or until another client accesses the bucket ([`crate::write_back_queue`]).
//!
//! The kernel checks permission bits (`default_permissions`), unless the OM does ([`access`]).

pub mod access;
pub mod live;
pub mod nodes;
pub mod object;
pub mod router;
pub mod snapshot;
pub mod stale_retries;
pub mod statfs;
pub mod tree;

use std::num::NonZeroU32;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use dashmap::DashMap;
use nix::errno::Errno;
use ozone_client::{Claims, Client, Namespace};
use ozone_common::clock::{Clock, SystemClock};
use tokio::runtime::Handle;
use tokio::sync::{Notify, RwLock, mpsc, watch};

use crate::cache::attr::AttrReply;
use crate::cache::budget::Budget;
use crate::cache::handles::HandleTable;
use crate::cache::inode::table::InodeTable;
use crate::cache::inode::{Inode, ROOT, ROOT_DIR};
use crate::cache::leases::Leases;
use crate::errno::Result;
use crate::host::boot_clock::BootClock;
use crate::kernel::invalidator::KernelCache;
use crate::session::callers::Callers;
use crate::session::lock_table::Locks;
use crate::session::sessions::Sessions;
use crate::session::timeouts::Timeouts;
use crate::wire;
use crate::write_back::quotas::Quotas;
use crate::write_back_queue::WriteBackQueue;

/// The identity behind a system call, as the kernel reports it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Caller {
    /// User id.
    pub uid: u32,
    /// Primary group id.
    pub gid: u32,
    /// Id of the calling thread; `None` for the kernel itself, and outside of the mount's PID namespace.
    pub pid: Option<NonZeroU32>,
}

impl Caller {
    /// Whether user and group are the same.
    pub(crate) fn same_user(&self, other: &Self) -> bool {
        (self.uid, self.gid) == (other.uid, other.gid)
    }
}

/// The configuration of a [`Vfs`].
#[derive(Debug, Clone)]
pub struct VfsOptions {
    /// Describes the session to operators, for example by host and mount point.
    pub description: String,
    /// Limit of uncommitted data, in bytes.
    pub dirty_limit: usize,
    /// Number of cached inodes above which some are evicted.
    pub cached_inodes: usize,
    /// How long the kernel may cache names and attributes that no lease covers.
    pub ttl: Duration,
    /// How long to wait for an unavailable cluster; `None` waits indefinitely.
    pub soft: Option<Duration>,
    /// Whether every change is durable before its call returns.
    pub sync: bool,
    /// Whether the OM checks the rights of callers instead of the kernel. Requires `sync`, and a `ttl` of zero.
    pub asks_om: bool,
    /// Whether reading updates access times.
    pub relatime: bool,
    /// Whether verified files may be read by passthrough.
    pub passthrough: bool,
}

/// The filesystem of one mount.
pub struct Vfs {
    pub(crate) client: Client,
    pub(crate) namespace: Namespace,
    pub(crate) callers: Callers,
    pub(crate) sessions: Sessions,
    pub(crate) inodes: InodeTable,
    pub(crate) tables: router::Tables,
    pub(crate) handles: HandleTable,
    pub(crate) locks: Locks,
    pub(crate) budget: Budget,
    pub(crate) quotas: Quotas,
    pub(crate) stale_retries: Arc<stale_retries::StaleRetries>,
    pub(crate) timeouts: Timeouts,
    /// Files with uncommitted data.
    pub(crate) dirty: DashMap<u64, Arc<Inode>>,
    pub(crate) flushing: crate::data::background::BackgroundFlushes,
    pub(crate) recalls: crate::write_back::write_delegation::Recalls,
    /// Number of lost changes: in total, and at the first [`Vfs::sync`].
    pub(crate) losses: AtomicU64,
    pub(crate) losses_before: OnceLock<u64>,
    /// The value of `losses` at the last fsync of the mount's root.
    pub(crate) losses_reported: AtomicU64,
    /// Wakes the flusher when writers wait for memory.
    pub(crate) pressure: Notify,
    /// Each rename in flight holds a read lock.
    pub(crate) renaming: RwLock<()>,
    pub(crate) local_opens: crate::write_back::local_opens::LocalOpens,
    pub(crate) neighbours: crate::data::neighbours::Neighbours,
    /// Files that were closed, or opened locally.
    pub(crate) releases: mpsc::UnboundedSender<Arc<Inode>>,
    pub(crate) stop: watch::Sender<bool>,
    pub(crate) leases: Arc<Leases>,
    /// Whether the mount is invalidating all its caches.
    pub(crate) resetting: AtomicBool,
    pub(crate) write_back: WriteBackQueue,
    /// Set from a failed upload until datanodes store data again. Meanwhile closes wait for them, and report errors.
    pub(crate) upload_failed: Arc<AtomicBool>,
    pub(crate) profiler: Arc<crate::profile::Profiler>,
    /// The inodes in passthrough mode.
    pub(crate) passthrough_inodes: DashMap<u64, Arc<Inode>>,
    pub(crate) passthrough_enabled: AtomicBool,
    /// Whether the kernel allows mmap on direct I/O handles.
    pub(crate) direct_mmap: AtomicBool,
    /// The kernel's cache, once the filesystem is mounted.
    pub(crate) kernel: OnceLock<Arc<dyn KernelCache>>,
    pub(crate) kernel_names: crate::coherence::revoke::KernelNames,
    pub(crate) own_changes: parking_lot::Mutex<crate::session::own_changes::OwnChanges>,
    pub(crate) ttl: Duration,
    /// Whether every change is sent at once.
    pub(crate) sync: bool,
    pub(crate) asks_om: bool,
    pub(crate) relatime: bool,
    /// Limit of the inode table.
    pub(crate) cached_inodes: usize,
    pub(crate) positions: crate::cache::listing::positions::Positions,
    /// Whether an [`overlay`] was detected.
    pub(crate) overlaid: AtomicBool,
    pub(crate) clock: Arc<dyn Clock>,
    /// Lets the FUSE threads spawn tasks.
    pub(crate) runtime: Handle,
}

impl Vfs {
    /// Opens a session with the OM and starts the background work of a mount.
    pub async fn start(client: Client, options: VfsOptions) -> Result<Arc<Self>> {
        debug_assert!(!options.asks_om || (options.sync && options.ttl.is_zero()));
        let checked_by_kernel = |kernel_checked| {
            let claims = Claims {
                kernel_checked,
                ..Claims::default()
            };
            client.with_claims(client.caller(), claims)
        };
        let (client, for_users) = (checked_by_kernel(true), checked_by_kernel(!options.asks_om));
        if options.asks_om {
            client.namespace().check_access(Default::default()).await?;
        }
        let sessions = Sessions::open(&client, options.description).await?;
        let namespace = client.namespace().for_session(sessions.number());
        let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());
        let leases = Arc::new(Leases::new(Arc::new(BootClock::default())));
        let location = wire::InodeRef {
            dir: Some(ROOT_DIR),
            name: bytes::Bytes::new(),
            object_id: ROOT,
        };
        let root = namespace.get_attr(location).await?;
        let (releases, queue) = mpsc::unbounded_channel();
        let vfs = Arc::new(Self {
            callers: Callers::new(
                for_users.clone(),
                for_users.namespace().for_session(sessions.number()),
            ),
            namespace,
            client,
            sessions,
            inodes: InodeTable::new(root.row.unwrap_or_default(), leases.clone()),
            tables: router::Tables::default(),
            handles: HandleTable::default(),
            locks: Locks::default(),
            budget: Budget::new(options.dirty_limit),
            quotas: Quotas::default(),
            stale_retries: Default::default(),
            timeouts: Timeouts::new(options.soft, clock.clone()),
            dirty: DashMap::new(),
            flushing: crate::data::background::BackgroundFlushes::default(),
            recalls: crate::write_back::write_delegation::Recalls::default(),
            losses: AtomicU64::new(0),
            losses_before: OnceLock::new(),
            losses_reported: AtomicU64::new(0),
            pressure: Notify::new(),
            renaming: RwLock::default(),
            neighbours: crate::data::neighbours::Neighbours::default(),
            local_opens: crate::write_back::local_opens::LocalOpens::default(),
            releases,
            stop: watch::Sender::new(false),
            write_back: WriteBackQueue::new(clock.clone(), leases.clone()),
            upload_failed: Arc::default(),
            profiler: Arc::default(),
            leases,
            resetting: AtomicBool::new(false),
            passthrough_inodes: DashMap::new(),
            passthrough_enabled: AtomicBool::new(options.passthrough),
            direct_mmap: AtomicBool::new(false),
            kernel: OnceLock::new(),
            kernel_names: crate::coherence::revoke::KernelNames::default(),
            own_changes: parking_lot::Mutex::default(),
            ttl: options.ttl,
            sync: options.sync,
            asks_om: options.asks_om,
            relatime: options.relatime,
            cached_inodes: options.cached_inodes,
            positions: crate::cache::listing::positions::Positions::default(),
            overlaid: AtomicBool::new(false),
            clock,
            runtime: Handle::current(),
        });
        tokio::spawn(crate::data::background::flush_loop(
            vfs.clone(),
            vfs.stop.subscribe(),
        ));
        tokio::spawn(crate::coherence::renewal::renewal_loop(
            vfs.clone(),
            vfs.stop.subscribe(),
        ));
        tokio::spawn(crate::write_back::batches::send_loop(
            vfs.clone(),
            vfs.stop.subscribe(),
        ));
        tokio::spawn(live::open::release_loop(
            vfs.clone(),
            queue,
            vfs.stop.subscribe(),
        ));
        tokio::spawn(crate::kernel::eviction::eviction_loop(
            vfs.clone(),
            vfs.stop.subscribe(),
        ));
        tokio::spawn(crate::data::reservations::reservation_loop(
            vfs.clone(),
            vfs.stop.subscribe(),
        ));
        Ok(vfs)
    }

    /// Commits all changes before an unmount, and starts the shutdown timeout. Returns false if changes remain unsent
    /// or any was lost since the first call.
    pub async fn sync(self: &Arc<Self>) -> bool {
        let losses = || self.losses.load(Ordering::Relaxed);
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

    /// Commits all changes while the mount keeps running. Substitutes for sync(2), which the kernel does not forward.
    /// Fails with EIO if a change was lost since the last call.
    pub(crate) async fn sync_all(self: &Arc<Self>) -> Result<()> {
        self.commit_all().await?;
        let losses = self.losses.load(Ordering::Relaxed);
        match self.losses_reported.swap(losses, Ordering::Relaxed) == losses {
            true => Ok(()),
            false => Err(Errno::EIO.into()),
        }
    }

    pub(crate) async fn commit_all(self: &Arc<Self>) -> Result<()> {
        let inodes: Vec<_> = self
            .passthrough_inodes
            .iter()
            .map(|e| e.value().clone())
            .collect();
        for inode in &inodes {
            self.collect_mmap_writes(inode).await?;
        }
        self.flush_all().await;
        self.write_back.drain().await
    }

    /// Commits all changes, stops the background tasks and closes the session. Returns the result of [`Vfs::sync`].
    pub async fn shutdown(self: &Arc<Self>) -> bool {
        let committed = self.sync().await;
        self.stop.send_replace(true);
        self.sessions.close().await;
        committed
    }

    /// Sends the write-back queue before a removal that is not queued. Fails with EIO if that loses a change, which may
    /// be the copy of the file that is to be removed.
    pub(crate) async fn drain_without_loss(&self) -> Result<()> {
        let losses = self.losses.load(Ordering::Relaxed);
        self.write_back.drain().await?;
        match self.losses.load(Ordering::Relaxed) == losses {
            true => Ok(()),
            false => Err(Errno::EIO.into()),
        }
    }

    pub(crate) fn has_lost_changes(&self) -> bool {
        self.losses.load(Ordering::Relaxed) > 0
    }

    pub(crate) fn count_loss(&self) {
        self.losses.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn now(&self) -> Duration {
        self.clock.monotonic()
    }

    /// Returns the attributes for a reply to the kernel. They get no lease while data is buffered and its commit
    /// is not queued, because that commit will change them.
    pub(crate) fn attr_reply(&self, inode: &Inode) -> AttrReply {
        let dirty = inode.has_unqueued_data();
        inode.mark_size_reported();
        AttrReply {
            valid: self.valid(!dirty && inode.lease_to_kernel()),
            entry_valid: self.ttl,
            attr: inode.attr(),
        }
    }

    pub(crate) fn valid(&self, leased: bool) -> Duration {
        if leased {
            self.ttl.max(self.leases.remaining())
        } else {
            self.ttl
        }
    }
}
