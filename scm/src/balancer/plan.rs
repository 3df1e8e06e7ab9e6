//! Pure function from the datanodes' utilization to the moves of one iteration.
//!
//! A move goes from above the cluster's average to below it, and one of its ends is beyond the threshold. It leaves the
//! target less utilized than the source was, so a run always ends.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use ozone_common::ids::{ContainerId, DatanodeId};
use ozone_proto::scm::BalancerConfig;

use crate::replication::Move;

/// A datanode that takes part.
#[derive(Debug, Clone, Default)]
pub(super) struct Node {
    pub(super) id: DatanodeId,
    /// Bytes of block data.
    pub(super) used: u64,
    /// Bytes of block data that would fill it. Not 0.
    pub(super) capacity: u64,
    /// Its movable containers, with their sizes in bytes.
    pub(super) containers: BTreeMap<ContainerId, u64>,
    /// Bytes that enter or leave it in this iteration.
    pub(super) moved: u64,
}

impl Node {
    fn percent_with(&self, added: u64) -> f64 {
        100.0 * self.used.saturating_add(added) as f64 / self.capacity as f64
    }
}

fn average(nodes: &[Node]) -> f64 {
    let sum = |field: fn(&Node) -> u64| nodes.iter().map(|node| field(node) as f64).sum::<f64>();
    100.0 * sum(|node| node.used) / sum(|node| node.capacity)
}

/// Whether every datanode is within `threshold` percentage points of the average.
pub(super) fn is_balanced(nodes: &[Node], threshold: f64) -> bool {
    let average = average(nodes);
    nodes
        .iter()
        .all(|node| (node.percent_with(0) - average).abs() <= threshold)
}

/// Whether the racks allow the move of a container from a source to a target.
type RackRule<'a> = &'a dyn Fn(ContainerId, DatanodeId, DatanodeId) -> bool;

struct Planner<'a> {
    allows: RackRule<'a>,
    config: &'a BalancerConfig,
    average: f64,
    max_nodes: usize,
    involved: BTreeSet<DatanodeId>,
    bytes: u64,
    moves: BTreeMap<ContainerId, Move>,
}

impl Planner<'_> {
    fn may_pair(&self, source: &Node, target: &Node) -> bool {
        let (above, below) = (
            source.percent_with(0) - self.average,
            self.average - target.percent_with(0),
        );
        let new = [source.id, target.id]
            .into_iter()
            .filter(|id| !self.involved.contains(id));
        above > 0.0
            && below > 0.0
            && above.max(below) > self.config.threshold
            && self.involved.len() + new.count() <= self.max_nodes
    }

    fn fits(&self, bytes: u64, source: &Node, target: &Node) -> bool {
        let config = self.config;
        self.bytes.saturating_add(bytes) <= config.max_bytes
            && source.moved.saturating_add(bytes) <= config.max_bytes_leaving
            && target.moved.saturating_add(bytes) <= config.max_bytes_entering
            && target.percent_with(bytes) < source.percent_with(0).min(100.0)
    }

    /// Moves the largest containers of `source` first, each to the least utilized target.
    fn relieve(&mut self, source: &mut Node, targets: &mut [Node]) {
        let mut containers: Vec<_> = source.containers.clone().into_iter().collect();
        containers.sort_by_key(|(_, bytes)| Reverse(*bytes));
        for (id, bytes) in containers {
            let mut paired = targets
                .iter_mut()
                .filter(|target| self.may_pair(source, target))
                .peekable();
            if paired.peek().is_none() {
                return;
            }
            let target = paired
                .filter(|target| {
                    !target.containers.contains_key(&id)
                        && self.fits(bytes, source, target)
                        && (self.allows)(id, source.id, target.id)
                })
                .min_by(|a, b| a.percent_with(0).total_cmp(&b.percent_with(0)));
            let Some(target) = target.filter(|_| bytes > 0 && !self.moves.contains_key(&id)) else {
                continue;
            };
            (source.used, source.moved) = (source.used.saturating_sub(bytes), source.moved + bytes);
            (target.used, target.moved) = (target.used + bytes, target.moved + bytes);
            let (source, target) = (source.id, target.id);
            self.involved.extend([source, target]);
            self.bytes += bytes;
            self.moves.insert(
                id,
                Move {
                    source,
                    target,
                    bytes,
                },
            );
        }
    }
}

/// Returns the moves of one iteration. At least two datanodes take part, whatever their share.
pub(super) fn plan(
    mut nodes: Vec<Node>,
    config: &BalancerConfig,
    allows: RackRule<'_>,
) -> BTreeMap<ContainerId, Move> {
    let average = average(&nodes);
    let mut planner = Planner {
        allows,
        config,
        average,
        max_nodes: (nodes.len() * config.max_datanodes_percent as usize / 100).max(2),
        involved: BTreeSet::new(),
        bytes: 0,
        moves: BTreeMap::new(),
    };
    nodes.sort_by(|a, b| b.percent_with(0).total_cmp(&a.percent_with(0)));
    let above = nodes.partition_point(|node| node.percent_with(0) > average);
    let (sources, targets) = nodes.split_at_mut(above);
    for source in sources {
        planner.relieve(source, targets);
    }
    planner.moves
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ops::testing::node_id;

    fn config() -> BalancerConfig {
        BalancerConfig {
            threshold: 5.0,
            max_datanodes_percent: 100,
            max_bytes: 200,
            max_bytes_entering: 100,
            max_bytes_leaving: 60,
            ..BalancerConfig::default()
        }
    }

    /// Three datanodes with the same containers of these sizes, and two empty ones, one of them larger.
    fn cluster(sizes: &[u64]) -> Vec<Node> {
        let node = |n| {
            let sizes = if n <= 3 { sizes } else { &[] };
            Node {
                id: node_id(n),
                used: sizes.iter().sum(),
                capacity: if n == 5 { 2000 } else { 1000 },
                containers: (1..).map(ContainerId).zip(sizes.iter().copied()).collect(),
                moved: 0,
            }
        };
        (1..=5).map(node).collect()
    }

    /// Runs iterations until one has no moves, and checks the limits of each.
    fn run(nodes: &mut [Node], config: &BalancerConfig) {
        for _ in 0..100 {
            let moves = plan(nodes.to_vec(), config, &|_, _, _| true);
            if moves.is_empty() {
                return;
            }
            let sum = |of: &dyn Fn(&Move) -> bool| {
                moves
                    .values()
                    .filter(|it| of(it))
                    .map(|it| it.bytes)
                    .sum::<u64>()
            };
            assert!(sum(&|_| true) <= config.max_bytes);
            for node in &mut *nodes {
                assert!(sum(&|it| it.source == node.id) <= config.max_bytes_leaving);
                assert!(sum(&|it| it.target == node.id) <= config.max_bytes_entering);
                node.containers
                    .retain(|id, _| moves.get(id).is_none_or(|it| it.source != node.id));
                for (id, planned) in moves.iter().filter(|(_, it)| it.target == node.id) {
                    assert_eq!(node.containers.insert(*id, planned.bytes), None);
                }
                node.used = node.containers.values().sum();
            }
        }
        panic!("the run does not end");
    }

    #[test]
    fn iterations_keep_their_limits_and_end_balanced() {
        let mut nodes = cluster(&[20; 40]);
        run(&mut nodes, &config());
        assert!(is_balanced(&nodes, 5.0), "{nodes:?}");
    }

    #[test]
    fn a_run_ends_although_no_placement_is_balanced() {
        let (mut nodes, threshold) = (cluster(&[60, 59, 3]), 0.0);
        run(
            &mut nodes,
            &BalancerConfig {
                threshold,
                ..config()
            },
        );
        assert!(!is_balanced(&nodes, threshold));
    }

    #[test]
    fn only_moves_that_the_racks_allow_are_planned() {
        let moves = plan(cluster(&[20; 40]), &config(), &|_, _, target| {
            target == node_id(4)
        });
        let targets: BTreeSet<_> = moves.values().map(|it| it.target).collect();
        assert_eq!(targets, BTreeSet::from([node_id(4)]));
    }

    #[test]
    fn a_small_share_of_datanodes_still_allows_one_pair() {
        let config = BalancerConfig {
            max_datanodes_percent: 1,
            ..config()
        };
        let moves = plan(cluster(&[20; 40]), &config, &|_, _, _| true);
        let pairs: BTreeSet<_> = moves.values().map(|it| (it.source, it.target)).collect();
        assert_eq!(pairs.len(), 1);
    }
}
