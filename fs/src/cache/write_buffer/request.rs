//! A write, as the kernel requests it.

use crate::cache::page_bases::PAGE;
use crate::wire::WriteMode;

/// The kernel splits a write after 256 pages. Each buffer of a `writev` can begin and end with an almost empty page, so
/// with up to 64 buffers, every part but the last is longer than this. A last part that is longer delays a recall.
const SPLIT_THRESHOLD: usize = 128 << 12;

/// The parameters of a write.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Write {
    /// File handle.
    pub(crate) handle: u64,
    /// File offset in bytes.
    pub(crate) offset: u64,
    /// Length in bytes.
    pub(crate) length: usize,
    /// Whether the write appends (O_APPEND). The kernel's `offset` may then be stale.
    pub(crate) append: bool,
    /// Whether more of the same call is known to follow this append.
    pub(crate) has_further_part: bool,
    /// Whether the write clears suid, sgid and capabilities.
    pub(crate) kill_privileges: bool,
    /// Whether O_DSYNC is set. The mount implements it for direct handles, the kernel for others.
    pub(crate) durable: bool,
    /// Whether O_DIRECT is set.
    pub(crate) unbuffered: bool,
    /// Whether the kernel writes back pages of a mapping, which a direct handle can have too. No invalidation of these
    /// pages ends before the reply.
    pub(crate) from_mapping: bool,
    /// Identifies the caller's descriptor table. A write from the page cache has none.
    pub(crate) lock_owner: Option<u64>,
}

impl Write {
    /// Returns the range that the kernel has named.
    pub(crate) fn bytes(self) -> std::ops::Range<u64> {
        self.offset..self.offset + self.length as u64
    }

    /// The kernel also splits a cached write after its first page, if it lacks the start of that page.
    fn completes_cached_page(self) -> bool {
        let is_aligned = |offset: u64| offset.is_multiple_of(PAGE as u64);
        self.lock_owner.is_none() && !is_aligned(self.offset) && is_aligned(self.bytes().end)
    }

    /// Returns whether the write appends, and whether a further part may follow.
    pub(crate) fn mode(self) -> WriteMode {
        match self.append {
            false => WriteMode::WriteThrough,
            true if self.has_further_part
                || self.length > SPLIT_THRESHOLD
                || self.completes_cached_page() =>
            {
                WriteMode::AppendPart
            }
            true => WriteMode::Append,
        }
    }
}
