//! The health of a container, in the terms of Apache Ozone's container report.
//!
//! Three of Ozone's states cannot occur. `MIS_REPLICATED` needs racks, `MISSING_UNDER_REPLICATED` needs erasure coding,
//! and no container is `OPEN_WITHOUT_PIPELINE`, because the command that closes a pipeline also closes its containers.

use std::cmp::Ordering;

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

/// Like [`health_of`], but with Ozone's combined states, which also tell whether the number of replicas is right.
pub(crate) fn detailed_health_of(view: &ReplicationView<'_>) -> &'static str {
    let wanted = view.container.replication.replicas();
    let staying = || view.replicas.iter().filter(|it| view.in_service(it.node));
    match health_of(view) {
        "MISSING" if view.container.state == LifeCycleState::QuasiClosed => {
            "QUASI_CLOSED_STUCK_MISSING"
        }
        "UNHEALTHY" => match staying().count().cmp(&wanted) {
            Ordering::Less => "UNHEALTHY_UNDER_REPLICATED",
            Ordering::Equal => "UNHEALTHY",
            Ordering::Greater => "UNHEALTHY_OVER_REPLICATED",
        },
        "QUASI_CLOSED_STUCK" if !view.has_enough_quasi_closed() => {
            "QUASI_CLOSED_STUCK_UNDER_REPLICATED"
        }
        "QUASI_CLOSED_STUCK" if staying().filter(|it| !is_damaged(it)).count() > wanted => {
            "QUASI_CLOSED_STUCK_OVER_REPLICATED"
        }
        health => health,
    }
}
