//! The two steps of a move that the balancer has planned: a copy, then the deletion of its source.

use std::collections::BTreeMap;

use ozone_common::ids::{ContainerId, DatanodeId};
use ozone_placement::balance::Move;

use super::{ReplicationTask, ReplicationView};
use crate::container::LifeCycleState;
use crate::container::replicas::Replica;
use crate::lock::Mutex;

pub(crate) fn is_done(planned: Move, replicas: &[Replica]) -> bool {
    holds(replicas, planned.target) && !holds(replicas, planned.source)
}

/// Returns the next step, or `None` if the move is done or repairs come first.
pub(super) fn next_step(
    Move { source, target, .. }: Move,
    view: &ReplicationView<'_>,
) -> Option<ReplicationTask> {
    let surplus = surplus(view).filter(|_| holds(view.replicas, source))?;
    match holds(view.replicas, target) {
        true => (surplus > 0 && view.unit_on(source) == view.unit_on(target))
            .then_some(ReplicationTask::Delete { node: source })
            .inspect(|task| view.assert_keeps_data(*task)),
        false => (surplus == 0 && view.writable(target) && view.allows_move(source, target))
            .then_some(ReplicationTask::Copy { source, target }),
    }
}

/// Whether a repair has left the container with other holders, among which the move has no step.
pub(super) fn is_obsolete(planned: Move, view: &ReplicationView<'_>) -> bool {
    is_movable(view)
        && view.writable(planned.target)
        && !is_done(planned, view.replicas)
        && next_step(planned, view).is_none()
}

impl ReplicationView<'_> {
    /// A repair may have changed the holders since the plan.
    fn allows_move(&self, source: DatanodeId, target: DatanodeId) -> bool {
        let (placement, holders) = (self.placement(), self.safe_holders());
        let [from, to] = [source, target].map(|id| placement.place(id));
        let rule = self.rules.of(self.container.replication);
        rule.allows_move(&placement.places(&holders, Some(source)), from, to)
    }
}

/// The moves of the balancer's current iteration, which the replication worker executes.
#[derive(Debug, Default)]
pub(crate) struct Moves(Mutex<BTreeMap<ContainerId, Move>>);

impl Moves {
    pub(crate) fn get(&self, id: ContainerId) -> Option<Move> {
        self.0.lock().get(&id).copied()
    }

    pub(crate) fn all(&self) -> BTreeMap<ContainerId, Move> {
        self.0.lock().clone()
    }

    pub(crate) fn set(&self, moves: BTreeMap<ContainerId, Move>) {
        *self.0.lock() = moves;
    }

    pub(super) fn remove(&self, id: ContainerId) {
        self.0.lock().remove(&id);
    }

    pub(crate) fn clear(&self) {
        self.0.lock().clear();
    }
}

/// Whether the container is closed, and has exactly its number of replicas, all of them safe.
pub(crate) fn is_movable(view: &ReplicationView<'_>) -> bool {
    surplus(view) == Some(0)
}

/// Returns the number of replicas beyond the factor, or `None` if the container needs any other repair. Replicas on
/// decommissioned datanodes are ignored.
fn surplus(view: &ReplicationView<'_>) -> Option<usize> {
    let safe = view.safe().count();
    let in_service = view
        .replicas
        .iter()
        .filter(|replica| view.in_service(replica.node));
    let is_settled = view.container.state == LifeCycleState::Closed
        && in_service.count() == safe
        && view.distinct(view.safe()) >= view.container.replication.nodes()
        && !view.safe().any(Replica::is_unclosed)
        && !view.awaits_reports();
    safe.checked_sub(view.container.replication.nodes())
        .filter(|_| is_settled)
}

fn holds(replicas: &[Replica], node: DatanodeId) -> bool {
    replicas.iter().any(|replica| replica.node == node)
}
