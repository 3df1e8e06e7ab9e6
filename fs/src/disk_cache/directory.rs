//! The files of a disk cache: a private, locked directory of equal segments. All functions block.

use std::fs::{self, DirBuilder, File, Permissions, TryLockError};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{FallocateFlags, fallocate};
use nix::libc;
use nix::sys::statvfs::fstatvfs;
use nix::unistd::Uid;
use rustix::process::{Resource, getrlimit};

/// The smallest cache, in bytes.
pub(crate) const MIN_SIZE: u64 = 64 << 20;
/// The version of keys and files, including foyer's. A cache of another version is emptied.
const FORMAT: u32 = 1;
/// A segment is the unit of eviction, and takes a file descriptor. Offsets in it have 32 bits.
const SEGMENTS: u64 = 512;
const SEGMENT_MIB: (u64, u64) = (4, 2048);
/// The file descriptors that the cache leaves to the rest of the mount.
const SPARE_DESCRIPTORS: u64 = 256;

/// The reason why a cache is not in service.
#[derive(Debug, thiserror::Error)]
pub(super) enum OpenError {
    #[error("another mount uses the directory: give each mount its own cache_dir")]
    InUse,
    #[error("{} must belong to this user, with mode 700: remove it", .0.display())]
    NotPrivate(PathBuf),
    #[error("the disk has no room for a cache of 64 MiB: free some space and mount again")]
    NoSpace,
    #[error(
        "a mount with this cache needs {0} file descriptors: raise `ulimit -n` and mount again"
    )]
    Descriptors(u64),
    #[error("{0}: check cache_dir and mount again")]
    Io(#[from] io::Error),
    #[error("{0}: check cache_dir and mount again")]
    Engine(#[from] Box<foyer::Error>),
}

/// A cache directory, locked until this is dropped.
pub(super) struct Directory {
    lock: File,
    size: u64,
    used_segments: u64,
}

impl Directory {
    /// Locks this user's cache in `parent`, and empties it unless it was created for `wanted` bytes.
    pub(super) fn open(parent: &Path, wanted: u64) -> Result<Self, OpenError> {
        let uid = Uid::effective().as_raw();
        let path = parent.join(format!("ozone-cache-{uid}"));
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&path)?;
        let lock = File::options()
            .read(true)
            .custom_flags(libc::O_DIRECTORY | libc::O_NOFOLLOW)
            .open(&path)?;
        let metadata = lock.metadata()?;
        if metadata.uid() != uid || metadata.mode() & 0o077 != 0 {
            return Err(OpenError::NotPrivate(path));
        }
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => OpenError::InUse,
            TryLockError::Error(error) => error.into(),
        })?;
        let mut directory = Self {
            lock,
            size: 0,
            used_segments: 0,
        };
        let layout = fs::read_to_string(directory.path("layout")).unwrap_or_default();
        let size = layout
            .strip_prefix(&format!("{FORMAT} {wanted} "))
            .and_then(|size| size.parse::<u64>().ok());
        directory.size = match size.filter(|size| (MIN_SIZE..=wanted).contains(size)) {
            Some(size) => size,
            None => directory.reset(wanted)?,
        };
        if directory.size < wanted {
            tracing::warn!(
                size = directory.size,
                wanted,
                "the disk cache is smaller than cache_size, for lack of free space"
            );
        }
        let needed = directory.segment_count() + SPARE_DESCRIPTORS;
        if getrlimit(Resource::Nofile)
            .current
            .is_some_and(|limit| limit < needed)
        {
            return Err(OpenError::Descriptors(needed));
        }
        fs::create_dir_all(directory.segments())?;
        directory.used_segments = directory.keep_a_segment_free()?;
        Ok(directory)
    }

    /// Goes through the descriptor, because another user may be able to replace the directory's name.
    fn path(&self, name: &str) -> PathBuf {
        format!("/proc/self/fd/{}/{name}", self.lock.as_raw_fd()).into()
    }

    /// Returns the directory in which foyer creates the segments.
    pub(super) fn segments(&self) -> PathBuf {
        self.path("segments")
    }

    pub(super) fn segment_bytes(&self) -> u64 {
        ((self.size / SEGMENTS) >> 20).clamp(SEGMENT_MIB.0, SEGMENT_MIB.1) << 20
    }

    pub(super) fn segment_count(&self) -> u64 {
        self.size / self.segment_bytes()
    }

    /// Returns the number of segments in which earlier mounts have left pages.
    pub(super) fn used_segments(&self) -> u64 {
        self.used_segments
    }

    pub(super) fn supports_direct_io(&self) -> bool {
        File::options()
            .read(true)
            .custom_flags(libc::O_DIRECT)
            .open(self.path("layout"))
            .is_ok()
    }

    /// Empties the cache. Returns its new size, which leaves a tenth of the free space.
    fn reset(&self, wanted: u64) -> Result<u64, OpenError> {
        if self.segments().exists() {
            fs::remove_dir_all(self.segments())?;
        }
        let disk = fstatvfs(&self.lock).map_err(io::Error::from)?;
        let size = wanted.min(disk.blocks_available() * disk.fragment_size() / 10 * 9);
        if size < MIN_SIZE {
            return Err(OpenError::NoSpace);
        }
        fs::write(self.path("layout"), format!("{FORMAT} {wanted} {size}"))?;
        Ok(size)
    }

    /// foyer evicts only when it takes or finishes a segment, so it never writes again if a kill has left none free.
    /// A free segment starts with zeros. Returns the number of the others.
    fn keep_a_segment_free(&self) -> io::Result<u64> {
        let (mut used, mut has_free) = (Vec::new(), false);
        for entry in fs::read_dir(self.segments())? {
            let (path, mut head) = (entry?.path(), [0; 64]);
            let file = File::open(&path)?;
            if file.read_exact_at(&mut head, 0).is_err() || head == [0; 64] {
                has_free = true;
                continue;
            }
            used.push((file.metadata()?.modified()?, path));
        }
        if !has_free && let Some((_, oldest)) = used.iter().min() {
            fs::remove_file(oldest)?;
            return Ok(used.len() as u64 - 1);
        }
        Ok(used.len() as u64)
    }

    /// Makes the segments private and allocates them, so that writes still succeed when the disk fills up.
    pub(super) fn reserve(&self) -> io::Result<()> {
        for entry in fs::read_dir(self.segments())? {
            let file = File::options().write(true).open(entry?.path())?;
            file.set_permissions(Permissions::from_mode(0o600))?;
            match fallocate(
                &file,
                FallocateFlags::empty(),
                0,
                self.segment_bytes() as i64,
            ) {
                Ok(()) | Err(Errno::EOPNOTSUPP | Errno::ENOSPC | Errno::EDQUOT) => {}
                Err(errno) => return Err(errno.into()),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_that_others_can_enter_or_have_linked_is_refused() {
        let parent = tempfile::tempdir().unwrap();
        let open = || Directory::open(parent.path(), MIN_SIZE);
        let own = fs::canonicalize(open().unwrap().path("")).unwrap();
        fs::set_permissions(&own, Permissions::from_mode(0o750)).unwrap();
        assert!(matches!(open(), Err(OpenError::NotPrivate(_))));
        fs::set_permissions(&own, Permissions::from_mode(0o700)).unwrap();
        fs::rename(&own, parent.path().join("other")).unwrap();
        std::os::unix::fs::symlink("other", &own).unwrap();
        assert!(matches!(open(), Err(OpenError::Io(_))));
    }

    #[test]
    fn a_cache_without_a_free_segment_loses_one() {
        let parent = tempfile::tempdir().unwrap();
        let open = || Directory::open(parent.path(), MIN_SIZE).unwrap();
        let segments = fs::canonicalize(open().segments()).unwrap();
        for (byte, left) in [(0, 2), (1, 1)] {
            fs::write(segments.join("a"), [1; 4096]).unwrap();
            fs::write(segments.join("b"), [byte; 4096]).unwrap();
            assert_eq!(open().used_segments(), 1);
            assert_eq!(fs::read_dir(&segments).unwrap().count(), left);
        }
    }
}
