//! Accessors of [`KeyInfo`].

use crate::namespace::{InodeRow, ObjectChecksum, PartRun};
use crate::om::KeyInfo;

impl KeyInfo {
    /// Returns the row if its ETag, checksum and part sizes still describe the content.
    pub fn unchanged_row(&self) -> Option<&InodeRow> {
        let row = self.inode.as_ref()?.row.as_ref()?;
        ((row.etag_data_version, row.etag_size) == (row.data_version, row.size)).then_some(row)
    }

    /// Returns the S3 checksum of the content.
    pub fn checksum(&self) -> Option<&ObjectChecksum> {
        self.unchanged_row()?.checksum.as_deref()
    }

    /// Returns the part sizes, if a multipart upload has made the content.
    pub fn parts(&self) -> &[PartRun] {
        let uploaded = self.unchanged_row().and_then(|row| row.uploaded.as_ref());
        let runs: &[PartRun] = uploaded.map_or(&[], |uploaded| &uploaded.runs);
        // Under layout 13, an append and a copy onto itself leave the sizes of the old content.
        let bytes = runs
            .iter()
            .map(|run| u128::from(run.size) * u128::from(run.count));
        if bytes.sum::<u128>() == u128::from(self.data_size) {
            runs
        } else {
            &[]
        }
    }
}
