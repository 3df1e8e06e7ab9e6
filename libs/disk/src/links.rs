//! Hard links to files that never change, on filesystems that limit the links of a file.

use std::collections::HashMap;
use std::io;
use std::path::{Path, PathBuf};

use super::{DirEntry, Disk, OpenMode};

/// ext4 allows 65,000 links to a file, and ext3 32,000.
const MAX_LINKS: u64 = 30_000;

/// Creates `to` as a hard link to `from`, or as a durable copy if that fails or the file has many links. It leaves room
/// for further links to both.
pub fn link_or_copy(disk: &dyn Disk, from: &Path, to: &Path) -> io::Result<()> {
    match disk.metadata(from)?.links < MAX_LINKS && disk.hard_link(from, to).is_ok() {
        true => Ok(()),
        false => copy_durably(disk, from, to),
    }
}

/// Links the files of a tree in which one file may have many names. A file at the limit is copied once for many of them.
#[derive(Default)]
pub struct Linker {
    /// By the inode of the original: its last link or copy.
    latest: HashMap<u64, PathBuf>,
}

impl Linker {
    /// See [`link_or_copy`]. The earlier targets must still exist, and so must their originals.
    pub fn link(&mut self, disk: &dyn Disk, from: &DirEntry, to: &Path) -> io::Result<()> {
        let latest = (from.info.links > 1).then(|| self.latest.insert(from.info.inode, to.into()));
        link_or_copy(disk, latest.flatten().as_ref().unwrap_or(&from.path), to)
    }
}

/// Replaces `path` with a copy if the filesystem allows no further link to it, and returns whether it has. The other
/// links keep the old file. `scratch` is a free name on the same filesystem.
pub fn renew_if_full(disk: &dyn Disk, path: &Path, scratch: &Path) -> io::Result<bool> {
    match disk.hard_link(path, scratch) {
        Err(error) if error.kind() == io::ErrorKind::TooManyLinks => {
            copy_durably(disk, path, scratch)?;
            disk.rename(scratch, path).map(|()| true)
        }
        linked => linked.and_then(|()| disk.remove_file(scratch).map(|()| false)),
    }
}

pub(super) fn copy_durably(disk: &dyn Disk, from: &Path, to: &Path) -> io::Result<()> {
    disk.copy(from, to)?;
    disk.open(to, OpenMode::Write)?.sync_data()
}
