//! Drop-behind: evicts the pages that a sequential reader has passed.
//!
//! A file that will use passthrough from its next open needs no pages under its FUSE inode, because the kernel also
//! caches the block file. Without drop-behind, that open would wait until the kernel has dropped all of them.

use std::ops::Range;

use parking_lot::Mutex;

/// Minimum number of bytes per eviction.
const EVICT_STEP: u64 = 8 << 20;
/// Bytes that stay cached behind the furthest read, because read-ahead requests arrive out of order.
const KEEP_BEHIND: u64 = 8 << 20;

/// Tracks the access pattern of one handle.
#[derive(Debug, Default)]
pub(crate) struct DropBehind(Mutex<ReadPattern>);

#[derive(Debug, Default)]
struct ReadPattern {
    /// End of the furthest read.
    reached: u64,
    /// Pages before this offset have been evicted.
    evicted: u64,
    /// Set by a non-sequential read: the reader may need earlier pages again.
    random: bool,
}

impl DropBehind {
    /// Records a read. Returns the range to evict, if any.
    pub(crate) fn read(&self, read: Range<u64>) -> Option<Range<u64>> {
        let mut pattern = self.0.lock();
        let ahead = read.start > pattern.reached.saturating_add(KEEP_BEHIND);
        let back = read.start < pattern.reached.saturating_sub(KEEP_BEHIND);
        pattern.random |= ahead || back;
        pattern.reached = pattern.reached.max(read.end);
        let done = pattern.reached.saturating_sub(KEEP_BEHIND);
        if pattern.random || done < pattern.evicted + EVICT_STEP {
            return None;
        }
        let from = std::mem::replace(&mut pattern.evicted, done);
        Some(from..done)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const READ: u64 = 1 << 20;

    #[test]
    fn sequential_reads_evict_each_range_once_in_order() {
        let drop_behind = DropBehind::default();
        let evicted: Vec<_> = (0..64)
            // Swaps each pair, as read-ahead may.
            .map(|n| (n ^ 1) * READ)
            .filter_map(|at| drop_behind.read(at..at + READ))
            .collect();
        assert_eq!(evicted.first().map(|range| range.start), Some(0));
        assert!(evicted.windows(2).all(|pair| pair[0].end == pair[1].start));
        let last = evicted.last().map_or(0, |range| range.end);
        assert!((64 * READ - KEEP_BEHIND - EVICT_STEP..=64 * READ - KEEP_BEHIND).contains(&last));
    }

    #[test]
    fn a_seek_disables_eviction() {
        for jump in [0, 100 * READ] {
            let drop_behind = DropBehind::default();
            for n in 0..12 {
                assert_eq!(drop_behind.read(n * READ..(n + 1) * READ), None);
            }
            assert_eq!(drop_behind.read(jump..jump + READ), None);
            for n in 12..64 {
                assert_eq!(drop_behind.read(n * READ..(n + 1) * READ), None);
            }
        }
    }
}
