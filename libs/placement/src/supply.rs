//! How much data fits under a rule.
//!
//! Suppose that each holder of all containers together stores `x` bytes. A datanode can then supply at most `x`, because it
//! holds a container once, and a domain at most its limit times `x`. The data fits if the whole map supplies `width` times
//! `x`. For example, hosts with 400, 400 and 64 bytes supply 3 × 64 at `x` = 64, and less than 3 × `x` beyond it.
//!
//! The supply is concave and piecewise linear in `x`, so Newton's method from above ends at the exact bound after a few steps.

use std::ops::Range;

use crate::{Level, Place, Rule};

/// Relative errors below this are rounding.
const EPSILON: f64 = 1e-9;

/// The domains of a list of places that keeps each domain together.
#[derive(Debug, Clone, Default)]
pub(crate) struct Tree {
    /// By [`Level`], the positions in the list.
    domains: [Vec<Range<usize>>; 3],
}

impl Tree {
    pub(crate) fn new(places: &[Place]) -> Self {
        let of_level = |level| {
            let mut end = 0;
            let runs = places.chunk_by(|a, b| a.shares(*b, level));
            Vec::from_iter(runs.map(|run| {
                end += run.len();
                end - run.len()..end
            }))
        };
        Self {
            domains: Level::ALL.map(of_level),
        }
    }

    pub(crate) fn domains(&self, level: Level) -> &[Range<usize>] {
        &self.domains[level as usize]
    }

    /// Returns the largest `x` for datanodes with room for `bytes`.
    pub(crate) fn storable(&self, rule: Rule, bytes: &[f64]) -> f64 {
        let width = f64::from(rule.width);
        let mut x = bytes.iter().sum::<f64>() / width;
        let mut lines = Vec::with_capacity(bytes.len());
        while x > 0.0 {
            // The supply of each datanode near `x`, as a constant and a slope. A domain at its limit has it in its first one.
            lines.clear();
            lines.extend(
                bytes
                    .iter()
                    .map(|it| if *it < x { (*it, 0.0) } else { (0.0, 1.0) }),
            );
            for (domain, limit) in self.bottom_up(rule) {
                let (constant, slope) = sum(&lines[domain.clone()]);
                if constant + slope * x > limit * x {
                    lines[domain.clone()].fill((0.0, 0.0));
                    lines[domain.start] = (0.0, limit);
                }
            }
            let (constant, slope) = sum(&lines);
            if constant + slope * x >= width * x * (1.0 - EPSILON) {
                break;
            }
            x = constant / (width - slope);
        }
        x
    }

    /// Returns for each datanode the share of all containers that it must hold to fill `bytes` as far as possible. The
    /// shares add up to the rule's width. Returns `None` if no container fits.
    pub(crate) fn shares(&self, rule: Rule, bytes: &[f64]) -> Option<Vec<f64>> {
        let x = Some(self.storable(rule, bytes)).filter(|x| *x > 0.0)?;
        let mut shares = Vec::from_iter(bytes.iter().map(|it| (it / x).min(1.0)));
        for (domain, limit) in self.bottom_up(rule) {
            let total: f64 = shares[domain.clone()].iter().sum();
            if total > limit {
                shares[domain]
                    .iter_mut()
                    .for_each(|it| *it *= limit / total);
            }
        }
        Some(shares)
    }

    /// Returns the tightest rule within which a container fits on the datanodes with any `bytes`, and that is no tighter
    /// than `rule`. Returns `None` if they are too few.
    pub(crate) fn loosened(&self, rule: Rule, bytes: &[f64]) -> Option<Rule> {
        let mut loose = Rule::unlimited(rule.width.into());
        for level in Level::ALL {
            let mut rules =
                (rule.limit(level)..=rule.width.into()).map(|it| loose.with_limit(level, it));
            loose = rules.find(|it| self.storable(*it, bytes) > 0.0)?;
        }
        Some(loose)
    }

    /// Returns the domains that can exceed their limits, with these, from the machines to the zones.
    pub(crate) fn bottom_up(&self, rule: Rule) -> impl Iterator<Item = (Range<usize>, f64)> {
        Level::ALL.into_iter().rev().flat_map(move |level| {
            let limit = rule.limit(level);
            let large = self
                .domains(level)
                .iter()
                .filter(move |it| it.len() > limit);
            large.map(move |domain| (domain.clone(), limit as f64))
        })
    }
}

fn sum(lines: &[(f64, f64)]) -> (f64, f64) {
    lines
        .iter()
        .fold((0.0, 0.0), |sum, it| (sum.0 + it.0, sum.1 + it.1))
}
