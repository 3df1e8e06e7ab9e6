//! Invalidates names, attributes and pages in the kernel's caches.

mod end_of_file;
mod pages;
mod resize;

use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ozone_common::clock::Clock;
use ozone_common::supervisor::Supervisor;
use tokio::runtime::Handle;

use crate::cache::inode::Inode;
use crate::cache::inode::table::InodeTable;
use crate::cache::leases::Leases;
use crate::kernel::{KernelCache, Stale};
use crate::wire::Change;

/// How often a blocked invalidation checks whether the kernel is waiting for this mount.
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// Timeout of a page invalidation. It waits for reads in progress, which may hang on an unresponsive datanode. After
/// the timeout, only that file can show stale data.
const INVALIDATION_TIMEOUT: Duration = Duration::from_secs(2);

/// Invalidates and fills the kernel's caches.
pub(crate) struct Invalidator {
    /// Set once the filesystem is mounted.
    kernel: OnceLock<Arc<dyn KernelCache>>,
    leases: Arc<Leases>,
    inodes: Arc<InodeTable>,
    clock: Arc<dyn Clock>,
    runtime: Handle,
    supervisor: Supervisor,
}

impl Invalidator {
    pub(crate) fn new(
        leases: &Arc<Leases>,
        inodes: &Arc<InodeTable>,
        clock: &Arc<dyn Clock>,
        runtime: &Handle,
        supervisor: &Supervisor,
    ) -> Arc<Self> {
        Arc::new(Self {
            kernel: OnceLock::default(),
            leases: leases.clone(),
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
        &self,
        stale: Vec<Vec<Stale>>,
    ) -> impl Future<Output = bool> + use<> {
        let kernel = self.kernel().cloned();
        let invalidation = kernel.map(|kernel| {
            let supervisor = self.supervisor.clone();
            let invalidate = move || supervisor.watch("invalidation", || kernel.invalidate(stale));
            self.runtime.spawn_blocking(invalidate)
        });
        async move {
            match invalidation {
                Some(invalidation) => invalidation.await.is_ok(),
                None => true,
            }
        }
    }

    /// Drops the kernel's pages of the files that applied changes affect.
    pub(crate) async fn invalidate_changed_pages(&self, changes: &[Change]) {
        let applied = changes
            .iter()
            .filter(|c| !c.recall && !c.revoke && !c.unlinked && c.name.is_empty());
        let files = applied.filter_map(|change| self.inodes.peek(change.object_id));
        self.invalidate_files(files.filter(|inode| !inode.is_directory()))
            .await;
    }

    /// Invalidates the pages of all open files. Other files are revalidated when they are opened.
    pub(crate) async fn invalidate_open_files(&self) {
        self.invalidate_files(self.inodes.open().into_iter()).await;
    }

    async fn invalidate_files(&self, files: impl Iterator<Item = Arc<Inode>>) {
        let each = files.map(|file| async move {
            let stale = vec![vec![Stale::Inode(file.id)]];
            self.before_invalidation(&file).await;
            let began = self.clock.monotonic();
            self.invalidate_within(stale, std::slice::from_ref(&file), INVALIDATION_TIMEOUT)
                .await;
            if let Some(data) = file.data_if_any() {
                data.end.lock().pages_dropped(began);
            }
        });
        futures::future::join_all(each).await;
    }

    /// Invalidates `stale` in the kernel and returns whether that has finished. Stops waiting after `limit`, or when
    /// this mount changes one of `inodes`: that system call holds a lock, and may wait for a mount that waits for this
    /// one. The kernel then finishes when the lock is free.
    pub(crate) async fn invalidate_within(
        &self,
        stale: Vec<Vec<Stale>>,
        inodes: &[Arc<Inode>],
        limit: Duration,
    ) -> bool {
        if stale.is_empty() {
            return true;
        }
        let locked = || {
            inodes
                .iter()
                .any(|inode| inode.changing.load(Ordering::Acquire) > 0)
        };
        let invalidation = self.spawn_invalidation(stale);
        tokio::pin!(invalidation);
        let until = self.clock.monotonic() + limit;
        loop {
            tokio::select! {
                biased;
                done = &mut invalidation => return done,
                () = self.clock.sleep(POLL_INTERVAL) => if locked() || self.clock.monotonic() > until { return false },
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
