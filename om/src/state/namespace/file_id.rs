//! The identity of an inode in table keys (docs/adr/0009).

use ozone_proto::namespace::{DirRef, InodeRow};

use crate::tables::number_key;

/// An inode of one bucket. The object id alone is no key, because a branch shares object ids with its origin.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileId {
    /// Object id of the bucket.
    pub bucket: u64,
    /// Object id of the inode.
    pub object: u64,
}

impl FileId {
    /// Returns the id of an inode that was found, or is being created, in the bucket of `dir`.
    pub fn of(dir: &DirRef, row: &InodeRow) -> Self {
        Self {
            bucket: dir.bucket_id,
            object: row.object_id,
        }
    }

    /// Returns the prefix of the file's keys in `extentTable`, `inlineTable` and `linkTable`.
    pub fn prefix(self) -> Vec<u8> {
        number_key(&[self.bucket, self.object])
    }

    /// Returns the [prefix](Self::prefix) followed by a segment number, an inline id or a directory id.
    pub fn key(self, number: u64) -> Vec<u8> {
        number_key(&[self.bucket, self.object, number])
    }
}
