//! A write, as the kernel requests it.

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
    /// Returns whether the write appends, and whether a further part may follow.
    pub(crate) fn mode(self) -> WriteMode {
        match self.append {
            false => WriteMode::WriteThrough,
            true if self.length > SPLIT_THRESHOLD => WriteMode::AppendPart,
            true => WriteMode::Append,
        }
    }
}
