//! A bucket's id encodes its layout, so a [`DirRef`] determines the layout without a lookup.

use crate::namespace::DirRef;

/// Ids of object-store buckets have this bit, and no other ids do.
pub const OBJECT_STORE: u64 = 1 << 47;

impl DirRef {
    /// Whether the directory is in an object-store bucket, where names are whole keys.
    pub fn is_object_store(&self) -> bool {
        self.bucket_id & OBJECT_STORE != 0
    }
}
