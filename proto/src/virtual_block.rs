//! Virtual blocks: ranges of files that a datanode assembles for Apache Ozone's Java client.

use std::ops::Range;

use prost::Message;

pub use crate::generated::ozone::virtual_block::*;
use crate::namespace::Extent;

/// Container ids from here on belong to virtual blocks.
pub const FIRST_CONTAINER: i64 = 1 << 62;

impl VirtualBlock {
    /// Returns the block's range of the file.
    pub fn range(&self) -> Range<u64> {
        self.offset..self.offset.saturating_add(self.length)
    }
}

impl MapPage {
    /// Returns the approximate size in memory, in bytes.
    pub fn weight(&self) -> usize {
        self.encoded_len()
            + self.extents.capacity() * size_of::<Extent>()
            + self.pipelines.len() * 2048
    }
}
