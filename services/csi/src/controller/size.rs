//! The size of a volume is that of its content. The quota of its bucket also counts replicas and parity.

use ozone_client::model::Redundancy;
use ozone_client::wire::om::BucketInfo;

use crate::error::{CsiError, Result};
use crate::wire::CapacityRange;

/// The quota for three copies of this still fits into 63 bits.
const MAX_BYTES: i64 = 1 << 60;

/// The bounds that a request sets, in bytes.
#[derive(Debug, Clone, Copy)]
pub(super) struct Size {
    least: Option<u64>,
    most: Option<u64>,
}

impl Size {
    pub(super) fn of(range: Option<CapacityRange>) -> Result<Self> {
        let range = range.unwrap_or_default();
        let (least, most) = (range.required_bytes, range.limit_bytes);
        if !(0..=MAX_BYTES).contains(&least) || (most != 0 && most < least) {
            return Err(CsiError::Size(format!(
                "no volume has from {least} to {most} bytes: request up to 1 EiB, and no lower limit"
            )));
        }
        Ok(Self {
            least: (least > 0).then_some(least.cast_unsigned()),
            most: (most > 0).then_some(most.min(MAX_BYTES).cast_unsigned()),
        })
    }

    /// Returns the size for a new volume, if it needs a quota.
    pub(super) fn wanted(self) -> Option<u64> {
        self.least.or(self.most)
    }

    /// `None` stands for a bucket without a quota.
    pub(super) fn admits(self, capacity: Option<u64>) -> bool {
        let bounds = self.least.unwrap_or(0)..=self.most.unwrap_or(u64::MAX);
        capacity.map_or(self.wanted().is_none(), |it| bounds.contains(&it))
    }
}

/// Returns the redundancy of a bucket, unless it follows the cluster's default.
pub(super) fn redundancy(bucket: &BucketInfo) -> Option<Redundancy> {
    let config = bucket.default_replication_config.as_ref();
    config.map(Redundancy::of_default)
}

/// Returns the content that the quota of a bucket has room for.
pub(super) fn capacity(bucket: &BucketInfo, redundancy: Redundancy) -> Option<u64> {
    let quota = u64::try_from(bucket.quota_in_bytes()).ok()?;
    Some(redundancy.usable_bytes(quota))
}

pub(super) fn quota(redundancy: Redundancy, size: u64) -> i64 {
    redundancy.stored_bytes(size).cast_signed()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quota_has_room_for_exactly_the_requested_size() {
        for name in ["ONE", "THREE", "rs-3-2-1024k", "rs-10-4-1024k"] {
            let redundancy: Redundancy = name.parse().unwrap();
            for size in [1, 1_000_001, 10 << 30, MAX_BYTES.cast_unsigned()] {
                let bucket = BucketInfo {
                    quota_in_bytes: Some(quota(redundancy, size)),
                    ..BucketInfo::default()
                };
                assert_eq!(capacity(&bucket, redundancy), Some(size), "{name}");
            }
        }
    }
}
