//! Collects mmap writes to files in passthrough mode.
//!
//! Such writes go straight to the backing file, without a FUSE request ([`crate::cache::backing_file::mmap_tracker`]).
//! On fsync, on close and every 250 ms, the mount compares a modified backing file with the file's content and buffers
//! the pages that differ as ordinary writes.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;

use crate::cache::backing_file::BackingFile;
use crate::cache::inode::Inode;
use crate::errno::Result;
use crate::kernel::Stale;
use crate::passthrough::Passthrough;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// First pause after a writer has closed the file: the kernel closes the backing file a moment later.
const CLOSE_DELAY: Duration = Duration::from_millis(1);
/// Bytes compared per step, and the granularity of a difference.
const COMPARE_SIZE: usize = 1 << 20;
const PAGE_SIZE: usize = 4096;

impl Passthrough {
    /// Copies the pages modified through mappings into the write buffer.
    pub(crate) async fn collect_mmap_writes(&self, inode: &Arc<Inode>) -> Result<()> {
        let Some(backing_file) = inode
            .backing_file()
            .filter(|backing_file| backing_file.mmap_tracker.is_enabled())
        else {
            return Ok(());
        };
        // A collection in progress has reset the tracker, but may not have buffered the caller's pages yet.
        let mut is_unfinished = backing_file.collection.lock().await;
        let mut mirror = backing_file.mirror.lock().await;
        let detached = backing_file
            .take_over(&mut mirror, self.clock.monotonic())
            .await?;
        let was_unfinished = std::mem::replace(&mut *is_unfinished, true);
        *is_unfinished = detached.collect_mmap_writes().await? || was_unfinished;
        if !*is_unfinished {
            return Ok(());
        }
        drop(mirror);
        let taken = self.compare(inode, &backing_file).await;
        *is_unfinished = taken.is_err();
        // The kernel's cached modification time is now stale.
        drop(
            self.invalidator
                .spawn_invalidation(vec![vec![Stale::Inode(inode.id)]]),
        );
        taken
    }

    async fn compare(&self, inode: &Arc<Inode>, backing_file: &BackingFile) -> Result<()> {
        let mut at = 0;
        while let Some(next) = self.compare_piece(inode, backing_file, at).await? {
            at = next;
            if self.dirty.budget().used() > self.dirty.budget().limit() {
                self.dirty.signal_pressure();
                self.dirty.budget().wait().await;
            }
        }
        Ok(())
    }

    /// Returns the offset at which to continue; `None` at the end of the file.
    async fn compare_piece(
        &self,
        inode: &Arc<Inode>,
        backing_file: &BackingFile,
        at: u64,
    ) -> Result<Option<u64>> {
        // With both locks, this mount neither commits nor writes meanwhile.
        let _writer = inode.data().writer.lock().await;
        let mut mirror = backing_file.mirror.lock().await;
        self.mirrors
            .sync_mirror(inode, backing_file, &mut mirror)
            .await?;
        let version = inode.with_row(|row| row.data_version);
        let Some(detached) = mirror.file_at(version) else {
            return Ok(Some(at));
        };
        let mapped = detached.read(at, COMPARE_SIZE).await?;
        let content = self.reader.read_inode(inode, at, mapped.len()).await?;
        if inode.with_row(|row| row.data_version) != version {
            // The differences may come from another mount's change, so the piece is compared again.
            return Ok(Some(at));
        }
        for range in differing_pages(&mapped, &content) {
            let start = at + range.start as u64;
            self.dirty.budget().charge(range.len());
            self.writer.buffer_mmap_write(inode, start, &mapped[range]);
        }
        detached.collected(at, mapped.clone()).await?;
        Ok((mapped.len() == COMPARE_SIZE).then_some(at + COMPARE_SIZE as u64))
    }

    /// Polls for mmap writes, and keeps the inode in passthrough mode, until the backing file has no writer left.
    pub(super) fn watch_mmap_writes(
        self: &Arc<Self>,
        inode: &Arc<Inode>,
        backing_file: &Arc<BackingFile>,
    ) {
        if backing_file.watched.swap(true, Ordering::AcqRel) || inode.join_passthrough().is_none() {
            return;
        }
        let (this, inode, backing_file) = (self.clone(), inode.clone(), backing_file.clone());
        tokio::spawn(async move {
            let mut pause = POLL_INTERVAL;
            while this.poll_mmap_writes(&inode, &backing_file).await {
                tokio::select! {
                    () = this.clock.sleep(pause) => pause = (pause * 2).min(POLL_INTERVAL),
                    () = backing_file.writer_closed.notified() => {
                        pause = CLOSE_DELAY;
                        this.clock.sleep(pause).await;
                    }
                }
            }
            drop(backing_file);
            this.release(&inode).await;
        });
    }

    /// Collects mmap writes. Returns false if no more can follow.
    async fn poll_mmap_writes(&self, inode: &Arc<Inode>, backing_file: &BackingFile) -> bool {
        let opening = inode.opening.lock().await;
        let mut mirror = backing_file.mirror.lock().await;
        let written = backing_file
            .has_writers(&mut mirror, self.clock.monotonic())
            .await;
        drop(mirror);
        // Fallback if the check fails: a mapping keeps the inode in the kernel's cache.
        let written = written.unwrap_or_else(|_| inode.is_in_kernel());
        // Blocks new opens until the last writes are collected.
        let _opening = (!written).then_some(opening);
        if !written {
            backing_file.mmap_tracker.writers_closed();
        }
        let taken = self.collect_mmap_writes(inode).await;
        // msync(2) syncs only the backing file, so the mount commits without delay.
        if backing_file.mmap_tracker.was_written() {
            self.flusher.write_out(inode).await;
            if written && self.leases.alive() {
                self.mirrors.follow_moves(inode).await;
            }
        }
        if let Err(error) = &taken {
            tracing::warn!(inode = inode.id, %error, "cannot collect mmap writes: retrying");
        }
        let watched = written || taken.is_err();
        backing_file.watched.store(watched, Ordering::Release);
        watched
    }

    /// Reads from a backing file that may have mmap writes. Returns `None` if the caller must use the normal read path.
    pub(crate) async fn read_mapped(
        &self,
        inode: &Arc<Inode>,
        offset: u64,
        length: usize,
    ) -> Option<Bytes> {
        let backing_file = inode
            .backing_file()
            .filter(|backing_file| backing_file.mmap_tracker.is_enabled())?;
        self.requests.revalidate_unless_outage(inode).await.ok()?;
        if self.leases.alive() {
            self.mirrors.sync_backing_file(inode).await;
        }
        let mirror = backing_file.mirror.lock().await;
        let detached = mirror.file_at(inode.with_row(|row| row.data_version))?;
        detached.read(offset, length).await.ok()
    }
}

/// Returns the ranges of pages that differ, up to the end of the shorter slice.
fn differing_pages(mapped: &[u8], content: &[u8]) -> Vec<Range<usize>> {
    let mut ranges: Vec<Range<usize>> = Vec::new();
    for (page, (mapped, content)) in mapped
        .chunks(PAGE_SIZE)
        .zip(content.chunks(PAGE_SIZE))
        .enumerate()
    {
        let length = mapped.len().min(content.len());
        if mapped[..length] == content[..length] {
            continue;
        }
        let start = page * PAGE_SIZE;
        match ranges.last_mut() {
            Some(last) if last.end == start => last.end += length,
            _ => ranges.push(start..start + length),
        }
    }
    ranges
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn adjacent_differing_pages_form_one_range() {
        let content = vec![0; 5 * PAGE_SIZE + 100];
        let mut mapped = content.clone();
        assert!(differing_pages(&mapped, &content).is_empty());
        for at in [
            PAGE_SIZE,
            2 * PAGE_SIZE + 7,
            4 * PAGE_SIZE - 1,
            5 * PAGE_SIZE + 99,
        ] {
            mapped[at] = 1;
        }
        let last = 5 * PAGE_SIZE..5 * PAGE_SIZE + 100;
        assert_eq!(
            differing_pages(&mapped, &content),
            [PAGE_SIZE..4 * PAGE_SIZE, last]
        );
        // Bytes beyond the end of the content are ignored.
        assert!(differing_pages(&mapped, &content[..PAGE_SIZE]).is_empty());
    }
}
