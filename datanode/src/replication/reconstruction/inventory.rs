//! Decides from the lists of other units which blocks a unit must have.
//!
//! An acknowledged stripe has reached every unit. The lists still differ: by stripes of failed writes, by deletions in
//! progress, and by damage. In doubt a block is kept.

use std::collections::{BTreeMap, BTreeSet};

use ozone_model::{Scheme, UnitIndex};
use ozone_proto::hdds::datanode::Stripes;

use crate::unit::{add_trimmed, trimmed_ranges};

/// The blocks of one closed unit.
#[derive(Debug)]
pub(super) struct Listing {
    pub(super) index: UnitIndex,
    pub(super) is_damaged: bool,
    /// Its latest deletion transaction.
    pub(super) delete_tx: u64,
    /// The stripes that it has ever committed.
    pub(super) stripe_count: u64,
    pub(super) blocks: BTreeMap<i64, Stripes>,
}

/// The listings of all sources. A unit can occur twice.
#[derive(Debug)]
pub(super) struct Inventory {
    scheme: Scheme,
    listings: Vec<Listing>,
}

impl Inventory {
    /// Returns `None` if too few different units are listed to decode a stripe.
    pub(super) fn new(scheme: Scheme, listings: Vec<Listing>) -> Option<Self> {
        let inventory = Self { scheme, listings };
        (inventory.count_units(|_| true) >= scheme.data()).then_some(inventory)
    }

    fn count_units(&self, test: impl Fn(&Listing) -> bool) -> usize {
        let matching = self.listings.iter().filter(|it| test(it));
        BTreeSet::from_iter(matching.map(|it| it.index)).len()
    }

    pub(super) fn delete_tx(&self) -> u64 {
        let whole = self.listings.iter().filter(|it| !it.is_damaged);
        whole.map(|it| it.delete_tx).max().unwrap_or(0)
    }

    /// Returns the highest count of stripes that enough units for decoding have reached. SCM expects it of every unit.
    pub(super) fn stripe_count(&self) -> u64 {
        let counts = self.listings.iter().map(|it| it.stripe_count);
        counts
            .filter(|count| self.count_units(|it| it.stripe_count >= *count) >= self.scheme.data())
            .max()
            .unwrap_or(0)
    }

    /// Returns the blocks that may hold acknowledged data, by local id.
    pub(super) fn blocks(&self) -> Vec<(i64, Stripes)> {
        let ids = BTreeSet::from_iter(
            self.listings
                .iter()
                .flat_map(|it| it.blocks.keys().copied()),
        );
        ids.into_iter()
            .filter_map(|local| Some((local, self.block(local)?)))
            .collect()
    }

    /// Returns the longest version that can be decoded, or that every undamaged unit has.
    fn block(&self, local: i64) -> Option<Stripes> {
        let versions = || self.listings.iter().filter_map(|it| it.blocks.get(&local));
        let kept = versions().filter(|version| {
            let length = version.block_group_len;
            self.count_units(|it| it.has(local, length)) >= self.scheme.data()
                || self.count_lacking(local, length) == 0
        });
        let mut block = kept.max_by_key(|it| it.block_group_len)?.clone();
        add_trimmed(
            &mut block,
            &Vec::from_iter(versions().flat_map(trimmed_ranges)),
        );
        Some(block)
    }

    fn count_lacking(&self, local: i64, length: u64) -> usize {
        self.count_units(|it| !it.is_damaged && !it.has(local, length))
    }

    /// Whether so many undamaged units lack the stripe at `offset` of a unit that no further source could help.
    /// It was then never acknowledged, or is deleted.
    pub(super) fn is_abandoned(&self, local: i64, offset: u64) -> bool {
        self.count_lacking(local, offset * self.scheme.data() as u64 + 1) >= self.scheme.parity()
    }
}

impl Listing {
    fn has(&self, local: i64, length: u64) -> bool {
        self.blocks
            .get(&local)
            .is_some_and(|it| it.block_group_len >= length)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SCHEME: Scheme = Scheme::RS_3_2;

    /// Lists block 1 with so many stripes in each unit, of which the first `damaged` are damaged.
    fn inventory(counts: &[u64], damaged: usize) -> Option<Inventory> {
        let listings = SCHEME.indexes().zip(counts).map(|(index, &count)| {
            let stripes = Stripes {
                block_group_len: count * SCHEME.stripe_bytes(),
                ..Stripes::default()
            };
            Listing {
                index,
                is_damaged: index.position() < damaged,
                delete_tx: 0,
                stripe_count: count,
                blocks: BTreeMap::from_iter((count > 0).then_some((1, stripes))),
            }
        });
        Inventory::new(SCHEME, listings.collect())
    }

    fn kept(counts: &[u64], damaged: usize) -> u64 {
        let block = inventory(counts, damaged).unwrap().block(1);
        block.map_or(0, |it| it.block_group_len / SCHEME.stripe_bytes())
    }

    #[test]
    fn the_remains_of_failed_writes_are_left_out() {
        assert_eq!(kept(&[2, 3, 3, 2], 0), 2);
        assert_eq!(kept(&[0, 1, 1], 0), 0);
        assert!(inventory(&[1, 1], 0).is_none());
    }

    #[test]
    fn a_unit_that_has_lost_a_block_does_not_shorten_it() {
        assert_eq!(kept(&[0, 3, 3], 1), 3);
        assert_eq!(kept(&[1, 3, 3], 1), 3);
        assert_eq!(kept(&[0, 3, 3, 3], 0), 3);
    }

    #[test]
    fn only_undamaged_units_show_that_a_stripe_is_abandoned() {
        let is_abandoned = |damaged, offset| {
            inventory(&[1, 1, 2, 2], damaged)
                .unwrap()
                .is_abandoned(1, offset)
        };
        assert!(is_abandoned(0, SCHEME.cell()));
        assert!(!is_abandoned(0, 0));
        assert!(!is_abandoned(1, SCHEME.cell()));
    }
}
