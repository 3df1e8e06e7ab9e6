//! The health of a container, in the terms of Apache Ozone's container report.
//!
//! Two of Ozone's states cannot occur. A `MISSING_UNDER_REPLICATED` container counts as `MISSING`,
//! and no container is `OPEN_WITHOUT_PIPELINE`, because the command that closes a pipeline also closes its containers.

use std::cmp::Ordering;

use ozone_proto::scm::ReplicaState;

use super::{ReplicationView, is_damaged};
use crate::container::LifeCycleState;
use crate::container::replicas::Replica;

impl ReplicationView<'_> {
    /// Returns the sequence id of the newest known commit. A replica that returns after the close may be the only one
    /// that has it.
    pub(crate) fn newest_commit(&self) -> u64 {
        let reported = self.replicas.iter().map(|replica| replica.sequence_id);
        reported.fold(self.container.sequence_id, u64::max)
    }

    /// Whether a quorum of the members is away, and has not closed the container. Those members alone may have acknowledged
    /// writes, so only their return or `ozone admin container abandon` closes it.
    pub(crate) fn may_lack_last_writes(&self) -> bool {
        let container = self.container;
        let away = container.members.iter().filter(|id| !self.usable(**id));
        container.state == LifeCycleState::QuasiClosed
            && !container.is_striped()
            && away.count() >= container.replication.quorum()
    }

    /// Whether the container has committed blocks, or had some in replicas that are lost.
    pub(crate) fn has_data(&self) -> bool {
        let has_blocks = self.container.blocks > 0 || self.replicas.iter().any(|it| it.blocks > 0);
        match self.container.state {
            LifeCycleState::Deleting | LifeCycleState::Deleted => false,
            LifeCycleState::Closed => has_blocks,
            _ => {
                let newest = self.newest_commit();
                has_blocks || (newest > 0 && self.complete(newest).next().is_none())
            }
        }
    }

    /// Returns the replicas that have the bytes of all commits up to `watermark`.
    pub(crate) fn complete(&self, watermark: u64) -> impl Iterator<Item = &Replica> {
        self.replicas
            .iter()
            .filter(move |replica| !is_damaged(replica) && replica.complete_through() >= watermark)
    }
}

/// Returns the name of the container's worst problem, or `HEALTHY`. `watermark`: see
/// [`crate::survey::Surveys::watermark`].
pub(crate) fn health_of(view: &ReplicationView<'_>, watermark: u64) -> &'static str {
    let ReplicationView {
        container,
        replicas,
        ..
    } = view;
    let (has_data, readable) = (view.has_data(), container.replication.min_readable());
    let is_short = || {
        let staying = view
            .complete(watermark)
            .filter(|it| view.in_service(it.node));
        has_data
            && view.distinct(view.complete(watermark)) < container.replication.nodes()
            && !view.suffices(staying)
    };
    match container.state {
        _ if has_data && view.distinct(replicas.iter()) < readable => "MISSING",
        LifeCycleState::Open
            if replicas
                .iter()
                .any(|r| r.state != ReplicaState::ReplicaOpen) =>
        {
            "OPEN_UNHEALTHY"
        }
        LifeCycleState::Closed | LifeCycleState::QuasiClosed
            if !has_data && replicas.iter().all(|replica| replica.empty) =>
        {
            "EMPTY"
        }
        _ if has_data && view.distinct(view.complete(0)) < readable => "UNHEALTHY",
        LifeCycleState::QuasiClosed if view.is_stuck() => "QUASI_CLOSED_STUCK",
        LifeCycleState::Closed if view.is_under_replicated() => "UNDER_REPLICATED",
        LifeCycleState::Closed if view.safe().count() > container.replication.nodes() => {
            "OVER_REPLICATED"
        }
        LifeCycleState::Closing
            if replicas.is_empty() && !container.members.iter().any(|id| view.usable(*id)) =>
        {
            "MISSING"
        }
        _ if is_short() => "UNDER_REPLICATED",
        LifeCycleState::Closed if view.placement().misplaced(&view.safe_holders()).is_some() => {
            "MIS_REPLICATED"
        }
        _ => "HEALTHY",
    }
}

/// Like [`health_of`], but with Ozone's combined states, which also tell whether the number of replicas is right.
pub(crate) fn detailed_health_of(view: &ReplicationView<'_>, watermark: u64) -> &'static str {
    let wanted = view.container.replication.nodes();
    let staying = || view.replicas.iter().filter(|it| view.in_service(it.node));
    match health_of(view, watermark) {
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
