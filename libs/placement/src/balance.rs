//! The moves of one iteration of the balancer.
//!
//! The emptiest datanode takes from the fullest one that has a container for it. So bytes go straight to their final
//! place. Each move brings its two datanodes closer together, so a run always ends.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};

use ozone_common::ids::{ContainerId, DatanodeId};
use ozone_proto::scm::BalancerConfig;

use crate::{Place, Rule};

/// An automatic run moves data until each target has this share of the utilization of each source.
const AUTOMATIC_RATIO: f64 = 0.9;
/// It leaves a datanode alone that has fewer bytes, and less than one percent.
const NEGLIGIBLE_BYTES: u64 = 64 << 20;

/// The move of one replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Move {
    pub source: DatanodeId,
    pub target: DatanodeId,
    pub bytes: u64,
}

/// A datanode that takes part, with its disks of one class. Sizes are bytes of block data.
#[derive(Debug, Clone)]
pub struct Participant {
    pub id: DatanodeId,
    pub place: Place,
    /// In the containers of that class, on whichever disk.
    pub used: u64,
    /// The bytes that would fill it. With 0, it only gives.
    pub size: u64,
    pub free: u64,
}

impl Participant {
    fn percent_with(&self, added: f64) -> f64 {
        100.0 * (self.used as f64 + added) / self.size.max(1) as f64
    }

    /// The bits of a positive float have its order.
    fn rank(&self) -> u64 {
        self.percent_with(0.0).to_bits()
    }
}

/// A replica that may leave its datanode.
#[derive(Debug, Clone)]
pub struct Movable {
    pub id: ContainerId,
    pub bytes: u64,
    /// It must be closed first, so others go before it.
    pub is_open: bool,
    pub rule: Rule,
    /// All datanodes with a replica.
    pub holders: Vec<DatanodeId>,
    /// The places of the other replicas that count.
    pub others: Vec<Place>,
}

fn average(nodes: &[Participant]) -> f64 {
    let sum = |field: fn(&Participant) -> u64| nodes.iter().map(|it| field(it) as f64).sum::<f64>();
    100.0 * sum(|it| it.used) / sum(|it| it.size).max(1.0)
}

/// Whether every datanode is within `threshold` percentage points of the average.
pub fn is_balanced(nodes: &[Participant], threshold: f64) -> bool {
    let average = average(nodes);
    nodes
        .iter()
        .all(|it| (it.percent_with(0.0) - average).abs() <= threshold)
}

struct Planner<'a> {
    config: &'a BalancerConfig,
    movable: &'a dyn Fn(DatanodeId) -> Vec<Movable>,
    nodes: Vec<Participant>,
    average: f64,
    /// By position in `nodes`: the listed containers, the best last, and the bytes that have entered or left.
    listed: HashMap<usize, Vec<Movable>>,
    moved: BTreeMap<usize, u64>,
    bytes: u64,
    moves: BTreeMap<ContainerId, Move>,
}

impl Planner<'_> {
    /// Whether the two are far enough apart for a move of `bytes`.
    fn is_due(&self, source: &Participant, target: &Participant, bytes: u64) -> bool {
        let (from, bytes) = (source.percent_with(0.0), bytes as f64);
        if self.config.automatic {
            return (source.used >= NEGLIGIBLE_BYTES || from >= 1.0)
                && target.percent_with(bytes / 2.0)
                    < AUTOMATIC_RATIO * source.percent_with(-bytes / 2.0);
        }
        // As in Apache Ozone: from above the average to below it, with one end beyond the threshold.
        let (above, below) = (from - self.average, self.average - target.percent_with(0.0));
        above.min(below) > 0.0
            && above.max(below) > self.config.threshold
            && target.percent_with(bytes) < from
    }

    /// Returns the most bytes that the limits of the iteration leave to a pair.
    fn allowance(&self, source: usize, target: usize) -> u64 {
        let config = self.config;
        let max_nodes = (self.nodes.len() * config.max_datanodes_percent as usize / 100).max(2);
        let new = [source, target]
            .into_iter()
            .filter(|it| !self.moved.contains_key(it));
        if self.moved.len() + new.count() > max_nodes {
            return 0;
        }
        let left =
            |limit: u64, node| limit.saturating_sub(self.moved.get(&node).copied().unwrap_or(0));
        (config.max_bytes - self.bytes)
            .min(left(config.max_bytes_leaving, source))
            .min(left(config.max_bytes_entering, target))
            .min(self.nodes[target].free)
    }

    /// Removes the best container for a move from the list of `source`.
    fn pick(&mut self, source: usize, target: usize) -> Option<Movable> {
        let allowance = Some(self.allowance(source, target)).filter(|it| *it > 0)?;
        let (from, to) = (&self.nodes[source], &self.nodes[target]);
        self.listed.entry(source).or_insert_with(|| {
            let mut all = (self.movable)(from.id);
            all.sort_by_key(|it| (Reverse(it.is_open), it.bytes, Reverse(it.id)));
            all
        });
        let at = self.listed[&source].iter().rposition(|it| {
            (1..=allowance).contains(&it.bytes)
                && self.is_due(from, to, it.bytes)
                && it.rule.allows_move(&it.others, from.place, to.place)
                && !it.holders.contains(&to.id)
                && !self.moves.contains_key(&it.id)
        })?;
        Some(self.listed.get_mut(&source)?.remove(at))
    }

    fn record(&mut self, source: usize, target: usize, Movable { id, bytes, .. }: Movable) {
        self.nodes[source].used = self.nodes[source].used.saturating_sub(bytes);
        self.nodes[target].used += bytes;
        self.nodes[target].free -= bytes;
        for node in [source, target] {
            *self.moved.entry(node).or_default() += bytes;
        }
        self.bytes += bytes;
        let [source, target] = [source, target].map(|it| self.nodes[it].id);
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

/// Returns the moves of one iteration. At least two datanodes take part, whatever their share. `movable` is called only for
/// datanodes that should give, and once for each.
pub fn plan(
    nodes: Vec<Participant>,
    config: &BalancerConfig,
    movable: &dyn Fn(DatanodeId) -> Vec<Movable>,
) -> BTreeMap<ContainerId, Move> {
    let mut by_rank = BTreeSet::from_iter(nodes.iter().enumerate().map(|(at, it)| (it.rank(), at)));
    let mut targets = by_rank.clone();
    // For each target, the sources that have nothing for it. Their gap only shrinks.
    let mut exhausted = vec![Vec::new(); nodes.len()];
    let mut planner = Planner {
        config,
        movable,
        average: average(&nodes),
        nodes,
        listed: HashMap::new(),
        moved: BTreeMap::new(),
        bytes: 0,
        moves: BTreeMap::new(),
    };
    while let Some((_, target)) = targets.pop_first() {
        let (tried, mut found) = (&mut exhausted[target], None);
        tried.resize(planner.nodes.len(), false);
        let own = planner.nodes[target].rank();
        for &(_, source) in by_rank.iter().rev().take_while(|(rank, _)| *rank > own) {
            if !tried[source] && planner.is_due(&planner.nodes[source], &planner.nodes[target], 0) {
                found = planner.pick(source, target).map(|it| (source, it));
                tried[source] = found.is_none();
            }
            if found.is_some() {
                break;
            }
        }
        let Some((source, container)) = found else {
            *tried = Vec::new();
            continue;
        };
        let keys =
            |planner: &Planner<'_>| [source, target].map(|it| (planner.nodes[it].rank(), it));
        for key in keys(&planner) {
            by_rank.remove(&key);
            targets.remove(&key);
        }
        planner.record(source, target, container);
        // In one iteration, a datanode either gives or takes.
        by_rank.insert(keys(&planner)[0]);
        targets.insert(keys(&planner)[1]);
    }
    planner.moves
}

/// Estimates the bytes that the targets of `moves` take afterwards, until they are as utilized as all that take part in them.
pub fn later_bytes(nodes: &[Participant], moves: &BTreeMap<ContainerId, Move>) -> u64 {
    let targets = BTreeSet::from_iter(moves.values().map(|it| it.target));
    let sources = BTreeSet::from_iter(moves.values().map(|it| it.source));
    let involved = Vec::from_iter(
        nodes
            .iter()
            .filter(|it| targets.contains(&it.id) || sources.contains(&it.id))
            .cloned(),
    );
    let share = AUTOMATIC_RATIO * average(&involved) / 100.0;
    let lack = |it: &Participant| ((it.size as f64 * share) as u64).saturating_sub(it.used);
    let all: u64 = involved
        .iter()
        .filter(|it| targets.contains(&it.id))
        .map(lack)
        .sum();
    all.saturating_sub(moves.values().map(|it| it.bytes).sum())
}
