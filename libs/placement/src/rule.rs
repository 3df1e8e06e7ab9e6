//! The most holders of one container in a zone, a rack and a machine.

use ozone_model::Redundancy;

use crate::{Level, Place};

/// The limits for one redundancy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rule {
    /// The number of holders.
    pub(crate) width: u8,
    /// By [`Level`].
    pub(crate) limits: [u8; 3],
}

impl Rule {
    /// Returns the rule that only asks for so many different datanodes.
    pub(crate) fn unlimited(width: usize) -> Self {
        let width = width as u8;
        Self {
            width,
            limits: [width; 3],
        }
    }

    /// Returns the most holders in one domain.
    pub fn limit(self, level: Level) -> usize {
        self.limits[level as usize].into()
    }

    #[must_use]
    pub(crate) fn with_limit(mut self, level: Level, limit: usize) -> Self {
        self.limits[level as usize] = limit as u8;
        self
    }

    /// Whether it refuses a placement that `other` allows.
    pub fn is_tighter_than(self, other: Self) -> bool {
        self.limits
            .iter()
            .zip(other.limits)
            .any(|(own, other)| *own < other)
    }

    /// Returns by how many holders the domains of `place` exceed their limits, if it joins `others`. Less is better.
    pub fn crowding(self, others: &[Place], place: Place) -> [usize; 3] {
        Level::ALL
            .map(|level| (place.neighbours(others, level) + 1).saturating_sub(self.limit(level)))
    }

    /// Whether all domains keep their limits.
    pub fn allows(self, holders: &[Place]) -> bool {
        let keeps = |level| {
            holders
                .iter()
                .all(|it| it.neighbours(holders, level) <= self.limit(level))
        };
        Level::ALL.into_iter().all(keeps)
    }

    /// Whether a move beside `others` leaves the container at least as widely spread.
    pub fn allows_move(self, others: &[Place], source: Place, target: Place) -> bool {
        let keeps_spread = |level| {
            let joined = target.neighbours(others, level);
            joined <= source.neighbours(others, level)
                || others
                    .iter()
                    .any(|it| joined < it.neighbours(others, level))
        };
        Level::ALL.into_iter().all(keeps_spread)
            && self.crowding(others, target) <= self.crowding(others, source)
    }
}

/// The rules for all redundancies. Without a [`Map`](crate::Map), they have no limits.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Rules(pub(crate) [Option<Rule>; SHAPES.len()]);

/// The holders of each supported redundancy, and how many of them a read needs.
pub(crate) const SHAPES: [(usize, usize); 5] = [(1, 1), (3, 1), (5, 3), (9, 6), (14, 10)];

impl Rules {
    /// Returns the limits of each shape by [`Level`], for a message.
    pub fn to_wire(self) -> Vec<u32> {
        let rules = self.0.into_iter().flatten();
        rules.flat_map(|it| it.limits).map(u32::from).collect()
    }

    /// Reverses [`Self::to_wire`]. A shape that is absent has no limits.
    pub fn from_wire(limits: &[u32]) -> Self {
        Self(std::array::from_fn(|at| {
            let limit = |level: usize| u8::try_from(*limits.get(3 * at + level)?).ok();
            Some(Rule {
                width: SHAPES[at].0 as u8,
                limits: [limit(0)?, limit(1)?, limit(2)?],
            })
        }))
    }

    pub fn of(self, redundancy: Redundancy) -> Rule {
        let mut rules = self.0.into_iter().flatten();
        let found = rules.find(|it| usize::from(it.width) == redundancy.nodes());
        found.unwrap_or(Rule::unlimited(redundancy.nodes()))
    }
}
