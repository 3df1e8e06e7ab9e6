//! The buckets that may have write leases. Requests in all other buckets look for none.

use dashmap::DashMap;
use ozone_kv::Keys;
use ozone_om_schema::{FileId, WriteLeaseKey};
use ozone_proto::ids::{BucketId, ObjectId};

use crate::error::Result;
use crate::store::rows::Rows;
use crate::tables;

/// Counts the calls of [`add`](Self::add) by bucket id.
pub(crate) struct WriteLeaseBuckets(DashMap<u64, u64>);

impl WriteLeaseBuckets {
    /// Reads one row for each bucket.
    pub(crate) fn load(rows: &impl Rows) -> Result<Self> {
        let (buckets, mut rest) = (Self(DashMap::new()), Keys::all());
        while let Some(key) = tables::WRITE_LEASE.scan_keys(rows, &rest, 1)?.pop() {
            buckets.add(key.file.bucket.0);
            rest.advance(&WriteLeaseKey::new(FileId::new(
                key.file.bucket,
                ObjectId(u64::MAX),
            )));
        }
        Ok(buckets)
    }

    /// Must follow the apply of a new lease, and precede the reply to its writer.
    pub(crate) fn add(&self, bucket: u64) {
        *self.0.entry(bucket).or_default() += 1;
    }

    pub(crate) fn contains(&self, bucket: u64) -> bool {
        self.0.contains_key(&bucket)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Removes the buckets without leases. `rows` must be the live database, not a view. Calls must not overlap.
    pub(crate) fn prune(&self, rows: &impl Rows) -> Result<()> {
        let known: Vec<(u64, u64)> = self.0.iter().map(|it| (*it.key(), *it.value())).collect();
        for (bucket, additions) in known {
            if !tables::WRITE_LEASE.any(rows, &WriteLeaseKey::in_bucket(BucketId(bucket)))? {
                self.0.remove_if(&bucket, |_, now| *now == additions);
            }
        }
        Ok(())
    }
}
