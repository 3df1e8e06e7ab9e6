//! Passes changes of replicas on to the components that act on them.

use std::sync::Arc;

use ozone_common::ids::ContainerId;
use ozone_proto::hdds::LifeCycleState;
use ozone_proto::scm as wire;

use crate::config::settings::Settings;
use crate::container::replicas::{Replica, Replicas};
use crate::safemode::SafeMode;
use crate::state::machine::Store;
use crate::work::{Job, WorkQueue};

/// The one entry for changes that reports, the coordinator and administrators cause.
pub(crate) struct ReplicaChanges {
    settings: Arc<Settings>,
    store: Arc<Store>,
    replicas: Arc<Replicas>,
    work_queue: Arc<WorkQueue>,
    safemode: Arc<SafeMode>,
}

impl ReplicaChanges {
    pub(crate) fn new(
        settings: &Arc<Settings>,
        store: &Arc<Store>,
        replicas: &Arc<Replicas>,
        work_queue: &Arc<WorkQueue>,
        safemode: &Arc<SafeMode>,
    ) -> Arc<Self> {
        Arc::new(Self {
            settings: settings.clone(),
            store: store.clone(),
            replicas: replicas.clone(),
            work_queue: work_queue.clone(),
            safemode: safemode.clone(),
        })
    }

    /// Notifies safe mode, the replication worker and the coordinator that replicas of these containers have changed.
    pub(crate) fn replicas_changed(&self, containers: Vec<ContainerId>) {
        if containers.is_empty() {
            return;
        }
        self.safemode.count_readable(&containers);
        self.work_queue.checks().mark(&containers);
        let active: Vec<_> = containers
            .into_iter()
            .filter(|id| !self.is_at_rest(*id))
            .collect();
        self.work_queue.mark(active);
        self.work_queue.wake(Job::Replication);
    }

    /// Whether the coordinator has nothing to do for a container, as for nearly all in a registration.
    fn is_at_rest(&self, id: ContainerId) -> bool {
        let model = self.store.model();
        let is_full = |it: &Replica| {
            it.state == wire::ReplicaState::ReplicaClosed && !it.empty && it.blocks > 0
        };
        !model.predates_epoch(id)
            && model.container(id).is_some_and(|it| {
                it.state == LifeCycleState::Closed
                    && it.replication >= self.settings.min_replication
            })
            && self.replicas.reported(id).iter().all(is_full)
    }
}
