//! Removal of names from the kernel, also while their directory is locked (docs/adr/0099).
//!
//! `INVAL_ENTRY` needs the directory's lock. Suppose that a process on mount A holds it for a create, which waits for
//! mount B's acknowledgement, while B's create waits for A's. A then *fences* the directory: it invalidates the
//! directory's attributes, which needs no lock, and acknowledges. Each path through the directory needs its mode, so
//! the kernel asks for the attributes. A holds that request until the lock is free and the name is gone, or until the
//! name has expired. The other names stay in the kernel.

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use dashmap::DashMap;
use ozone_common::clock::Clock;
use ozone_common::metric;
use ozone_macros::boxed_async;
use tokio_util::sync::CancellationToken;

use crate::cache::inode::Inode;
use crate::kernel::invalidator::{Invalidation, Invalidator};
use crate::kernel::overlay::Overlays;
use crate::kernel::{KERNEL_LOCK_TIMEOUT, Stale};
use crate::ledger::{Kind, Ledger};
use crate::session::tasks::Tasks;

/// Pacing: how often a fence checks whether the change that locks its directory has ended.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Names of one directory that the kernel must no longer use.
struct StaleNames {
    dir: Arc<Inode>,
    names: Vec<Bytes>,
    /// When the kernel's last valid name of the directory expires, in monotonic time; `None` if it has none.
    expiry: Option<Duration>,
}

impl StaleNames {
    fn for_kernel(&self) -> impl Iterator<Item = Stale> {
        let dir = self.dir.id;
        (self.names.iter().cloned()).map(move |name| Stale::Name { dir, name })
    }
}

/// Stale names, by the inode number of their directory.
#[derive(Default)]
pub(crate) struct StaleDirectories(BTreeMap<u64, StaleNames>);

impl StaleDirectories {
    /// Adds a name of `dir`, which the kernel may use until `expiry`.
    pub(crate) fn add(&mut self, dir: &Arc<Inode>, name: Bytes, expiry: Option<Duration>) {
        let stale = self.0.entry(dir.id).or_insert_with(|| StaleNames {
            dir: dir.clone(),
            names: Vec::new(),
            expiry,
        });
        stale.names.push(name);
        stale.expiry = stale.expiry.max(expiry);
    }
}

#[derive(Clone)]
struct Fence {
    lifted: CancellationToken,
    /// The stale names; `None` if any may be.
    names: Option<Vec<Bytes>>,
    expiry: Duration,
}

/// Keeps paths out of the directories in which the kernel has stale names.
pub(crate) struct Fences {
    /// By directory.
    raised: DashMap<u64, Vec<Fence>>,
    invalidator: Arc<Invalidator>,
    overlays: Arc<Overlays>,
    ledger: Ledger,
    clock: Arc<dyn Clock>,
    tasks: Tasks,
}

#[boxed_async]
impl Fences {
    pub(crate) fn new(
        invalidator: &Arc<Invalidator>,
        overlays: &Arc<Overlays>,
        ledger: &Ledger,
        clock: &Arc<dyn Clock>,
        tasks: &Tasks,
    ) -> Arc<Self> {
        Arc::new(Self {
            raised: DashMap::default(),
            invalidator: invalidator.clone(),
            overlays: overlays.clone(),
            ledger: ledger.clone(),
            clock: clock.clone(),
            tasks: tasks.clone(),
        })
    }

    /// Raises the fences of an earlier server, whose names expire within `left`.
    pub(crate) fn resume(self: &Arc<Self>, left: Duration) {
        let expiry = self.clock.monotonic() + left;
        for (dir, _) in self.ledger.all::<bool>(Kind::Fence) {
            self.raise(dir, None, expiry, pending());
        }
    }

    /// Returns when no new system call can use one of the names. Waits for no lock without a deadline.
    pub(crate) async fn invalidate(self: &Arc<Self>, stale: StaleDirectories) {
        let (mut locked, free): (Vec<_>, Vec<_>) =
            stale.0.into_values().partition(|it| is_changing(&it.dir));
        if !free.is_empty() {
            let names = vec![free.iter().flat_map(StaleNames::for_kernel).collect()];
            let dirs = Vec::from_iter(free.iter().map(|it| it.dir.clone()));
            let invalidator = &self.invalidator;
            let outcome = invalidator.invalidate_within(names, &dirs, KERNEL_LOCK_TIMEOUT);
            if let Invalidation::Running(_) = outcome.await {
                locked.extend(free);
            }
        }
        self.fence_names(locked).await;
    }

    /// Like [`Self::invalidate`], for directories that are known to be locked.
    pub(crate) async fn invalidate_locked(self: &Arc<Self>, stale: StaleDirectories) {
        self.fence_names(stale.0.into_values().collect()).await;
    }

    /// Precedes the reply to a rename, with which the kernel moves its entry and that entry's validity.
    ///
    /// Suppose that mount A has looked up `x` for a rename to `y`, and mount B replaces `x` first. A's kernel then has
    /// the replaced file as `y`, where the fence would not find it.
    pub(crate) async fn follow_rename(
        self: &Arc<Self>,
        (source, from): (u64, &[u8]),
        (destination, to): (&Arc<Inode>, &[u8]),
    ) {
        let covers = |fence: &&Fence| {
            let names = fence.names.as_ref();
            names.is_none_or(|names| names.iter().any(|name| name == from))
        };
        let expiry = (self.raised.get(&source))
            .and_then(|fences| fences.iter().filter(covers).map(|it| it.expiry).max());
        if expiry.is_some() {
            let mut moved = StaleDirectories::default();
            moved.add(destination, Bytes::copy_from_slice(to), expiry);
            self.invalidate_locked(moved).await;
        }
    }

    async fn fence_names(self: &Arc<Self>, locked: Vec<StaleNames>) {
        let fence = |stale: StaleNames| {
            let (dir, expiry) = (stale.dir.id, stale.expiry?);
            let (invalidator, clock) = (self.invalidator.clone(), self.clock.clone());
            Some(
                self.raise(dir, Some(stale.names.clone()), expiry, async move {
                    // An invalidation would block a thread for as long as the OM delays the change.
                    while is_changing(&stale.dir) {
                        clock.sleep(POLL_INTERVAL).await;
                    }
                    let names = vec![stale.for_kernel().collect()];
                    invalidator.spawn_invalidation(names).await
                }),
            )
        };
        let fences = Vec::from_iter(locked.into_iter().filter_map(fence));
        self.await_under_overlay(fences).await;
    }

    /// Returns when no new system call can use any name of the directories, each given with the expiry of its names.
    pub(crate) async fn invalidate_all_names(self: &Arc<Self>, dirs: &[(u64, Duration)]) {
        let fence = |&(dir, expiry): &(u64, Duration)| self.raise(dir, None, expiry, pending());
        self.await_under_overlay(dirs.iter().map(fence).collect())
            .await;
    }

    /// An overlay uses the names of a layer without asking for the mode of each of its directories.
    async fn await_under_overlay(&self, fences: Vec<CancellationToken>) {
        if self.overlays.is_overlaid() {
            for fence in fences {
                fence.cancelled().await;
            }
        }
    }

    /// Fences `dir` until `invalidation` ends, or until `expiry`. The token is cancelled then.
    pub(super) fn raise(
        self: &Arc<Self>,
        dir: u64,
        names: Option<Vec<Bytes>>,
        expiry: Duration,
        invalidation: impl Future<Output = bool> + Send + 'static,
    ) -> CancellationToken {
        let token = CancellationToken::new();
        {
            let mut fences = self.raised.entry(dir).or_default();
            self.ledger.put(Kind::Fence, dir, || true);
            fences.push(Fence {
                lifted: token.clone(),
                names,
                expiry,
            });
        }
        // After the entry: the kernel discards the attributes of all earlier requests, and later ones see the fence.
        if let Some(kernel) = self.invalidator.kernel() {
            kernel.invalidate_attributes(dir);
        }
        metrics::counter!(metric::FS_DIRECTORY_FENCES).increment(1);
        let (this, fence) = (self.clone(), token.clone());
        self.tasks.spawn("fence", async move {
            // A failed mount drops this task, and must still answer the requests that wait.
            let lifted = fence.drop_guard();
            tokio::select! {
                biased;
                _ = invalidation => {}
                () = this.clock.sleep(expiry.saturating_sub(this.clock.monotonic())) => {
                    metrics::counter!(metric::FS_DENTRY_EXPIRY_WAITS).increment(1);
                }
            }
            drop(lifted);
            this.forget_lifted(dir);
        });
        token
    }

    fn forget_lifted(&self, dir: u64) {
        self.raised.remove_if_mut(&dir, |_, fences| {
            fences.retain(|fence| !fence.lifted.is_cancelled());
            if fences.is_empty() {
                self.ledger.remove(Kind::Fence, dir);
            }
            fences.is_empty()
        });
    }

    /// Whether the kernel must get no valid attributes of `dir`.
    pub(super) fn is_raised(&self, dir: u64) -> bool {
        let fences = self.raised.get(&dir);
        fences.is_some_and(|all| all.iter().any(|fence| !fence.lifted.is_cancelled()))
    }

    /// Waits for the present fences of `dir`. A later one belongs to a change that overlaps the caller's system call.
    pub(crate) async fn pass(&self, dir: u64) {
        let fences = self.raised.get(&dir).map(|fences| fences.clone());
        for fence in fences.into_iter().flatten() {
            fence.lifted.cancelled().await;
        }
    }
}

fn is_changing(dir: &Inode) -> bool {
    dir.changing.load(Ordering::Acquire) > 0
}
