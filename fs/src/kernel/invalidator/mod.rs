//! Invalidates names, attributes and pages in the kernel's caches.

mod end_of_file;
mod growth;
pub(crate) mod locked_pages;
mod pages;
mod resize;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::BoxFuture;
use ozone_common::clock::Clock;
use ozone_common::supervisor::Supervisor;
use ozone_macros::boxed_async;
use ozone_telemetry::metric;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinHandle;

use crate::cache::inode::Inode;
use crate::cache::inode::end_of_file::Fills;
use crate::cache::inode::table::InodeTable;
use crate::kernel::invalidator::locked_pages::{LockedPages, MAX_BLOCKED};
use crate::kernel::{KernelCache, Stale};
use crate::wire::Change;

/// Pacing: how often a blocked invalidation checks whether the kernel is waiting for this mount.
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// Deadline of a page invalidation. It waits for reads in progress, which may hang on an unresponsive datanode, and must
/// not hold up other files. See [`Invalidator::distrust_pages`].
const INVALIDATION_TIMEOUT: Duration = Duration::from_secs(2);

/// The outcome of a bounded wait for the kernel.
#[must_use]
pub(crate) enum Invalidation {
    Done,
    /// The kernel may have stale data until this completes.
    Running(BoxFuture<'static, bool>),
}

/// Invalidates and fills the kernel's caches.
pub(crate) struct Invalidator {
    /// Set once the filesystem is mounted.
    kernel: OnceLock<Arc<dyn KernelCache>>,
    locked: LockedPages,
    /// Has [`MAX_BLOCKED`] permits.
    blocked: Arc<Semaphore>,
    inodes: Arc<InodeTable>,
    clock: Arc<dyn Clock>,
    runtime: Handle,
    supervisor: Supervisor,
}

#[boxed_async]
impl Invalidator {
    pub(crate) fn new(
        inodes: &Arc<InodeTable>,
        clock: &Arc<dyn Clock>,
        runtime: &Handle,
        supervisor: &Supervisor,
    ) -> Arc<Self> {
        Arc::new(Self {
            kernel: OnceLock::default(),
            locked: LockedPages::default(),
            blocked: Arc::new(Semaphore::new(MAX_BLOCKED)),
            inodes: inodes.clone(),
            clock: clock.clone(),
            runtime: runtime.clone(),
            supervisor: supervisor.clone(),
        })
    }

    /// Connects the kernel's cache after mounting. Later calls have no effect.
    pub(crate) fn set_kernel(&self, kernel: Arc<dyn KernelCache>) {
        let _ = self.kernel.set(kernel);
    }

    /// Starts an invalidation, from any thread. The returned future waits for it and may be dropped. A panic fails the
    /// mount, whose kernel would keep stale data.
    pub(crate) fn spawn_invalidation(
        self: &Arc<Self>,
        mut stale: Vec<Vec<Stale>>,
    ) -> impl Future<Output = bool> + use<> {
        let mut parts = Vec::new();
        if self.kernel().is_some() {
            let blocked =
                stale.extract_if(.., |group| group.iter().any(|it| self.locked.blocks(it)));
            parts.extend(blocked.map(|group| self.spawn_blocked(group)));
            parts.extend((!stale.is_empty()).then(|| self.notify(stale, None)));
        }
        async move {
            let mut is_done = true;
            for part in parts {
                is_done &= part.await.unwrap_or(false);
            }
            is_done
        }
    }

    /// Blocks a thread, and keeps `permit`, until the kernel has invalidated `stale`.
    fn notify(
        &self,
        stale: Vec<Vec<Stale>>,
        permit: Option<OwnedSemaphorePermit>,
    ) -> JoinHandle<bool> {
        let (kernel, supervisor) = (self.kernel().cloned(), self.supervisor.clone());
        self.runtime.spawn_blocking(move || {
            if let Some(kernel) = kernel {
                supervisor.watch("invalidation", || kernel.invalidate(stale));
            }
            drop(permit);
            true
        })
    }

    /// Drops the kernel's pages of the files that applied changes affect, and raises the sizes of the open ones.
    pub(crate) async fn invalidate_changed_pages(self: &Arc<Self>, changes: &[Change]) {
        let applied = changes
            .iter()
            .filter(|c| !c.revoke && !c.unlinked && c.name.is_empty());
        let cached = applied.filter_map(|it| Some((self.inodes.peek(it.object_id)?, it.size)));
        let cached = Vec::from_iter(cached);
        let files = cached.iter().map(|(inode, _)| inode.clone());
        self.invalidate_files(files.filter(|inode| !inode.is_directory() && !inode.has_no_pages()))
            .await;
        let sizes = cached
            .iter()
            .filter_map(|(file, size)| Some((file, (*size)?)));
        let growths = Vec::from_iter(sizes.map(|(file, size)| self.follow_growth(file, size)));
        futures::future::join_all(growths).await;
    }

    /// Invalidates the pages of all open files. Other files are revalidated when they are opened.
    pub(crate) async fn invalidate_open_files(self: &Arc<Self>) {
        self.invalidate_files(self.inodes.open().into_iter()).await;
    }

    /// Like [`Self::invalidate_file`], for several files at once.
    pub(crate) async fn invalidate_files(
        self: &Arc<Self>,
        files: impl Iterator<Item = Arc<Inode>>,
    ) {
        futures::future::join_all(files.map(|file| self.invalidate_file(file))).await;
    }

    /// Invalidates the attributes and pages of a file, or fences them after a deadline.
    pub(crate) async fn invalidate_file(self: &Arc<Self>, file: Arc<Inode>) {
        self.invalidate_pages(file, true).await;
    }

    /// With `gives_way`, a call that has locked a page of the file ends the wait, as an acknowledgement requires.
    async fn invalidate_pages(self: &Arc<Self>, file: Arc<Inode>, gives_way: bool) {
        if file.is_open() {
            file.data().end.lock().was_invalidated = true;
        }
        self.before_invalidation(&file).await;
        if file.defer_invalidation() {
            return self.invalidate_attributes(&file);
        }
        let (stale, began) = (vec![vec![Stale::Inode(file.id)]], self.clock.monotonic());
        let fills = file.page_fills();
        let files = match gives_way {
            true => std::slice::from_ref(&file),
            false => &[],
        };
        let outcome = self.invalidate_within(stale.clone(), files, INVALIDATION_TIMEOUT);
        let Invalidation::Running(rest) = outcome.await else {
            return pages_dropped(&file, began, fills);
        };
        let is_late = self.clock.monotonic() > began + INVALIDATION_TIMEOUT;
        let is_stuck = is_late && file.data().end.lock().mark_stuck();
        if is_stuck {
            metrics::counter!(metric::TIME_ASSUMPTION_BREACHES, "assumption" => "page_invalidation").increment(1);
        }
        let this = self.clone();
        self.distrust_pages(&file.clone(), async move {
            rest.await;
            pages_dropped(&file, began, fills);
            while is_stuck && file.data().end.lock().take_deferred() {
                this.before_invalidation(&file).await;
                this.spawn_invalidation(stale.clone()).await;
            }
        });
    }

    /// Fences the pages of a file until their invalidation has ended.
    ///
    /// Suppose that a read on mount A has locked page 1 and waits for a datanode, while mount B overwrites page 2. A's
    /// invalidation stops at page 1, so the old page 2 stays. Until it ends, each open on A makes the kernel drop the
    /// pages itself, and a lock waits.
    fn distrust_pages(&self, inode: &Inode, rest: impl Future + Send + 'static) {
        let running = inode.data().end.lock().distrust_pages();
        self.runtime.spawn(async move {
            rest.await;
            drop(running);
        });
    }

    /// Waits for the invalidations of the file's pages that are in the background now.
    pub(crate) async fn await_unfinished(&self, inode: &Inode) {
        for running in inode.unfinished_invalidations() {
            running.cancelled().await;
        }
    }

    /// Invalidates `stale` in the kernel. Stops waiting after `limit`, or when
    /// this mount changes one of `inodes`: that system call holds a lock, and may wait for a mount that waits for this
    /// one. The kernel then finishes when the lock is free.
    pub(crate) async fn invalidate_within(
        self: &Arc<Self>,
        stale: Vec<Vec<Stale>>,
        inodes: &[Arc<Inode>],
        limit: Duration,
    ) -> Invalidation {
        if stale.is_empty() {
            return Invalidation::Done;
        }
        let locked = || inodes.iter().any(|inode| inode.is_changing());
        let mut invalidation = Box::pin(self.spawn_invalidation(stale));
        let until = self.clock.monotonic() + limit;
        loop {
            tokio::select! {
                biased;
                // After a panic the mount has failed, and serves nothing more.
                _ = &mut invalidation => return Invalidation::Done,
                () = self.clock.sleep(POLL_INTERVAL) => {}
            }
            if locked() || self.clock.monotonic() > until {
                return Invalidation::Running(invalidation);
            }
        }
    }

    /// Returns `None` until the filesystem is mounted.
    pub(crate) fn kernel(&self) -> Option<&Arc<dyn KernelCache>> {
        self.kernel.get()
    }

    /// Invalidates the kernel's attributes of an inode. It waits for no page.
    pub(crate) fn invalidate_attributes(&self, inode: &Inode) {
        if let Some(kernel) = self.kernel() {
            kernel.invalidate_attributes(inode.id);
        }
    }
}

fn pages_dropped(file: &Inode, began: Duration, fills: Fills) {
    if let Some(data) = file.data_if_any() {
        data.end.lock().fills_dropped(began, fills);
    }
}
