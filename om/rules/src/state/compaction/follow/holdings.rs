//! The bytes of a block that the datanodes still have.

use std::collections::BTreeSet;
use std::ops::Range;

use ozone_model::{RangeSet, Redundancy, StoragePolicy};
use ozone_proto::encryption::WINDOW;
use ozone_proto::fsck::BlockState;
use ozone_proto::namespace::Extent;

use crate::state::content::extents;

/// The answers of the datanodes about one block.
pub struct Holdings {
    policy: StoragePolicy,
    /// For each datanode: its unit or 0, and the ranges of the block for which it is of no use.
    lacking: Vec<(i32, RangeSet)>,
}

/// Orders readable places, the safest last.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Safety {
    /// Snapshots do not follow to a single copy, so this comes first.
    is_redundant: bool,
    /// False after a deletion that the new epoch has interrupted.
    is_whole: bool,
}

impl Holdings {
    pub fn new(policy: impl Into<StoragePolicy>) -> Self {
        Self {
            policy: policy.into(),
            lacking: Vec::new(),
        }
    }

    pub(super) fn policy(&self) -> StoragePolicy {
        self.policy
    }

    /// Adds the answer of a datanode. The offsets of a unit stand for whole stripes.
    pub fn add(&mut self, unit: i32, state: &BlockState) {
        let scheme = self.policy.redundancy.scheme();
        let (cell, stripe) = scheme.map_or((1, 1), |it| (it.cell(), it.stripe_bytes()));
        let mut lacking = RangeSet::default();
        let mut lack = |from: u64, to: u64| {
            lacking.insert(
                (from / cell).saturating_mul(stripe)..to.div_ceil(cell).saturating_mul(stripe),
            );
        };
        for [from, to] in state.dead.as_chunks::<2>().0 {
            lack(*from, *to);
        }
        // The last cell of an intact unit can be short or empty.
        if state.fault.is_some() || scheme.is_none() {
            lack(state.intact, u64::MAX);
        }
        self.lacking.push((unit, lacking));
    }

    /// Returns `None` if the stored bytes in `range` are unreadable.
    pub(super) fn safety(&self, range: &Range<u64>) -> Option<Safety> {
        let good = self.lacking.iter().filter(|(_, it)| !it.overlaps(range));
        let safety = Safety {
            is_redundant: self.policy.redundancy != Redundancy::ONE,
            is_whole: good.clone().count() == self.lacking.len(),
        };
        let units = BTreeSet::from_iter(good.map(|(unit, _)| *unit));
        (units.len() >= self.policy.redundancy.min_readable()).then_some(safety)
    }

    /// Returns the offsets in the file between which the safety of `extent` is constant.
    pub(super) fn cuts(&self, extent: &Extent) -> Vec<u64> {
        let (framing, offset) = (extent.framing(), extent.source_offset());
        let stored = framing.stored(offset, extent.length);
        let mut cuts = vec![extent.file_offset, extents::end(extent)];
        for (_, lacking) in self.lacking.iter().filter(|(_, it)| it.overlaps(&stored)) {
            let bounds = lacking.iter().flat_map(|it| [it.start, it.end]);
            for bound in bounds.filter(|it| stored.contains(it)) {
                // A window with a tag is readable only as a whole.
                let start = bound.saturating_sub(framing.lead(bound));
                let end = if start < bound { start + WINDOW } else { bound };
                cuts.extend(
                    [start, end].map(|at| extent.file_offset + framing.distance(offset, at)),
                );
            }
        }
        cuts
    }
}
