//! Detects the replies that an invalidation has overtaken, also for objects that are not cached yet.

use std::sync::atomic::{AtomicU64, Ordering};

/// A prime, because object ids advance in powers of two.
const STRIPES: u64 = 4093;

/// The epoch of the last invalidation, by object id. Ids share stripes, so an epoch can be too late, but not too early.
pub(crate) struct Invalidations(Box<[AtomicU64]>);

impl Default for Invalidations {
    fn default() -> Self {
        Self((0..STRIPES).map(|_| AtomicU64::new(0)).collect())
    }
}

impl Invalidations {
    pub(crate) fn record(&self, id: u64, epoch: u64) {
        self.stripe(id).fetch_max(epoch, Ordering::AcqRel);
    }

    pub(crate) fn last(&self, id: u64) -> u64 {
        self.stripe(id).load(Ordering::Acquire)
    }

    fn stripe(&self, id: u64) -> &AtomicU64 {
        &self.0[usize::try_from(id % STRIPES).unwrap_or_default()]
    }
}
