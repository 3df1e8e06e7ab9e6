//! Draws the holders of new containers.
//!
//! Each datanode has a share of at most 1, and the shares add up to the number of holders. They lie end to end on a line,
//! each domain in one piece. The holders are at a random point below 1, and at each whole step from it (systematic
//! sampling, Madow 1949). So a datanode is drawn exactly as often as its share says, and a domain with shares of 1.6 gets
//! one holder or two.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use ozone_common::ids::DatanodeId;
use ozone_common::rng::Rng;
use ozone_model::{DiskClass, Redundancy, StoragePolicy};

use crate::{Level, Map, Place, Rule};

/// Rounding can spoil a draw, about once in a billion.
const DRAWS: usize = 4;

/// The datanodes that may take new containers of one redundancy.
#[derive(Debug, Clone)]
pub struct Placer {
    map: Arc<Map>,
    rule: Rule,
    class: Option<DiskClass>,
    /// In the order of the map. 0 for a datanode that is not eligible.
    shares: Vec<f64>,
}

impl Placer {
    /// The shares follow the free space in `class`, or on all disks. The rule gives way as far as the `eligible` datanodes
    /// require. Returns `None` if they are too few.
    pub fn new(
        map: &Arc<Map>,
        redundancy: Redundancy,
        class: Option<DiskClass>,
        eligible: &dyn Fn(DatanodeId) -> bool,
    ) -> Option<Self> {
        let free = map.each(|it| {
            if eligible(it.id) {
                it.space(class).remaining.max(1)
            } else {
                0
            }
        });
        let rule = map.tree.loosened(map.rules().of(redundancy), &free)?;
        let shares = map.tree.shares(rule, &free)?;
        Some(Self {
            map: map.clone(),
            rule,
            class,
            shares,
        })
    }

    /// Like [`Self::new`], for those of the `usable` datanodes that are not full, in the class of `policy` while that has room.
    pub fn with_room(
        map: &Arc<Map>,
        policy: StoragePolicy,
        usable: &dyn Fn(DatanodeId) -> bool,
    ) -> Option<Self> {
        let class = map.class_for(policy, usable);
        let is_eligible = |id| usable(id) && map.node(id).is_some_and(|it| !it.is_full(class));
        Self::new(map, policy.redundancy, class, &is_eligible)
    }

    /// Whether a datanode has no room on the disks that new containers get.
    pub fn is_full(&self, id: DatanodeId) -> bool {
        self.map.node(id).is_some_and(|it| it.is_full(self.class))
    }

    /// Returns each eligible datanode with the share of new containers that fills the cluster best.
    pub fn shares(&self) -> impl Iterator<Item = (DatanodeId, f64)> {
        let ids = self.map.nodes().iter().map(|it| it.id);
        ids.zip(self.shares.iter().copied()).filter(|it| it.1 > 0.0)
    }

    /// Whether these holders are spread as widely as new ones.
    pub fn allows(&self, holders: &[DatanodeId]) -> bool {
        let known = holders.iter().filter_map(|id| self.map.node(*id));
        self.rule.allows(&Vec::from_iter(known.map(|it| it.place)))
    }

    /// Draws the holders of one container, in a random order. `weight` turns the share of a datanode into its claim, for
    /// example by its load. Returns `None` if those with a claim do not suffice under the rule.
    pub fn draw(
        &self,
        weight: &dyn Fn(DatanodeId, f64) -> f64,
        rng: &dyn Rng,
    ) -> Option<Vec<DatanodeId>> {
        let nodes = self.map.nodes();
        let claim = |(node, share): (&crate::Node, &f64)| {
            if *share > 0.0 {
                weight(node.id, *share).max(0.0)
            } else {
                0.0
            }
        };
        let claims = Vec::from_iter(nodes.iter().zip(&self.shares).map(claim));
        let shares = self.map.tree.shares(self.rule, &claims)?;
        let mut holders = (0..DRAWS).find_map(|_| {
            let drawn = self.sample(&shares, rng);
            let places: Vec<Place> = drawn.iter().map(|at| nodes[*at].place).collect();
            (drawn.len() == usize::from(self.rule.width) && self.rule.allows(&places))
                .then_some(drawn)
        })?;
        for last in 1..holders.len() {
            holders.swap(last, rng.below(last as u64 + 1) as usize);
        }
        Some(holders.into_iter().map(|at| nodes[at].id).collect())
    }

    fn sample(&self, shares: &[f64], rng: &dyn Rng) -> Vec<usize> {
        // A new order of the siblings at each level gives each datanode many partners.
        let seed = rng.u64();
        let rank = |level: usize, first: usize| {
            let mut hasher = DefaultHasher::new();
            (seed, level, first).hash(&mut hasher);
            hasher.finish()
        };
        let mut line = Vec::from_iter((0..shares.len()).map(|at| ([0, 0, 0, rank(3, at)], at)));
        for level in Level::ALL {
            for domain in self.map.tree.domains(level) {
                let rank = rank(level as usize, domain.start);
                line[domain.clone()]
                    .iter_mut()
                    .for_each(|it| it.0[level as usize] = rank);
            }
        }
        line.retain(|(_, at)| shares[*at] > 0.0);
        line.sort_unstable();
        let (mut drawn, mut gap) = (Vec::new(), rng.u64() as f64 / u64::MAX as f64);
        for (_, at) in line {
            gap -= shares[at];
            if gap < 0.0 {
                drawn.push(at);
                gap += 1.0;
            }
        }
        drawn
    }
}
