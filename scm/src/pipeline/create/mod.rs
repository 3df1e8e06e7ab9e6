//! Raft pipelines: a pure function from the usable datanodes and existing pipelines to new pipelines.
//!
//! Each datanode has a quota of pipelines that follows its share of new data. New pipelines are drawn from the unused quotas.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use ozone_common::ids::{DatanodeId, PipelineId};
use ozone_common::rng::Rng;
use ozone_model::{DiskClass, Redundancy, StoragePolicy};
use ozone_placement::{Map, Placer};
use ozone_proto::space::Room;

use super::{Pipeline, PipelineState};

/// Pipelines whose replacement one pass simulates.
const REPLACEMENT_TRIALS: usize = 8;
/// The draws among which a pipeline gets the members that share the fewest others.
const DRAWS: usize = 8;
/// The quota of the largest datanode, as a multiple of the average one.
const MAX_QUOTA_FACTOR: usize = 4;
const WIDTH: usize = 3;

/// Limits on pipeline creation, for each class.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Limits {
    /// The number of three-way pipelines of an average datanode.
    pub(crate) three_per_node: usize,
    /// Whether every datanode gets a single-node pipeline.
    pub(crate) ones: bool,
}

/// The datanodes that may receive the data of one class.
#[derive(Debug)]
pub(crate) struct Candidates {
    map: Arc<Map>,
    class: DiskClass,
    /// The disks that count. `None` stands for all, also while the class is full.
    disks: Option<DiskClass>,
    all: Vec<DatanodeId>,
    /// Those that are up, have room and keep up.
    fit: HashSet<DatanodeId>,
    silent: HashSet<DatanodeId>,
    /// Has the fit datanodes, and as many others as one pipeline needs: two members can still acknowledge writes.
    placer: Option<Placer>,
}

impl Candidates {
    /// `all` are in descending order of free space, and include the `silent` ones.
    pub(crate) fn new(
        map: &Arc<Map>,
        class: DiskClass,
        mut all: Vec<DatanodeId>,
        silent: HashSet<DatanodeId>,
        lags: impl Fn(DatanodeId) -> bool,
    ) -> Self {
        all.retain(|id| map.node(*id).is_some());
        let mut fit = HashSet::from_iter(
            all.iter()
                .copied()
                .filter(|id| !silent.contains(id) && !lags(*id)),
        );
        let disks = map.class_for(Redundancy::THREE.on(class), &|id| fit.contains(&id));
        fit.retain(|id| {
            map.node(*id)
                .is_some_and(|it| it.room(disks) == Room::Ample)
        });
        all.sort_by_key(|id| (silent.contains(id), !fit.contains(id)));
        let usable: HashSet<_> = all.iter().take(fit.len().max(WIDTH)).collect();
        Self {
            placer: Placer::new(map, Redundancy::THREE, disks, &|id| usable.contains(&id)),
            map: map.clone(),
            class,
            disks,
            all,
            fit,
            silent,
        }
    }

    pub(crate) fn class(&self) -> DiskClass {
        self.class
    }

    /// Whether a new Raft pipeline of fit datanodes would withstand the loss of a domain better.
    pub(crate) fn can_improve(&self, pipeline: &Pipeline) -> bool {
        self.has_fit_pipeline()
            && self
                .placer
                .as_ref()
                .is_some_and(|it| !it.allows(&pipeline.members))
    }

    pub(super) fn is_fit(&self, id: DatanodeId) -> bool {
        self.fit.contains(&id)
    }

    /// Whether the disks that count are full.
    pub(crate) fn is_full(&self, id: DatanodeId) -> bool {
        self.map.node(id).is_some_and(|it| it.is_full(self.disks))
    }

    /// Whether a three-way pipeline can consist of fit datanodes.
    pub(crate) fn has_fit_pipeline(&self) -> bool {
        self.fit.len() >= WIDTH
    }

    /// Returns the quotas before they are rounded.
    fn dues(&self, limit: usize) -> HashMap<DatanodeId, f64> {
        let shares = Vec::from_iter(self.placer.iter().flat_map(Placer::shares));
        let pipelines = limit as f64 * shares.len() as f64 / WIDTH as f64;
        let due = |share: f64| {
            (share * pipelines).clamp(
                limit.min(1) as f64,
                limit.saturating_mul(MAX_QUOTA_FACTOR) as f64,
            )
        };
        shares
            .into_iter()
            .map(|(id, share)| (id, due(share)))
            .collect()
    }

    fn quotas(&self, limit: usize) -> Counts {
        self.dues(limit)
            .into_iter()
            .map(|(id, due)| (id, due.round() as usize))
            .collect()
    }

    fn own<'a>(
        &self,
        alive: &'a [Arc<Pipeline>],
    ) -> impl Iterator<Item = &'a Pipeline> + Clone + use<'a> {
        let class = self.class;
        alive
            .iter()
            .map(AsRef::as_ref)
            .filter(move |it: &&Pipeline| it.class() == class)
    }
}

/// A pipeline to create.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NewPipeline {
    pub(crate) members: Vec<DatanodeId>,
    pub(crate) policy: StoragePolicy,
    /// The suggested leader.
    pub(crate) leader: DatanodeId,
}

/// Returns the pipelines to create in addition to `alive`: a single-node pipeline per usable datanode, and three-way
/// pipelines up to the quotas.
///
/// The pipelines of a silent datanode stay open for its return, and use up the quotas of their other members. So live
/// datanodes without any whole pipeline get one beyond their quota.
pub(crate) fn plan(
    candidates: &Candidates,
    alive: &[Arc<Pipeline>],
    limits: Limits,
    rng: &dyn Rng,
) -> Vec<NewPipeline> {
    let is_silent = |id| candidates.silent.contains(&id);
    let mut load = Load::of(candidates.own(alive));
    let alone = candidates
        .all
        .iter()
        .filter(|id| limits.ones && !load.ones.contains(id));
    let mut plans = Vec::from_iter(alone.map(|id| NewPipeline {
        members: vec![*id],
        policy: Redundancy::ONE.on(candidates.class),
        leader: *id,
    }));
    let mut quotas = candidates.quotas(limits.three_per_node);
    let threes = load.fill(candidates, &quotas, rng);
    let mut whole = Load::of(candidates.own(alive).filter(|it| it.is_whole(is_silent)));
    threes
        .iter()
        .for_each(|it| whole.add(&it.members, Some(it.leader)));
    quotas.retain(|id, quota| {
        *quota = (*quota).min(1);
        !is_silent(*id)
    });
    plans.extend(threes);
    plans.extend(whole.fill(candidates, &quotas, rng));
    plans
}

/// Returns a pipeline to close and its successors, if a datanode finds no partners, and lacks most of its quota, or a
/// pipeline while another has too many.
///
/// Each replacement lowers [`Load::lack`], so they come to an end.
pub(crate) fn replacement(
    candidates: &Candidates,
    alive: &[Arc<Pipeline>],
    limits: Limits,
    rng: &dyn Rng,
) -> Option<(PipelineId, Vec<NewPipeline>)> {
    let threes = candidates
        .own(alive)
        .filter(|it| it.replication == Redundancy::THREE);
    let (load, quotas) = (
        Load::of(threes.clone()),
        candidates.quotas(limits.three_per_node),
    );
    let dues = candidates.dues(limits.three_per_node);
    let has_excess = |id: &DatanodeId| {
        quotas
            .get(id)
            .is_some_and(|it| count(&load.threes, *id) > *it)
    };
    let is_uneven = quotas.keys().any(has_excess);
    let is_needy = |id: &DatanodeId| {
        let own = count(&load.threes, *id);
        // A quota that rounds now up and now down must not replace a pipeline each time.
        let lacks_one = dues.get(id).is_some_and(|due| due - own as f64 > 0.9);
        candidates.is_fit(*id) && (2 * own < count(&quotas, *id) || (is_uneven && lacks_one))
    };
    if !candidates.all.iter().any(is_needy)
        || threes
            .clone()
            .any(|it| it.state == PipelineState::PipelineAllocated)
        || load.next(candidates, &quotas, rng).is_some()
    {
        return None;
    }
    let frees_partners = |it: &&Pipeline| {
        it.members.iter().all(|id| quotas.contains_key(id))
            && (it.members.iter().any(has_excess) || !it.members.iter().any(is_needy))
    };
    let mut spare = Vec::from_iter(
        threes
            .clone()
            .filter(|it| it.is_open())
            .filter(frees_partners),
    );
    // The domains may deny the datanode these partners, so each pass tries others.
    spare.sort_by_cached_key(|_| rng.u64());
    spare
        .into_iter()
        .take(REPLACEMENT_TRIALS)
        .find_map(|closed| {
            let mut rest = Load::of(threes.clone().filter(|it| it.id != closed.id));
            let new = rest.fill(candidates, &quotas, rng);
            (rest.lack(&quotas) < load.lack(&quotas)).then_some((closed.id, new))
        })
}

type Counts = HashMap<DatanodeId, usize>;

fn count(map: &Counts, node: DatanodeId) -> usize {
    map.get(&node).copied().unwrap_or(0)
}

/// Pipeline counts per datanode and per pair of datanodes.
#[derive(Debug, Default)]
struct Load {
    ones: HashSet<DatanodeId>,
    threes: Counts,
    leads: Counts,
    together: HashMap<(DatanodeId, DatanodeId), usize>,
}

impl Load {
    fn of<'a>(pipelines: impl Iterator<Item = &'a Pipeline>) -> Self {
        let mut load = Self::default();
        for pipeline in pipelines {
            match pipeline.replication {
                Redundancy::ONE => load.ones.extend(&pipeline.members),
                _ => load.add(&pipeline.members, pipeline.suggested_leader),
            }
        }
        load
    }

    fn add(&mut self, members: &[DatanodeId], leader: Option<DatanodeId>) {
        for member in members {
            *self.threes.entry(*member).or_default() += 1;
        }
        if let Some(leader) = leader {
            *self.leads.entry(leader).or_default() += 1;
        }
        for pair in pairs(members) {
            *self.together.entry(pair).or_default() += 1;
        }
    }

    /// Measures the unused quotas. One datanode that lacks two pipelines weighs more than two that lack one.
    fn lack(&self, quotas: &Counts) -> usize {
        let lack = |(id, quota): (&DatanodeId, &usize)| {
            quota
                .saturating_sub(count(&self.threes, *id))
                .saturating_pow(2)
                .saturating_mul(1000)
                / (*quota).max(1)
        };
        quotas.iter().map(lack).fold(0, usize::saturating_add)
    }

    /// Adds pipelines while the quotas allow one, and returns them.
    fn fill(
        &mut self,
        candidates: &Candidates,
        quotas: &Counts,
        rng: &dyn Rng,
    ) -> Vec<NewPipeline> {
        let added = std::iter::from_fn(|| {
            let new = self.next(candidates, quotas, rng)?;
            self.add(&new.members, Some(new.leader));
            Some(new)
        });
        added.collect()
    }

    fn next(&self, candidates: &Candidates, quotas: &Counts, rng: &dyn Rng) -> Option<NewPipeline> {
        // The rounding of quotas must not leave out a datanode that is large enough to belong into every pipeline.
        let unused = |id, share: f64| {
            let unused = count(quotas, id).saturating_sub(count(&self.threes, id)) as f64;
            if share > 0.99 { unused * 1e6 } else { unused }
        };
        let shared = |members: &[DatanodeId]| -> usize {
            pairs(members).filter_map(|it| self.together.get(&it)).sum()
        };
        let draw = || candidates.placer.as_ref()?.draw(&unused, rng);
        let mut members = draw()?;
        for _ in 1..DRAWS {
            if shared(&members) > 0 {
                members = std::cmp::min_by_key(members, draw()?, |it| shared(it));
            }
        }
        Some(NewPipeline {
            leader: *members
                .iter()
                .min_by_key(|id| (count(&self.leads, **id), **id))?,
            members,
            policy: Redundancy::THREE.on(candidates.class),
        })
    }
}

fn pairs(members: &[DatanodeId]) -> impl Iterator<Item = (DatanodeId, DatanodeId)> {
    members.iter().flat_map(move |a| {
        members
            .iter()
            .filter(move |b| a < *b)
            .map(move |b| (*a, *b))
    })
}

#[cfg(test)]
mod tests;
