//! Uncached writes, which leave no data in the page cache.
//!
//! With O_DIRECT the disk reads the caller's memory, which costs the least CPU. It needs whole pages. For other writes,
//! RWF_DONTCACHE (Linux 6.14) makes the kernel copy the data, start write-back at once, and then free the pages.

use std::fs::{File, OpenOptions};
use std::io::{self, IoSlice};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use nix::errno::Errno;
use nix::libc;
use rustix::io::{ReadWriteFlags, pwritev2};

/// O_DIRECT alignment of offsets, lengths and buffers. Sufficient for sector sizes up to 4 KiB.
pub const ALIGNMENT: usize = 4096;
/// Block offset from which both datanodes and clients write uncached. Caching such a long stream would cost a copy and
/// evict other pages.
pub const UNCACHED_WRITE_OFFSET: u64 = 32 << 20;

/// Copies `data` into a buffer that is aligned for O_DIRECT and has capacity for `whole` bytes.
pub fn aligned_copy(data: &[u8], whole: usize) -> Bytes {
    let mut copy: Vec<u8> = Vec::with_capacity(whole.max(data.len()) + ALIGNMENT);
    let start = copy.as_ptr().align_offset(ALIGNMENT);
    copy.resize(start, 0);
    copy.extend_from_slice(data);
    Bytes::from(copy).slice(start..)
}

/// Returns whether a write is aligned for O_DIRECT.
fn is_direct_io_aligned(offset: u64, length: usize) -> bool {
    offset.is_multiple_of(ALIGNMENT as u64) && length.is_multiple_of(ALIGNMENT)
}

/// Tracks which kind of uncached write a file supports.
#[derive(Debug, Default)]
pub(super) struct Direct {
    /// Set once the kernel has rejected RWF_DONTCACHE.
    dontcache_unsupported: AtomicBool,
    /// An O_DIRECT descriptor, opened on first use; `None` if the filesystem does not support it.
    direct: OnceLock<Option<File>>,
}

impl Direct {
    /// Writes all of `buf` at `offset`. `file` must be the same in every call. Returns false if the caller must fall
    /// back to a buffered write.
    pub(super) fn write(&self, file: &File, buf: &[u8], offset: u64) -> io::Result<bool> {
        if is_direct_io_aligned(offset, buf.len())
            && let Some(direct) = self.direct.get_or_init(|| open(file).ok())
        {
            match write_aligned(direct, buf, offset) {
                // The device requires a larger alignment.
                Err(error) if error.raw_os_error() == Some(Errno::EINVAL as i32) => {}
                written => return written.map(|()| true),
            }
        }
        if !self.dontcache_unsupported.load(Ordering::Relaxed) {
            match write_dontcache(file, buf, offset) {
                Err(Errno::EOPNOTSUPP) => self.dontcache_unsupported.store(true, Ordering::Relaxed),
                written => return Ok(written.map(|()| true)?),
            }
        }
        Ok(false)
    }
}

/// Writes with RWF_DONTCACHE: the kernel drops the pages after write-back.
fn write_dontcache(file: &File, mut buf: &[u8], mut offset: u64) -> Result<(), Errno> {
    let options = ReadWriteFlags::from_bits_retain(libc::RWF_DONTCACHE.cast_unsigned());
    while !buf.is_empty() {
        let written = match pwritev2(file, &[IoSlice::new(buf)], offset, options) {
            Err(rustix::io::Errno::INTR) => continue,
            Err(error) => return Err(Errno::from_raw(error.raw_os_error())),
            Ok(0) => return Err(Errno::EIO),
            Ok(written) => written,
        };
        buf = &buf[written..];
        offset += written as u64;
    }
    Ok(())
}

fn open(file: &File) -> io::Result<File> {
    let path = format!("/proc/self/fd/{}", file.as_raw_fd());
    let mut options = OpenOptions::new();
    options.write(true).custom_flags(libc::O_DIRECT).open(path)
}

fn write_aligned(direct: &File, buf: &[u8], offset: u64) -> io::Result<()> {
    debug_assert!(
        is_direct_io_aligned(offset, buf.len()),
        "unaligned O_DIRECT write"
    );
    if buf.as_ptr().addr().is_multiple_of(ALIGNMENT) {
        return direct.write_all_at(buf, offset);
    }
    direct.write_all_at(&aligned_copy(buf, buf.len()), offset)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use crate::{Disk, OpenMode, RealDisk};

    fn bytes(count: usize) -> Vec<u8> {
        (0..count).map(|n| (n / 7) as u8).collect()
    }

    fn check_uncached_round_trip(dir: &Path) {
        let path = dir.join("f");
        let file = RealDisk.open(&path, OpenMode::CreateNew).unwrap();
        let data = bytes((3 << 20) + 4096 + 1);
        let cut = [0, 4096, 5000, 8192, data.len() - 1, data.len()];
        // The buffer and some lengths are unaligned, and earlier writes are still cached.
        for pair in cut.windows(2) {
            let (from, to) = (pair[0], pair[1]);
            file.write_uncached(&data[from..to], from as u64).unwrap();
        }
        let mut read = vec![0; data.len()];
        file.read_exact_at(&mut read, 0).unwrap();
        assert!(read == data);
        file.sync_data().unwrap();
        assert!(std::fs::read(&path).unwrap() == data);
    }

    #[test]
    fn uncached_writes_are_read_back() {
        let dir = tempfile::tempdir().unwrap();
        check_uncached_round_trip(dir.path());
    }

    #[test]
    fn uncached_writes_work_on_tmpfs() {
        let dir = tempfile::tempdir_in("/dev/shm").unwrap();
        check_uncached_round_trip(dir.path());
    }
}
