//! Marks the inodes that the kernel has locked for a call to this mount.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::cache::inode::Inode;

/// Marks a change in progress during which the kernel locks the directory, or a page of the file. Invalidations of that
/// inode can block until it ends.
pub(crate) struct ChangeGuard(Arc<Inode>);

impl ChangeGuard {
    pub(crate) fn new(dir: &Arc<Inode>) -> Self {
        dir.changing.fetch_add(1, Ordering::AcqRel);
        Self(dir.clone())
    }
}

impl Inode {
    /// Whether the inode has a [`ChangeGuard`].
    pub(crate) fn is_changing(&self) -> bool {
        self.changing.load(Ordering::Acquire) > 0
    }
}

impl Drop for ChangeGuard {
    fn drop(&mut self) {
        self.0.changing.fetch_sub(1, Ordering::AcqRel);
    }
}
