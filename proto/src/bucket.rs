//! A bucket's id encodes its layout and whether it enforces GDPR, so a [`DirRef`] determines both without a lookup.

use crate::hdds::KeyValue;
use crate::namespace::DirRef;

/// Ids of object-store buckets have this bit, and no other ids do.
pub const OBJECT_STORE: u64 = 1 << 47;
/// Ids of GDPR buckets have this bit, and no other ids do.
pub const GDPR: u64 = 1 << 46;
/// The first id that is never allocated. The bits from here on are flags.
pub const ID_LIMIT: u64 = GDPR;

/// The name of the metadata entry that marks GDPR buckets and their keys, as in Apache Ozone.
pub const GDPR_FLAG: &str = "gdprEnabled";

/// Whether the blocks of the bucket are encrypted, with secrets that only their extents hold.
pub fn is_gdpr(bucket_id: u64) -> bool {
    bucket_id & GDPR != 0
}

/// Returns the metadata entry that marks GDPR buckets and their keys.
pub fn gdpr_flag() -> KeyValue {
    KeyValue {
        key: GDPR_FLAG.to_owned(),
        value: Some("true".to_owned()),
    }
}

impl DirRef {
    /// Whether the directory is in an object-store bucket, where names are whole keys.
    pub fn is_object_store(&self) -> bool {
        self.bucket_id & OBJECT_STORE != 0
    }
}
