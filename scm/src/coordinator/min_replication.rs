//! Brings the containers of a cluster that has grown up to `ozone.scm.min.replication`.

use ozone_common::ids::ContainerId;
use ozone_model::Redundancy;

use super::Coordinator;
use crate::container::LifeCycleState;
use crate::state::ops::{Command, RaiseReplication};

impl Coordinator {
    /// Queues the containers below the minimum, once for each term and minimum.
    pub(super) fn follow_min_replication(&mut self, is_new_leader: bool) {
        let min = self.cluster.min_replication();
        let has_changed = std::mem::replace(&mut self.min_replication, min) != min;
        if min == Redundancy::ONE || !(has_changed || is_new_leader) {
            return;
        }
        let below: Vec<_> = {
            let model = self.store.model();
            let all = model.containers_from(ContainerId(0));
            all.filter(|it| it.replication < min)
                .map(|it| it.id)
                .collect()
        };
        self.work_queue.mark(below);
    }

    /// Returns the command for a container that has closed below the minimum.
    pub(super) fn raise_replication(&self, id: ContainerId) -> Option<Command> {
        let container = self.store.model().container(id)?;
        let is_due = container.state == LifeCycleState::Closed
            && container.replication < self.min_replication;
        is_due.then(|| {
            Command::RaiseReplication(RaiseReplication {
                id: id.get(),
                factor: self.min_replication.factor().into(),
            })
        })
    }
}
