//! The two steps of a move that the balancer has planned: a copy, then the deletion of its source.

use std::collections::BTreeMap;

use ozone_common::ids::{ContainerId, DatanodeId};

use super::{ReplicationTask, ReplicationView};
use crate::container::LifeCycleState;
use crate::container::replicas::Replica;
use crate::lock::Mutex;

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
                .then_some(ReplicationTask::Delete { node: source })
                .inspect(|task| view.assert_keeps_data(*task)),
            false => (surplus == 0 && view.writable(target))
                .then_some(ReplicationTask::Copy { source, target }),
        }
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
