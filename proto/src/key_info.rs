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

impl InodeRow {
    /// Returns the modification time that rclone, s3fs, s3cmd or mc have stored as metadata, in ns since the epoch.
    pub fn described_mtime_ns(&self) -> Option<u64> {
        let value = |key: &str| {
            self.metadata
                .iter()
                .find(|it| it.key == key)
                .map(KeyValue::value)
        };
        let listed = |key: &str| {
            value(key)?
                .split('/')
                .find_map(|it| it.strip_prefix("mtime:"))
        };
        [value("mtime"), listed("s3cmd-attrs"), listed("mc-attrs")]
            .into_iter()
            .flatten()
            .find_map(parse_time_ns)
    }
}

/// Parses seconds with an optional fraction, or mc's `seconds#nanoseconds`. The result fits an `i64`.
fn parse_time_ns(text: &str) -> Option<u64> {
    let (seconds, nanos) = match (text.split_once('#'), text.split_once('.')) {
        (Some((seconds, nanos)), _) => (seconds, nanos.parse::<u32>().ok()?),
        (_, Some((seconds, fraction))) => (seconds, format!("{fraction:0<9.9}").parse().ok()?),
        _ => (text, 0),
    };
    let time_ns = u128::from(seconds.parse::<u64>().ok()?) * 1_000_000_000 + u128::from(nanos);
    i64::try_from(time_ns).ok().map(i64::cast_unsigned)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_times_of_known_tools_are_read_and_invalid_ones_are_ignored() {
        for (key, value, expected) in [
            ("mtime", "7", Some(7_000_000_000)),
            ("mtime", "7.05", Some(7_050_000_000)),
            ("mtime", "7.1234567891", Some(7_123_456_789)),
            ("s3cmd-attrs", "atime:1/mtime:7/uid:0", Some(7_000_000_000)),
            ("mc-attrs", "atime:1#2/mtime:7#5", Some(7_000_000_005)),
            ("mtime", "-0.5", None),
            ("mtime", "1557446400000", None),
            ("mtime", "7.ü", None),
            ("atime", "7", None),
        ] {
            let pair = KeyValue {
                key: key.to_owned(),
                value: Some(value.to_owned()),
            };
            let row = InodeRow {
                metadata: vec![pair],
                ..Default::default()
            };
            assert_eq!(row.described_mtime_ns(), expected, "{key}: {value}");
        }
    }
}
