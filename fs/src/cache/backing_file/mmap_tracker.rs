//! Detects writes to a backing file through memory mappings.
//!
//! Such writes cause no FUSE request, but the first write to a clean page updates the file's modification time. The
//! mount sets that time to a sentinel, and restores it after each of its own changes. Any other value indicates an mmap
//! write.
//!
//! The kernel updates the time before it makes the page writable, so a whole collection can pass before the write
//! happens. The page is then dirty while the time is the sentinel.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use nix::errno::Errno;
use nix::libc;
use nix::sys::statfs::{FsType, TMPFS_MAGIC, fstatfs};

/// From the kernel's fcntl.h. The libc crate does not define it for every C library.
const SET_SIGNAL: libc::c_int = 10;
/// The number of cachestat(2), which the libc crate does not define for every architecture.
const CACHESTAT: libc::c_long = 451;
/// From the kernel's magic.h.
const RAMFS_MAGIC: FsType = FsType(0x8584_58f6_u32 as _);

#[derive(Debug, Default)]
pub(crate) struct MmapTracker {
    /// Whether the file may have writable mappings.
    enabled: AtomicBool,
    /// Whether an mmap write was ever detected.
    ever_written: AtomicBool,
    /// Whether there may be mmap writes that are not collected yet.
    dirty: AtomicBool,
}

impl MmapTracker {
    /// Starts tracking. Must precede any writable mapping.
    pub(crate) fn enable(&self, file: &File) -> io::Result<()> {
        if !self.is_enabled() {
            file.set_modified(sentinel())?;
            self.enabled.store(true, Ordering::Release);
        }
        Ok(())
    }

    pub(crate) fn is_enabled(&self) -> bool {
        self.enabled.load(Ordering::Acquire)
    }

    pub(crate) fn was_written(&self) -> bool {
        self.ever_written.load(Ordering::Acquire)
    }

    /// Applies a change by the mount and restores the sentinel. If the file's first mmap write coincides with it,
    /// within microseconds, that write is detected only with the next one.
    pub(crate) fn write_untracked(
        &self,
        file: &File,
        change: impl FnOnce(&File) -> io::Result<()>,
    ) -> io::Result<()> {
        if !self.is_enabled() {
            return change(file);
        }
        self.check_mtime(file)?;
        let changed = change(file);
        if self.ever_written.load(Ordering::Acquire) {
            self.mark_dirty();
        }
        file.set_modified(sentinel())?;
        changed
    }

    /// Whether there may have been mmap writes since the last call. If so, the caller must read the file afterwards.
    pub(crate) fn take(&self, file: &File) -> io::Result<bool> {
        if !self.is_enabled() {
            return Ok(false);
        }
        self.check_mtime(file)?;
        if self.was_written() && has_dirty_pages(file.as_fd())? {
            self.mark_dirty();
        }
        if !self.dirty.load(Ordering::Acquire) {
            return Ok(false);
        }
        // The order matters: write-back write-protects the pages, so that each later mmap write updates the time again.
        file.set_modified(sentinel())?;
        file.sync_data()?;
        self.dirty.store(false, Ordering::Release);
        Ok(true)
    }

    /// Makes the last collection unconditional, because another process may have written a dirty page back.
    pub(crate) fn writers_closed(&self) {
        if self.was_written() {
            self.mark_dirty();
        }
    }

    /// Makes the next [`take`](Self::take) return true.
    fn mark_dirty(&self) {
        self.dirty.store(true, Ordering::Release);
    }

    fn check_mtime(&self, file: &File) -> io::Result<()> {
        if file.metadata()?.modified()? != sentinel() {
            self.ever_written.store(true, Ordering::Release);
            self.mark_dirty();
        }
        Ok(())
    }
}

/// Fails for a filesystem in memory. It has no write-back, so a page stays writable, and stores leave no trace.
pub(super) fn check_filesystem(file: BorrowedFd<'_>) -> io::Result<()> {
    match fstatfs(file)?.filesystem_type() {
        TMPFS_MAGIC | RAMFS_MAGIC => {
            Err(io::Error::other("the datanode stores its blocks in memory"))
        }
        _ => Ok(()),
    }
}

/// Whether the page cache holds modified pages of the file. True if a sandbox forbids the question.
#[allow(unsafe_code)]
fn has_dirty_pages(file: BorrowedFd<'_>) -> io::Result<bool> {
    let (whole_file, mut counts) = ([0_u64; 2], [0_u64; 5]);
    let (range, result) = (whole_file.as_ptr(), counts.as_mut_ptr());
    // SAFETY: the arrays have the layouts of `struct cachestat_range` and `struct cachestat`.
    let status = unsafe { libc::syscall(CACHESTAT, file.as_raw_fd(), range, result, 0) };
    let [_cached, dirty, in_write_back, ..] = counts;
    match Errno::result(status) {
        Ok(_) => Ok(dirty + in_write_back > 0),
        Err(Errno::ENOSYS | Errno::EPERM) => Ok(true),
        Err(errno) => Err(errno.into()),
    }
}

fn sentinel() -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_secs(1)
}

/// Whether anything can write to the file: a descriptor, or a mapping that has outlived its descriptor. `file` must be
/// open for reading only.
///
/// The kernel refuses a read lease on such a file. An open for writing that meets the lease waits for its end, a moment
/// later.
#[allow(unsafe_code)]
pub(crate) fn has_writers(file: BorrowedFd<'_>) -> io::Result<bool> {
    let set = |command, value: libc::c_int| {
        // SAFETY: these fcntl(2) commands take an integer, and the descriptor is open.
        Errno::result(unsafe { libc::fcntl(file.as_raw_fd(), command, value) })
    };
    // The kernel signals a lease break. SIGURG is ignored by default, unlike SIGIO.
    set(SET_SIGNAL, libc::SIGURG)?;
    match set(libc::F_SETLEASE, libc::F_RDLCK) {
        Ok(_) => {
            set(libc::F_SETLEASE, libc::F_UNLCK)?;
            Ok(false)
        }
        Err(Errno::EAGAIN) => Ok(true),
        Err(errno) => Err(errno.into()),
    }
}

#[cfg(test)]
mod tests {
    use std::fs::OpenOptions;
    use std::os::unix::fs::FileExt;
    use std::path::PathBuf;

    use super::*;

    /// A temporary file, removed on drop.
    struct TempFile(PathBuf);

    impl TempFile {
        fn new(name: &str) -> Self {
            let path = std::env::temp_dir().join(format!("{name}-{}", std::process::id()));
            std::fs::write(&path, b"content").unwrap();
            Self(path)
        }

        fn open(&self) -> File {
            let mut options = OpenOptions::new();
            options.read(true).write(true).open(&self.0).unwrap()
        }
    }

    impl Drop for TempFile {
        fn drop(&mut self) {
            let _ = std::fs::remove_file(&self.0);
        }
    }

    #[test]
    fn only_writes_by_other_processes_are_detected() {
        let scratch = TempFile::new("stores");
        let (detached, program) = (scratch.open(), scratch.open());
        let mmap_tracker = MmapTracker::default();
        assert!(!mmap_tracker.take(&detached).unwrap());
        mmap_tracker.enable(&detached).unwrap();
        let write = |file: &File| file.write_all_at(b"C", 0);
        mmap_tracker.write_untracked(&detached, write).unwrap();
        assert!(!mmap_tracker.take(&detached).unwrap());

        write(&program).unwrap();
        assert!(mmap_tracker.take(&detached).unwrap());
        assert!(!mmap_tracker.take(&detached).unwrap());
        write(&program).unwrap();
        mmap_tracker.write_untracked(&detached, write).unwrap();
        assert!(
            mmap_tracker.take(&detached).unwrap(),
            "hidden by a later change"
        );
    }

    #[test]
    fn a_write_is_detected_if_a_collection_has_consumed_its_time() {
        let scratch = TempFile::new("late-stores");
        let (file, mmap_tracker) = (scratch.open(), MmapTracker::default());
        mmap_tracker.enable(&file).unwrap();
        file.set_modified(SystemTime::now()).unwrap();
        assert!(mmap_tracker.take(&file).unwrap());
        let write_late = || {
            file.write_all_at(b"C", 0).unwrap();
            file.set_modified(sentinel()).unwrap();
        };
        // These count no dirty pages, and hold no backing files.
        let unsupported = [TMPFS_MAGIC, nix::sys::statfs::OVERLAYFS_SUPER_MAGIC];
        if !unsupported.contains(&fstatfs(&file).unwrap().filesystem_type()) {
            // Another process may sync the filesystem in between.
            assert!((0..10).any(|_| {
                write_late();
                mmap_tracker.take(&file).unwrap()
            }));
        }
        write_late();
        file.sync_data().unwrap();
        mmap_tracker.writers_closed();
        assert!(mmap_tracker.take(&file).unwrap());
    }

    #[test]
    fn a_file_has_writers_until_the_last_is_closed() {
        let scratch = TempFile::new("writers");
        let (reader, writer) = (File::open(&scratch.0).unwrap(), scratch.open());
        assert!(has_writers(reader.as_fd()).unwrap());
        drop(writer);
        assert!(!has_writers(reader.as_fd()).unwrap());
    }
}
