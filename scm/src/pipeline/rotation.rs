//! Gives datanodes new partners over time, so that many of them share in the rebuild of one.

use std::sync::Arc;

use ozone_common::ids::{DatanodeId, PipelineId};
use ozone_common::rng::Rng;

use super::Pipeline;
use super::create::{Candidates, NewPipeline};

/// Random exchanges that are tried before a rotation is skipped.
const ATTEMPTS: usize = 32;

/// Picks two of the `open` three-way pipelines, and returns each with a successor in which they have exchanged a member.
/// No datanode's number of pipelines changes, and a third pipeline stays open for writers.
pub(crate) fn rotate(
    open: &[Arc<Pipeline>],
    candidates: &Candidates,
    rng: &dyn Rng,
) -> Option<[(PipelineId, NewPipeline); 2]> {
    if open.len() < 3 {
        return None;
    }
    let pick = || {
        let pipeline = &open[rng.below(open.len() as u64) as usize];
        (
            pipeline,
            pipeline.members[rng.below(pipeline.members.len() as u64) as usize],
        )
    };
    (0..ATTEMPTS).find_map(|_| {
        let ((first, a), (second, b)) = (pick(), pick());
        Some([
            successor(first, a, b, candidates)?,
            successor(second, b, a, candidates)?,
        ])
    })
}

fn successor(
    old: &Pipeline,
    leaving: DatanodeId,
    joining: DatanodeId,
    candidates: &Candidates,
) -> Option<(PipelineId, NewPipeline)> {
    let exchange = |id: DatanodeId| if id == leaving { joining } else { id };
    let new = Pipeline {
        members: old.members.iter().copied().map(exchange).collect(),
        ..old.clone()
    };
    let is_allowed = !old.members.contains(&joining)
        && new.members.iter().all(|id| candidates.is_fit(*id))
        && !candidates.can_improve(&new);
    let planned = NewPipeline {
        members: new.members,
        policy: old.policy(),
        leader: old.suggested_leader.map_or(joining, exchange),
    };
    is_allowed.then_some((old.id, planned))
}
