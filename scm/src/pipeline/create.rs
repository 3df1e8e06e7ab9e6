//! Pipeline placement: a pure function from the usable datanodes and existing pipelines to new pipelines.

use std::collections::{HashMap, HashSet};

use ozone_common::ids::{DatanodeId, PipelineId};
use ozone_model::Redundancy;

use super::{Pipeline, PipelineState};
use crate::node::NodeView;
use crate::placement::Placement;

/// Pipelines whose replacement one pass simulates.
const REPLACEMENT_TRIALS: usize = 8;

/// Limits on pipeline creation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Limits {
    /// Maximum number of three-way pipelines per datanode.
    pub(crate) three_per_node: usize,
    /// Whether every datanode gets a single-node pipeline.
    pub(crate) ones: bool,
}

/// The datanodes that may receive data, best first.
#[derive(Debug)]
pub(crate) struct Candidates {
    all: Vec<DatanodeId>,
    /// How many of them, from the start, have room and keep up.
    fit: usize,
    /// Those at the end, which are down.
    silent: HashSet<DatanodeId>,
    /// All datanodes, sorted by id.
    views: Vec<NodeView>,
    /// How many members of a three-way pipeline may share a rack.
    per_rack: usize,
}

impl Candidates {
    /// `nodes` are in descending order of free space.
    pub(crate) fn new(
        nodes: impl Iterator<Item = DatanodeId>,
        is_fit: impl Fn(DatanodeId) -> bool,
    ) -> Self {
        let (mut all, unfit): (Vec<_>, Vec<_>) = nodes.partition(|id| is_fit(*id));
        let fit = all.len();
        all.extend(unfit);
        Self {
            all,
            fit,
            silent: HashSet::new(),
            views: Vec::new(),
            per_rack: Redundancy::THREE.nodes(),
        }
    }

    /// Marks the datanodes that are down. Must precede [`Self::in_racks`].
    pub(crate) fn with_silent(mut self, silent: HashSet<DatanodeId>) -> Self {
        self.fit = self.all[..self.fit]
            .iter()
            .filter(|id| !silent.contains(id))
            .count();
        self.all.sort_by_key(|id| silent.contains(id));
        Self { silent, ..self }
    }

    /// Adds the racks. `views` are all datanodes, sorted by id.
    pub(crate) fn in_racks(self, views: Vec<NodeView>) -> Self {
        let per_rack = Placement::new(&views, Redundancy::THREE).voters_per_rack(self.for_threes());
        Self {
            views,
            per_rack,
            ..self
        }
    }

    /// Whether a new Raft pipeline of fit datanodes would withstand the loss of a rack better.
    pub(crate) fn can_improve(&self, pipeline: &Pipeline) -> bool {
        let (placement, members) = (
            Placement::new(&self.views, pipeline.replication),
            &pipeline.members,
        );
        self.has_fit_pipeline()
            && members
                .iter()
                .any(|id| placement.neighbours(members, *id) >= self.per_rack)
    }

    pub(super) fn is_fit(&self, id: DatanodeId) -> bool {
        self.all[..self.fit].contains(&id)
    }

    /// Whether a three-way pipeline can consist of fit datanodes.
    pub(crate) fn has_fit_pipeline(&self) -> bool {
        self.fit >= Redundancy::THREE.nodes()
    }

    /// Returns the fit datanodes, and as many others as one pipeline needs: two members can still acknowledge writes.
    fn for_threes(&self) -> &[DatanodeId] {
        &self.all[..self.fit.max(Redundancy::THREE.nodes()).min(self.all.len())]
    }
}

/// A pipeline to create.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NewPipeline {
    pub(crate) members: Vec<DatanodeId>,
    pub(crate) replication: Redundancy,
    /// The suggested leader.
    pub(crate) leader: DatanodeId,
}

/// Returns the pipelines to create in addition to `alive`: a single-node pipeline per usable datanode, and three-way
/// pipelines on the least loaded datanodes.
///
/// The pipelines of a silent datanode stay open for its return, and use up the limit of their other members. So live
/// datanodes without any whole pipeline get one beyond the limit.
pub(crate) fn plan<'a>(
    candidates: &Candidates,
    alive: impl Iterator<Item = &'a Pipeline>,
    limits: Limits,
) -> Vec<NewPipeline> {
    let alive = Vec::from_iter(alive);
    let is_silent = |id| candidates.silent.contains(&id);
    let mut load = Load::of(alive.iter().copied());
    let mut whole = Load::of(alive.into_iter().filter(|it| it.is_whole(is_silent)));
    let mut plans = Vec::new();
    if limits.ones {
        let alone = candidates
            .all
            .iter()
            .filter(|node| !load.ones.contains_key(node));
        plans.extend(alone.map(|node| NewPipeline {
            members: vec![*node],
            replication: Redundancy::ONE,
            leader: *node,
        }));
    }
    let (usable, limit) = (candidates.for_threes(), limits.three_per_node);
    let live = Vec::from_iter(usable.iter().copied().filter(|id| !is_silent(*id)));
    while let Some(three) = next_three(candidates, usable, &load, limit)
        .or_else(|| next_three(candidates, &live, &whole, limit.min(1)))
    {
        for counts in [&mut load, &mut whole] {
            counts.add(Redundancy::THREE, &three.members, Some(three.leader));
        }
        plans.push(three);
    }
    plans
}

/// Returns the pipeline to close so that [`plan`] can use an idle datanode, if the limit leaves it no partners.
///
/// One member at least keeps another pipeline, so each replacement lowers the number of idle datanodes.
pub(crate) fn to_replace<'a>(
    candidates: &Candidates,
    alive: impl Iterator<Item = &'a Pipeline>,
    limits: Limits,
) -> Option<PipelineId> {
    let threes: Vec<_> = alive
        .filter(|it| it.replication == Redundancy::THREE)
        .collect();
    let (load, fit) = (
        Load::of(threes.iter().copied()),
        &candidates.all[..candidates.fit],
    );
    if fit.iter().all(|node| load.threes.contains_key(node))
        || threes
            .iter()
            .any(|it| it.state == PipelineState::PipelineAllocated)
        || next_three(candidates, fit, &load, limits.three_per_node).is_some()
    {
        return None;
    }
    let usable: HashSet<_> = candidates.for_threes().iter().collect();
    let covered = |pipeline: &Pipeline| {
        pipeline
            .members
            .iter()
            .filter(|id| count(&load.threes, **id) > 1)
            .count()
    };
    let frees_partners =
        |pipeline: &Pipeline| pipeline.members.iter().all(|id| usable.contains(id));
    let mut spare: Vec<_> = threes
        .iter()
        .copied()
        .filter(|it| it.is_open() && covered(it) > 0 && frees_partners(it))
        .collect();
    spare.sort_by_key(|it| std::cmp::Reverse((covered(it), it.changed_ms, it.id)));
    // The racks may deny the idle datanode these partners.
    let helps = |closed: &&Pipeline| {
        let rest = || threes.iter().copied().filter(|it| it.id != closed.id);
        let new = plan(
            candidates,
            rest(),
            Limits {
                ones: false,
                ..limits
            },
        );
        let members = rest()
            .flat_map(|it| &it.members)
            .chain(new.iter().flat_map(|it| &it.members));
        let busy: HashSet<_> = members.collect();
        busy.len() > load.threes.len()
    };
    spare
        .into_iter()
        .take(REPLACEMENT_TRIALS)
        .find(helps)
        .map(|it| it.id)
}

/// Pipeline counts per datanode and per pair of datanodes.
#[derive(Debug, Default)]
struct Load {
    ones: HashMap<DatanodeId, usize>,
    threes: HashMap<DatanodeId, usize>,
    leads: HashMap<DatanodeId, usize>,
    together: HashMap<(DatanodeId, DatanodeId), usize>,
}

impl Load {
    fn of<'a>(pipelines: impl Iterator<Item = &'a Pipeline>) -> Self {
        let mut load = Self::default();
        for pipeline in pipelines {
            load.add(
                pipeline.replication,
                &pipeline.members,
                pipeline.suggested_leader,
            );
        }
        load
    }

    fn add(&mut self, kind: Redundancy, members: &[DatanodeId], leader: Option<DatanodeId>) {
        let count = match kind {
            Redundancy::ONE => &mut self.ones,
            Redundancy::THREE | Redundancy::ErasureCoded(_) => &mut self.threes,
        };
        for member in members {
            *count.entry(*member).or_default() += 1;
        }
        if kind == Redundancy::ONE {
            return;
        }
        if let Some(leader) = leader {
            *self.leads.entry(leader).or_default() += 1;
        }
        for a in members {
            for b in members.iter().filter(|b| *b != a) {
                *self.together.entry((*a, *b)).or_default() += 1;
            }
        }
    }

    fn together(&self, node: DatanodeId, others: &[DatanodeId]) -> usize {
        let shared = |other: &DatanodeId| self.together.get(&(node, *other)).copied();
        others.iter().filter_map(shared).sum()
    }
}

fn count(map: &HashMap<DatanodeId, usize>, node: DatanodeId) -> usize {
    map.get(&node).copied().unwrap_or(0)
}

/// Picks the three least loaded datanodes below `limit`. Ties go to another rack, then to datanodes that share the
/// fewest pipelines, then to the earlier one.
fn next_three(
    candidates: &Candidates,
    usable: &[DatanodeId],
    load: &Load,
    limit: usize,
) -> Option<NewPipeline> {
    let placement = Placement::new(&candidates.views, Redundancy::THREE);
    let mut members: Vec<DatanodeId> = Vec::new();
    for _ in 0..Redundancy::THREE.nodes() {
        let free = usable.iter().copied();
        let free = free.filter(|n| !members.contains(n) && count(&load.threes, *n) < limit);
        let neighbours = |n: &DatanodeId| placement.neighbours(&members, *n);
        let free = free.filter(|n| neighbours(n) < candidates.per_rack);
        let best = free.min_by_key(|n| {
            (
                count(&load.threes, *n),
                neighbours(n),
                load.together(*n, &members),
            )
        });
        members.push(best?);
    }
    let leader = members
        .iter()
        .copied()
        .min_by_key(|n| (count(&load.leads, *n), *n))?;
    Some(NewPipeline {
        members,
        replication: Redundancy::THREE,
        leader,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::placement::tests::in_racks;
    use crate::testing::{node_id, pipeline_id};

    const LIMITS: Limits = Limits {
        three_per_node: 2,
        ones: true,
    };

    fn nodes(range: std::ops::RangeInclusive<u128>) -> Candidates {
        Candidates::new(range.map(node_id), |_| true)
    }

    fn existing(plans: &[NewPipeline]) -> Vec<Pipeline> {
        let numbered = plans.iter().zip(1..);
        numbered
            .map(|(plan, n)| Pipeline {
                id: pipeline_id(n),
                replication: plan.replication,
                state: PipelineState::PipelineOpen,
                members: plan.members.clone(),
                suggested_leader: Some(plan.leader),
                changed_ms: 0,
            })
            .collect()
    }

    fn threes(plans: &[NewPipeline]) -> Vec<&NewPipeline> {
        let three = |p: &&NewPipeline| p.replication == Redundancy::THREE;
        plans.iter().filter(three).collect()
    }

    /// Adds the pipelines that are due while these datanodes are silent, and returns their number.
    fn extend(plans: &mut Vec<NewPipeline>, racks: &str, silent: &[u128]) -> usize {
        let nodes = nodes(1..=racks.len() as u128)
            .with_silent(silent.iter().copied().map(node_id).collect())
            .in_racks(in_racks(racks));
        let new = plan(&nodes, existing(plans).iter(), LIMITS);
        assert!(
            new.iter()
                .flat_map(|it| &it.members)
                .all(|id| !nodes.silent.contains(id))
        );
        plans.extend_from_slice(&new);
        new.len()
    }

    #[test]
    fn the_survivors_of_a_rack_get_whole_pipelines_once() {
        for (racks, lost, added) in [
            ("aaabbb", 3, 1),
            ("aaabbbccc", 3, 2),
            ("aaaaaaaaabbbbbbbbb", 9, 3),
            ("abc", 1, 0),
        ] {
            let (mut plans, lost) = (Vec::new(), Vec::from_iter(1..=lost));
            extend(&mut plans, racks, &[]);
            assert_eq!(extend(&mut plans, racks, &lost), added, "{racks}");
            assert_eq!(extend(&mut plans, racks, &lost), 0, "{racks}");
            assert_eq!(extend(&mut plans, racks, &[]), 0, "{racks}");
        }
    }

    #[test]
    fn rolling_restarts_add_pipelines_only_to_a_small_cluster_and_only_once() {
        for size in 3..=30 {
            let (mut plans, racks) = (Vec::new(), "a".repeat(size));
            extend(&mut plans, &racks, &[]);
            let mut restart_all = || -> usize {
                (1..=size as u128)
                    .map(|n| extend(&mut plans, &racks, &[n]))
                    .sum()
            };
            assert!(restart_all() <= if size < 6 { 2 } else { 0 }, "{size}");
            assert_eq!(restart_all(), 0, "{size}");
        }
    }

    #[test]
    fn a_joining_datanode_gets_a_pipeline_by_at_most_one_replacement() {
        let mut plans = Vec::new();
        for size in 3..=30 {
            let (nodes, mut alive) = (nodes(1..=size), existing(&plans));
            let replaced = to_replace(&nodes, alive.iter(), LIMITS);
            if let Some(at) = alive.iter().position(|it| Some(it.id) == replaced) {
                alive.remove(at);
                plans.remove(at);
            }
            plans.extend(plan(&nodes, alive.iter(), LIMITS));
            let alive = existing(&plans);
            assert_eq!(Load::of(alive.iter()).threes.len(), nodes.all.len());
            assert_eq!(to_replace(&nodes, alive.iter(), LIMITS), None);
        }
    }

    #[test]
    fn pipelines_settle_across_the_racks_as_datanodes_join() {
        for (racks, per_rack, busy) in [
            ("aaabbcc", 1, 7),
            ("aaabbb", 2, 6),
            ("aaaaaab", 2, 5),
            ("aaaabbbbc", 2, 9),
        ] {
            let (mut plans, views) = (Vec::new(), in_racks(racks));
            for size in 3..=racks.len() {
                let nodes = nodes(1..=size as u128).in_racks(in_racks(&racks[..size]));
                let settles = (0..10).any(|_| {
                    let alive = existing(&plans);
                    let replaced = to_replace(&nodes, alive.iter(), LIMITS);
                    let mut stays = alive
                        .iter()
                        .map(|it| Some(it.id) != replaced && !nodes.can_improve(it));
                    plans.retain(|_| stays.next().unwrap());
                    let new = plan(&nodes, existing(&plans).iter(), LIMITS);
                    let is_settled = new.is_empty() && plans.len() == alive.len();
                    plans.extend(new);
                    is_settled
                });
                assert!(settles, "{racks}");
            }
            let placement = Placement::new(&views, Redundancy::THREE);
            for NewPipeline { members, .. } in &plans {
                assert!(
                    members
                        .iter()
                        .all(|id| placement.neighbours(members, *id) < per_rack),
                    "{racks}"
                );
            }
            assert_eq!(
                Load::of(existing(&plans).iter()).threes.len(),
                busy,
                "{racks}"
            );
        }
    }

    #[test]
    fn an_unfit_datanode_is_used_only_without_an_alternative() {
        for (size, is_used) in [(3, true), (4, false)] {
            let nodes = Candidates::new((1..=size).map(node_id), |id| id != node_id(1));
            let plans = plan(&nodes, std::iter::empty(), LIMITS);
            assert_eq!(
                threes(&plans)
                    .iter()
                    .any(|it| it.members.contains(&node_id(1))),
                is_used
            );
        }
    }

    #[test]
    fn two_datanodes_get_only_single_node_pipelines() {
        let plans = plan(&nodes(1..=2), std::iter::empty(), LIMITS);
        assert_eq!(plans.len(), 2);
        assert!(threes(&plans).is_empty());
    }

    #[test]
    fn three_way_pipelines_get_different_leaders() {
        let plans = plan(&nodes(1..=3), std::iter::empty(), LIMITS);
        let threes = threes(&plans);
        assert_eq!((plans.len(), threes.len()), (5, 2));
        assert_ne!(threes[0].leader, threes[1].leader);
    }

    #[test]
    fn existing_pipelines_are_not_planned_again() {
        let plans = plan(&nodes(1..=3), std::iter::empty(), LIMITS);
        let alive = existing(&plans);
        assert!(plan(&nodes(1..=3), alive.iter(), LIMITS).is_empty());
        let more = plan(&nodes(1..=4), alive.iter(), LIMITS);
        assert_eq!(more.len(), 1);
        assert_eq!(more[0].members, [node_id(4)]);
    }

    #[test]
    fn member_sets_differ_and_respect_the_limit() {
        let plans = plan(&nodes(1..=6), std::iter::empty(), LIMITS);
        let threes = threes(&plans);
        assert_eq!(threes.len(), 4);
        for node in nodes(1..=6).all {
            let of = threes.iter().filter(|p| p.members.contains(&node)).count();
            assert_eq!(of, 2, "{node}");
        }
        let mut sets: Vec<_> = threes
            .iter()
            .map(|p| {
                let mut members = p.members.clone();
                members.sort();
                members
            })
            .collect();
        sets.sort();
        sets.dedup();
        assert_eq!(sets.len(), 4);
    }

    #[test]
    fn single_node_pipelines_can_be_disabled() {
        let limits = Limits {
            three_per_node: 1,
            ones: false,
        };
        let plans = plan(&nodes(1..=3), std::iter::empty(), limits);
        assert_eq!(plans.len(), 1);
        assert_eq!(plans[0].replication, Redundancy::THREE);
    }
}
