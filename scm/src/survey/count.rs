//! Derives a survey from probes and reports, without I/O.

use std::collections::{BTreeSet, HashMap, HashSet};

use ozone_common::ids::{ContainerId, DatanodeId, PipelineId};
use ozone_proto::scm::{LaggingMember, Survey};

use super::probe::{Confirmation, Probed};
use crate::node::{NodeView, OperationalState};
use crate::pipeline::Pipeline;
use crate::replication::drain::add_to_sample;
use crate::replication::{ReplicationView, min_in_service};

/// The last probe of each datanode.
#[derive(Default)]
pub(super) struct Evidence(HashMap<DatanodeId, Probed>);

impl Evidence {
    pub(super) fn extend(&mut self, probes: Vec<(DatanodeId, Probed)>) {
        self.0.extend(probes);
    }

    /// Returns the containers of which a replica is about to be deleted.
    pub(super) fn deleting(&self) -> impl Iterator<Item = ContainerId> {
        self.0
            .values()
            .flatten()
            .flat_map(|it| &it.deleting)
            .copied()
    }

    fn confirmation(&self, node: DatanodeId) -> Option<&Confirmation> {
        self.0.get(&node)?.as_ref().ok()
    }

    /// Whether the datanode is unreachable, or still searches for lost block files.
    fn confirms_no_replica(&self, node: DatanodeId) -> bool {
        let outcome = self.0.get(&node).map(Result::as_ref);
        outcome.is_some_and(|it| it.ok().is_none_or(|it| it.is_searching))
    }

    fn follows(&self, node: DatanodeId, pipeline: PipelineId) -> bool {
        self.confirmation(node)
            .is_some_and(|it| !it.lagging.contains(&pipeline))
    }

    /// Returns the datanodes that have confirmed a complete replica, and will keep it.
    fn copies(&self, view: &ReplicationView<'_>, watermark: u64) -> Vec<DatanodeId> {
        let keeps = |node: &DatanodeId| {
            !view.container.condemned.contains(node)
                && self
                    .confirmation(*node)
                    .is_some_and(|it| !it.is_searching && !it.deleting.contains(&view.container.id))
        };
        view.complete(watermark)
            .map(|it| it.node)
            .filter(keeps)
            .collect()
    }

    /// Returns the members of a container with too few copies whose next report may reach the watermark.
    pub(super) fn may_catch_up(
        &self,
        view: &ReplicationView<'_>,
        watermark: u64,
    ) -> Vec<DatanodeId> {
        let (container, copies) = (view.container, self.copies(view, watermark));
        if copies.len() >= container.replication.nodes() {
            return Vec::new();
        }
        let is_behind = |node: &DatanodeId| {
            let has_replica = view.replicas.iter().any(|it| it.node == *node);
            !copies.contains(node)
                && !self.confirms_no_replica(*node)
                && self.follows(*node, container.pipeline)
                && (has_replica || container.accepts_commits())
        };
        container
            .members
            .iter()
            .copied()
            .filter(is_behind)
            .collect()
    }
}

/// The survey so far.
pub(super) struct Count {
    survey: Survey,
    stopping: HashSet<DatanodeId>,
    /// These may be switched off without a further check.
    in_maintenance: HashSet<DatanodeId>,
    /// The containers that SCM does not know, and those of them on `stopping` datanodes.
    unknown: BTreeSet<ContainerId>,
    unknown_stopping: BTreeSet<ContainerId>,
}

impl Count {
    pub(super) fn new(began_ms: u64, stopping: Vec<DatanodeId>, nodes: &[NodeView]) -> Self {
        let in_maintenance = nodes
            .iter()
            .filter(|node| node.state == OperationalState::InMaintenance);
        Self {
            in_maintenance: in_maintenance.map(|node| node.id).collect(),
            survey: Survey {
                began_ms,
                ..Survey::default()
            },
            stopping: stopping.into_iter().collect(),
            unknown: BTreeSet::new(),
            unknown_stopping: BTreeSet::new(),
        }
    }

    fn staying(&self, nodes: &[DatanodeId]) -> Vec<DatanodeId> {
        nodes
            .iter()
            .copied()
            .filter(|node| !self.stopping.contains(node) && !self.in_maintenance.contains(node))
            .collect()
    }

    /// Returns the datanodes that have confirmed nothing, or are about to stop.
    pub(super) fn doubtful_nodes(&self, evidence: &Evidence) -> Vec<DatanodeId> {
        let silent = evidence
            .0
            .keys()
            .filter(|id| evidence.confirms_no_replica(**id));
        silent.chain(&self.stopping).copied().collect()
    }

    /// Counts a container that has data.
    pub(super) fn add_container(
        &mut self,
        view: &ReplicationView<'_>,
        watermark: u64,
        evidence: &Evidence,
    ) {
        let (container, copies) = (view.container, evidence.copies(view, watermark));
        // A datanode that has not reported may have any replica that it was once given.
        let may_hold = |node: &DatanodeId| {
            view.replicas.iter().any(|it| it.node == *node)
                || (evidence.confirms_no_replica(*node) && container.may_be_on(*node))
        };
        let count_on = |nodes: &[DatanodeId]| {
            view.distinct(view.replicas.iter().filter(|it| nodes.contains(&it.node)))
        };
        let (confirmed, readable) = (count_on(&copies), container.replication.min_readable());
        if count_on(&self.staying(&copies)) < min_in_service(container.replication)
            && self.stopping.iter().any(may_hold)
        {
            add_to_sample(
                self.survey.blocking_containers.get_or_insert_default(),
                container.id,
            );
        }
        let survey = &mut self.survey;
        survey.fewest_copies = Some(
            survey
                .fewest_copies
                .unwrap_or(u32::MAX)
                .min((confirmed + 1).saturating_sub(readable) as u32),
        );
        let spare = view.spare_domains(&copies).map(|it| it as u32);
        survey.spare_domains.resize(spare.len(), u32::MAX);
        for (fewest, own) in survey.spare_domains.iter_mut().zip(spare) {
            *fewest = own.min(*fewest);
        }
        let wanted = container.replication.nodes();
        if confirmed >= wanted {
            if view.may_lack_last_writes() {
                add_to_sample(survey.unconfirmed.get_or_insert_default(), container.id);
            }
            return;
        }
        let unconfirmed = || {
            view.complete(0)
                .filter(|it| evidence.confirms_no_replica(it.node))
        };
        let possible: Vec<_> = unconfirmed().map(|it| it.node).chain(copies).collect();
        let sample = if count_on(&possible) >= wanted {
            &mut survey.unconfirmed
        } else if view.distinct(view.replicas) < readable {
            &mut survey.missing
        } else if view.distinct(unconfirmed().chain(view.complete(watermark))) < readable {
            &mut survey.damaged
        } else {
            &mut survey.under_replicated
        };
        add_to_sample(sample.get_or_insert_default(), container.id);
    }

    pub(super) fn add_unknown(&mut self, node: DatanodeId, containers: BTreeSet<ContainerId>) {
        if self.stopping.contains(&node) {
            self.unknown_stopping.extend(&containers);
        }
        self.unknown.extend(containers);
    }

    /// Counts an open pipeline. One with a single member blocks a stop only through its containers.
    pub(super) fn add_pipeline(&mut self, pipeline: &Pipeline, evidence: &Evidence) {
        let members = &pipeline.members;
        let (following, lagging): (Vec<DatanodeId>, Vec<DatanodeId>) = members
            .iter()
            .partition(|node| evidence.follows(**node, pipeline.id));
        self.survey
            .lagging
            .extend(lagging.iter().map(|node| LaggingMember {
                pipeline_id: pipeline.id.to_string(),
                datanode_uuid: node.to_string(),
            }));
        let is_affected =
            members.len() > 1 && members.iter().any(|node| self.stopping.contains(node));
        if is_affected && self.staying(&following).len() < pipeline.replication.quorum() {
            self.survey.blocking_pipelines.push(pipeline.id.to_string());
        }
    }

    pub(super) fn finish(self, evidence: &Evidence) -> Survey {
        let mut survey = self.survey;
        for id in self.unknown {
            add_to_sample(survey.unknown.get_or_insert_default(), id);
        }
        for id in self.unknown_stopping {
            add_to_sample(survey.blocking_containers.get_or_insert_default(), id);
        }
        for (node, outcome) in &evidence.0 {
            match outcome {
                Ok(it) => survey
                    .searching
                    .extend(it.is_searching.then(|| node.to_string())),
                Err(error) => {
                    survey
                        .unreachable
                        .insert(node.to_string(), error.to_string());
                }
            }
        }
        survey.searching.sort_unstable();
        survey
    }
}

#[cfg(test)]
mod tests {
    use ozone_model::Redundancy;
    use ozone_proto::scm::{ContainerReplica, ReplicaState};

    use super::super::probe::ProbeError;
    use super::*;
    use crate::container::replicas::Replicas;
    use crate::container::{Container, LifeCycleState};
    use crate::testing::{node_id, pipeline_id};

    const WATERMARK: u64 = 7;

    fn replica(bcsid: u64, first_incomplete_bcsid: u64) -> ContainerReplica {
        ContainerReplica {
            container_id: 1,
            state: ReplicaState::ReplicaOpen.into(),
            block_count: 1,
            bcsid,
            incomplete_blocks: first_incomplete_bcsid.min(1),
            first_incomplete_bcsid,
            ..ContainerReplica::default()
        }
    }

    /// Surveys an open container of which datanodes 1 and 2 have good replicas, for a stop of datanode 1.
    fn survey(third: &[ContainerReplica], outcome: Probed) -> Survey {
        let container = &Container {
            id: ContainerId(1),
            state: LifeCycleState::Open,
            pipeline: pipeline_id(9),
            replication: Redundancy::THREE,
            owner: String::new(),
            used_bytes: 0,
            blocks: 0,
            sequence_id: 1,
            changed_ms: 0,
            members: (1..=3).map(node_id).collect(),
            copies: Vec::new(),
            condemned: Vec::new(),
            emptied: false,
        };
        let (reports, mut evidence) = (Replicas::default(), Evidence::default());
        let mut add = |n: u128, report: &[ContainerReplica], outcome| {
            let node = node_id(n);
            reports.apply_report(node, report, true);
            evidence.extend(vec![(node, outcome)]);
        };
        add(1, &[replica(WATERMARK, 0)], passed());
        add(2, &[replica(WATERMARK + 5, 0)], passed());
        add(3, third, outcome);
        let view = ReplicationView {
            container,
            replicas: &reports.of(container),
            nodes: &[],
            rules: Default::default(),
        };
        let mut count = Count::new(0, vec![node_id(1)], &[]);
        count.add_container(&view, WATERMARK, &evidence);
        count.finish(&evidence)
    }

    fn passed() -> Probed {
        Ok(Confirmation::default())
    }

    #[test]
    fn commits_after_the_watermark_do_not_matter() {
        let sound = Survey {
            fewest_copies: Some(3),
            spare_domains: vec![0; 3],
            ..Survey::default()
        };
        assert_eq!(survey(&[replica(9, WATERMARK + 1)], passed()), sound);
    }

    #[test]
    fn an_absent_lagging_incomplete_damaged_or_deleted_replica_is_no_copy() {
        let mut damaged = replica(9, 0);
        damaged.set_state(ReplicaState::ReplicaUnhealthy);
        let deleting = Confirmation {
            deleting: [ContainerId(1)].into(),
            ..Confirmation::default()
        };
        for found in [
            survey(&[], passed()),
            survey(&[replica(WATERMARK - 1, 0)], passed()),
            survey(&[replica(9, WATERMARK)], passed()),
            survey(&[damaged], passed()),
            survey(&[replica(9, 0)], Ok(deleting)),
        ] {
            assert_eq!(found.fewest_copies, Some(2));
            assert!(found.under_replicated.is_some() && found.blocking_containers.is_some());
        }
    }

    #[test]
    fn a_datanode_that_still_searches_for_lost_files_confirms_nothing() {
        let searching = Confirmation {
            is_searching: true,
            ..Confirmation::default()
        };
        let found = survey(&[replica(9, 0)], Ok(searching));
        assert_eq!((found.fewest_copies, found.unreachable.len()), (Some(2), 0));
        assert_eq!(found.searching, [node_id(3).to_string()]);
        assert!(found.unconfirmed.is_some() && found.blocking_containers.is_some());
    }

    #[test]
    fn the_last_report_of_an_unreachable_datanode_confirms_nothing() {
        let found = survey(&[replica(9, 0)], Err(ProbeError::Timeout));
        assert_eq!((found.fewest_copies, found.unreachable.len()), (Some(2), 1));
        assert!(found.unconfirmed.is_some() && found.blocking_containers.is_some());
    }
}
