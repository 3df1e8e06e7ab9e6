//! Creates the handle of an opened file, and chooses how it uses the page cache.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use nix::libc;
use ozone_client::Session;

use crate::cache::handles::{FileHandle, HandleTable};
use crate::cache::inode::Inode;

/// An open file.
#[derive(Clone)]
pub(crate) struct Opened {
    /// Number of the handle.
    pub(crate) handle: u64,
    /// Whether the kernel's cached pages of the file are still valid.
    pub(crate) keep_cache: bool,
    /// Whether the handle bypasses the page cache.
    pub(crate) direct: bool,
}

pub(crate) fn is_writable(flags: i32) -> bool {
    flags & libc::O_ACCMODE != libc::O_RDONLY
}

/// Whether these flags favour direct I/O, which saves a page-by-page copy into the page cache (docs/adr/0006).
/// Synchronous writers gain nothing from it, and rely on the kernel's fsync after each cached write.
fn is_direct(flags: i32) -> bool {
    flags & libc::O_ACCMODE == libc::O_WRONLY && flags & (libc::O_SYNC | libc::O_DSYNC) == 0
}

impl HandleTable {
    /// Sets whether the kernel allows mmap on direct I/O handles.
    pub(crate) fn set_direct_mmap(&self, direct_mmap: bool) {
        self.direct_mmap.store(direct_mmap, Ordering::Relaxed);
    }

    pub(crate) fn has_direct_mmap(&self) -> bool {
        self.direct_mmap.load(Ordering::Relaxed)
    }

    /// Opens a file that `session` has just created.
    pub(crate) fn opened_new(&self, session: &Session, inode: &Arc<Inode>, flags: i32) -> Opened {
        session.track_open(inode.id);
        self.open(inode, flags)
    }

    pub(crate) fn open(&self, inode: &Arc<Inode>, flags: i32) -> Opened {
        let direct_mmap = self.has_direct_mmap();
        let write_only = flags & libc::O_ACCMODE == libc::O_WRONLY;
        // The page cache would split an append at page boundaries, and keep it at an offset that may be out of date.
        let appends =
            flags & libc::O_APPEND != 0 && is_writable(flags) && (write_only || direct_mmap);
        let direct = appends || (is_direct(flags) && !inode.uses_page_cache());
        inode.add_handle(direct && write_only);
        let (version, grows) = inode.with_row(|row| (row.data_version, row.hsync_client != 0));
        let empty = inode.attr().size == 0;
        let size_stale = inode.has_unreported_size();
        let overtakes =
            inode.open_may_find_old_pages() || !inode.unfinished_invalidations().is_empty();
        let keep_cache = !size_stale && inode.cache(version) && !overtakes;
        // Cached reads stop at the kernel's file size, which may be stale: the kernel discards a size that an
        // invalidation has overtaken. Direct reads ignore that size.
        let size_uncertain = !is_writable(flags)
            && direct_mmap
            && (size_stale || empty || grows || inode.recently_resized());
        // Earlier losses are reported by the handles that were open then, if any is left.
        let failures = match inode.is_open_once() {
            true => inode.failures_reported(),
            false => inode.failure_count(),
        };
        let handle = FileHandle {
            inode: inode.clone(),
            writable: is_writable(flags),
            direct,
            closing: AtomicBool::new(false),
            failures_seen: AtomicU64::new(failures),
            failures_closed: AtomicU64::new(failures),
        };
        Opened {
            handle: self.add_file(handle),
            keep_cache,
            direct: direct || size_uncertain,
        }
    }
}
