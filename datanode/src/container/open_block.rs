//! A block that is open for writing: its file and its staged (written but uncommitted) chunks.
//!
//! Staged chunks are tracked only in memory. After a crash their data is garbage and gets overwritten; the client still
//! has a copy.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ozone_disk::{DiskFile, UNCACHED_WRITE_OFFSET};
use parking_lot::{Mutex, MutexGuard};

use super::ContainerLayout;
use crate::chunk::Chunk;

/// Why a chunk could not be written.
#[derive(Debug)]
pub(super) enum WriteFailure {
    /// The chunk would leave a hole, or conflicts with existing data.
    Misplaced(String),
    Io(io::Error),
}

impl From<io::Error> for WriteFailure {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

#[derive(Debug)]
struct Tail {
    /// End offset of the committed and staged data.
    end: u64,
    /// The file still contains garbage beyond `end`.
    stale: bool,
    staged: BTreeMap<u64, Chunk>,
    /// End offset of the fsynced data.
    synced: u64,
    /// The file's directory entry is durable.
    dir_synced: bool,
    /// Writes from this offset on bypass the page cache.
    uncached_from: u64,
}

impl Tail {
    /// Makes `chunk` the last chunk of the block.
    fn stage(&mut self, chunk: &Chunk) {
        debug_assert!(
            (chunk.offset..chunk.end()).contains(&self.end),
            "a staged chunk must extend the block without a hole"
        );
        self.staged.retain(|offset, _| *offset < chunk.offset);
        self.staged.insert(chunk.offset, chunk.clone());
        self.end = chunk.end();
        self.check_invariants();
    }

    fn check_invariants(&self) {
        debug_assert!(self.synced <= self.end, "synced beyond the end");
        debug_assert!(
            self.staged
                .last_key_value()
                .is_none_or(|(_, last)| last.end() == self.end),
            "the last staged chunk must end the block"
        );
    }
}

/// A block that is open for writing.
#[derive(Debug)]
pub struct OpenBlock {
    file: Arc<dyn DiskFile>,
    /// Held while the file changes, and locked before `tail`. The commit of earlier chunks thus waits for no write.
    writing: Mutex<()>,
    tail: Mutex<Tail>,
    used: AtomicBool,
    /// The error of an fsync, which the kernel reports only once. Held during an fsync, and locked before `tail`.
    sync_failure: Mutex<Option<io::ErrorKind>>,
}

impl OpenBlock {
    /// Wraps a file whose first `end` bytes are valid.
    pub(super) fn new(file: Arc<dyn DiskFile>, end: u64) -> io::Result<Self> {
        let stale = file.len()? > end;
        let tail = Tail {
            end,
            stale,
            staged: BTreeMap::new(),
            synced: 0,
            dir_synced: false,
            uncached_from: UNCACHED_WRITE_OFFSET,
        };
        Ok(Self {
            file,
            writing: Mutex::default(),
            tail: Mutex::new(tail),
            used: AtomicBool::new(true),
            sync_failure: Mutex::default(),
        })
    }

    pub(super) fn file(&self) -> &Arc<dyn DiskFile> {
        &self.file
    }

    /// Whether anything was written since the last call.
    pub(super) fn was_used(&self) -> bool {
        self.used.swap(false, Ordering::Relaxed)
    }

    /// Returns the end offset of the committed and staged data.
    pub(super) fn end(&self) -> u64 {
        self.tail.lock().end
    }

    pub(super) fn has_staged(&self) -> bool {
        self.writing.is_locked() || !self.tail.lock().staged.is_empty()
    }

    pub(super) fn bypass_page_cache(&self) {
        self.tail.lock().uncached_from = 0;
    }

    /// Writes the next chunk. Idempotent. The caller has verified `data`.
    pub(super) fn write(&self, chunk: &Chunk, data: &[u8]) -> Result<(), WriteFailure> {
        self.used.store(true, Ordering::Relaxed);
        let _writing = self.writing.lock();
        let mut tail = self.tail.lock();
        if tail.staged.get(&chunk.offset) == Some(chunk) {
            return Ok(());
        }
        if chunk.offset > tail.end {
            let text = format!(
                "chunk begins at {}, the block ends at {}",
                chunk.offset, tail.end
            );
            return Err(WriteFailure::Misplaced(text));
        }
        let existing = usize::try_from(tail.end - chunk.offset)
            .unwrap_or(usize::MAX)
            .min(data.len());
        if existing > 0 {
            self.compare(&data[..existing], chunk.offset)?;
        }
        if existing == data.len() {
            return Ok(());
        }
        let rest = &data[existing..];
        // A chunk that is resent after a restart may have its commit in the log already, so its bytes must stay on disk.
        if tail.stale && self.compare(rest, tail.end).is_err() {
            self.file.set_len(tail.end)?;
            tail.stale = false;
        }
        let (end, is_cached) = (tail.end, tail.end < tail.uncached_from);
        let written = MutexGuard::unlocked(&mut tail, || match is_cached {
            true => self.file.write_at(rest, end),
            false => self.file.write_uncached(rest, end),
        });
        if let Err(error) = written {
            tail.stale = self.file.set_len(tail.end).is_err();
            return Err(error.into());
        }
        // A repair may have stored the same bytes meanwhile.
        if tail.end < chunk.end() {
            tail.stage(chunk);
        }
        Ok(())
    }

    /// Truncates the block to its final `size`.
    pub(super) fn trim(&self, size: u64) -> io::Result<()> {
        self.used.store(true, Ordering::Relaxed);
        let _writing = self.writing.lock();
        let mut tail = self.tail.lock();
        tail.staged.clear();
        tail.end = size;
        tail.synced = tail.synced.min(size);
        tail.check_invariants();
        if self.file.len().map_or(true, |length| length > size) {
            self.file.set_len(size)?;
        }
        Ok(())
    }

    fn compare(&self, data: &[u8], offset: u64) -> Result<(), WriteFailure> {
        let mut existing = vec![0; data.len()];
        self.file.read_exact_at(&mut existing, offset)?;
        if existing == data {
            return Ok(());
        }
        let text = format!(
            "{} bytes at {offset} were already written with different content",
            data.len()
        );
        Err(WriteFailure::Misplaced(text))
    }

    /// Whether exactly this chunk is staged.
    pub(super) fn is_staged(&self, chunk: &Chunk) -> bool {
        let is_staged = || self.tail.lock().staged.get(&chunk.offset) == Some(chunk);
        is_staged() || {
            // The running write may be that of this chunk.
            let _writing = self.writing.lock();
            is_staged()
        }
    }

    pub(super) fn unsynced_bytes(&self) -> u64 {
        let tail = self.tail.lock();
        tail.end.saturating_sub(tail.synced)
    }

    /// Makes all earlier writes durable. Shares a running fsync that covers them. Fails for good after one failure.
    pub(super) fn sync(&self, layout: &dyn ContainerLayout) -> io::Result<()> {
        let wanted = self.end();
        let mut failure = self.sync_failure.lock();
        if let Some(kind) = *failure {
            return Err(io::Error::new(kind, "an earlier fsync has failed"));
        }
        self.sync_to(wanted, layout)
            .inspect_err(|error| *failure = Some(error.kind()))
    }

    fn sync_to(&self, wanted: u64, layout: &dyn ContainerLayout) -> io::Result<()> {
        let (end, synced, dir_synced) = {
            let tail = self.tail.lock();
            (tail.end, tail.synced, tail.dir_synced)
        };
        if synced >= wanted && dir_synced {
            return Ok(());
        }
        self.file.sync_data()?;
        if !dir_synced {
            layout.sync_dir()?;
        }
        let mut tail = self.tail.lock();
        // A concurrent `trim` may have shortened the block.
        tail.synced = tail.synced.max(end).min(tail.end);
        tail.dir_synced = true;
        tail.check_invariants();
        Ok(())
    }

    /// Records that the first `size` bytes are committed and stored on this replica.
    pub(super) fn mark_committed(&self, size: u64) {
        let mut tail = self.tail.lock();
        tail.staged.retain(|_, chunk| chunk.end() > size);
        tail.end = tail.end.max(size);
        tail.check_invariants();
    }
}

#[cfg(test)]
mod tests {
    use ozone_disk::{Disk, FaultyDisk, OpenMode, RealDisk};

    use super::*;
    use crate::chunk::tests::chunk_of;

    fn block(disk: &dyn Disk, content: &[u8], end: u64) -> (tempfile::TempDir, OpenBlock) {
        let dir = tempfile::tempdir().unwrap();
        let file = disk
            .open(&dir.path().join("1.block"), OpenMode::CreateNew)
            .unwrap();
        file.write_at(content, 0).unwrap();
        (dir, OpenBlock::new(file, end).unwrap())
    }

    fn content(block: &OpenBlock) -> Vec<u8> {
        let mut bytes = vec![0; usize::try_from(block.file.len().unwrap()).unwrap()];
        block.file.read_exact_at(&mut bytes, 0).unwrap();
        bytes
    }

    fn write(block: &OpenBlock, offset: u64, data: &[u8]) -> Result<(), WriteFailure> {
        block.write(&chunk_of(offset, data), data)
    }

    #[test]
    fn chunks_follow_each_other_without_holes() {
        let (_dir, block) = block(&RealDisk, b"", 0);
        write(&block, 0, b"abc").unwrap();
        write(&block, 3, b"def").unwrap();
        assert!(matches!(
            write(&block, 7, b"x"),
            Err(WriteFailure::Misplaced(_))
        ));
        assert_eq!(content(&block), b"abcdef");
        assert_eq!(block.end(), 6);
    }

    #[test]
    fn retries_are_idempotent_and_conflicting_data_is_rejected() {
        let (_dir, block) = block(&RealDisk, b"", 0);
        write(&block, 0, b"abcdef").unwrap();
        write(&block, 0, b"abcdef").unwrap();
        write(&block, 2, b"cd").unwrap();
        assert!(matches!(
            write(&block, 2, b"cX"),
            Err(WriteFailure::Misplaced(_))
        ));
        assert_eq!(content(&block), b"abcdef");
    }

    #[test]
    fn the_last_chunk_can_be_extended() {
        let (_dir, block) = block(&RealDisk, b"", 0);
        write(&block, 0, b"abc").unwrap();
        write(&block, 0, b"abcdef").unwrap();
        assert!(block.is_staged(&chunk_of(0, b"abcdef")));
        assert_eq!(content(&block), b"abcdef");
    }

    #[test]
    fn bytes_that_were_never_committed_are_overwritten() {
        let (_dir, block) = block(&RealDisk, b"goodJUNK-JUNK", 4);
        write(&block, 4, b"new").unwrap();
        assert_eq!(content(&block), b"goodnew");
    }

    #[test]
    fn a_chunk_that_is_resent_after_a_restart_is_never_cut_off() {
        let disk = FaultyDisk::new(Arc::new(RealDisk));
        let (dir, block) = block(&*disk, b"goodnew", 4);
        disk.power_off_after(1);
        write(&block, 4, b"new").unwrap();
        assert_eq!(
            std::fs::read(dir.path().join("1.block")).unwrap(),
            b"goodnew"
        );
    }

    #[test]
    fn trimmed_data_no_longer_counts_as_synced() {
        let (dir, block) = block(&RealDisk, b"", 0);
        let layout = super::super::FilePerBlock::new(Arc::new(RealDisk), dir.path().to_path_buf());
        write(&block, 0, b"abcdef").unwrap();
        block.sync(&layout).unwrap();
        block.trim(3).unwrap();
        assert_eq!(block.tail.lock().synced, 3);
    }

    #[test]
    fn a_full_disk_leaves_the_block_as_it_was() {
        let disk = FaultyDisk::new(Arc::new(RealDisk));
        let (_dir, block) = block(&*disk, b"", 0);
        write(&block, 0, b"abc").unwrap();
        disk.limit_free_space(Some(2));
        assert!(matches!(
            write(&block, 3, b"defg"),
            Err(WriteFailure::Io(_))
        ));
        assert_eq!((block.end(), content(&block)), (3, b"abc".to_vec()));
        disk.limit_free_space(None);
        write(&block, 3, b"defg").unwrap();
        assert_eq!(content(&block), b"abcdefg");
    }

    #[test]
    fn sync_skips_data_that_is_already_durable() {
        let disk = FaultyDisk::new(Arc::new(RealDisk));
        let (dir, block) = block(&*disk, b"", 0);
        let layout = super::super::FilePerBlock::new(disk.clone(), dir.path().to_path_buf());
        write(&block, 0, b"abc").unwrap();
        block.sync(&layout).unwrap();
        assert_eq!(disk.syncs(), 2, "the file and its directory");
        block.sync(&layout).unwrap();
        assert_eq!(disk.syncs(), 2);
        write(&block, 3, b"def").unwrap();
        block.sync(&layout).unwrap();
        assert_eq!(disk.syncs(), 3);
        write(&block, 6, b"ghi").unwrap();
        disk.fail_sync(1);
        assert!(block.sync(&layout).is_err());
        assert!(block.sync(&layout).is_err(), "the data may be lost");
    }
}
