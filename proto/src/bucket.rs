//! The metadata that marks GDPR buckets. [`BucketId`](crate::ids::BucketId) has the flags of a bucket.

use crate::hdds::KeyValue;

/// The name of the metadata entry that marks GDPR buckets and their keys, as in Apache Ozone.
pub const GDPR_FLAG: &str = "gdprEnabled";

/// Returns the metadata entry that marks GDPR buckets and their keys.
pub fn gdpr_flag() -> KeyValue {
    KeyValue {
        key: GDPR_FLAG.to_owned(),
        value: Some("true".to_owned()),
    }
}
