//! Read-ahead for block files.
//!
//! A long block that is read sequentially is prefetched into the page cache window by window, in large folios. The
//! concurrent reads themselves would create small folios, which slow down later reads of the file.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use ozone_common::disk::DiskFile;
use parking_lot::Mutex;

use super::ContainerLayout;

/// Bytes prefetched at a time.
const WINDOW_BYTES: u64 = 4 << 20;
/// Shorter files are not prefetched.
const MIN_FILE_LEN: u64 = 16 << 20;
/// Clients merge sequential reads, so shorter ones are scattered, except at the start of a file.
const MIN_READ_BYTES: u64 = 256 << 10;
/// A read further than this from the prefetch position counts as a seek.
const MAX_SEQUENTIAL_DISTANCE: u64 = 16 << 20;

/// A block file with its read-ahead state.
#[derive(Debug)]
pub(super) struct ReadAhead {
    file: Arc<dyn DiskFile>,
    /// End offset of the prefetched range. Modified only under `prefetch_lock`.
    position: AtomicU64,
    prefetch_lock: Mutex<()>,
}

impl ReadAhead {
    pub(super) fn new(file: Arc<dyn DiskFile>) -> Self {
        Self {
            file,
            position: AtomicU64::new(0),
            prefetch_lock: Mutex::new(()),
        }
    }

    pub(super) fn file(&self) -> &dyn DiskFile {
        &*self.file
    }

    /// Call before reading `[offset, end)`. Waits if another thread is prefetching the range.
    pub(super) fn prefetch(&self, offset: u64, end: u64) {
        let is_scattered = offset > 0 && end - offset < MIN_READ_BYTES;
        if is_scattered || self.is_prefetched(offset, end) {
            return;
        }
        let _guard = self.prefetch_lock.lock();
        let position = self.position.load(Ordering::Acquire);
        if offset.abs_diff(position) > MAX_SEQUENTIAL_DISTANCE {
            let from = offset - offset % WINDOW_BYTES;
            self.position.store(from, Ordering::Release);
            return;
        }
        loop {
            let from = self.position.load(Ordering::Acquire);
            if from >= end {
                return;
            }
            let long = self.file.len().is_ok_and(|length| length >= MIN_FILE_LEN);
            // Ignore prefetch errors: the read that follows reports any real failure.
            let prefetched = long && self.file.populate(from, WINDOW_BYTES).is_ok();
            let to = if prefetched { from + WINDOW_BYTES } else { end };
            self.position.store(to, Ordering::Release);
        }
    }

    fn is_prefetched(&self, offset: u64, end: u64) -> bool {
        let position = self.position.load(Ordering::Acquire);
        end <= position && position - offset <= MAX_SEQUENTIAL_DISTANCE
    }
}

/// The most recently read block file of a container, which stays open to keep its read-ahead position.
#[derive(Debug, Default)]
pub(super) struct ReadCache(Mutex<Option<LastRead>>);

#[derive(Debug)]
struct LastRead {
    local: i64,
    read_ahead: Arc<ReadAhead>,
    used: bool,
}

impl ReadCache {
    /// Returns `None` if the block has no file. Blocking.
    pub(super) fn open(
        &self,
        layout: &dyn ContainerLayout,
        local: i64,
    ) -> io::Result<Option<Arc<ReadAhead>>> {
        let mut last = self.0.lock();
        if last.as_ref().is_none_or(|last| last.local != local) {
            *last = layout.open_block(local)?.map(|file| LastRead {
                local,
                read_ahead: Arc::new(ReadAhead::new(file)),
                used: true,
            });
        }
        Ok(last.as_mut().map(|last| {
            last.used = true;
            last.read_ahead.clone()
        }))
    }

    /// Closes the file if it belongs to block `local`.
    pub(super) fn close(&self, local: i64) {
        self.0.lock().take_if(|last| last.local == local);
    }

    /// Closes the file if it has been idle since the last call.
    pub(super) fn close_idle(&self) {
        let mut last = self.0.lock();
        last.take_if(|last| !std::mem::take(&mut last.used));
    }
}

#[cfg(test)]
mod tests {
    use std::io::IoSlice;

    use super::*;

    /// Records the prefetched offsets.
    #[derive(Debug, Default)]
    struct RecordingFile(Mutex<Vec<u64>>);

    impl DiskFile for RecordingFile {
        fn read_at(&self, _: &mut [u8], _: u64) -> io::Result<usize> {
            Ok(0)
        }
        fn write_vectored_at(&self, _: &[IoSlice<'_>], _: u64) -> io::Result<()> {
            Ok(())
        }
        fn sync_data(&self) -> io::Result<()> {
            Ok(())
        }
        fn set_len(&self, _: u64) -> io::Result<()> {
            Ok(())
        }
        fn len(&self) -> io::Result<u64> {
            Ok(1 << 30)
        }
        fn populate(&self, offset: u64, _: u64) -> io::Result<()> {
            self.0.lock().push(offset);
            Ok(())
        }
    }

    fn prefetched_offsets(reads: &[u64]) -> Vec<u64> {
        let file = Arc::new(RecordingFile::default());
        let read_ahead = ReadAhead::new(file.clone());
        for mib in reads {
            read_ahead.prefetch(mib << 20, (mib + 1) << 20);
        }
        let populated = file.0.lock();
        populated.iter().map(|offset| offset >> 20).collect()
    }

    #[test]
    fn nearly_sequential_reads_prefetch_each_window_once() {
        assert_eq!(prefetched_offsets(&[1, 0, 3, 2, 5, 4, 8]), [0, 4, 8]);
    }

    #[test]
    fn short_scattered_reads_prefetch_nothing() {
        let file = Arc::new(RecordingFile::default());
        let read_ahead = ReadAhead::new(file.clone());
        for mib in [9, 3, 20, 31] {
            read_ahead.prefetch(mib << 20, (mib << 20) + 4096);
        }
        assert!(file.0.lock().is_empty());
    }

    #[test]
    fn a_long_read_is_prefetched_completely() {
        let file = Arc::new(RecordingFile::default());
        ReadAhead::new(file.clone()).prefetch(0, 32 << 20);
        assert_eq!(file.0.lock().len(), 8);
    }

    #[test]
    fn a_seek_prefetches_nothing_until_reads_are_sequential() {
        assert_eq!(prefetched_offsets(&[500, 100, 900]), [] as [u64; 0]);
        assert_eq!(prefetched_offsets(&[500, 501, 502]), [500]);
    }
}
