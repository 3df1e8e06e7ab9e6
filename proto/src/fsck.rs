//! The queries of `ozone admin fsck`, and their limits.

use std::fmt;

pub use crate::generated::ozone::fsck::*;

/// Maximum number of blocks, containers or extents in one request.
pub const MAX_ITEMS: usize = 2000;
/// Marks the local id of a block of the journal of moves. SCM's ids count microseconds and stay far below it, so no client gets a
/// token for such a block.
pub const JOURNAL_BIT: u64 = 1 << 62;
/// Maximum number of unreadable extents that the OM remembers by name.
pub const MAX_LOST_FILES: usize = 256;
/// Maximum number of characters in the path of a [`LostFile`].
pub const MAX_LOST_PATH: usize = 256;
/// Maximum number of blocks whose checksums one request verifies.
pub const MAX_VERIFIED_BLOCKS: usize = 64;
/// Maximum number of bytes that one request verifies, before they are rounded to whole chunks.
pub const MAX_VERIFIED_BYTES: u64 = 16 << 20;

impl BlockCheck {
    /// Returns the number of bytes to verify.
    pub fn verified_bytes(&self) -> u64 {
        self.verify_to.saturating_sub(self.verify_from)
    }
}

impl fmt::Display for Block {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.container, self.local)
    }
}
