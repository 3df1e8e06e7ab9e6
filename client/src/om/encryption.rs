//! The facts about encryption at rest that replies of the OM have stated.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use ozone_proto::ids::BucketId;
use parking_lot::RwLock;

/// Of two concurrent replies, the one that asks for encryption wins, because the OM accepts needless encryption.
#[derive(Debug, Default)]
pub(crate) struct KnownEncryption {
    owns_master_keys: AtomicBool,
    /// The buckets that encrypt, with the stamp of the last reply that said so.
    buckets: RwLock<HashMap<BucketId, u64>>,
    stamps: AtomicU64,
}

impl KnownEncryption {
    pub(crate) fn owns_master_keys(&self) -> bool {
        self.owns_master_keys.load(Ordering::SeqCst)
    }

    pub(crate) fn record_master_keys(&self, are_owned: bool) {
        self.owns_master_keys.store(are_owned, Ordering::SeqCst);
    }

    pub(crate) fn encrypts(&self, bucket: BucketId) -> bool {
        self.buckets.read().contains_key(&bucket)
    }

    /// Returns a number above all earlier ones.
    pub(crate) fn stamp(&self) -> u64 {
        self.stamps.fetch_add(1, Ordering::SeqCst)
    }

    /// `asked` is a stamp from before the request.
    pub(crate) fn record_bucket(&self, bucket: BucketId, encrypts: bool, asked: u64) {
        let mut buckets = self.buckets.write();
        if encrypts {
            buckets.insert(bucket, self.stamp());
        } else if buckets.get(&bucket).is_some_and(|stated| *stated < asked) {
            buckets.remove(&bucket);
        }
    }
}
