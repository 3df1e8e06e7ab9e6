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
#[derive(Debug, Clone)]
pub(super) struct Node {
    pub(super) id: DatanodeId,
    /// Bytes of block data.
    pub(super) used: u64,
    /// Bytes of block data that would fill it. Not 0.
    pub(super) capacity: u64,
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

/// The containers, as a plan sees them. It asks only for those of the datanodes that it relieves.
pub(super) trait Containers {
    /// Returns the movable containers of a datanode, with their sizes in bytes.
    fn movable(&self, node: DatanodeId) -> Vec<(ContainerId, u64)>;

    /// Whether `target` lacks the container, and the racks allow the move.
    fn allows_move(&self, id: ContainerId, source: DatanodeId, target: DatanodeId) -> bool;
}

struct Planner<'a> {
    containers: &'a dyn Containers,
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
        if !targets
            .iter()
            .any(|target| self.may_pair(source, target) && self.fits(1, source, target))
        {
            return;
        }
        let mut containers = self.containers.movable(source.id);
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
                    self.fits(bytes, source, target)
                        && self.containers.allows_move(id, source.id, target.id)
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
    containers: &dyn Containers,
) -> BTreeMap<ContainerId, Move> {
    let average = average(&nodes);
    let mut planner = Planner {
        containers,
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
    use std::cell::Cell;

    use super::*;
    use crate::testing::node_id;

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

    #[derive(Default)]
    struct Cluster {
        held: BTreeMap<DatanodeId, BTreeMap<ContainerId, u64>>,
        /// The racks allow no move to this datanode.
        barred: Option<DatanodeId>,
        listings: Cell<usize>,
    }

    impl Containers for Cluster {
        fn movable(&self, node: DatanodeId) -> Vec<(ContainerId, u64)> {
            self.listings.set(self.listings.get() + 1);
            self.held[&node].clone().into_iter().collect()
        }

        fn allows_move(&self, id: ContainerId, _: DatanodeId, target: DatanodeId) -> bool {
            !self.held[&target].contains_key(&id) && self.barred != Some(target)
        }
    }

    impl Cluster {
        fn nodes(&self) -> Vec<Node> {
            let nodes = self.held.iter().map(|(&id, held)| Node {
                id,
                used: held.values().sum(),
                capacity: if id == node_id(5) { 2000 } else { 1000 },
                moved: 0,
            });
            nodes.collect()
        }
    }

    /// Three datanodes with the same containers of these sizes, and two empty ones, one of them larger.
    fn cluster(sizes: &[u64]) -> Cluster {
        let mut cluster = Cluster::default();
        for n in 1..=5 {
            let sizes = if n <= 3 { sizes } else { &[] };
            cluster.held.insert(
                node_id(n),
                (1..).map(ContainerId).zip(sizes.iter().copied()).collect(),
            );
        }
        cluster
    }

    /// Runs iterations until one has no moves, and checks the limits of each.
    fn run(cluster: &mut Cluster, config: &BalancerConfig) {
        for _ in 0..100 {
            let moves = plan(cluster.nodes(), config, &*cluster);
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
            for (&node, held) in &mut cluster.held {
                assert!(sum(&|it| it.source == node) <= config.max_bytes_leaving);
                assert!(sum(&|it| it.target == node) <= config.max_bytes_entering);
                held.retain(|id, _| moves.get(id).is_none_or(|it| it.source != node));
                for (id, planned) in moves.iter().filter(|(_, it)| it.target == node) {
                    assert_eq!(held.insert(*id, planned.bytes), None);
                }
            }
        }
        panic!("the run does not end");
    }

    #[test]
    fn iterations_keep_their_limits_and_end_balanced() {
        let mut cluster = cluster(&[20; 40]);
        run(&mut cluster, &config());
        assert!(is_balanced(&cluster.nodes(), 5.0), "{:?}", cluster.nodes());
    }

    #[test]
    fn a_run_ends_although_no_placement_is_balanced() {
        let (mut cluster, threshold) = (cluster(&[60, 59, 3]), 0.0);
        run(
            &mut cluster,
            &BalancerConfig {
                threshold,
                ..config()
            },
        );
        assert!(!is_balanced(&cluster.nodes(), threshold));
    }

    #[test]
    fn only_moves_that_the_racks_allow_are_planned() {
        let mut cluster = cluster(&[20; 40]);
        cluster.barred = Some(node_id(5));
        let moves = plan(cluster.nodes(), &config(), &cluster);
        let targets: BTreeSet<_> = moves.values().map(|it| it.target).collect();
        assert_eq!(targets, BTreeSet::from([node_id(4)]));
    }

    #[test]
    fn a_small_share_of_datanodes_still_allows_one_pair() {
        let config = BalancerConfig {
            max_datanodes_percent: 1,
            ..config()
        };
        let cluster = cluster(&[20; 40]);
        let moves = plan(cluster.nodes(), &config, &cluster);
        assert_eq!(cluster.listings.get(), 1, "only the source is listed");
        let pairs: BTreeSet<_> = moves.values().map(|it| (it.source, it.target)).collect();
        assert_eq!(pairs.len(), 1);
    }
}
