//! Accessors of [`KeyInfo`] and its metadata.

use crate::hdds::KeyValue;
use crate::namespace::{InodeRow, ObjectChecksum, PartRun};
use crate::om::KeyInfo;

impl KeyValue {
    /// Whether this is metadata by which rclone, s3cmd or mc describe the content. They trust it over the ETag and
    /// `Last-Modified`, so it must not outlive that content.
    pub fn describes_content(&self) -> bool {
        ["mtime", "md5chksum", "s3cmd-attrs", "mc-attrs"]
            .iter()
            .any(|name| name.eq_ignore_ascii_case(&self.key))
    }
}

impl KeyInfo {
    /// Returns the `Last-Modified` of S3, in ms since the epoch.
    pub fn last_modified_ms(&self) -> u64 {
        self.arrival_time.unwrap_or(self.modification_time)
    }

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
