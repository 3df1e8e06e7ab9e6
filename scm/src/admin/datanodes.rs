//! Decommission, maintenance and recommission.

use std::collections::BTreeSet;

use ozone_common::ids::DatanodeId;
use ozone_proto::hdds::DatanodeDetailsProto;
use ozone_proto::scm::{DrainProgressResponse, SetOperationalStateRequest};

use crate::container::LifeCycleState;
use crate::error::ScmError;
use crate::node::identity::is_replaced;
use crate::node::{Absence, Health, NodeView, OperationalState, is_maintenance};
use crate::ops::{Command, SetOperationalState};
use crate::replication::min_in_service;
use crate::rows::uuid_bytes;
use crate::scm::Scm;

/// Whether `name` is the datanode's UUID, or its host name or IP address with or without one of its ports.
fn is_named(details: &DatanodeDetailsProto, name: &str) -> bool {
    let is_host = |host: &str| {
        [&details.host_name, &details.ip_address]
            .iter()
            .any(|it| *it == host)
    };
    let is_port = |port: &str| details.ports.iter().any(|it| port.parse() == Ok(it.value));
    details.uuid() == name
        || is_host(name)
        || name
            .rsplit_once(':')
            .is_some_and(|(host, port)| is_host(host.trim_matches(['[', ']'])) && is_port(port))
}

impl Scm {
    /// Adds the operational state to a datanode's details.
    pub(crate) fn with_operational_state(
        &self,
        id: DatanodeId,
        mut details: DatanodeDetailsProto,
    ) -> DatanodeDetailsProto {
        if is_replaced(&details) {
            return details;
        }
        let absence = self
            .store
            .model()
            .datanode(id)
            .and_then(|node| node.absence)
            .unwrap_or_default();
        details.set_persisted_op_state(absence.state());
        details.persisted_op_state_expiry = absence.until_ms.map(|ms| (ms / 1000).cast_signed());
        details
    }

    /// Finds the datanode of each name. An address that a dead datanode also had means the live one.
    pub(crate) fn resolve_datanodes(&self, names: &[String]) -> Result<Vec<DatanodeId>, ScmError> {
        let all = self.nodes.status();
        let names: BTreeSet<_> = names.iter().collect();
        let resolve = |name: &String| {
            let mut found: Vec<_> = all
                .iter()
                .filter(|(_, node)| is_named(&node.details, name))
                .collect();
            if found.iter().any(|(_, node)| node.health != Health::Dead) {
                found.retain(|(_, node)| node.health != Health::Dead);
            }
            match found[..] {
                [(id, _)] => Ok(*id),
                [] => Err(ScmError::NotFound(format!(
                    "Host {name} is not running any datanodes registered with SCM: see `ozone admin datanode list`"
                ))),
                _ => Err(ScmError::Refused(format!(
                    "Host {name} is running multiple datanodes registered with SCM: give the UUID, or add a port"
                ))),
            }
        };
        let ids: BTreeSet<_> = names.into_iter().map(resolve).collect::<Result<_, _>>()?;
        Ok(ids.into_iter().collect())
    }

    /// Returns the work that the change causes.
    pub(crate) async fn set_operational_state(
        &self,
        request: &SetOperationalStateRequest,
    ) -> Result<DrainProgressResponse, ScmError> {
        let (ids, absence) = (
            self.resolve_datanodes(&request.datanodes)?,
            self.requested_absence(request)?,
        );
        let mut nodes = self.node_views();
        for node in nodes.iter_mut().filter(|node| ids.contains(&node.id)) {
            node.state = request.state();
        }
        let leaving = if absence.is_some() { &ids[..] } else { &[] };
        if !request.force && !leaving.is_empty() {
            self.check_enough_remain(leaving, &nodes, request.state())
                .await?;
        }
        let datanodes = self.drain_progress(leaving, &nodes, |_| false).await;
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
            self.request_replication_sweep();
            self.wait_for_pass().await;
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
        self.for_each_notable(self.held_by(leaving), |container| {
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

    /// Returns the datanodes whose drain cannot end until there are more datanodes.
    pub(super) async fn blocked_drains(&self) -> Vec<DatanodeId> {
        let (nodes, mut blocked) = (self.node_views(), Vec::new());
        for (id, absence) in self.pending_absences() {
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
            .pending_absences()
            .into_iter()
            .filter(|(_, it)| it.goal().is_some());
        let ids: Vec<_> = draining.map(|(id, _)| id).collect();
        let datanodes = self
            .drain_progress(&ids, &self.node_views(), |_| false)
            .await;
        DrainProgressResponse { datanodes }
    }
}
