//! The arguments of system calls, for all trees.

use bytes::Bytes;
use nix::errno::Errno;
use nix::libc;

use crate::cache::inode::Inode;
use crate::cache::numbers::SNAPSHOTS;
use crate::errno::Result;
use crate::wire::{DirRef, InodeKind};

/// Maximum length of a name, in bytes.
const NAME_MAX: usize = 255;

/// A time to set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Time {
    /// The time at which the change is made.
    Now,
    /// Nanoseconds since 1970, negative before.
    At(i64),
}

/// The attributes that setattr changes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Changes {
    /// Permission bits.
    pub mode: Option<u32>,
    /// Owner.
    pub(crate) uid: Option<u32>,
    /// Group.
    pub(crate) gid: Option<u32>,
    /// Size in bytes.
    pub(crate) size: Option<u64>,
    /// The handle through which the size is set.
    pub(crate) handle: Option<u64>,
    /// Last access.
    pub(crate) atime: Option<Time>,
    /// Last change of content.
    pub(crate) mtime: Option<Time>,
    /// Whether the change clears set-user-id, set-group-id and capabilities (`FATTR_KILL_SUIDGID`).
    pub(crate) kill_privileges: bool,
}

/// The parameters of a new inode.
#[derive(Debug, Clone)]
pub(crate) struct NewNode {
    /// File type.
    pub(crate) kind: InodeKind,
    /// Requested permission bits.
    pub mode: u32,
    /// Bits to clear in `mode`, unless the directory has a default ACL.
    pub(crate) umask: u32,
    /// Device number of a device file, else 0.
    pub(crate) rdev: u32,
    /// Target of a symbolic link, else empty.
    pub(crate) target: Bytes,
}

impl NewNode {
    /// A plain file, directory, pipe or socket.
    pub(crate) fn of(kind: InodeKind, mode: u32) -> Self {
        Self {
            kind,
            mode,
            umask: 0,
            rdev: 0,
            target: Bytes::new(),
        }
    }

    /// Sets the caller's umask.
    pub(crate) fn with_umask(self, umask: u32) -> Self {
        Self { umask, ..self }
    }
}

/// A byte range of an open file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FileRange {
    /// Handle of the file.
    pub(crate) handle: u64,
    /// Start in bytes.
    pub(crate) offset: u64,
    /// Length in bytes.
    pub(crate) length: u64,
}

/// A name in a directory.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Name<'a> {
    /// Inode number of the directory.
    pub(crate) parent: u64,
    /// The name.
    pub(crate) name: &'a [u8],
}

/// How a rename treats an existing target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Target {
    /// Replaces the target where POSIX allows it.
    Replace,
    /// Fails with EEXIST.
    NoReplace,
    /// Swaps the two names. Fails with ENOENT if the target does not exist.
    Exchange,
}

/// Returns the `rwx` bits that an open with `flags` requires.
pub(super) fn wanted_access(flags: i32) -> u32 {
    match flags & libc::O_ACCMODE {
        libc::O_RDONLY if flags & libc::O_TRUNC == 0 => 4,
        libc::O_WRONLY => 2,
        _ => 6,
    }
}

/// Fails with ENAMETOOLONG above [`NAME_MAX`].
pub(crate) fn check_name(name: &[u8]) -> Result<()> {
    if name.len() > NAME_MAX {
        return Err(Errno::ENAMETOOLONG.into());
    }
    Ok(())
}

/// Fails with EROFS for a name that leads into another tree: it cannot be created, removed or replaced.
pub(super) fn check_not_reserved(parent: &Inode, name: &[u8]) -> Result<()> {
    match leads_to_snapshots(parent, name) {
        true => Err(Errno::EROFS.into()),
        false => Ok(()),
    }
}

pub(super) fn leads_to_snapshots(parent: &Inode, name: &[u8]) -> bool {
    let is_bucket_root =
        |dir: DirRef| dir.bucket_id != 0 && dir.parent_id == dir.bucket_id && dir.snapshot == 0;
    name == SNAPSHOTS.as_bytes() && parent.is_directory() && is_bucket_root(parent.children())
}

/// The target of an lseek. The kernel serves the other values of `whence` itself.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Seek {
    Data,
    Hole,
}
