//! Backing files for FUSE passthrough: block files that a datanode on this host shares with the mount (docs/adr/0004).
//!
//! An open handle keeps reading the same backing file even if the content changes. The mount then takes the file over
//! from the datanode and mirrors each change into it.

mod baseline;
mod mmap_tracker;

use std::any::Any;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use nix::errno::Errno;
use nix::sys::statvfs::fstatvfs;
use ozone_client::{MIN_PASSTHROUGH_SIZE, SharedBlockFile};
use ozone_common::backoff::Backoff;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::cache::backing_file::baseline::Baseline;
use crate::cache::backing_file::mmap_tracker::MmapTracker;
use crate::errno::Result;
use crate::wire::extent::Source;
use crate::wire::{Extent, InodeKind, InodeRow};

/// Minimum and maximum backoff between attempts to take a file over.
const TAKE_OVER_BACKOFF: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60));
/// Free space that a growing backing file must leave on the datanode's disk, in bytes.
const MIN_FREE_SPACE: u64 = 1 << 30;

/// The kernel's id for a backing file. Dropping it unregisters the file.
pub(crate) type Registration = Box<dyn Any + Send + Sync>;

/// Set while mmap writes are tracked. Locked only on blocking threads.
type SharedBaseline = Arc<Mutex<Option<Baseline>>>;

/// Registers backing files with the kernel.
pub(crate) trait BackingRegistry: Sync {
    fn register(&self, file: BorrowedFd<'_>) -> io::Result<Registration>;
}

pub(crate) struct BackingFile {
    file: Arc<SharedBlockFile>,
    registration: Registration,
    pub(crate) mmap_tracker: Arc<MmapTracker>,
    baseline: SharedBaseline,
    /// Number of writable handles, and a signal for the release of one.
    writers: AtomicU32,
    pub(crate) writer_closed: Notify,
    /// Whether a task polls for mmap writes.
    pub(crate) watched: AtomicBool,
    /// Held while mmap writes are collected. True after a collection that has failed or was cancelled.
    pub(crate) collection: tokio::sync::Mutex<bool>,
    /// Held while the file is changed.
    pub(crate) mirror: tokio::sync::Mutex<Mirror>,
}

/// Tracks which content a backing file holds.
pub(crate) struct Mirror {
    /// The data version.
    version: u64,
    /// The extents of that version, or of an earlier one after which only this mount has changed the file.
    map: ExtentMap,
    /// Whether the file lacks a write, or contains one that was lost.
    stale: bool,
    /// Set once the mount has taken the file over.
    detached: Option<Arc<DetachedFile>>,
    /// After a failed takeover: the earliest time for a retry, and the current backoff.
    retry_at: Duration,
    backoff: Backoff,
}

/// A backing file that the mount has taken over and may modify.
pub(crate) struct DetachedFile {
    file: File,
    baseline: SharedBaseline,
    mmap_tracker: Arc<MmapTracker>,
}

/// The extents of a file, used to find the ranges in which two versions differ.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct ExtentMap {
    /// File size in bytes.
    pub(crate) size: u64,
    /// Sorted by file offset.
    pub(crate) extents: Vec<Extent>,
    /// False if the list is truncated.
    pub(crate) complete: bool,
}

impl ExtentMap {
    /// Returns the sorted offsets at which extents start or end.
    pub(crate) fn borders(&self) -> Arc<[u64]> {
        let ends = |extent: &Extent| [extent.file_offset, extent.file_offset + extent.length];
        self.extents.iter().flat_map(ends).collect()
    }
}

/// Whether type and size of the inode allow passthrough.
pub(crate) fn is_eligible(row: &InodeRow) -> bool {
    row.kind() == InodeKind::File && row.size >= MIN_PASSTHROUGH_SIZE
}

impl BackingFile {
    /// Registers `file`, which holds data version `version`, with the kernel.
    pub(crate) fn new(
        file: SharedBlockFile,
        version: u64,
        kernel: &dyn BackingRegistry,
    ) -> io::Result<Self> {
        mmap_tracker::check_filesystem(file.as_fd())?;
        let extent = file.extent();
        let map = ExtentMap {
            size: extent.length,
            extents: vec![extent],
            complete: true,
        };
        Ok(Self {
            registration: kernel.register(file.as_fd())?,
            file: Arc::new(file),
            mmap_tracker: Arc::default(),
            baseline: Arc::default(),
            writers: AtomicU32::new(0),
            writer_closed: Notify::new(),
            watched: AtomicBool::new(false),
            collection: tokio::sync::Mutex::new(false),
            mirror: tokio::sync::Mutex::new(Mirror {
                version,
                map,
                stale: false,
                detached: None,
                retry_at: Duration::ZERO,
                backoff: Backoff::new(TAKE_OVER_BACKOFF.0, TAKE_OVER_BACKOFF.1),
            }),
        })
    }

    pub(crate) fn registration(&self) -> &Registration {
        &self.registration
    }

    /// Unregisters the file and returns it to the datanode.
    pub(crate) async fn release(self) {
        drop(self.registration);
        if let Some(file) = Arc::into_inner(self.file) {
            file.release().await;
        }
    }

    /// Takes the file over from the datanode. Idempotent. Fails with EAGAIN during the backoff after a failure, because
    /// each attempt may copy the block.
    pub(crate) async fn take_over(
        &self,
        mirror: &mut Mirror,
        now: Duration,
    ) -> Result<Arc<DetachedFile>> {
        if let Some(detached) = &mirror.detached {
            return Ok(detached.clone());
        }
        if now < mirror.retry_at {
            return Err(Errno::EAGAIN.into());
        }
        match self.file.detach().await {
            Ok(file) => {
                let mmap_tracker = self.mmap_tracker.clone();
                let detached = Arc::new(DetachedFile {
                    file,
                    baseline: self.baseline.clone(),
                    mmap_tracker,
                });
                Ok(mirror.detached.insert(detached).clone())
            }
            Err(error) => {
                mirror.retry_at = now + mirror.backoff.next_delay();
                Err(error.into())
            }
        }
    }

    pub(crate) fn add_writer(&self) {
        self.writers.fetch_add(1, Ordering::AcqRel);
    }

    pub(crate) fn drop_writer(&self) {
        self.writers.fetch_sub(1, Ordering::AcqRel);
        self.writer_closed.notify_one();
    }

    /// Whether a handle or a mapping can write to the backing file. The caller must block concurrent opens.
    pub(crate) async fn has_writers(&self, mirror: &mut Mirror, now: Duration) -> Result<bool> {
        if self.writers.load(Ordering::Acquire) > 0 {
            return Ok(true);
        }
        // The mount's own descriptor would count as well.
        mirror.detached = None;
        let file = self.file.clone();
        let written = blocking(move || mmap_tracker::has_writers(file.as_fd())).await;
        self.take_over(mirror, now).await?;
        written
    }
}

impl Mirror {
    /// Whether the backing file holds data version `version`.
    pub(crate) fn is_at(&self, version: u64) -> bool {
        !self.stale && version == self.version
    }

    /// Whether the file lacks a write, or contains one that was lost.
    pub(crate) fn is_stale(&self) -> bool {
        self.stale
    }

    /// Returns the ranges in which the backing file may differ from the content with the extents `now`.
    pub(crate) fn changed(&self, now: &ExtentMap) -> Vec<Range<u64>> {
        match self.stale {
            true => std::iter::once(0..now.size).collect(),
            false => changed(&self.map, now),
        }
    }

    /// Returns the file if the mount has taken it over and it holds `version`.
    pub(crate) fn file_at(&self, version: u64) -> Option<&Arc<DetachedFile>> {
        self.detached.as_ref().filter(|_| self.is_at(version))
    }

    /// Records that the backing file now holds `version`.
    pub(crate) fn set_synced(&mut self, version: u64, map: ExtentMap) {
        (self.version, self.map, self.stale) = (version, map, false);
    }

    /// Records that the mirrored writes of this mount were committed as `version`.
    pub(crate) fn committed(&mut self, version: u64) {
        self.version = version;
    }

    /// Marks the whole backing file as out of date.
    pub(crate) fn mark_stale(&mut self) {
        self.stale = true;
    }

    /// Announces a write that only a sync will copy. It must replace earlier mmap writes, even with the old content.
    pub(crate) async fn expect_write(&self, range: Range<u64>) -> Result<()> {
        let Some(detached) = self.detached.clone() else {
            return Ok(());
        };
        blocking(move || {
            if let Some(baseline) = &*detached.baseline.lock() {
                baseline.invalidate(&detached.file, range)?;
            }
            Ok(())
        })
        .await
    }

    /// Mirrors a write. A failure marks the backing file as out of date.
    pub(crate) async fn write(&mut self, offset: u64, data: Bytes) -> Result<()> {
        let written = match &self.detached {
            Some(detached) => detached.write(offset, data).await,
            None => Err(Errno::EAGAIN.into()),
        };
        self.stale |= written.is_err();
        written
    }
}

impl DetachedFile {
    /// Fails if the write extends the file while the disk has less than [`MIN_FREE_SPACE`] free.
    pub(crate) async fn write(self: &Arc<Self>, offset: u64, data: Bytes) -> Result<()> {
        let baseline = self.baseline.clone();
        self.change(move |file| {
            if offset + data.len() as u64 > file.metadata()?.len() {
                let disk = fstatvfs(file)?;
                if disk.blocks_available() * disk.fragment_size() < MIN_FREE_SPACE {
                    return Err(io::ErrorKind::StorageFull.into());
                }
            }
            if let Some(baseline) = &*baseline.lock() {
                baseline.set(offset, &data)?;
            }
            file.write_all_at(&data, offset)
        })
        .await
    }

    /// Truncates the file if it is longer than `size`.
    pub(crate) async fn truncate(self: &Arc<Self>, size: u64) -> Result<()> {
        let baseline = self.baseline.clone();
        self.change(move |file| {
            if file.metadata()?.len() <= size {
                return Ok(());
            }
            if let Some(baseline) = &*baseline.lock() {
                baseline.truncate(size)?;
            }
            file.set_len(size)
        })
        .await
    }

    /// Extends the file if it is shorter than `size`.
    pub(crate) async fn grow(self: &Arc<Self>, size: u64) -> Result<()> {
        self.change(move |file| match file.metadata()?.len() < size {
            true => file.set_len(size),
            false => Ok(()),
        })
        .await
    }

    async fn change(
        self: &Arc<Self>,
        change: impl FnOnce(&File) -> io::Result<()> + Send + 'static,
    ) -> Result<()> {
        let detached = self.clone();
        blocking(move || {
            detached
                .mmap_tracker
                .write_untracked(&detached.file, change)
        })
        .await
    }

    /// Reads up to `length` bytes; fewer only at the end of the file.
    pub(crate) async fn read(self: &Arc<Self>, offset: u64, length: usize) -> Result<Bytes> {
        let detached = self.clone();
        blocking(move || {
            let rest = detached.file.metadata()?.len().saturating_sub(offset);
            let mut data = BytesMut::zeroed(length.min(usize::try_from(rest).unwrap_or(length)));
            detached.file.read_exact_at(&mut data, offset)?;
            Ok(data.freeze())
        })
        .await
    }

    /// Starts to track mmap writes. Must precede any writable mapping.
    pub(crate) async fn track_mmap_writes(self: &Arc<Self>) -> Result<()> {
        let detached = self.clone();
        blocking(move || {
            if !detached.mmap_tracker.is_enabled() {
                *detached.baseline.lock() = Some(Baseline::of(&detached.file)?);
            }
            detached.mmap_tracker.enable(&detached.file)
        })
        .await
    }

    /// Returns the ranges of `content` to copy into the file, which spare its mmap writes.
    pub(crate) async fn changed(
        self: &Arc<Self>,
        offset: u64,
        content: Bytes,
        borders: Arc<[u64]>,
    ) -> Result<Vec<Range<u64>>> {
        let detached = self.clone();
        blocking(move || match &*detached.baseline.lock() {
            Some(baseline) => baseline.changed(&detached.file, offset, &content, &borders),
            None => Ok(std::iter::once(offset..offset + content.len() as u64).collect()),
        })
        .await
    }

    /// Records that whole `pages`, with their mmap writes, have become the content.
    pub(crate) async fn collected(self: &Arc<Self>, offset: u64, pages: Bytes) -> Result<()> {
        let baseline = self.baseline.clone();
        blocking(move || {
            if let Some(baseline) = &*baseline.lock() {
                baseline.set(offset, &pages)?;
            }
            Ok(())
        })
        .await
    }

    /// Whether there may have been mmap writes since the last call.
    pub(crate) async fn collect_mmap_writes(self: &Arc<Self>) -> Result<bool> {
        let detached = self.clone();
        blocking(move || detached.mmap_tracker.take(&detached.file)).await
    }
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T> {
    let done = tokio::task::spawn_blocking(work).await;
    let done = done.unwrap_or_else(|panic| Err(io::Error::other(panic.to_string())));
    done.map_err(|error| Errno::from_raw(error.raw_os_error().unwrap_or(Errno::EIO as i32)).into())
}

/// Returns the sorted ranges in which `now` may differ from `before`.
fn changed(before: &ExtentMap, now: &ExtentMap) -> Vec<Range<u64>> {
    if !before.complete || !now.complete {
        return std::iter::once(0..now.size).collect();
    }
    let mut boundaries: Vec<u64> = [&before.extents, &now.extents]
        .into_iter()
        .flatten()
        .flat_map(|extent| [extent.file_offset, extent.file_offset + extent.length])
        .chain([0, before.size, now.size])
        .filter(|boundary| *boundary <= now.size)
        .collect();
    boundaries.sort_unstable();
    boundaries.dedup();
    let mut ranges: Vec<Range<u64>> = Vec::new();
    for pair in boundaries.windows(2) {
        let (from, to) = (pair[0], pair[1]);
        if source_at(&before.extents, from).is_same(&source_at(&now.extents, from)) {
            continue;
        }
        match ranges.last_mut() {
            Some(last) if last.end == from => last.end = to,
            _ => ranges.push(from..to),
        }
    }
    ranges
}

/// Where a byte of a file is stored.
enum ByteSource {
    Hole,
    /// Container id, local block id, and offset in the block.
    Stored(u64, u64, u64),
    Inline,
}

impl ByteSource {
    /// Whether both bytes are certainly equal.
    fn is_same(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Hole, Self::Hole) => true,
            (Self::Stored(a, b, c), Self::Stored(x, y, z)) => (a, b, c) == (x, y, z),
            _ => false,
        }
    }
}

fn source_at(extents: &[Extent], offset: u64) -> ByteSource {
    let covers = |extent: &&Extent| {
        (extent.file_offset..extent.file_offset + extent.length).contains(&offset)
    };
    let Some(extent) = extents.iter().find(covers) else {
        return ByteSource::Hole;
    };
    match &extent.source {
        Some(Source::Block(block)) => {
            let within = offset - extent.file_offset;
            ByteSource::Stored(block.container, block.local, block.offset + within)
        }
        _ => ByteSource::Inline,
    }
}

#[cfg(test)]
#[allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::single_range_in_vec_init
)]
mod tests {
    use crate::wire::BlockSource;

    use super::*;

    fn block(file_offset: u64, length: u64, local: u64, offset: u64) -> Extent {
        let source = BlockSource {
            container: 1,
            local,
            offset,
            bcsid: 9,
            secret: None,
        };
        Extent {
            file_offset,
            length,
            source: Some(Source::Block(source)),
        }
    }

    fn map(size: u64, extents: Vec<Extent>) -> ExtentMap {
        ExtentMap {
            size,
            extents,
            complete: true,
        }
    }

    #[test]
    fn an_append_changes_only_the_new_range() {
        let before = map(100, vec![block(0, 100, 1, 0)]);
        let now = map(150, vec![block(0, 100, 1, 0), block(100, 50, 2, 0)]);
        assert_eq!(changed(&before, &now), [100..150]);
        assert_eq!(
            changed(&now, &before),
            [],
            "truncation changes no remaining byte"
        );
    }

    #[test]
    fn an_overwrite_changes_only_its_range() {
        let before = map(100, vec![block(0, 100, 1, 0)]);
        let parts = vec![
            block(0, 30, 1, 0),
            block(30, 20, 2, 0),
            block(50, 50, 1, 50),
        ];
        assert_eq!(changed(&before, &map(100, parts.clone())), [30..50]);
        let punched = vec![parts[0].clone(), parts[2].clone()];
        assert_eq!(changed(&before, &map(100, punched)), [30..50]);
        let moved = vec![block(0, 100, 1, 1)];
        assert_eq!(changed(&before, &map(100, moved)), [0..100]);
    }

    #[test]
    fn an_incomplete_map_counts_as_fully_changed() {
        let before = map(100, vec![block(0, 100, 1, 0)]);
        let now = ExtentMap {
            complete: false,
            ..before.clone()
        };
        assert_eq!(changed(&before, &now), [0..100]);
    }
}
