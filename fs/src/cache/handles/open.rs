//! Creates the handle of an opened file, and chooses how it uses the page cache.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use nix::libc;
use ozone_client::Session;

use crate::cache::handles::{FileHandle, HandleTable};
use crate::cache::inode::Inode;
use crate::cache::page_bases::PAGE;
use crate::settings::Settings;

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

fn is_write_only(flags: i32) -> bool {
    flags & libc::O_ACCMODE == libc::O_WRONLY
}

/// The properties of the mount and its kernel.
#[derive(Clone, Copy, Default)]
struct Support {
    /// The option `direct_io`.
    always_direct: bool,
    /// Whether a direct handle can have shared mappings (Linux 6.6).
    direct_mmap: bool,
    /// Whether the kernel can turn a cached write to a mapped file into zeros. FUSE does not tell which files are mapped.
    clears_writes: bool,
}

impl Support {
    /// Whether the user asks for direct I/O, on any kind of file.
    fn is_requested(self, flags: i32) -> bool {
        self.always_direct || (flags & libc::O_DIRECT != 0 && self.keeps_mappings(flags))
    }

    /// Whether direct I/O would take no mapping from a handle.
    fn keeps_mappings(self, flags: i32) -> bool {
        self.direct_mmap || is_write_only(flags)
    }
}

/// The state of a file when it is opened.
#[derive(Clone, Copy, Default)]
struct Sharing {
    /// Another client has the file open for writing.
    has_other_writer: bool,
    /// The kernel's size of the file may be stale, or may soon be.
    is_size_uncertain: bool,
    /// Other handles on this mount use the page cache.
    uses_page_cache: bool,
    /// The reads of another handle must fail, but the kernel would serve them from cached pages.
    has_evicted_handle: bool,
    /// The close of a process that has written publishes the file, and only direct writes identify that process.
    is_object: bool,
    /// The file has stores, and ends within a page. The write-back of that page would clear the bytes of a cached write
    /// that extends it (tests/upstream/fuse-write-back-clears-a-write.sh).
    has_mapped_tail: bool,
}

/// Whether a new handle bypasses the page cache (docs/design/caching.md). Only then are its reads independent of the kernel's
/// size of the file. FUSE cannot change the choice later.
fn is_direct(flags: i32, sharing: Sharing, support: Support) -> bool {
    // The page cache would split an append at page boundaries, and keep it at an offset that may be out of date.
    let appends = flags & libc::O_APPEND != 0 && is_writable(flags);
    let follows = sharing.is_size_uncertain && !is_writable(flags);
    // Saves a copy. Synchronous writers gain nothing from that.
    let streams = is_write_only(flags)
        && flags & (libc::O_SYNC | libc::O_DSYNC) == 0
        && !sharing.uses_page_cache;
    let is_better = sharing.has_other_writer
        || sharing.has_evicted_handle
        || ((sharing.is_object || sharing.has_mapped_tail) && is_writable(flags))
        || (support.clears_writes && is_writable(flags))
        || appends
        || follows
        || streams;
    support.is_requested(flags) || (is_better && support.keeps_mappings(flags))
}

impl HandleTable {
    pub(crate) fn new(settings: &Settings) -> Self {
        Self {
            always_direct: settings.direct_io,
            clears_writes: settings.kernel_clears_writes,
            ledger: settings.ledger.clone(),
            ..Self::default()
        }
    }

    fn support(&self) -> Support {
        Support {
            always_direct: self.always_direct,
            direct_mmap: self.has_direct_mmap(),
            clears_writes: self.clears_writes,
        }
    }

    /// Whether the flags of an open or the mount's options ask for direct I/O.
    pub(crate) fn is_direct_requested(&self, flags: i32) -> bool {
        self.support().is_requested(flags)
    }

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
        let (version, grows) = inode.with_row(|row| (row.data_version, row.hsync_client != 0));
        let size = inode.attr().size;
        let size_stale = inode.has_unreported_size();
        let sharing = Sharing {
            has_other_writer: inode.has_other_writer(),
            is_size_uncertain: size_stale || size == 0 || grows || inode.recently_resized(),
            uses_page_cache: inode.uses_page_cache(),
            has_evicted_handle: inode.has_evicted_handle(),
            is_object: inode.is_in_object_store(),
            has_mapped_tail: inode.has_stores() && !size.is_multiple_of(PAGE as u64),
        };
        let direct = is_direct(flags, sharing, self.support());
        inode.add_handle(direct);
        let overtakes =
            inode.open_may_find_old_pages() || !inode.unfinished_invalidations().is_empty();
        let has_bases = inode.open_mappings(flags & libc::O_ACCMODE == libc::O_RDWR);
        let keep_cache = !size_stale && inode.cache(version) && !overtakes && has_bases;
        // Earlier losses are reported by the handles that were open then, if any is left.
        let failures = match inode.is_open_once() {
            true => inode.failures_reported().max(inode.failures_at_eviction()),
            false => inode.failure_count(),
        };
        let handle = FileHandle {
            inode: inode.clone(),
            writable: is_writable(flags),
            direct,
            // A reader that only follows a growing file reads each byte once.
            keeps_reads: direct
                && !self.is_direct_requested(flags)
                && (sharing.has_other_writer || is_writable(flags)),
            populates: direct && is_write_only(flags) && !sharing.has_other_writer,
            has_met_other_mount: AtomicBool::new(false),
            closing: AtomicBool::new(false),
            failures_seen: AtomicU64::new(failures),
            failures_closed: AtomicU64::new(failures),
            evictions: inode.eviction_count(),
            user: Default::default(),
            owners: Default::default(),
        };
        Opened {
            handle: self.add_file(handle),
            keep_cache,
            direct,
        }
    }
}

#[cfg(test)]
mod tests {
    use nix::libc::{O_APPEND, O_DIRECT, O_RDONLY, O_RDWR, O_SYNC, O_WRONLY};

    use super::*;

    #[test]
    fn the_cache_mode_follows_from_flags_sharing_and_support() {
        let alone = Sharing::default();
        let (mut written, mut resized, mut cached) = (alone, alone, alone);
        written.has_other_writer = true;
        resized.is_size_uncertain = true;
        cached.uses_page_cache = true;
        // Whether the handle is direct before Linux 6.6, and since.
        let cases = [
            (O_RDONLY, alone, [false, false]),
            (O_RDWR, alone, [false, false]),
            (O_WRONLY, alone, [true, true]),
            (O_WRONLY | O_SYNC, alone, [false, false]),
            (O_WRONLY, cached, [false, false]),
            (O_WRONLY | O_APPEND, cached, [true, true]),
            (O_RDWR | O_APPEND, alone, [false, true]),
            (O_RDONLY | O_APPEND, alone, [false, false]),
            (O_RDONLY | O_DIRECT, alone, [false, true]),
            (O_RDWR | O_DIRECT, cached, [false, true]),
            (O_WRONLY | O_DIRECT | O_SYNC, cached, [true, true]),
            (O_RDONLY, written, [false, true]),
            (O_RDWR | O_SYNC, written, [false, true]),
            (O_RDONLY, resized, [false, true]),
            (O_RDWR, resized, [false, false]),
        ];
        for (case, (flags, sharing, expected)) in cases.into_iter().enumerate() {
            let modes = |always_direct| {
                [false, true].map(|direct_mmap| {
                    let support = Support {
                        always_direct,
                        direct_mmap,
                        clears_writes: false,
                    };
                    is_direct(flags, sharing, support)
                })
            };
            assert_eq!(modes(false), expected, "case {case}");
            assert_eq!(modes(true), [true, true], "case {case}");
        }
    }

    #[test]
    fn a_kernel_that_clears_cached_writes_gets_none() {
        let support = Support {
            direct_mmap: true,
            clears_writes: true,
            ..Support::default()
        };
        let cached = Sharing {
            uses_page_cache: true,
            ..Sharing::default()
        };
        let flags = [libc::O_RDWR, libc::O_WRONLY | libc::O_SYNC, libc::O_RDONLY];
        let modes = flags.map(|it| is_direct(it, cached, support));
        assert_eq!(modes, [true, true, false]);
    }
}
