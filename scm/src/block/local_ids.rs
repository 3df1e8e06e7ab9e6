//! Allocation of local block ids from reserved ranges.
//!
//! A range is reserved through Raft and belongs to this process alone, so even a deposed leader never allocates a
//! duplicate id. Ids that are unused at exit are lost. The next range is prefetched when half a range is left, so that
//! requests do not wait for Raft.

use std::future::Future;
use std::ops::Range;

use crate::error::ScmError;
use crate::lock::Mutex;

/// Number of ids per reservation.
pub(crate) const RANGE_SIZE: u64 = 1 << 16;
/// The next range is reserved when fewer ids than this are left.
const LOW_WATER_MARK: u64 = RANGE_SIZE / 2;

/// Reserved ids that are not allocated yet.
#[derive(Debug, Default)]
pub(crate) struct LocalIds {
    ranges: Mutex<Ranges>,
    /// Serializes reservations.
    refill: tokio::sync::Mutex<()>,
}

#[derive(Debug, Default)]
struct Ranges {
    current: Range<u64>,
    next: Range<u64>,
}

fn length(range: &Range<u64>) -> u64 {
    range.end - range.start
}

impl Ranges {
    fn left(&self) -> u64 {
        length(&self.current) + length(&self.next)
    }

    fn take(&mut self, count: u64) -> Option<Range<u64>> {
        if length(&self.current) < count && length(&self.next) >= count {
            self.current = std::mem::take(&mut self.next);
        }
        if length(&self.current) < count {
            return None;
        }
        let start = self.current.start;
        self.current.start += count;
        Some(start..start + count)
    }

    fn add(&mut self, range: Range<u64>) {
        debug_assert!(self.next.is_empty(), "a prefetched range would be lost");
        debug_assert!(
            range.start >= self.current.end,
            "id ranges must ascend: {range:?} after {:?}",
            self.current
        );
        match self.current.is_empty() {
            true => self.current = range,
            false => self.next = range,
        }
    }
}

impl LocalIds {
    /// Takes `count` consecutive ids. Returns `None` if too few are reserved.
    pub(crate) fn take(&self, count: u64) -> Option<Range<u64>> {
        self.ranges.lock().take(count)
    }

    /// Whether the next range should be reserved.
    pub(crate) fn is_low(&self) -> bool {
        self.ranges.lock().left() < LOW_WATER_MARK
    }

    /// Reserves another range if few ids are left. `reserve` takes a length and returns the first id of the range.
    pub(crate) async fn refill<F>(&self, reserve: impl FnOnce(u64) -> F) -> Result<(), ScmError>
    where
        F: Future<Output = Result<u64, ScmError>>,
    {
        let _guard = self.refill.lock().await;
        if !self.is_low() {
            return Ok(());
        }
        let start = reserve(RANGE_SIZE).await?;
        self.ranges.lock().add(start..start + RANGE_SIZE);
        Ok(())
    }
}

/// Reserves `count` ids that are not below `floor`, and returns the first. `reserve` is that of [`LocalIds::refill`].
pub(super) async fn reserve_from<F>(
    floor: u64,
    count: u64,
    reserve: impl Fn(u64) -> F,
) -> Result<u64, ScmError>
where
    F: Future<Output = Result<u64, ScmError>>,
{
    let first = reserve(count).await?;
    if first >= floor {
        return Ok(first);
    }
    let length = count.max(floor - first);
    Ok(reserve(length).await? + length - count)
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    /// Stands in for the replicated counter.
    #[derive(Default)]
    struct Counter(AtomicU64);

    impl Counter {
        async fn reserve(&self, count: u64) -> Result<u64, ScmError> {
            Ok(self.0.fetch_add(count, Ordering::SeqCst) + 1)
        }
    }

    #[tokio::test]
    async fn ids_are_unique_across_ranges_and_holders() {
        let counter = Arc::new(Counter::default());
        let holders = [LocalIds::default(), LocalIds::default()];
        let mut seen = HashSet::new();
        for turn in 0..(RANGE_SIZE / 50 * 3) {
            let ids = &holders[usize::from(turn % 3 == 0)];
            if ids.is_low() {
                ids.refill(|count| counter.reserve(count)).await.unwrap();
            }
            for id in ids.take(50).unwrap() {
                assert!(seen.insert(id), "{id} twice");
            }
        }
        assert!(!seen.contains(&0));
    }

    #[tokio::test]
    async fn next_range_is_prefetched() {
        let counter = Counter::default();
        let ids = LocalIds::default();
        assert!(ids.take(1).is_none());
        ids.refill(|count| counter.reserve(count)).await.unwrap();
        assert!(!ids.is_low());
        ids.take(LOW_WATER_MARK + 1).unwrap();
        assert!(ids.is_low());
        ids.refill(|count| counter.reserve(count)).await.unwrap();
        assert!(!ids.is_low());
        ids.refill(|_| async { panic!("refilled although enough ids are left") })
            .await
            .unwrap();
    }
}
