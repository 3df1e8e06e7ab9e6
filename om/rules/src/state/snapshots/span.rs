//! The neighbours of a snapshot, which bound the references that only it keeps.

use ozone_proto::ids::BucketId;

use crate::error::Result;
use crate::state::snapshots;
use crate::store::rows::Rows;

/// A snapshot and its nearest existing neighbours.
pub struct SnapshotSpan {
    pub bucket: BucketId,
    /// Index of the snapshot itself.
    pub index: u64,
    /// Index of the next older snapshot, or 0.
    pub older: u64,
    /// Index of the next newer snapshot.
    pub newer: Option<u64>,
}

impl SnapshotSpan {
    /// Finds the neighbours of an existing or deleted snapshot.
    pub fn around(rows: &impl Rows, bucket: BucketId, index: u64) -> Result<Self> {
        let older = snapshots::newest_before(rows, bucket, index)?.unwrap_or(0);
        let newer = snapshots::oldest_after(rows, bucket, index)?;
        Ok(Self {
            bucket,
            index,
            older,
            newer,
        })
    }
}
