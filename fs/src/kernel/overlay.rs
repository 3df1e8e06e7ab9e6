//! Detection of overlays that have a layer on this mount.
//!
//! An overlay pins the directory entries of its layers. If one of them fails revalidation, the overlay returns ESTALE
//! for that name from then on. A new epoch and a [node alias](crate::cache::alias) both have this effect, so the mount
//! avoids them. The mount table names layers by paths that may be relative or of another namespace. The mount
//! recognises an overlay by the extended attributes that it reads instead: of the upper layer's root, and of files in
//! all layers.

use std::iter::successors;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::cache::inode::ROOT;
use crate::cache::inode::table::InodeTable;

const PREFIXES: [&[u8]; 2] = [b"trusted.overlay.", b"user.overlay."];
/// Bounds the walk: cached locations can form a cycle after renames by other clients.
const MAX_DEPTH: usize = 4096;

/// Knows which inodes an overlay uses.
pub(crate) struct Overlays {
    overlaid: AtomicBool,
    inodes: Arc<InodeTable>,
}

impl Overlays {
    pub(crate) fn new(inodes: &Arc<InodeTable>) -> Arc<Self> {
        Arc::new(Self {
            // An earlier server may have seen one.
            overlaid: AtomicBool::new(inodes.any(|it| it.kernel_view.lock().in_layer)),
            inodes: inodes.clone(),
        })
    }

    /// Notes that the attribute `name` of an inode is read.
    pub(crate) fn detect(&self, ino: u64, name: &[u8]) {
        if PREFIXES.iter().any(|prefix| name.starts_with(prefix)) {
            self.overlaid.store(true, Ordering::Relaxed);
            if let Some(inode) = self.inodes.peek(ino) {
                inode.mark_in_layer();
            }
        }
    }

    /// Whether an overlay has used this mount since it started.
    pub(super) fn is_overlaid(&self) -> bool {
        self.overlaid.load(Ordering::Relaxed)
    }

    /// Whether an overlay has used the inode or a directory above it.
    pub(crate) fn is_in_layer(&self, ino: u64) -> bool {
        self.is_overlaid()
            && successors(self.inodes.peek(ino), |inode| {
                self.inodes.peek(inode.parent().parent_id)
            })
            .take(MAX_DEPTH)
            .take_while(|inode| inode.id != ROOT)
            .any(|inode| inode.kernel_view.lock().in_layer)
    }
}
