//! Whether the datanodes are short of space. The leader then frees garbage without its usual delays.

use std::time::Duration;

use ozone_proto::namespace::StatFsResponse;
use parking_lot::Mutex;

/// How long one report of a shortage counts.
const LIFETIME: Duration = Duration::from_secs(20);
/// Writes can fail with up to this fraction (1/n) of all space free: when two of three equal datanodes are full.
const MAX_FREE_SHARE: u64 = 3;

/// The monotonic time until which space counts as short.
#[derive(Default)]
pub(crate) struct SpacePressure(Mutex<Duration>);

impl SpacePressure {
    /// Reports a shortage.
    pub(crate) fn raise(&self, now: Duration) {
        *self.0.lock() = now + LIFETIME;
    }

    /// Accepts a client's report of full disks only if SCM's `space` agrees. It shortens the grace period of all readers.
    pub(crate) fn raise_if_plausible(&self, space: &StatFsResponse, now: Duration) {
        if space.available < space.capacity / MAX_FREE_SHARE {
            self.raise(now);
        }
    }

    pub(crate) fn is_high(&self, now: Duration) -> bool {
        now < *self.0.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_of_full_disks_counts_only_if_scm_agrees() {
        for (capacity, available, counts) in [
            (300, 0, true),
            (300, 99, true),
            (300, 100, false),
            (0, 0, false),
        ] {
            let space = StatFsResponse {
                capacity,
                available,
                ..Default::default()
            };
            let pressure = SpacePressure::default();
            pressure.raise_if_plausible(&space, Duration::ZERO);
            assert_eq!(pressure.is_high(Duration::ZERO), counts, "{space:?}");
        }
    }
}
