#![allow(clippy::unwrap_used)]

use ozone_common::rng::SeededRng;
use ozone_placement::Level;

use super::*;
use crate::pipeline::id::generate;
use crate::placement::tests::{in_racks, map_of};
use crate::testing::node_id;

const LIMITS: Limits = Limits {
    three_per_node: 2,
    ones: false,
};

/// The pipelines of a cluster, as the coordinator changes them.
struct Cluster {
    alive: Vec<Arc<Pipeline>>,
    rng: SeededRng,
    closed: usize,
}

fn candidates(map: &Arc<Map>, silent: &[u128]) -> Candidates {
    let all = (1..=map.nodes().len() as u128).map(node_id).collect();
    let silent = silent.iter().copied().map(node_id).collect();
    Candidates::new(map, DiskClass::Disk, all, silent, |_| false)
}

fn equal(size: usize) -> Candidates {
    candidates(&in_racks(&"a".repeat(size)), &[])
}

impl Cluster {
    fn new() -> Self {
        Self {
            alive: Vec::new(),
            rng: SeededRng::new(1),
            closed: 0,
        }
    }

    fn add(&mut self, plans: Vec<NewPipeline>) -> usize {
        let count = plans.len();
        self.alive.extend(plans.into_iter().map(|plan| {
            Arc::new(Pipeline {
                id: generate(&self.rng, plan.policy),
                replication: plan.policy.redundancy,
                state: PipelineState::PipelineOpen,
                members: plan.members,
                suggested_leader: Some(plan.leader),
                changed_ms: 0,
            })
        }));
        count
    }

    /// Adds the pipelines that are due, and returns their number.
    fn extend(&mut self, candidates: &Candidates, limits: Limits) -> usize {
        let new = plan(candidates, &self.alive, limits, &self.rng);
        assert!(
            new.iter()
                .flat_map(|it| &it.members)
                .all(|id| !candidates.silent.contains(id))
        );
        self.add(new)
    }

    /// Runs passes until one changes nothing.
    fn settle(&mut self, candidates: &Candidates) {
        let settles = (0..50).any(|_| {
            let (replaced, new) = replacement(candidates, &self.alive, LIMITS, &self.rng).unzip();
            let before = self.alive.len();
            let is_unfit = |it: &Pipeline| {
                candidates.has_fit_pipeline() && it.members.iter().any(|id| candidates.is_full(*id))
            };
            self.alive.retain(|it| {
                Some(it.id) != replaced && !candidates.can_improve(it) && !is_unfit(it)
            });
            let closed = before - self.alive.len();
            self.closed += closed;
            closed + self.add(new.unwrap_or_default()) + self.extend(candidates, LIMITS) == 0
        });
        assert!(settles);
    }

    fn counts(&self) -> Counts {
        Load::of(self.alive.iter().map(AsRef::as_ref)).threes
    }
}

#[test]
fn the_survivors_of_a_rack_get_whole_pipelines_once() {
    for (racks, lost, added) in [
        ("aaabbb", 3, 1),
        ("aaabbbccc", 3, 2),
        ("aaaaaaaaabbbbbbbbb", 9, 3),
    ] {
        let (mut cluster, lost) = (Cluster::new(), Vec::from_iter(1..=lost));
        let mut extend = |silent| cluster.extend(&candidates(&in_racks(racks), silent), LIMITS);
        extend(&[]);
        assert_eq!(
            [extend(&lost), extend(&lost), extend(&[])],
            [added, 0, 0],
            "{racks}"
        );
    }
}

#[test]
fn rolling_restarts_add_pipelines_only_to_a_small_cluster_and_only_once() {
    for size in 3..=30 {
        let (mut cluster, map) = (Cluster::new(), in_racks(&"a".repeat(size)));
        cluster.extend(&candidates(&map, &[]), LIMITS);
        let mut restart_all = || -> usize {
            (1..=size as u128)
                .map(|n| cluster.extend(&candidates(&map, &[n]), LIMITS))
                .sum()
        };
        assert!(restart_all() <= if size < 6 { 2 } else { 0 }, "{size}");
        assert_eq!(restart_all(), 0, "{size}");
    }
}

#[test]
fn a_joining_datanode_gets_a_pipeline_by_at_most_one_replacement() {
    let mut cluster = Cluster::new();
    for size in 3..=30 {
        cluster.closed = 0;
        cluster.settle(&equal(size));
        assert_eq!(cluster.counts().len(), size);
        assert!(cluster.closed <= 1, "{size}");
    }
}

#[test]
fn pipelines_settle_across_the_domains_as_datanodes_join() {
    for (racks, level, most) in [
        ("aaabbcc", Level::Rack, 1),
        ("aaabbb", Level::Rack, 2),
        ("aaaaaab", Level::Rack, 2),
        ("aaaabbbbc", Level::Rack, 2),
        ("abcDEF", Level::Zone, 2),
    ] {
        let (mut cluster, map) = (Cluster::new(), in_racks(racks));
        for size in 3..=racks.len() {
            cluster.settle(&candidates(&in_racks(&racks[..size]), &[]));
        }
        for pipeline in &cluster.alive {
            let places = Vec::from_iter(
                pipeline
                    .members
                    .iter()
                    .map(|id| map.node(*id).unwrap().place),
            );
            assert!(
                places
                    .iter()
                    .all(|it| it.neighbours(&places, level) <= most),
                "{racks}"
            );
        }
        assert_eq!(cluster.counts().len(), racks.len(), "{racks}");
    }
}

#[test]
fn a_large_new_host_joins_every_pipeline() {
    let (mut cluster, host) = (Cluster::new(), |free| (String::new(), 0, free));
    cluster.settle(&equal(3));
    cluster.settle(&candidates(&map_of(&[400, 400, 400, 3000].map(host)), &[]));
    assert_eq!((cluster.alive.len(), cluster.counts()[&node_id(4)]), (3, 3));
}

#[test]
fn hosts_that_join_one_by_one_end_with_pipelines_by_their_size() {
    let hosts = [
        ("a", 50),
        ("b", 50),
        ("c", 50),
        ("a", 90),
        ("b", 150),
        ("c", 200),
    ]
    .map(|(zone, free)| (format!("/{zone}/r"), 0, free));
    let mut cluster = Cluster::new();
    (3..=6).for_each(|joined| cluster.settle(&candidates(&map_of(&hosts[..joined]), &[])));
    let counts = cluster.counts();
    assert!(
        counts[&node_id(5)] >= 3 && counts[&node_id(6)] >= 3,
        "{counts:?}"
    );
}

/// Blocks go to the pipelines as in [`crate::block::choose::by_free_space`].
#[test]
fn pipelines_fill_unequal_hosts_to_nine_tenths_of_the_announced_space() {
    const STEPS: u64 = 60;
    for seed in 0..20 {
        let (mut cluster, rng) = (Cluster::new(), SeededRng::new(seed));
        let (zones, count) = (1 + rng.below(4), 4 + rng.below(9));
        let mut hosts = Vec::from_iter(
            (0..count).map(|n| (format!("/{}/r", n % zones), 0, (1 << 40) << rng.below(4))),
        );
        let (first, mut stored) = (map_of(&hosts), 0);
        let announced = first.usable(Redundancy::THREE.into()).available;
        let index = |id: &DatanodeId| (1..=count).position(|n| node_id(n.into()) == *id).unwrap();
        loop {
            cluster.settle(&candidates(&map_of(&hosts), &[]));
            let counts = cluster.counts();
            let weight = |it: &Arc<Pipeline>| {
                let places =
                    Vec::from_iter(it.members.iter().map(|id| first.node(*id).unwrap().place));
                let least = it
                    .members
                    .iter()
                    .map(|id| hosts[index(id)].2 / counts[id] as u64)
                    .min()
                    .unwrap();
                least * u64::from(first.rules().of(Redundancy::THREE).allows(&places))
            };
            let weights = Vec::from_iter(cluster.alive.iter().map(weight));
            let total: u64 = weights.iter().sum();
            if total == 0 || stored >= announced / 10 * 9 {
                break;
            }
            for (pipeline, weight) in cluster.alive.iter().zip(weights) {
                let bytes = weight
                    .min((weight as f64 * (announced / STEPS) as f64 / total as f64).ceil() as u64);
                for host in pipeline.members.iter().map(index) {
                    (hosts[host].1, hosts[host].2) = (hosts[host].1 + bytes, hosts[host].2 - bytes);
                }
                stored += bytes;
            }
        }
        assert!(
            stored >= announced / 10 * 9,
            "seed {seed}: {stored} of {announced}: {hosts:?}"
        );
    }
}

#[test]
fn an_unfit_datanode_is_used_only_without_an_alternative() {
    for (racks, is_used) in [("aaa", true), ("aaaa", false)] {
        let (mut cluster, all) = (
            Cluster::new(),
            (1..=racks.len() as u128).map(node_id).collect(),
        );
        let nodes = Candidates::new(
            &in_racks(racks),
            DiskClass::Disk,
            all,
            HashSet::new(),
            |id| id == node_id(1),
        );
        cluster.extend(&nodes, LIMITS);
        assert_eq!(cluster.counts().contains_key(&node_id(1)), is_used);
    }
}

#[test]
fn each_datanode_gets_one_single_node_pipeline_and_existing_ones_are_not_planned_again() {
    let (mut cluster, limits) = (
        Cluster::new(),
        Limits {
            ones: true,
            ..LIMITS
        },
    );
    assert_eq!(
        [2, 3, 3, 4].map(|size| cluster.extend(&equal(size), limits)),
        [2, 3, 0, 1]
    );
    let leaders = cluster
        .alive
        .iter()
        .filter(|it| it.members.len() == 3)
        .map(|it| it.suggested_leader);
    assert_eq!(HashSet::<_>::from_iter(leaders).len(), 2);
}

#[test]
fn member_sets_differ_and_respect_the_limit() {
    let mut cluster = Cluster::new();
    cluster.extend(&equal(6), LIMITS);
    assert!(cluster.counts().values().all(|it| *it == 2));
    let sets = cluster
        .alive
        .iter()
        .map(|it| std::collections::BTreeSet::from_iter(&it.members));
    assert_eq!(HashSet::<_>::from_iter(sets).len(), 4);
}
