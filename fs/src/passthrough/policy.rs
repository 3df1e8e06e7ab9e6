//! Decides when an inode uses passthrough, and keeps its backing file up to date (docs/adr/0004).
//!
//! An inode enters passthrough mode when it is opened read-only, has no other handle, and its whole content is one
//! block file on this host. It leaves the mode with its last handle and writable mapping. Meanwhile the kernel requires
//! every handle to name the backing file. Writable handles do so but use direct I/O, so their requests still reach the
//! mount. The mount takes the backing file over before it changes the content, and then updates both.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::{StreamExt, stream};
use nix::errno::Errno;
use nix::libc;
use ozone_client::ShareOutcome;
use ozone_common::metric;

use crate::cache::backing_file::{
    self, BackingFile, BackingRegistry, DetachedFile, ExtentMap, Mirror,
};
use crate::cache::handles::FileHandle;
use crate::cache::inode::Inode;
use crate::errno::Result;
use crate::kernel::invalidator::Stale;
use crate::vfs::Vfs;

/// Bytes per copy into a backing file.
const COPY_SIZE: u64 = 1 << 20;
/// Number of extents fetched per request, and in total.
const EXTENTS_PER_REQUEST: u32 = 1000;
const MAX_EXTENTS: usize = 20_000;
/// Each backing file takes one or two descriptors.
const MAX_BACKING_FILES: usize = 200;
/// Bounds the retries when a file changes while its backing file is updated.
const MAX_SYNC_ATTEMPTS: usize = 8;
/// Number and interval of polls for the release of closed handles.
const RELEASE_POLLS: usize = 20;
const RELEASE_POLL_INTERVAL: Duration = Duration::from_micros(500);
/// Maximum number of backing files that are updated concurrently.
const SYNC_CONCURRENCY: usize = 8;

/// How long an O_RDWR open tries to take the backing file over, and the delay between attempts.
const TAKE_OVER_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Where reads and writes of a handle go.
pub(crate) enum IoPath {
    /// The kernel reads the backing file.
    Passthrough(Arc<BackingFile>),
    /// The mount serves the handle, although the inode is in passthrough mode.
    DirectWithBacking(Arc<BackingFile>),
    /// The mount serves the handle. Reading the whole file verifies it and makes it eligible for passthrough.
    MountUntilVerified,
    /// The mount serves the handle.
    Mount,
}

impl IoPath {
    pub(crate) fn backing_file(&self) -> Option<&Arc<BackingFile>> {
        match self {
            Self::Passthrough(backing_file) | Self::DirectWithBacking(backing_file) => {
                Some(backing_file)
            }
            Self::MountUntilVerified | Self::Mount => None,
        }
    }
}

impl Vfs {
    /// Whether passthrough is enabled.
    pub fn is_passthrough_enabled(&self) -> bool {
        self.passthrough_enabled.load(Ordering::Relaxed)
    }

    /// Prevents further inodes from entering passthrough mode.
    pub fn disable_passthrough(&self) {
        self.passthrough_enabled.store(false, Ordering::Relaxed);
    }

    /// Chooses the I/O path of a new handle. Without `kernel` the reply cannot name a backing file, so an inode in
    /// passthrough mode fails with ESTALE, and the kernel retries with a plain open.
    pub(crate) async fn choose_io_path(
        self: &Arc<Self>,
        inode: &Arc<Inode>,
        flags: i32,
        kernel: Option<&dyn BackingRegistry>,
    ) -> Result<IoPath> {
        let access = flags & libc::O_ACCMODE;
        if access != libc::O_RDONLY && inode.backing_file().is_some() {
            // A writer that follows the last reader at once needs no copy of the block.
            self.await_releases(inode).await;
        }
        match (inode.backing_file(), kernel) {
            (Some(_), None) => Err(Errno::ESTALE.into()),
            (Some(backing_file), Some(_)) => {
                self.open_in_passthrough(inode, backing_file, access).await
            }
            (None, Some(kernel)) if access == libc::O_RDONLY => {
                Ok(self.begin_passthrough(inode, kernel).await)
            }
            (None, _) => Ok(IoPath::Mount),
        }
    }

    /// Opens a file that is in passthrough mode.
    async fn open_in_passthrough(
        self: &Arc<Self>,
        inode: &Arc<Inode>,
        backing_file: Arc<BackingFile>,
        access: i32,
    ) -> Result<IoPath> {
        match access {
            libc::O_RDONLY => self.sync_backing_file(inode).await,
            libc::O_WRONLY => self.take_over(inode, &backing_file).await,
            // The handle may be mapped, and mmap writes must never reach a datanode's block file.
            _ => self.allow_mmap_writes(inode, &backing_file).await?,
        }
        // The last handle may have been closed meanwhile.
        if inode.join_passthrough().is_none() {
            return Ok(IoPath::Mount);
        }
        if access != libc::O_RDONLY {
            backing_file.add_writer();
        }
        if access == libc::O_RDWR {
            self.watch_mmap_writes(inode, &backing_file);
        }
        let version = inode.with_row(|row| row.data_version);
        let up_to_date = backing_file.mirror.lock().await.is_at(version);
        Ok(match access == libc::O_RDONLY && up_to_date {
            true => IoPath::Passthrough(backing_file),
            false => IoPath::DirectWithBacking(backing_file),
        })
    }

    async fn allow_mmap_writes(&self, inode: &Inode, backing_file: &BackingFile) -> Result<()> {
        let until = self.now() + TAKE_OVER_TIMEOUT;
        loop {
            let mut mirror = backing_file.mirror.lock().await;
            let detached = backing_file.take_over(&mut mirror, self.now()).await;
            match detached {
                Ok(detached) => return detached.track_mmap_writes().await,
                Err(error) if self.now() > until => {
                    tracing::warn!(inode = inode.id, %error, "cannot open a passthrough file for writing: the datanode did not copy its block");
                    return Err(Errno::EBUSY.into());
                }
                Err(_) => drop(mirror),
            }
            self.clock.sleep(RETRY_DELAY).await;
        }
    }

    async fn begin_passthrough(&self, inode: &Arc<Inode>, kernel: &dyn BackingRegistry) -> IoPath {
        self.await_releases(inode).await;
        let Some(version) = self.eligible_version(inode) else {
            return IoPath::Mount;
        };
        let file = match self.reader(inode).backing_file().await {
            Ok(ShareOutcome::Shared(file)) => file,
            Ok(ShareOutcome::Unverified) => return IoPath::MountUntilVerified,
            Ok(ShareOutcome::Unavailable) => return IoPath::Mount,
            Err(error) => {
                tracing::debug!(inode = inode.id, %error, "no backing file for passthrough");
                return IoPath::Mount;
            }
        };
        // After a concurrent change, the version of the block file is unknown.
        if !inode.is_leased() || inode.with_row(|row| row.data_version != version) {
            return IoPath::Mount;
        }
        match BackingFile::new(file, version, kernel) {
            Ok(backing_file) => {
                let backing_file = Arc::new(backing_file);
                inode.begin_passthrough(backing_file.clone());
                self.passthrough_inodes.insert(inode.id, inode.clone());
                metrics::counter!(metric::FS_PASSTHROUGH_FILES).increment(1);
                // An invalidation may have arrived in between.
                self.sync_backing_file(inode).await;
                IoPath::Passthrough(backing_file)
            }
            Err(error) => {
                tracing::info!(%error, "cannot register a backing file: passthrough reads are disabled");
                self.disable_passthrough();
                IoPath::Mount
            }
        }
    }

    /// Waits briefly for closed handles to be released. The kernel sends RELEASE asynchronously, often after the next
    /// open.
    async fn await_releases(&self, inode: &Inode) {
        let large = self.is_passthrough_enabled() && inode.with_row(backing_file::is_eligible);
        for _ in 0..RELEASE_POLLS {
            if !large || !inode.only_closing() {
                return;
            }
            self.clock.sleep(RELEASE_POLL_INTERVAL).await;
        }
        inode.reset_closing();
    }

    /// Returns the data version if the inode may enter passthrough mode.
    fn eligible_version(&self, inode: &Inode) -> Option<u64> {
        let clean = |inode: &Inode| {
            inode
                .data_if_any()
                .is_none_or(|data| data.buffer.lock().is_clean())
        };
        let below_limit = self.passthrough_inodes.len() < MAX_BACKING_FILES;
        let eligible =
            below_limit && self.is_passthrough_enabled() && !inode.is_open() && inode.is_leased();
        if !eligible
            || inode.has_queued_truncation()
            || !inode.with_row(backing_file::is_eligible)
            || !clean(inode)
        {
            return None;
        }
        Some(inode.with_row(|row| row.data_version))
    }

    /// Drops one passthrough reference. The last one returns the backing file to the datanode.
    pub(crate) async fn release_passthrough(&self, inode: &Inode) {
        let ended = inode.leave_passthrough();
        self.passthrough_inodes
            .remove_if(&inode.id, |_, inode| inode.backing_file().is_none());
        // The datanode can then share the block with the next reader.
        if let Some(backing_file) = ended.and_then(Arc::into_inner) {
            backing_file.release().await;
        }
    }

    /// Records a read, and evicts the pages that a sequential reader has passed.
    pub(crate) fn evict_behind(&self, file: &FileHandle, read: Range<u64>) {
        let Some(done) = file
            .drop_behind
            .as_ref()
            .and_then(|drop_behind| drop_behind.read(read))
        else {
            return;
        };
        drop(self.spawn_invalidation(vec![vec![Stale::Bytes(file.inode.id, done)]]));
    }

    /// Takes over the backing file, if any, so that passthrough readers will see the change that follows.
    pub(crate) async fn detach_backing_file(&self, inode: &Arc<Inode>) {
        if let Some(backing_file) = inode.backing_file() {
            self.take_over(inode, &backing_file).await;
        }
    }

    /// Takes the backing file over. After a failure, readers see the old content until a retry succeeds.
    async fn take_over(&self, inode: &Inode, backing_file: &BackingFile) {
        let mut mirror = backing_file.mirror.lock().await;
        if let Err(error) = backing_file.take_over(&mut mirror, self.now()).await {
            tracing::warn!(inode = inode.id, %error, "cannot take over the backing file: passthrough readers see stale data");
        }
    }

    /// Brings the backing file, if any, up to date. A failure is only logged.
    pub(crate) async fn sync_backing_file(&self, inode: &Arc<Inode>) {
        let Some(backing_file) = inode.backing_file() else {
            return;
        };
        let mut mirror = backing_file.mirror.lock().await;
        if let Err(error) = self.sync_mirror(inode, &backing_file, &mut mirror).await {
            tracing::debug!(inode = inode.id, %error, "cannot update the backing file: passthrough readers see stale data");
        }
    }

    pub(crate) async fn sync_mirror(
        &self,
        inode: &Inode,
        backing_file: &BackingFile,
        mirror: &mut Mirror,
    ) -> Result<()> {
        for _ in 0..MAX_SYNC_ATTEMPTS {
            self.revalidate(inode).await?;
            let (version, size) = inode.with_row(|row| (row.data_version, row.size));
            if mirror.is_at(version) {
                return Ok(());
            }
            let detached = backing_file.take_over(mirror, self.now()).await?;
            let Some(now) = self.fetch_extents(inode, version, size).await? else {
                inode.invalidate();
                continue;
            };
            detached.truncate(size).await?;
            // Uncommitted data is either beyond the committed size or copied with the changed ranges.
            let mut ranges = mirror.changed(&now);
            ranges.push(size..inode.attr().size.max(size));
            for range in ranges {
                self.copy_to_backing_file(inode, &detached, range).await?;
            }
            detached.grow(inode.attr().size).await?;
            mirror.set_synced(version, now);
        }
        Ok(())
    }

    /// Copies a range of the current content into the backing file.
    async fn copy_to_backing_file(
        &self,
        inode: &Inode,
        detached: &Arc<DetachedFile>,
        range: Range<u64>,
    ) -> Result<()> {
        let mut at = range.start;
        while at < range.end {
            let length = usize::try_from(COPY_SIZE.min(range.end - at)).unwrap_or(usize::MAX);
            let data = self.read_inode(inode, at, length).await?;
            if data.is_empty() {
                // The file was truncated meanwhile. The next attempt handles that.
                return Ok(());
            }
            let written = data.len() as u64;
            detached.write(at, data).await?;
            at += written;
        }
        Ok(())
    }

    /// Advances the backing file's version after a commit of mirrored writes, if it held version `before`.
    pub(crate) async fn mirror_committed(&self, inode: &Inode, before: Option<u64>) {
        let Some(backing_file) = inode.backing_file() else {
            return;
        };
        let mut mirror = backing_file.mirror.lock().await;
        if before.is_some_and(|before| mirror.is_at(before)) {
            mirror.committed(inode.with_row(|row| row.data_version));
        }
    }

    /// Marks the backing file as out of date after mirrored writes were lost.
    pub(crate) async fn mark_mirror_stale(&self, inode: &Inode) {
        if let Some(backing_file) = inode.backing_file() {
            backing_file.mirror.lock().await.mark_stale();
        }
    }

    /// Fetches the extents of data version `version`. Returns `None` if the file has changed since.
    async fn fetch_extents(
        &self,
        inode: &Inode,
        version: u64,
        size: u64,
    ) -> Result<Option<ExtentMap>> {
        let (mut extents, mut at) = (Vec::new(), 0);
        while at < size && extents.len() < MAX_EXTENTS {
            let call = |location| {
                self.namespace
                    .get_extents(location, at, size - at, EXTENTS_PER_REQUEST)
            };
            let mut page = self.call_with_location(inode, call).await?;
            let row = page.inode.as_ref().and_then(|inode| inode.row.as_ref());
            if row.is_none_or(|row| row.data_version != version) {
                return Ok(None);
            }
            let last = page.extents.last();
            let end = last.map_or(size, |last| last.file_offset + last.length);
            extents.append(&mut page.extents);
            at = if page.more { end } else { size };
        }
        Ok(Some(ExtentMap {
            size,
            extents,
            complete: at >= size,
        }))
    }

    /// Applies other clients' changes to all backing files.
    pub(crate) async fn sync_backing_files(&self) {
        let backing_file: Vec<Arc<Inode>> = self
            .passthrough_inodes
            .iter()
            .map(|e| e.value().clone())
            .collect();
        stream::iter(&backing_file)
            .for_each_concurrent(SYNC_CONCURRENCY, |inode| self.sync_backing_file(inode))
            .await;
    }
}
