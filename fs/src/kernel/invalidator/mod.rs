//! Invalidates names, attributes and pages in the kernel's caches.

pub mod end_of_file;
pub mod pages;

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;

use crate::cache::inode::Inode;
use crate::vfs::Vfs;
use crate::wire::Change;

/// How often a blocked invalidation checks whether the kernel is waiting for this mount.
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// Timeout of a page invalidation. It waits for reads in progress, which may hang on an unresponsive datanode. After
/// the timeout, only that file can show stale data.
const INVALIDATION_TIMEOUT: Duration = Duration::from_secs(2);

/// An item to invalidate in the kernel.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Stale {
    /// A directory entry.
    Name {
        /// Inode number of the directory.
        dir: u64,
        /// The name.
        name: Bytes,
    },
    /// The attributes of an inode, and the content if it is a file.
    Inode(u64),
    /// A byte range of the file with this inode number.
    Bytes(u64, Range<u64>),
}

/// The kernel's cache of one mount.
pub trait KernelCache: Send + Sync {
    /// Invalidates the groups concurrently, each in order. Blocks while system calls on the affected directories or
    /// files wait for this mount.
    fn invalidate(&self, stale: Vec<Vec<Stale>>);
    /// Stores a file's content in the page cache. No page of the file may be locked, so that the call does not block.
    fn store_pages(&self, ino: u64, content: &[u8]);
    /// Invalidates the attributes of an inode; false if the kernel does not have it. Waits for no request.
    fn invalidate_attributes(&self, ino: u64) -> bool;
    /// Invalidates all names; false if that is unsupported or would detach a mount. Blocks, but waits for no request.
    fn invalidate_all_names(&self) -> bool;
    /// Asks the kernel to forget those of the inodes that no process uses. Blocks, but waits for no request.
    fn prune(&self, inodes: &[u64]);

    /// Whether [`Stale::Name`] also removes the entry of a name that does not exist.
    fn invalidates_negative_entries(&self) -> bool;
}

impl Vfs {
    /// Connects the kernel's cache after mounting. Later calls have no effect.
    pub fn set_kernel(&self, kernel: Arc<dyn KernelCache>) {
        let _ = self.kernel.set(kernel);
    }

    /// Starts an invalidation, from any thread. The returned future waits for it and may be dropped.
    pub(crate) fn spawn_invalidation(
        &self,
        stale: Vec<Vec<Stale>>,
    ) -> impl Future<Output = bool> + use<> {
        let kernel = self.kernel.get().cloned();
        let invalidation = kernel.map(|kernel| {
            self.runtime
                .spawn_blocking(move || kernel.invalidate(stale))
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

    pub(crate) async fn invalidate_files(&self, files: impl Iterator<Item = Arc<Inode>>) {
        let each = files.map(|file| async move {
            let stale = vec![vec![Stale::Inode(file.id)]];
            self.before_invalidation(&file).await;
            let began = self.now();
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
        let until = self.now() + limit;
        loop {
            tokio::select! {
                biased;
                done = &mut invalidation => return done,
                () = self.clock.sleep(POLL_INTERVAL) => if locked() || self.now() > until { return false },
            }
        }
    }
}
