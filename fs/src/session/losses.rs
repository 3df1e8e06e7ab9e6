//! Counts the changes that were acknowledged and then lost.

use std::sync::atomic::{AtomicU64, Ordering};

/// The number of lost changes since the mount started.
#[derive(Default)]
pub(crate) struct Losses(AtomicU64);

impl Losses {
    pub(crate) fn record(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn count(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}
