//! Decides when an inode uses passthrough (docs/adr/0004).
//!
//! An inode enters passthrough mode when it is opened read-only, has no other handle, and its whole content is one
//! block file on this host. It leaves the mode with its last handle and writable mapping. Meanwhile the kernel requires
//! every handle to name the backing file. Writable handles do so but use direct I/O, so their requests still reach the
//! mount. The mount takes the backing file over before it changes the content, and then updates both.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::{StreamExt, stream};
use nix::errno::Errno;
use nix::libc;
use ozone_client::ShareOutcome;
use ozone_common::metric;

use crate::cache::backing_file::{self, BackingFile, BackingRegistry};
use crate::cache::handles::open::IoPath;
use crate::cache::inode::Inode;
use crate::errno::Result;
use crate::passthrough::Passthrough;

/// Each backing file takes one or two descriptors.
const MAX_BACKING_FILES: usize = 200;
/// Number and interval of polls for the release of closed handles.
const RELEASE_POLLS: usize = 20;
const RELEASE_POLL_INTERVAL: Duration = Duration::from_micros(500);
/// Maximum number of backing files that are updated concurrently.
const SYNC_CONCURRENCY: usize = 8;

/// How long an O_RDWR open tries to take the backing file over, and the delay between attempts.
const TAKE_OVER_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_millis(100);

impl Passthrough {
    /// Whether passthrough is enabled.
    pub(crate) fn is_enabled(&self) -> bool {
        self.enabled.load(Ordering::Relaxed)
    }

    /// Prevents further inodes from entering passthrough mode.
    pub(crate) fn disable(&self) {
        self.enabled.store(false, Ordering::Relaxed);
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
            libc::O_RDONLY => self.mirrors.sync_backing_file(inode).await,
            libc::O_WRONLY => self.mirrors.take_over(inode, &backing_file).await,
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
        let until = self.clock.monotonic() + TAKE_OVER_TIMEOUT;
        loop {
            let mut mirror = backing_file.mirror.lock().await;
            let detached = backing_file
                .take_over(&mut mirror, self.clock.monotonic())
                .await;
            match detached {
                Ok(detached) => return detached.track_mmap_writes().await,
                Err(error) if self.clock.monotonic() > until => {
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
        let file = match self.reader.reader(inode).backing_file().await {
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
                self.active.insert(inode.id, inode.clone());
                metrics::counter!(metric::FS_PASSTHROUGH_FILES).increment(1);
                // An invalidation may have arrived in between.
                self.mirrors.sync_backing_file(inode).await;
                IoPath::Passthrough(backing_file)
            }
            Err(error) => {
                tracing::info!(%error, "cannot register a backing file: passthrough reads are disabled");
                self.disable();
                IoPath::Mount
            }
        }
    }

    /// Waits briefly for closed handles to be released. The kernel sends RELEASE asynchronously, often after the next
    /// open.
    async fn await_releases(&self, inode: &Inode) {
        let large = self.is_enabled() && inode.with_row(backing_file::is_eligible);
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
        let below_limit = self.active.len() < MAX_BACKING_FILES;
        let eligible = below_limit && self.is_enabled() && !inode.is_open() && inode.is_leased();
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
    pub(crate) async fn release(&self, inode: &Inode) {
        let ended = inode.leave_passthrough();
        self.active
            .remove_if(&inode.id, |_, inode| inode.backing_file().is_none());
        // The datanode can then share the block with the next reader.
        if let Some(backing_file) = ended.and_then(Arc::into_inner) {
            backing_file.release().await;
        }
    }

    /// Applies other clients' changes to all backing files.
    pub(crate) async fn sync_backing_files(&self) {
        let backing_file: Vec<Arc<Inode>> = self.active_inodes();
        stream::iter(&backing_file)
            .for_each_concurrent(SYNC_CONCURRENCY, |inode| {
                self.mirrors.sync_backing_file(inode)
            })
            .await;
    }
}
