//! Keeps the backing files of passthrough readers equal to the content (docs/adr/0004).

use std::ops::Range;
use std::sync::Arc;

use ozone_common::clock::Clock;

use crate::cache::backing_file::{BackingFile, DetachedFile, ExtentMap, Mirror};
use crate::cache::inode::Inode;
use crate::data::read::DataReader;
use crate::errno::Result;
use crate::session::requests::Requests;
use crate::session::sessions::Sessions;

/// Bytes per copy into a backing file.
const COPY_SIZE: u64 = 1 << 20;
/// Number of extents fetched per request, and in total.
const EXTENTS_PER_REQUEST: u32 = 1000;
const MAX_EXTENTS: usize = 20_000;
/// Bounds the retries when a file changes while its backing file is updated.
const MAX_SYNC_ATTEMPTS: usize = 8;

/// Copies changes into backing files.
pub(crate) struct Mirrors {
    sessions: Arc<Sessions>,
    requests: Arc<Requests>,
    reader: Arc<DataReader>,
    clock: Arc<dyn Clock>,
}

impl Mirrors {
    pub(crate) fn new(
        sessions: &Arc<Sessions>,
        requests: &Arc<Requests>,
        reader: &Arc<DataReader>,
        clock: &Arc<dyn Clock>,
    ) -> Arc<Self> {
        Arc::new(Self {
            sessions: sessions.clone(),
            requests: requests.clone(),
            reader: reader.clone(),
            clock: clock.clone(),
        })
    }

    /// Takes over the backing file, if any, so that passthrough readers will see the change that follows.
    pub(crate) async fn detach_backing_file(&self, inode: &Arc<Inode>) {
        if let Some(backing_file) = inode.backing_file() {
            self.take_over(inode, &backing_file).await;
        }
    }

    /// Takes the backing file over. After a failure, readers see the old content until a retry succeeds.
    pub(crate) async fn take_over(&self, inode: &Inode, backing_file: &BackingFile) {
        let mut mirror = backing_file.mirror.lock().await;
        if let Err(error) = backing_file
            .take_over(&mut mirror, self.clock.monotonic())
            .await
        {
            tracing::warn!(inode = inode.id, %error, "cannot take over the backing file: passthrough readers see stale data");
        }
    }

    /// Learns where compaction has moved the content of a mapped backing file. The next sync then need not read those
    /// ranges.
    pub(crate) async fn follow_moves(&self, inode: &Inode) {
        let Some(backing_file) = inode
            .backing_file()
            .filter(|file| file.mmap_tracker.is_enabled())
        else {
            return;
        };
        let (version, size) = inode.with_row(|row| (row.data_version, row.size));
        if let Ok(Some(map)) = self.fetch_extents(inode, version, size).await {
            let mut mirror = backing_file.mirror.lock().await;
            if mirror.is_at(version) {
                mirror.set_synced(version, map);
            }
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
            self.requests.revalidate(inode).await?;
            let (version, size) = inode.with_row(|row| (row.data_version, row.size));
            if mirror.is_at(version) {
                return Ok(());
            }
            let detached = backing_file
                .take_over(mirror, self.clock.monotonic())
                .await?;
            let Some(now) = self.fetch_extents(inode, version, size).await? else {
                inode.invalidate();
                continue;
            };
            detached.truncate(size).await?;
            // Uncommitted data is either beyond the committed size or copied with the changed ranges.
            let mut ranges = mirror.changed(&now);
            ranges.push(size..inode.attr().size.max(size));
            let borders = now.borders();
            for range in ranges.into_iter().filter(|range| !range.is_empty()) {
                self.copy_to_backing_file(inode, &detached, mirror, range, &borders)
                    .await?;
            }
            detached.grow(inode.attr().size).await?;
            mirror.set_synced(version, now);
        }
        Ok(())
    }

    /// Copies a range of the current content into the backing file. Skips the bytes that have only moved, because they
    /// may have mmap writes.
    async fn copy_to_backing_file(
        &self,
        inode: &Inode,
        detached: &Arc<DetachedFile>,
        mirror: &mut Mirror,
        range: Range<u64>,
        borders: &Arc<[u64]>,
    ) -> Result<()> {
        let mut at = range.start;
        while at < range.end {
            let length = usize::try_from(COPY_SIZE.min(range.end - at)).unwrap_or(usize::MAX);
            let data = self.reader.read_inode(inode, at, length).await?;
            if data.is_empty() {
                // The file was truncated meanwhile. The next attempt handles that.
                return Ok(());
            }
            let changed = if mirror.is_stale() {
                std::iter::once(at..at + data.len() as u64).collect()
            } else {
                detached.changed(at, data.clone(), borders.clone()).await?
            };
            for part in changed {
                let bytes = data.slice((part.start - at) as usize..(part.end - at) as usize);
                mirror.write(part.start, bytes).await?;
            }
            at += length as u64;
        }
        Ok(())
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
                self.sessions
                    .namespace()
                    .get_extents(location, at, size - at, EXTENTS_PER_REQUEST)
            };
            let mut page = self.requests.call_with_location(inode, call).await?;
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
}
