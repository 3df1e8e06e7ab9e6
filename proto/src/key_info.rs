//! Accessors of [`KeyInfo`].

use crate::namespace::InodeRow;
use crate::om::KeyInfo;

impl KeyInfo {
    /// Returns the row if its ETag, checksum and part sizes still describe the content.
    pub fn unchanged_row(&self) -> Option<&InodeRow> {
        let row = self.inode.as_ref()?.row.as_ref()?;
        ((row.etag_data_version, row.etag_size) == (row.data_version, row.size)).then_some(row)
    }
}
