//! Removal of names from the kernel, also while their directory is locked (docs/design/caching.md).
//!
//! `INVAL_ENTRY` needs the directory's lock. Suppose that a process on mount A holds it for a create, which waits for
//! mount B's acknowledgement, while B's create waits for A's. A then *fences* the directory: it invalidates the
//! directory's attributes, which needs no lock, and acknowledges. Each path through the directory needs its mode, so
//! the kernel asks for the attributes. A holds that request until the lock is free and the name is gone, or until the
//! name has expired. The other names stay in the kernel.
//!
//! A fence also lets a mount return a directory whose names are still valid in the kernel. No notice reports their changes
//! then, so each path through the directory compares them with a listing (docs/design/caching.md).

use std::collections::{BTreeMap, HashMap};
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dashmap::DashMap;
use futures::FutureExt;
use ozone_common::clock::Clock;
use ozone_macros::boxed_async;
use ozone_telemetry::metric;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::cache::inode::Inode;
use crate::kernel::invalidator::{Invalidation, Invalidator};
use crate::kernel::overlay::Overlays;
use crate::kernel::{KERNEL_LOCK_TIMEOUT, Stale};
use crate::ledger::{Kind, Ledger};
use crate::session::tasks::Tasks;
use crate::wire::ReadDirResponse;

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

/// Names with their inode numbers.
type KernelEntries = Vec<(Bytes, u64)>;

/// The names of a fenced directory that may be stale.
#[derive(Clone)]
enum Suspects {
    Names(Vec<Bytes>),
    All,
    /// The entries of a returned directory that the kernel may still have.
    Returned(Arc<Mutex<KernelEntries>>),
}

#[derive(Clone)]
struct Fence {
    lifted: CancellationToken,
    suspects: Suspects,
    expiry: Duration,
}

impl Fence {
    /// Such a fence makes no path wait.
    fn is_of_returned(&self) -> bool {
        matches!(self.suspects, Suspects::Returned(_))
    }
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
            stale.0.into_values().partition(|it| it.dir.is_changing());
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

    /// Precedes the reply to a rename of the inode `moved`, with which the kernel moves its entry and that entry's validity.
    ///
    /// Suppose that mount A has looked up `x` for a rename to `y`, and mount B replaces `x` first. A's kernel then has
    /// the replaced file as `y`, where the fence would not find it.
    pub(crate) async fn follow_rename(
        self: &Arc<Self>,
        (source, from): (u64, &[u8]),
        (destination, to): (&Arc<Inode>, &[u8]),
        moved: u64,
    ) {
        let is_stale = |(name, id): &(Bytes, u64)| name == from && *id != moved;
        let covers = |fence: &&Fence| match &fence.suspects {
            Suspects::Names(names) => names.iter().any(|it| it == from),
            Suspects::All => true,
            Suspects::Returned(entries) => entries.lock().iter().any(is_stale),
        };
        let expiry = (self.raised.get(&source))
            .and_then(|fences| fences.iter().filter(covers).map(|it| it.expiry).max());
        if expiry.is_some() {
            let (dir, names) = (destination.clone(), vec![Bytes::copy_from_slice(to)]);
            let stale = StaleNames { dir, names, expiry };
            self.fence_names(vec![stale]).await;
        }
    }

    /// Records that the mount's own rename has put the inode `moved` under `name`, so that no listing finds that entry stale.
    pub(crate) fn note_moved(&self, dir: u64, name: &[u8], moved: u64) {
        for fence in self.raised.get(&dir).iter().flat_map(|it| it.iter()) {
            if let Suspects::Returned(entries) = &fence.suspects {
                let mut entries = entries.lock();
                entries.retain(|(known, _)| known != name);
                entries.push((Bytes::copy_from_slice(name), moved));
            }
        }
    }

    async fn fence_names(self: &Arc<Self>, locked: Vec<StaleNames>) {
        let fence = |stale: StaleNames| {
            let (dir, expiry) = (stale.dir.id, stale.expiry?);
            let (invalidator, clock) = (self.invalidator.clone(), self.clock.clone());
            Some(
                self.raise(dir, Some(stale.names.clone()), expiry, async move {
                    // An invalidation would block a thread for as long as the OM delays the change.
                    while stale.dir.is_changing() {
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
    pub(crate) async fn fence_until_expiry(self: &Arc<Self>, dirs: &[(u64, Duration)]) {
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
        let fence = Fence {
            lifted: CancellationToken::new(),
            suspects: names.map_or(Suspects::All, Suspects::Names),
            expiry,
        };
        self.add(dir, fence, invalidation)
    }

    /// Whether [`Self::fence_returned`] would keep all paths from stale names.
    pub(crate) fn stops_all_paths(&self) -> bool {
        !self.overlays.is_overlaid()
    }

    /// Precedes the return of `dir`, whose `entries` the kernel may use until `expiry`.
    pub(crate) fn fence_returned(
        self: &Arc<Self>,
        dir: u64,
        entries: KernelEntries,
        expiry: Duration,
    ) {
        let lifted = CancellationToken::new();
        let leased_again = lifted.clone().cancelled_owned().map(|()| true);
        let fence = Fence {
            lifted,
            suspects: Suspects::Returned(Arc::new(Mutex::new(entries))),
            expiry,
        };
        self.add(dir, fence, leased_again);
    }

    fn add(
        self: &Arc<Self>,
        dir: u64,
        fence: Fence,
        invalidation: impl Future<Output = bool> + Send + 'static,
    ) -> CancellationToken {
        let (token, expiry) = (fence.lifted.clone(), fence.expiry);
        let waits = u64::from(!fence.is_of_returned());
        {
            let mut fences = self.raised.entry(dir).or_default();
            self.ledger.put(Kind::Fence, dir, || true);
            fences.push(fence);
        }
        // After the entry: the kernel discards the attributes of all earlier requests, and later ones see the fence.
        if let Some(kernel) = self.invalidator.kernel() {
            kernel.invalidate_attributes(dir);
        }
        metrics::counter!(metric::FS_DIRECTORY_FENCES).increment(waits);
        let (this, fence) = (self.clone(), token.clone());
        self.tasks.spawn("fence", async move {
            // A failed mount drops this task, and must still answer the requests that wait.
            let lifted = fence.drop_guard();
            tokio::select! {
                biased;
                _ = invalidation => {}
                () = this.clock.sleep(expiry.saturating_sub(this.clock.monotonic())) => {
                    metrics::counter!(metric::FS_DENTRY_EXPIRY_WAITS).increment(waits);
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
    pub(crate) fn is_raised(&self, dir: u64) -> bool {
        let fences = self.raised.get(&dir);
        fences.is_some_and(|all| all.iter().any(|fence| !fence.lifted.is_cancelled()))
    }

    /// Waits for the present fences of `dir`. A later one belongs to a change that overlaps the caller's system call.
    ///
    /// Awaits the `listing` of the directory only if that was returned.
    pub(crate) async fn pass(
        self: &Arc<Self>,
        dir: &Arc<Inode>,
        listing: impl Future<Output = Option<ReadDirResponse>> + Send,
    ) {
        let present = || self.raised.get(&dir.id).map(|fences| fences.clone());
        let Some(mut fences) = present() else { return };
        if fences.iter().any(Fence::is_of_returned) {
            let is_due = |it: &&Fence| it.is_of_returned() && !it.lifted.is_cancelled();
            if let Some(fence) = fences.iter().find(is_due) {
                let listed = fence.lifted.run_until_cancelled(listing).await.flatten();
                match listed.filter(|page| !page.more) {
                    Some(page) => self.remove_changed(dir, fence, &page).await,
                    None => fence.lifted.cancelled().await,
                }
            }
            // The removal of a changed name may have raised one, also for another path.
            fences = present().unwrap_or_default();
        }
        for fence in fences.iter().filter(|it| !it.is_of_returned()) {
            fence.lifted.cancelled().await;
        }
    }

    /// Invalidates those entries of a returned directory that are not in its whole listing.
    async fn remove_changed(
        self: &Arc<Self>,
        dir: &Arc<Inode>,
        fence: &Fence,
        listing: &ReadDirResponse,
    ) {
        let Suspects::Returned(entries) = &fence.suspects else {
            return;
        };
        let listed = listing.entries.iter().filter_map(|it| it.r#ref.as_ref());
        let listed = HashMap::<_, _>::from_iter(listed.map(|it| (&it.name, it.object_id)));
        let is_current = |(name, id): &(Bytes, u64)| listed.get(name) == Some(id);
        let mut stale = StaleDirectories::default();
        for (name, _) in entries.lock().iter().filter(|it| !is_current(it)) {
            stale.add(dir, name.clone(), Some(fence.expiry));
        }
        self.invalidate(stale).await;
        // Only now, because another path may pass meanwhile. A second invalidation would unhash the name's new entry.
        entries.lock().retain(is_current);
        if listing.leased {
            fence.lifted.cancel();
        }
    }
}
