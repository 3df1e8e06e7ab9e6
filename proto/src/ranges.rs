//! Byte ranges in messages: a flat list of their starts and ends.

use std::ops::Range;

/// Returns the starts and ends in turn.
pub fn to_bounds(ranges: &[Range<u64>]) -> Vec<u64> {
    ranges
        .iter()
        .flat_map(|range| [range.start, range.end])
        .collect()
}

/// Returns `None` if the last range has no end, or if a range is empty.
pub fn from_bounds(bounds: &[u64]) -> Option<Vec<Range<u64>>> {
    let range = |pair: &[u64]| match *pair {
        [start, end] if start < end => Some(start..end),
        _ => None,
    };
    bounds.chunks(2).map(range).collect()
}

/// Like [`from_bounds`], for ranges that must be ascending and disjoint.
pub fn from_sorted_bounds(bounds: &[u64]) -> Option<Vec<Range<u64>>> {
    from_bounds(bounds).filter(|_| bounds.is_sorted())
}
