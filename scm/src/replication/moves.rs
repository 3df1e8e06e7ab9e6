//! The two steps of a move that the balancer has planned: a copy, then the deletion of its source.

use ozone_common::ids::DatanodeId;

use super::{ReplicationTask, ReplicationView};
use crate::container::LifeCycleState;
use crate::container::replicas::Replica;

/// The move of one replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Move {
    pub(crate) source: DatanodeId,
    pub(crate) target: DatanodeId,
    pub(crate) bytes: u64,
}

impl Move {
    pub(crate) fn is_done(self, replicas: &[Replica]) -> bool {
        holds(replicas, self.target) && !holds(replicas, self.source)
    }

    /// Returns the next step, or `None` if the move is done or repairs come first.
    pub(crate) fn next_task(self, view: &ReplicationView<'_>) -> Option<ReplicationTask> {
        let Self { source, target, .. } = self;
        let surplus = surplus(view).filter(|_| holds(view.replicas, source))?;
        match holds(view.replicas, target) {
            true => (surplus > 0 && view.unit_on(source) == view.unit_on(target))
                .then_some(ReplicationTask::Delete { node: source }),
            false => (surplus == 0 && view.writable(target))
                .then_some(ReplicationTask::Copy { source, target }),
        }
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
