//! File handles (`open_by_handle_at`, NFS export). A handle holds a node id. If the kernel does not cache that inode, it looks up
//! `.` in it, whatever its kind. To connect a directory to the tree, it looks up `..`, and searches that for the directory's name.
//!
//! No listing has `.snapshot`, so the kernel's own search gets that entry in the place of `.`.

use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::cache::numbers::SNAPSHOTS;
use crate::cache::snapshot_inodes::snapshot_dir_of;
use crate::vfs::Vfs;
use crate::vfs::listing::{DirEntry, Sink};

impl Vfs {
    /// Records the `flags` with which a directory was opened. Only the kernel's search has none: programs and the listings of
    /// NFS servers have `O_DIRECTORY` or `O_LARGEFILE`.
    pub(super) fn note_name_search(&self, handle: u64, flags: i32) {
        if flags == 0
            && let Ok(dir) = self.handles.dir(handle)
        {
            dir.is_name_search.store(true, Ordering::Relaxed);
        }
    }

    /// Passes `.snapshot` to such a search if the kernel has that inode, and returns true then.
    pub(super) fn emit_snapshot_dir(&self, handle: u64, plus: bool, sink: &mut Sink<'_>) -> bool {
        let search = self
            .handles
            .dir(handle)
            .ok()
            .filter(|it| it.is_name_search.load(Ordering::Relaxed));
        let ino = search.map(|dir| snapshot_dir_of(dir.inode.id));
        let Some(node) = ino.and_then(|ino| self.snapshot_inodes.lookup_cached(ino)) else {
            return false;
        };
        let is_full = sink(DirEntry {
            name: SNAPSHOTS.as_bytes(),
            next: 1,
            attr: node.attr(),
            valid: Duration::ZERO,
        });
        if is_full || !plus {
            self.snapshot_inodes.forget(node.ino, 1);
        }
        true
    }
}
