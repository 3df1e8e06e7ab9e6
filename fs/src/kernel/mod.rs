//! The kernel's caches of names, attributes and pages: their validity, and their invalidation.

pub(crate) mod entries;
pub(crate) mod eviction;
pub(crate) mod fences;
pub(crate) mod invalidator;
pub(crate) mod moves;
pub(crate) mod overlay;
pub(crate) mod own_changes;
pub(crate) mod pending_replies;

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;

use crate::cache::inode::ROOT;

/// Deadline for a kernel lock that no change by this mount holds. Its directory is fenced afterwards.
pub(crate) const KERNEL_LOCK_TIMEOUT: Duration = Duration::from_millis(100);
/// The kernel counts a validity from when the calling thread runs again, which is assumed to be within this time.
pub(crate) const SLACK: Duration = Duration::from_millis(250);
/// Invalidating any name waits for the directory's lock, and so for the end of a change in progress.
pub(crate) const BARRIER: &[u8] = b".ozone-barrier";

/// Returns the bytes in a page of this kernel: 4 KiB on x86-64, and up to 64 KiB on Arm.
pub(crate) fn page_size() -> usize {
    // SAFETY: takes no pointer, and cannot fail for this name.
    #[allow(unsafe_code)]
    let bytes = unsafe { nix::libc::sysconf(nix::libc::_SC_PAGESIZE) };
    bytes as usize
}

/// An item to invalidate in the kernel.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Stale {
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

impl Stale {
    /// Returns the inode number and the bytes of the pages that this drops.
    fn pages(&self) -> Option<(u64, Range<u64>)> {
        match self {
            Self::Name { .. } => None,
            Self::Inode(ino) => Some((*ino, 0..u64::MAX)),
            Self::Bytes(ino, bytes) => Some((*ino, bytes.clone())),
        }
    }
}

/// The kernel's cache of one mount.
pub trait KernelCache: Send + Sync {
    /// Invalidates the groups concurrently, each in order. Blocks while system calls on the affected directories or
    /// files wait for this mount.
    fn invalidate(&self, stale: Vec<Vec<Stale>>);
    /// Stores a file's content in the page cache. No page of the file may be locked, so that the call does not block.
    fn store_pages(&self, ino: u64, content: &[u8]);
    /// Raises the kernel's size of a file to at least `size`, which must not be 0, and changes no page. Afterwards it
    /// blocks while the last page is locked.
    fn raise_size(&self, ino: u64, size: u64);
    /// Invalidates the attributes of an inode; false if the kernel does not have it. Waits for no request.
    fn invalidate_attributes(&self, ino: u64) -> bool;
    /// Invalidates all names; false if that is unsupported or would detach a mount. Blocks, but waits for no request.
    fn invalidate_all_names(&self) -> bool;
    /// Asks the kernel to forget those of the inodes that no process uses. Blocks, but waits for no request.
    fn prune(&self, inodes: &[u64]);

    /// Whether [`Stale::Name`] also removes the entry of a name that does not exist.
    fn invalidates_negative_entries(&self) -> bool;
}

/// Separates the node ids of epochs. Under another mask, a node id names no inode, so its requests fail with ESTALE,
/// and the kernel shares no page between the epochs. Applications see the masked number as `st_ino`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct NodeMask(u64);

impl NodeMask {
    /// Is equal on all mounts, and changes no number in epoch 0.
    pub(crate) fn of_epoch(epoch: u64) -> Self {
        Self(ozone_client::inode_numbers::mask(epoch))
    }

    /// Returns the bits that the mask toggles.
    pub(crate) fn bits(self) -> u64 {
        self.0
    }

    /// Returns a mask that also toggles `bits`.
    pub(crate) fn with(self, bits: u64) -> Self {
        Self(self.0 ^ bits)
    }

    /// Masks or unmasks a number.
    pub(crate) fn toggle(self, number: u64) -> u64 {
        if number == ROOT {
            ROOT
        } else {
            number ^ self.0
        }
    }
}

/// Converts between inode numbers and the kernel's node ids.
#[derive(Debug, Clone, Copy)]
pub struct NodeIds {
    /// The inode number of the mount's root, to which the kernel always gives the node id 1.
    pub(crate) root: u64,
    pub(crate) mask: NodeMask,
}

impl NodeIds {
    /// Returns the node id of an inode.
    pub fn node(self, ino: u64) -> u64 {
        self.mask.toggle(self.swap_roots(ino))
    }

    pub(crate) fn ino(self, node: u64) -> u64 {
        self.swap_roots(self.mask.toggle(node))
    }

    fn swap_roots(self, number: u64) -> u64 {
        match number {
            ROOT => self.root,
            _ if number == self.root => ROOT,
            _ => number,
        }
    }
}
