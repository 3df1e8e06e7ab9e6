//! The facts about encryption at rest that replies of the OM have stated.

use std::collections::HashSet;
use std::sync::atomic::{AtomicBool, Ordering};

use ozone_proto::ids::BucketId;
use parking_lot::RwLock;

/// Forgets nothing, because replies arrive in any order, and the OM accepts needless encryption.
#[derive(Debug, Default)]
pub(crate) struct KnownEncryption {
    is_supported: AtomicBool,
    buckets: RwLock<HashSet<BucketId>>,
}

impl KnownEncryption {
    pub(crate) fn is_supported(&self) -> bool {
        self.is_supported.load(Ordering::Relaxed)
    }

    pub(crate) fn record_support(&self, is_supported: bool) {
        self.is_supported.fetch_or(is_supported, Ordering::Relaxed);
    }

    pub(crate) fn encrypts(&self, bucket: BucketId) -> bool {
        self.buckets.read().contains(&bucket)
    }

    pub(crate) fn record_bucket(&self, bucket: BucketId, encrypts: bool) {
        if encrypts {
            self.buckets.write().insert(bucket);
        }
    }
}
