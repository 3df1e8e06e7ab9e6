//! The inode numbers, handles and names that are reserved for each tree. Only the router classifies by them.

use std::sync::atomic::{AtomicU64, Ordering};

// The first inode number and the first handle of each tree. The live tree has the numbers below these. Bit 63 of a node
// id marks an alias.
pub(crate) const SNAPSHOT_INODES: u64 = 1 << 48;

pub(crate) const SNAPSHOT_HANDLES: u64 = 1 << 63;
/// Name of the unlisted directory that shows the snapshots of its parent.
pub(crate) const SNAPSHOTS: &str = ".snapshot";

/// Returns the mode of [`SNAPSHOTS`] in a directory with `mode`. The owner of a bucket creates and deletes snapshots there.
pub(crate) fn snapshots_mode(mode: u32, is_bucket_root: bool) -> u32 {
    mode & 0o555 | if is_bucket_root { 0o200 } else { 0 }
}

static NEXT_HANDLE: AtomicU64 = AtomicU64::new(1);

/// Returns a handle number without the bits of a tree. It is unique in the mount, because the kernel keeps the handles
/// of earlier epochs and servers.
pub(crate) fn next_handle() -> u64 {
    NEXT_HANDLE.fetch_add(1, Ordering::Relaxed)
}

/// Leaves the handle numbers below `first` to earlier servers.
pub(crate) fn skip_handles(first: u64) {
    NEXT_HANDLE.fetch_max(first, Ordering::Relaxed);
}
