//! A set of byte offsets.

use std::collections::BTreeMap;
use std::ops::Range;

use ozone_proto::namespace::ByteRange;

/// Ranges that neither overlap nor adjoin.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct RangeSet {
    /// The end of each range, by its start.
    ends: BTreeMap<u64, u64>,
}

impl RangeSet {
    /// Adds the offsets of a range.
    pub fn insert(&mut self, Range { mut start, mut end }: Range<u64>) {
        if start >= end {
            return;
        }
        while let Some((&from, &to)) = self.ends.range(..=end).next_back()
            && to >= start
        {
            self.ends.remove(&from);
            (start, end) = (start.min(from), end.max(to));
        }
        self.ends.insert(start, end);
    }

    /// Whether the set has any offset of `range`.
    pub fn overlaps(&self, range: &Range<u64>) -> bool {
        let last = self.ends.range(..range.end).next_back();
        !range.is_empty() && last.is_some_and(|(_, end)| *end > range.start)
    }

    /// Whether the set has every offset of `range`.
    pub fn covers(&self, range: &Range<u64>) -> bool {
        let last = self.ends.range(..=range.start).next_back();
        last.is_some_and(|(_, end)| *end >= range.end)
    }

    /// Returns the ranges in ascending order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = Range<u64>> {
        self.ends.iter().map(|(start, end)| *start..*end)
    }

    /// Returns the number of offsets.
    pub fn bytes(&self) -> u64 {
        self.iter().map(|range| range.end - range.start).sum()
    }

    /// Returns the ranges below `limit` that the set lacks.
    pub fn gaps(&self, limit: u64) -> impl Iterator<Item = Range<u64>> {
        let starts = [0].into_iter().chain(self.ends.values().copied());
        let ends = self.ends.keys().copied().chain([limit]);
        starts
            .zip(ends)
            .map(move |(start, end)| start..end.min(limit))
            .filter(|gap| !gap.is_empty())
    }

    /// Reads the form of rows and commands.
    pub fn from_proto(ranges: &[ByteRange]) -> Self {
        let mut set = Self::default();
        for range in ranges {
            set.insert(range.offset..range.offset.saturating_add(range.length));
        }
        set
    }

    /// Returns the form of rows and commands.
    pub fn to_proto(&self) -> Vec<ByteRange> {
        self.iter()
            .map(|range| ByteRange {
                offset: range.start,
                length: range.end - range.start,
            })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn ranges_equal_a_set_of_offsets(ranges in vec((0..100u64, 0..12u64), 0..20), limit in 0..120u64) {
            let (mut set, mut model) = (RangeSet::default(), BTreeSet::new());
            for (start, length) in ranges {
                let range = start..start + length;
                assert_eq!(set.overlaps(&range), model.range(range.clone()).next().is_some());
                assert!(length == 0 || set.covers(&range) == range.clone().all(|at| model.contains(&at)));
                set.insert(range.clone());
                model.extend(range);
            }
            assert!(set.iter().flatten().eq(model.iter().copied()));
            assert!(set.iter().is_sorted_by(|a, b| a.end < b.start));
            assert!(set.gaps(limit).flatten().eq((0..limit).filter(|at| !model.contains(at))));
        }
    }
}
