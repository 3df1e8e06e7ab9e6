//! An injectable disk. All durable data outside RocksDB goes through [`Disk`], so that tests can replace [`RealDisk`]
//! with [`FaultyDisk`] and inject fsync failures, a full disk or a power cut.
//!
//! Callers rely only on POSIX guarantees: a write is durable after [`DiskFile::sync_data`], and a create, rename or
//! remove after [`Disk::sync_dir`] of its directory. All calls block.

pub mod data_dir;
mod direct;
mod faulty;
mod huge_pages;
mod keep;
mod links;
pub mod mount_table;
mod properties;
mod real;
mod replace;
pub mod version_file;

use std::fmt::Debug;
use std::io::{self, IoSlice};
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

pub use direct::{ALIGNMENT as DIRECT_IO_ALIGNMENT, UNCACHED_WRITE_OFFSET, aligned_copy};
pub use faulty::{FaultyDisk, PowerCut};
pub use keep::{keep_copy, kept_path, set_aside};
pub use links::{Linker, link_or_copy, renew_if_full};
pub use real::RealDisk;
pub use replace::{TMP_SUFFIX, create_dir_durably, replace_file};

/// How to open a file. Every mode allows reading.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OpenMode {
    /// Must exist; writes fail.
    Read,
    /// Must exist.
    Write,
    /// Must not exist.
    CreateNew,
    /// Created if missing.
    OpenOrCreate,
    /// Created if missing, truncated otherwise.
    Truncate,
}

/// Metadata of a file or directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileInfo {
    /// File size in bytes.
    pub len: u64,
    /// Bytes allocated on disk; less than `len` for a sparse file.
    pub allocated: u64,
    pub is_dir: bool,
    /// Last change of the content.
    pub modified: SystemTime,
    /// Device id. Paths on the same device share its bandwidth and its cache flushes.
    pub device: u64,
    /// Inode number, which the hard links of a file share.
    pub inode: u64,
    /// Number of hard links.
    pub links: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DirEntry {
    /// Last component of `path`.
    pub name: String,
    pub path: PathBuf,
    pub info: FileInfo,
}

/// Capacity and free space of a filesystem, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskSpace {
    pub total: u64,
    /// Free space available to an unprivileged process.
    pub available: u64,
}

/// An open file. Positions are explicit, so one handle may serve many threads.
#[allow(clippy::len_without_is_empty)]
pub trait DiskFile: Send + Sync + Debug {
    /// Reads at `offset`. A short read means end of file.
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize>;

    /// Writes all of `bufs` contiguously at `offset`.
    fn write_vectored_at(&self, bufs: &[IoSlice<'_>], offset: u64) -> io::Result<()>;

    /// Makes earlier writes durable. After a failure, any write since the last successful sync may be lost, even if a
    /// later sync succeeds.
    fn sync_data(&self) -> io::Result<()>;

    /// Truncates the file, or extends it with a hole.
    fn set_len(&self, len: u64) -> io::Result<()>;

    /// Length in bytes.
    fn len(&self) -> io::Result<u64>;

    /// Returns a descriptor that can be passed to another process, or `None` for a simulated file.
    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        None
    }

    /// Writes zeros over `[offset, offset + len)`. After a sync, overwriting that range needs no block allocation.
    fn zero(&self, offset: u64, len: u64) -> io::Result<()> {
        const BLOCK: usize = 1 << 20;
        let zeros = vec![0u8; BLOCK.min(usize::try_from(len).unwrap_or(BLOCK))];
        let mut done = 0;
        while done < len {
            let n = usize::try_from(len - done).map_or(zeros.len(), |left| left.min(zeros.len()));
            self.write_at(&zeros[..n], offset + done)?;
            done += n as u64;
        }
        Ok(())
    }

    /// Frees the space of a range, which then reads as zeros. The file keeps its length. Fails with `Unsupported` on a
    /// filesystem without holes.
    fn punch_hole(&self, offset: u64, len: u64) -> io::Result<()> {
        self.zero(offset, len.min(self.len()?.saturating_sub(offset)))
    }

    /// Writes all of `buf` at `offset`.
    fn write_at(&self, buf: &[u8], offset: u64) -> io::Result<()> {
        self.write_vectored_at(&[IoSlice::new(buf)], offset)
    }

    /// Like `write_at`, but bypasses the page cache if possible. For long streams that are unlikely to be read soon.
    fn write_uncached(&self, buf: &[u8], offset: u64) -> io::Result<()> {
        self.write_at(buf, offset)
    }

    /// Prefetches a range into the page cache, if supported.
    fn populate(&self, _offset: u64, _length: u64) -> io::Result<()> {
        Ok(())
    }

    /// Returns `length` bytes from `offset`, or fails with `UnexpectedEof`.
    fn read_to_vec(&self, offset: u64, length: usize) -> io::Result<Vec<u8>> {
        let mut data = vec![0; length];
        self.read_exact_at(&mut data, offset)?;
        Ok(data)
    }

    /// Fills `buf` from `offset`, or fails with `UnexpectedEof`.
    fn read_exact_at(&self, mut buf: &mut [u8], mut offset: u64) -> io::Result<()> {
        while !buf.is_empty() {
            let n = self.read_at(buf, offset)?;
            if n == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            buf = &mut buf[n..];
            offset += n as u64;
        }
        Ok(())
    }
}

/// A filesystem.
pub trait Disk: Send + Sync + Debug + 'static {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>>;

    /// Renames a file or directory, replacing a file at `to` atomically.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    /// Copies `from` to `to`, which must not exist.
    fn copy(&self, from: &Path, to: &Path) -> io::Result<()> {
        const BUFFER_BYTES: usize = 1 << 20;
        let (from, to) = (
            self.open(from, OpenMode::Read)?,
            self.open(to, OpenMode::CreateNew)?,
        );
        let (mut piece, mut at) = (vec![0; BUFFER_BYTES], 0);
        loop {
            let read = from.read_at(&mut piece, at)?;
            if read == 0 {
                return Ok(());
            }
            to.write_at(&piece[..read], at)?;
            at += read as u64;
        }
    }

    /// Creates `to` as a hard link to `from`.
    fn hard_link(&self, from: &Path, to: &Path) -> io::Result<()>;

    fn remove_file(&self, path: &Path) -> io::Result<()>;

    /// Removes a directory recursively. Succeeds if it does not exist.
    fn remove_dir_all(&self, path: &Path) -> io::Result<()>;

    /// Creates a directory and its ancestors. Succeeds if it exists.
    fn create_dir_all(&self, path: &Path) -> io::Result<()>;

    /// Creates a directory whose parent must exist. Succeeds if it exists.
    fn create_dir(&self, path: &Path) -> io::Result<()> {
        if self.exists(path)? {
            return Ok(());
        }
        self.metadata(path.parent().unwrap_or(path))?;
        self.create_dir_all(path)
    }

    /// Returns the entries of a directory, sorted by name.
    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>>;

    fn metadata(&self, path: &Path) -> io::Result<FileInfo>;

    /// Makes earlier creates, renames and removals in `dir` durable.
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;

    /// Returns the capacity and free space of the filesystem that holds `path`.
    fn space(&self, path: &Path) -> io::Result<DiskSpace>;

    fn exists(&self, path: &Path) -> io::Result<bool> {
        match self.metadata(path) {
            Ok(_) => Ok(true),
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(e) => Err(e),
        }
    }

    /// Reads a whole file.
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        let file = self.open(path, OpenMode::Read)?;
        let len = usize::try_from(file.len()?).map_err(io::Error::other)?;
        let mut content = vec![0; len];
        file.read_exact_at(&mut content, 0)?;
        Ok(content)
    }
}
