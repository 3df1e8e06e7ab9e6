//! The health of a container, in the terms of Apache Ozone's container report.

use ozone_proto::scm::ReplicaState;

use super::{ReplicationView, is_damaged};
use crate::container::LifeCycleState;

/// Returns the name of the container's worst problem, or `HEALTHY`.
pub(crate) fn health_of(view: &ReplicationView<'_>) -> &'static str {
    let ReplicationView {
        container,
        replicas,
        ..
    } = view;
    let is_empty = container.blocks == 0 && replicas.iter().all(|replica| replica.empty);
    match container.state {
        LifeCycleState::Open
            if replicas
                .iter()
                .any(|r| r.state != ReplicaState::ReplicaOpen) =>
        {
            "OPEN_UNHEALTHY"
        }
        LifeCycleState::Closed | LifeCycleState::QuasiClosed => match container.state {
            _ if is_empty => "EMPTY",
            _ if replicas.is_empty() => "MISSING",
            _ if replicas.iter().all(is_damaged) => "UNHEALTHY",
            LifeCycleState::QuasiClosed if view.is_stuck() => "QUASI_CLOSED_STUCK",
            LifeCycleState::QuasiClosed => "HEALTHY",
            _ if view.is_under_replicated() => "UNDER_REPLICATED",
            _ if view.safe().count() > container.replication.replicas() => "OVER_REPLICATED",
            _ => "HEALTHY",
        },
        LifeCycleState::Closing
            if replicas.is_empty() && !container.members.iter().any(|id| view.usable(*id)) =>
        {
            "MISSING"
        }
        _ => "HEALTHY",
    }
}
