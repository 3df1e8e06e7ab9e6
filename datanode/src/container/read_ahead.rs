//! Read-ahead for block files.
//!
//! A long block that is read sequentially is prefetched into the page cache window by window, in large folios. The
//! concurrent reads themselves would create small folios, which slow down later reads of the file.
//!
//! The datanode loads only windows that a read asks for, because the client takes the next ones from another replica.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, OnceLock};

use ozone_disk::DiskFile;
use parking_lot::Mutex;

use super::ContainerLayout;

/// Bytes prefetched at a time: one huge page.
const WINDOW_BYTES: u64 = 2 << 20;
/// Shorter files are not prefetched.
const MIN_FILE_LEN: u64 = 16 << 20;
/// Clients merge sequential reads, so shorter ones are scattered.
const MIN_READ_BYTES: u64 = 256 << 10;
/// The number of reads, and of windows, that a file remembers.
const HISTORY: usize = 16;

/// A block file with its read-ahead state.
#[derive(Debug)]
pub(super) struct ReadAhead {
    file: Arc<dyn DiskFile>,
    /// The start and end of the latest long reads, and whether each touches an earlier one. Newest first.
    reads: Mutex<VecDeque<(u64, u64, bool)>>,
    /// The offsets of the latest windows. Newest first.
    windows: Mutex<VecDeque<(u64, Arc<OnceLock<()>>)>>,
}

impl ReadAhead {
    pub(super) fn new(file: Arc<dyn DiskFile>) -> Self {
        Self {
            file,
            reads: Mutex::default(),
            windows: Mutex::default(),
        }
    }

    pub(super) fn file(&self) -> &dyn DiskFile {
        &*self.file
    }

    /// Call before reading `[offset, end)`. Waits if another thread is prefetching the range.
    pub(super) fn prefetch(&self, offset: u64, end: u64) {
        if end - offset < MIN_READ_BYTES || !self.is_streaming(offset, end) {
            return;
        }
        for from in (offset - offset % WINDOW_BYTES..end).step_by(WINDOW_BYTES as usize) {
            // Checksums extend a read slightly into its neighbours.
            if end.min(from + WINDOW_BYTES) - offset.max(from) < MIN_READ_BYTES {
                continue;
            }
            self.window(from).get_or_init(|| {
                if self.file.len().is_ok_and(|length| length >= MIN_FILE_LEN) {
                    // The read that follows reports any real failure.
                    let _ = self.file.populate(from, WINDOW_BYTES);
                }
            });
        }
    }

    /// Records a long read, and returns whether a quarter of the latest ones were sequential.
    fn is_streaming(&self, offset: u64, end: u64) -> bool {
        let mut reads = self.reads.lock();
        let touches = offset == 0
            || reads
                .iter()
                .any(|(from, to, _)| *from <= end && offset <= *to);
        reads.truncate(HISTORY - 1);
        reads.push_front((offset, end, touches));
        4 * reads.iter().filter(|(_, _, touches)| *touches).count() >= reads.len()
    }

    fn window(&self, offset: u64) -> Arc<OnceLock<()>> {
        let mut windows = self.windows.lock();
        if let Some((_, loaded)) = windows.iter().find(|(at, _)| *at == offset) {
            return loaded.clone();
        }
        let loaded = Arc::new(OnceLock::new());
        windows.truncate(HISTORY - 1);
        windows.push_front((offset, loaded.clone()));
        loaded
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
        assert_eq!(prefetched_offsets(&[1, 0, 3, 2, 5, 4, 8]), [0, 2, 4, 8]);
    }

    #[test]
    fn the_turns_of_other_replicas_are_not_prefetched() {
        assert_eq!(
            prefetched_offsets(&[4, 5, 6, 7, 16, 17, 18, 19]),
            [4, 6, 16, 18]
        );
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
        assert_eq!(file.0.lock().len(), 16);
    }

    #[test]
    fn a_seek_prefetches_nothing_until_reads_are_sequential() {
        assert_eq!(prefetched_offsets(&[500, 100, 900]), [] as [u64; 0]);
        assert_eq!(prefetched_offsets(&[500, 501, 502]), [500, 502]);
    }
}
