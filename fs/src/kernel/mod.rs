//! The kernel's caches of names, attributes and pages: their validity, and their invalidation.

pub(crate) mod entries;
pub(crate) mod eviction;
pub(crate) mod invalidator;
pub(crate) mod overlay;

use std::ops::Range;

use bytes::Bytes;

use crate::cache::inode::ROOT;

/// An item to invalidate in the kernel.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Stale {
    /// A directory entry.
    Name {
        /// Inode number of the directory.
        dir: u64,
        /// The name.
        name: Bytes,
    },
    /// The attributes of an inode, and the content if it is a file.
    Inode(u64),
    /// A byte range of the file with this inode number.
    Bytes(u64, Range<u64>),
}

/// The kernel's cache of one mount.
pub(crate) trait KernelCache: Send + Sync {
    /// Invalidates the groups concurrently, each in order. Blocks while system calls on the affected directories or
    /// files wait for this mount.
    fn invalidate(&self, stale: Vec<Vec<Stale>>);
    /// Stores a file's content in the page cache. No page of the file may be locked, so that the call does not block.
    fn store_pages(&self, ino: u64, content: &[u8]);
    /// Invalidates the attributes of an inode; false if the kernel does not have it. Waits for no request.
    fn invalidate_attributes(&self, ino: u64) -> bool;
    /// Invalidates all names; false if that is unsupported or would detach a mount. Blocks, but waits for no request.
    fn invalidate_all_names(&self) -> bool;
    /// Asks the kernel to forget those of the inodes that no process uses. Blocks, but waits for no request.
    fn prune(&self, inodes: &[u64]);

    /// Whether [`Stale::Name`] also removes the entry of a name that does not exist.
    fn invalidates_negative_entries(&self) -> bool;
}

/// The inode number of the mount's root, to which the kernel always gives the node id 1.
#[derive(Debug, Clone, Copy)]
pub(crate) struct MountRoot(pub(crate) u64);

impl MountRoot {
    /// Converts a node id to an inode number, or the reverse: swaps the roots of the mount and of the namespace.
    pub(crate) fn translate(self, number: u64) -> u64 {
        match number {
            ROOT => self.0,
            _ if number == self.0 => ROOT,
            _ => number,
        }
    }
}
