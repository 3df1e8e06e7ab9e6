//! Decommission, maintenance and recommission.

mod disks;

use std::collections::HashMap;
use std::sync::Arc;

use ozone_common::clock::Clock;
use ozone_common::ids::{ContainerId, DatanodeId};
use ozone_common::units::rounded_size;
use ozone_placement::Node;
use ozone_proto::scm::{DrainProgressResponse, SetOperationalStateRequest, Survey, SurveyRequest};

use crate::cluster::ClusterMap;
use crate::container::replicas::Replicas;
use crate::container::{Container, LifeCycleState};
use crate::error::ScmError;
use crate::log::Log;
use crate::node::{Absence, NodeView, Nodes, OperationalState, is_maintenance};
use crate::replication::drain::Drains;
use crate::replication::{Triage, min_in_service};
use crate::state::machine::Store;
use crate::state::ops::{Command, SetOperationalState};
use crate::state::rows::uuid_bytes;
use crate::survey::Surveys;
use crate::work::WorkQueue;

/// Takes datanodes and disks out of service, and back.
pub(crate) struct DatanodeAdmin {
    clock: Arc<dyn Clock>,
    store: Arc<Store>,
    log: Arc<Log>,
    nodes: Arc<Nodes>,
    replicas: Arc<Replicas>,
    work_queue: Arc<WorkQueue>,
    cluster: Arc<ClusterMap>,
    triage: Arc<Triage>,
    drains: Arc<Drains>,
    surveys: Arc<Surveys>,
}

impl DatanodeAdmin {
    #[expect(clippy::too_many_arguments, reason = "names each dependency")]
    pub(crate) fn new(
        clock: &Arc<dyn Clock>,
        store: &Arc<Store>,
        log: &Arc<Log>,
        nodes: &Arc<Nodes>,
        replicas: &Arc<Replicas>,
        work_queue: &Arc<WorkQueue>,
        cluster: &Arc<ClusterMap>,
        triage: &Arc<Triage>,
        drains: &Arc<Drains>,
        surveys: &Arc<Surveys>,
    ) -> Arc<Self> {
        Arc::new(Self {
            clock: clock.clone(),
            store: store.clone(),
            log: log.clone(),
            nodes: nodes.clone(),
            replicas: replicas.clone(),
            work_queue: work_queue.clone(),
            cluster: cluster.clone(),
            triage: triage.clone(),
            drains: drains.clone(),
            surveys: surveys.clone(),
        })
    }

    /// Returns the work that the change causes.
    pub(crate) async fn set_operational_state(
        &self,
        request: &SetOperationalStateRequest,
    ) -> Result<DrainProgressResponse, ScmError> {
        let (ids, absence) = (
            self.cluster.resolve_datanodes(&request.datanodes)?,
            self.requested_absence(request)?,
        );
        let (mut nodes, mut begins) = (self.cluster.node_views(), false);
        for node in nodes.iter_mut().filter(|node| ids.contains(&node.id)) {
            begins |= node.state == OperationalState::InService;
            node.state = request.state();
        }
        let leaving = if absence.is_some() { &ids[..] } else { &[] };
        if !request.force && !leaving.is_empty() {
            self.check_enough_remain(leaving, &nodes, request.state())
                .await?;
            match is_maintenance(request.state()) {
                true if begins => self.check_others_keep_up(request, &nodes).await?,
                true => {}
                false => self.check_space_remains(leaving, &nodes).await?,
            }
        }
        let datanodes = self.drains.drain_progress(leaving, &nodes, |_| false).await;
        if !request.dry_run {
            let set = SetOperationalState {
                nodes: ids.iter().map(|id| uuid_bytes(*id)).collect(),
                absence,
                expected: None,
            };
            self.log.propose(Command::SetOperationalState(set)).await?;
            tracing::warn!(
                ?ids,
                state = request.state().as_str_name(),
                "an administrator has set the state of datanodes"
            );
            self.work_queue.request_replication_sweep();
            self.work_queue.wait_for_pass().await;
        }
        Ok(DrainProgressResponse { datanodes })
    }

    fn requested_absence(
        &self,
        request: &SetOperationalStateRequest,
    ) -> Result<Option<Absence>, ScmError> {
        let since_ms = self.clock.wall_ms();
        let until_ms = match OperationalState::try_from(request.state) {
            Ok(OperationalState::InService) => return Ok(None),
            Ok(OperationalState::Decommissioning) => None,
            Ok(OperationalState::EnteringMaintenance) => {
                (request.duration_ms > 0).then(|| since_ms.saturating_add(request.duration_ms))
            }
            _ => {
                return Err(ScmError::BadRequest(format!(
                    "operational state {}",
                    request.state
                )));
            }
        };
        Ok(Some(Absence {
            state: request.state,
            since_ms,
            until_ms,
            removed: false,
        }))
    }

    /// Fails if the drain could never end, because too few datanodes would stay for the replicas on `leaving`.
    async fn check_enough_remain(
        &self,
        leaving: &[DatanodeId],
        nodes: &[NodeView],
        state: OperationalState,
    ) -> Result<(), ScmError> {
        let mut needed = 1;
        self.triage
            .for_each_notable(self.replicas.held_by(leaving), |container| {
                let is_held = |id: &DatanodeId| {
                    container.may_be_on(*id)
                        && (container.state == LifeCycleState::Open
                            || self.replicas.of(container).iter().any(|it| it.node == *id))
                };
                let wanted = if is_maintenance(state) {
                    min_in_service(container.replication)
                } else {
                    container.replication.nodes()
                };
                if wanted > needed && leaving.iter().any(is_held) {
                    needed = wanted;
                }
            })
            .await;
        match nodes.iter().filter(|node| node.is_writable()).count() {
            remaining if remaining < needed => Err(ScmError::Refused(format!(
                "Insufficient nodes: {remaining} healthy datanodes would stay in service, and {needed} are required. \
                 Add datanodes, or use --force to start now and finish once they are there"
            ))),
            _ => Ok(()),
        }
    }

    /// Fails if the data on the datanodes of `request` would depend on one that has just gone down, or that lags. SCM counts
    /// that one as healthy, so the maintenance would begin at once, and the stop would then cost a quorum.
    async fn check_others_keep_up(
        &self,
        request: &SetOperationalStateRequest,
        nodes: &[NodeView],
    ) -> Result<(), ScmError> {
        let question = SurveyRequest {
            allow_recent: false,
            stopping: request.datanodes.clone(),
        };
        let survey = self.surveys.survey(&question).await?;
        if survey.blocking_containers.is_none() && survey.blocking_pipelines.is_empty() {
            return Ok(());
        }
        let staying = Vec::from_iter(nodes.iter().filter(|it| it.is_writable()).map(|it| it.id));
        let mut cause = straggler(&survey, &staying);
        // A member can follow the log, and still lack the data. A drain would not wait for that in an open container.
        for id in survey.blocking_containers.iter().flat_map(|it| &it.ids) {
            let found = self
                .store
                .model()
                .container(ContainerId(id.cast_unsigned()));
            let has_members = |it: &Container| {
                let members = it.members.iter().filter(|it| staying.contains(it));
                it.accepts_commits()
                    && !it.is_striped()
                    && members.count() >= min_in_service(it.replication)
            };
            if cause.is_none() && found.is_some_and(|it| has_members(&it)) {
                cause = Some(format!(
                    "Another datanode lacks the last writes of container {id}"
                ));
            }
        }
        cause.map_or(Ok(()), |cause| {
            Err(ScmError::Refused(format!(
                "{cause}, so a further stop would leave data without a quorum. \
                 Start the datanodes that are down, and wait until `ozone doctor` finds no problem"
            )))
        })
    }

    /// Fails if the datanodes that stay cannot take the replicas of those that leave. None can take one that it has already.
    async fn check_space_remains(
        &self,
        leaving: &[DatanodeId],
        nodes: &[NodeView],
    ) -> Result<(), ScmError> {
        let map = self.cluster.map_without(leaving);
        let draining = nodes
            .iter()
            .filter(|it| it.state == OperationalState::Decommissioning);
        let draining = Vec::from_iter(draining.map(|it| it.id));
        let (mut needed, mut all, mut held) = (0, 0, HashMap::<DatanodeId, u64>::new());
        let visit = |container: &Container| {
            let replicas = self.replicas.of(container);
            let Some(bytes) = replicas
                .iter()
                .find(|it| draining.contains(&it.node))
                .map(|it| it.used_bytes)
            else {
                return;
            };
            let staying = replicas.iter().filter(|it| map.node(it.node).is_some());
            let lacking = container
                .replication
                .nodes()
                .saturating_sub(staying.clone().count());
            if lacking > 0 {
                (needed, all) = (needed + bytes * lacking as u64, all + bytes);
                staying.for_each(|it| *held.entry(it.node).or_default() += bytes);
            }
        };
        self.triage
            .for_each_notable(self.replicas.held_by(&draining), visit)
            .await;
        let takes = |it: &Node| {
            it.space(None)
                .remaining
                .min(all - held.get(&it.id).copied().unwrap_or(0))
        };
        let room = map.nodes().iter().map(takes).fold(0, u64::saturating_add);
        match needed > room {
            true => Err(ScmError::Refused(format!(
                "Insufficient space: the other datanodes can take {} of {}. Add disks, or use --force to start now and finish once they are there",
                rounded_size(room),
                rounded_size(needed)
            ))),
            false => Ok(()),
        }
    }

    /// Returns the datanodes whose drain cannot end until there are more datanodes.
    pub(super) async fn blocked_drains(&self) -> Vec<DatanodeId> {
        let (nodes, mut blocked) = (self.cluster.node_views(), Vec::new());
        for (id, absence) in self.drains.pending_absences() {
            if absence.goal().is_some()
                && self
                    .check_enough_remain(&[id], &nodes, absence.state())
                    .await
                    .is_err()
            {
                blocked.push(id);
            }
        }
        blocked
    }

    /// Returns the progress of all datanodes that are being drained.
    pub(crate) async fn all_drain_progress(&self) -> DrainProgressResponse {
        let draining = self
            .drains
            .pending_absences()
            .into_iter()
            .filter(|(_, it)| it.goal().is_some());
        let ids: Vec<_> = draining.map(|(id, _)| id).collect();
        let datanodes = self
            .drains
            .drain_progress(&ids, &self.cluster.node_views(), |_| false)
            .await;
        DrainProgressResponse { datanodes }
    }
}

/// Describes one of the `staying` datanodes on which a survey with obstacles could not count.
fn straggler(survey: &Survey, staying: &[DatanodeId]) -> Option<String> {
    staying.iter().map(ToString::to_string).find_map(|id| {
        let mut lagging = survey.lagging.iter();
        let lagging = lagging.find(|it| {
            it.datanode_uuid == id && survey.blocking_pipelines.contains(&it.pipeline_id)
        });
        Some(match (survey.unreachable.get(&id), lagging) {
            (Some(cause), _) => format!("Datanode {id} is down ({cause})"),
            (None, Some(it)) => format!("Datanode {id} lags in pipeline {}", it.pipeline_id),
            _ if survey.searching.contains(&id) => {
                format!("Datanode {id} still searches for lost block files")
            }
            _ => return None,
        })
    })
}

#[cfg(test)]
mod tests {
    use ozone_proto::scm::LaggingMember;

    use super::*;
    use crate::testing::node_id;

    #[test]
    fn a_member_that_answers_but_lags_is_named_if_its_pipeline_needs_it() {
        let survey = |blocked: &str| Survey {
            lagging: vec![LaggingMember {
                pipeline_id: "p".to_owned(),
                datanode_uuid: node_id(2).to_string(),
            }],
            blocking_pipelines: vec![blocked.to_owned()],
            ..Survey::default()
        };
        let staying = [node_id(2), node_id(3)];
        let expected = format!("Datanode {} lags in pipeline p", node_id(2));
        assert_eq!(straggler(&survey("p"), &staying), Some(expected));
        assert_eq!(straggler(&survey("other"), &staying), None);
        assert_eq!(straggler(&survey("p"), &staying[1..]), None);
    }
}
