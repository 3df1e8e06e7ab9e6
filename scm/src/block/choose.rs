//! Pure functions that choose the pipeline and the container for a block.

use std::collections::HashSet;

use ozone_common::ids::{ContainerId, DatanodeId, PipelineId};
use ozone_proto::hdds::ExcludeListProto;

use crate::container::id_from_wire;
use crate::pipeline::Pipeline;
use crate::pipeline::wire::parse_pipeline_id;

/// The most blocks that a pipeline gets for each block of the fullest one.
const MAX_WEIGHT: u64 = 8;

/// Datanodes, containers and pipelines on which a client has seen failures.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ExcludeList {
    pub(crate) nodes: HashSet<DatanodeId>,
    pub(crate) containers: HashSet<ContainerId>,
    pub(crate) pipelines: HashSet<PipelineId>,
}

impl ExcludeList {
    /// Parses the list of a request, skipping invalid ids.
    pub(crate) fn from_proto(list: &ExcludeListProto) -> Self {
        let nodes = list.datanodes.iter().filter_map(|id| id.parse().ok());
        let containers = list.container_ids.iter().filter_map(|id| id_from_wire(*id));
        let pipelines = list.pipeline_ids.iter().filter_map(parse_pipeline_id);
        Self {
            nodes: nodes.collect(),
            containers: containers.collect(),
            pipelines: pipelines.collect(),
        }
    }

    pub(super) fn allows(&self, pipeline: &Pipeline) -> bool {
        !self.pipelines.contains(&pipeline.id) && pipeline.is_whole(|id| self.nodes.contains(&id))
    }
}

/// Returns the best of the pipelines that have a live quorum. The writer's exclusions are only preferences, because they
/// outlast the failures.
pub(crate) fn candidates<P: AsRef<Pipeline>>(
    mut open: Vec<P>,
    excluded: &ExcludeList,
    is_silent: impl Fn(DatanodeId) -> bool,
    has_room: impl Fn(&Pipeline) -> bool,
) -> Vec<P> {
    open.retain(|it| it.as_ref().has_quorum(&is_silent));
    let has_failed = |id| is_silent(id) || excluded.nodes.contains(&id);
    let preferences: [&dyn Fn(&Pipeline) -> bool; 4] = [
        &|it| excluded.allows(it),
        &has_room,
        &|it| !excluded.pipelines.contains(&it.id) && it.has_quorum(has_failed),
        &|it| it.is_whole(&is_silent),
    ];
    for is_better in preferences {
        let (better, rest): (Vec<_>, Vec<_>) =
            open.into_iter().partition(|it| is_better(it.as_ref()));
        open = if better.is_empty() { rest } else { better };
    }
    open
}

/// Returns a round-robin schedule in which each pipeline appears in proportion to its `free` bytes. Pipelines without
/// any appear only if there is no other.
pub(crate) fn by_free_space<P: Clone>(pipelines: Vec<P>, free: impl Fn(&P) -> u64) -> Vec<P> {
    let mut roomy: Vec<_> = pipelines.iter().map(|it| (it, free(it))).collect();
    roomy.retain(|(_, free)| *free > 0);
    let sizes = || roomy.iter().map(|(_, free)| *free);
    let (Some(least), Some(most)) = (sizes().min(), sizes().max()) else {
        return pipelines;
    };
    let unit = least.max(most / MAX_WEIGHT);
    let mut schedule = Vec::new();
    for round in 0..MAX_WEIGHT {
        let due = roomy
            .iter()
            .filter(|(_, free)| round == 0 || free.saturating_add(unit / 2) / unit > round);
        schedule.extend(due.map(|(pipeline, _)| P::clone(pipeline)));
    }
    schedule
}

/// Returns the first container, round-robin from position `turn`, that is not excluded and has space for `size` bytes.
/// `used` returns the used bytes of a container.
pub(crate) fn container(
    open: &[ContainerId],
    excluded: &ExcludeList,
    size: u64,
    limit: u64,
    turn: usize,
    used: impl Fn(ContainerId) -> u64,
) -> Option<ContainerId> {
    let has_space = |id: &ContainerId| used(*id).saturating_add(size) <= limit;
    let wanted = |id: &ContainerId| !excluded.containers.contains(id);
    let rotated = || {
        open.iter()
            .cycle()
            .skip(turn % open.len().max(1))
            .take(open.len())
    };
    rotated().copied().find(|id| wanted(id) && has_space(id))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ozone_model::Redundancy;
    use ozone_proto::hdds::PipelineState;

    use super::*;
    use crate::pipeline::wire;
    use crate::testing::{node_id, pipeline_id};

    fn pipeline(id: u128, members: &[u128]) -> Arc<Pipeline> {
        Arc::new(Pipeline {
            id: pipeline_id(id),
            replication: Redundancy::THREE,
            state: PipelineState::PipelineOpen,
            members: members.iter().map(|n| node_id(*n)).collect(),
            suggested_leader: None,
            changed_ms: 0,
        })
    }

    fn ids(pipelines: &[Arc<Pipeline>]) -> Vec<PipelineId> {
        pipelines.iter().map(|pipeline| pipeline.id).collect()
    }

    #[test]
    fn a_whole_pipeline_is_preferred_and_one_without_a_live_quorum_is_never_chosen() {
        let open = [
            pipeline(1, &[1, 2, 4]),
            pipeline(2, &[3, 4, 5]),
            pipeline(3, &[4, 5, 6]),
        ];
        let (rack, none) = (
            HashSet::from([1, 2, 3].map(node_id)),
            ExcludeList::default(),
        );
        let choose = |count: usize, excluded, silent: &HashSet<_>| {
            ids(&candidates(
                open[..count].to_vec(),
                excluded,
                |id| silent.contains(&id),
                |_| true,
            ))
        };
        assert_eq!(choose(3, &none, &rack), [pipeline_id(3)]);
        assert_eq!(choose(2, &none, &rack), [pipeline_id(2)]);
        assert!(choose(1, &none, &rack).is_empty());
        let seen_by_writer = ExcludeList {
            nodes: rack,
            ..ExcludeList::default()
        };
        assert_eq!(
            choose(2, &seen_by_writer, &HashSet::new()),
            [pipeline_id(2)]
        );
    }

    #[test]
    fn pipelines_get_blocks_in_proportion_to_their_free_space() {
        let schedule = |free: &[u64]| by_free_space(free.to_vec(), |free| *free);
        assert_eq!(schedule(&[100, 110]), [100, 110]);
        assert_eq!(schedule(&[100, 0, 290]), [100, 290, 290, 290]);
        assert_eq!(schedule(&[1, 1 << 40]).len(), 9);
        assert_eq!(schedule(&[0, 0]), [0, 0]);
    }

    #[test]
    fn exclude_list_applies_unless_it_excludes_all_pipelines() {
        let open = vec![pipeline(1, &[1, 2, 3]), pipeline(2, &[4, 5, 6])];
        let list = ExcludeListProto {
            datanodes: vec![node_id(2).to_string(), "nonsense".to_owned()],
            container_ids: vec![],
            pipeline_ids: vec![],
        };
        let mut excluded = ExcludeList::from_proto(&list);
        assert_eq!(
            ids(&candidates(open.clone(), &excluded, |_| false, |_| true)),
            [pipeline_id(2)]
        );
        excluded.pipelines.insert(pipeline_id(2));
        let with_quorum = candidates(open.clone(), &excluded, |_| false, |_| true);
        assert_eq!(ids(&with_quorum), [pipeline_id(1)]);
        excluded.nodes.insert(node_id(3));
        assert_eq!(candidates(open, &excluded, |_| false, |_| true).len(), 2);
        let by_id = ExcludeListProto {
            pipeline_ids: vec![wire::pipeline_id(pipeline_id(7))],
            ..ExcludeListProto::default()
        };
        assert!(
            ExcludeList::from_proto(&by_id)
                .pipelines
                .contains(&pipeline_id(7))
        );
    }

    #[test]
    fn round_robin_skips_full_containers() {
        let open = [ContainerId(1), ContainerId(2), ContainerId(3)];
        let none = ExcludeList::default();
        let pick = |turn| {
            container(&open, &none, 10, 100, turn, |id| match id.get() {
                2 => 95,
                _ => 0,
            })
        };
        assert_eq!(pick(0), Some(ContainerId(1)));
        assert_eq!(pick(1), Some(ContainerId(3)));
        assert_eq!(pick(2), Some(ContainerId(3)));
        assert_eq!(pick(3), Some(ContainerId(1)));
        let full = container(&open, &none, 10, 100, 0, |_| 91);
        assert_eq!(full, None);
        assert_eq!(container(&[], &none, 10, 100, 5, |_| 0), None);
    }

    #[test]
    fn excluded_containers_are_not_chosen() {
        let open = [ContainerId(1), ContainerId(2)];
        let excluded = ExcludeList {
            containers: HashSet::from([ContainerId(1)]),
            ..ExcludeList::default()
        };
        let pick = container(&open, &excluded, 1, 100, 0, |_| 0);
        assert_eq!(pick, Some(ContainerId(2)));
    }
}
