//! Whether the datanodes are short of space. The leader then frees garbage without its usual delays.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use ozone_model::Redundancy;
use ozone_proto::hdds::block::UsableSpace;
use ozone_proto::namespace::{GarbageTotals, StatFsResponse};
use parking_lot::Mutex;

/// How long one report of a shortage counts.
const LIFETIME: Duration = Duration::from_secs(20);
/// Writes can fail with up to this fraction (1/n) of all space free: when two of three equal datanodes are full.
const MAX_FREE_SHARE: u64 = 3;
/// A report makes kept files give way only with less than this fraction free, because any user can send one.
const KEPT_FREE_SHARE: u64 = 10;
/// Kept files leave this much room for a writer that cannot wait at a full disk: two blocks of the default size.
const HEADROOM: u64 = 512 << 20;
/// Such a writer waits only for more than this fraction (1/n) of the free space, or a trickle of deletions would starve it.
const AWAITED_SHARE: u64 = 8;

/// The shortage of space, and the garbage that can relieve it.
#[derive(Default)]
pub(crate) struct SpacePressure {
    /// The monotonic time until which space counts as short.
    until: Mutex<Duration>,
    is_compaction_off: AtomicBool,
    /// The space of all kept files, with their copies.
    kept: AtomicU64,
    /// The part of `kept` that the datanodes would free, when it was last measured, and `kept` at that time.
    freeable: Mutex<(u64, u64)>,
    /// The most bytes of disks that a writer has asked for since kept files last gave way, or 0.
    claimed: AtomicU64,
    /// `kept` before they last gave way, and the monotonic time until which the datanodes may not have reported that.
    giving_way: Mutex<(u64, Duration)>,
}

impl SpacePressure {
    /// Records that no worker collects the garbage within blocks.
    pub(crate) fn turn_compaction_off(&self) {
        self.is_compaction_off.store(true, Ordering::Relaxed);
    }

    /// Returns the bytes of one replica that are worth a writer's wait. As a last resort, that is all garbage.
    pub(crate) fn reclaimable(&self, totals: &GarbageTotals, is_last_resort: bool) -> u64 {
        let in_blocks = if self.is_compaction_off.load(Ordering::Relaxed) {
            0
        } else if is_last_resort {
            totals.garbage
        } else {
            totals.collectable
        };
        in_blocks.saturating_add(totals.freed)
    }

    /// Reports a shortage.
    pub(crate) fn raise(&self, now: Duration) {
        *self.until.lock() = now + LIFETIME;
    }

    /// Accepts a client's report of full disks only if SCM's `space` agrees. It shortens the grace period of all readers.
    pub(crate) fn raise_if_plausible(&self, space: &StatFsResponse, now: Duration) {
        if space.available < space.capacity / MAX_FREE_SHARE {
            self.raise(now);
        }
    }

    /// Like [`raise_if_plausible`](Self::raise_if_plausible), for kept files. Returns the space that they can give.
    pub(crate) fn claim_kept(&self, space: &StatFsResponse) -> u64 {
        let kept = self.kept();
        if kept == 0 || space.available >= space.capacity / KEPT_FREE_SHARE {
            return 0;
        }
        self.claimed.fetch_max(1, Ordering::Relaxed);
        kept
    }

    /// Makes kept files give way before a block of a writer that cannot wait at a full disk. `space` is that for files with
    /// the `redundancy`. Returns whether the writer should wait now.
    pub(crate) fn claim_headroom(
        &self,
        space: &UsableSpace,
        redundancy: Redundancy,
        now: Duration,
    ) -> bool {
        let wanted = HEADROOM.min(space.capacity / 2);
        let missing = redundancy.stored_bytes(wanted.saturating_sub(space.with_spill));
        if self.kept() > 0 {
            self.claimed.fetch_max(missing, Ordering::Relaxed);
        }
        missing > 0
            && redundancy.usable_bytes(self.expected(now)) > space.with_spill / AWAITED_SHARE
    }

    /// Returns the most bytes of disks that a writer has claimed since the last call, or 0.
    pub(crate) fn take_claim(&self) -> u64 {
        self.claimed.swap(0, Ordering::Relaxed)
    }

    /// Records that kept files begin to give way.
    pub(crate) fn give_way(&self, now: Duration) {
        *self.giving_way.lock() = (self.kept(), now + LIFETIME);
        self.raise(now);
    }

    /// Like [`kept`](Self::kept), with the files that have given way but may still be on the disks.
    pub(crate) fn expected(&self, now: Duration) -> u64 {
        let (before, until) = *self.giving_way.lock();
        self.kept().max(if now < until { before } else { 0 })
    }

    pub(crate) fn set_kept(&self, space: u64) {
        self.kept.store(space, Ordering::Relaxed);
    }

    /// Records that the end of kept files with the space `kept` would free `space`.
    pub(crate) fn set_freeable(&self, space: u64, kept: u64) {
        *self.freeable.lock() = (space, kept);
    }

    /// Returns the space that the end of all kept files frees at least. It lacks the files deleted since the last measurement.
    pub(crate) fn freeable(&self) -> u64 {
        let (space, kept) = *self.freeable.lock();
        space.saturating_sub(kept.saturating_sub(self.kept()))
    }

    /// Returns the space that the end of all kept files frees at most. A writer at a full disk waits for that much.
    pub(crate) fn kept(&self) -> u64 {
        self.kept.load(Ordering::Relaxed)
    }

    pub(crate) fn is_high(&self, now: Duration) -> bool {
        now < *self.until.lock()
    }

    /// Whether even blocks with little garbage must be rewritten: they hold more of it than the `usable` free bytes.
    pub(crate) fn is_last_resort(
        &self,
        totals: &GarbageTotals,
        usable: u64,
        now: Duration,
    ) -> bool {
        self.is_high(now) && usable < totals.garbage.saturating_sub(totals.collectable)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writers_wait_only_for_garbage_that_will_be_collected() {
        let totals = GarbageTotals {
            garbage: 100,
            collectable: 10,
            freed: 1,
            ..Default::default()
        };
        let pressure = SpacePressure::default();
        let awaited = || [false, true].map(|it| pressure.reclaimable(&totals, it));
        assert_eq!(awaited(), [11, 101]);
        pressure.turn_compaction_off();
        assert_eq!(awaited(), [1, 1]);
    }

    #[test]
    fn kept_files_give_way_to_a_report_only_while_the_disks_are_nearly_full() {
        let pressure = SpacePressure::default();
        pressure.set_kept(7);
        for (available, expected) in [(29, (7, true)), (30, (0, false))] {
            let space = StatFsResponse {
                capacity: 300,
                available,
                ..Default::default()
            };
            assert_eq!(
                (pressure.claim_kept(&space), pressure.take_claim() > 0),
                expected
            );
        }
    }

    #[test]
    fn a_writer_without_headroom_waits_until_the_datanodes_have_had_time_to_free_it() {
        let pressure = SpacePressure::default();
        let ask = |capacity, with_spill, now| {
            let space = UsableSpace {
                capacity,
                with_spill,
                ..Default::default()
            };
            let waits = pressure.claim_headroom(&space, Redundancy::THREE, now);
            (waits, pressure.take_claim())
        };
        let now = Duration::ZERO;
        assert_eq!(ask(1000, 0, now), (false, 0));
        pressure.set_kept(90);
        assert_eq!(ask(1000, 100, now), (true, 1200));
        assert_eq!(ask(1000, 400, now), (false, 300));
        assert_eq!(ask(u64::MAX, HEADROOM, now), (false, 0));
        // Too few datanodes are alive.
        assert_eq!(ask(0, 0, now), (false, 0));
        pressure.give_way(now);
        pressure.set_kept(0);
        assert_eq!(ask(1000, 100, now), (true, 0));
        assert_eq!(ask(1000, 100, LIFETIME), (false, 0));
    }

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
