//! The work queue of the replication worker.

use std::collections::BTreeSet;

use ozone_common::ids::ContainerId;

use crate::lock::Mutex;

/// Collects the containers whose replicas need a check.
#[derive(Debug, Default)]
pub(crate) struct CheckQueue(Mutex<PendingChecks>);

/// The checks requested since the worker last ran.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct PendingChecks {
    /// Check all containers, because a datanode has registered or died.
    pub(crate) all: bool,
    pub(crate) containers: BTreeSet<ContainerId>,
    /// Containers whose task has failed. A subset of `containers`.
    pub(crate) failed: BTreeSet<ContainerId>,
}

impl CheckQueue {
    pub(crate) fn mark(&self, containers: &[ContainerId]) {
        self.0.lock().containers.extend(containers);
    }

    /// Records that the container's task has failed, and requests a check.
    pub(crate) fn fail(&self, container: ContainerId) {
        let mut checks = self.0.lock();
        checks.containers.insert(container);
        checks.failed.insert(container);
    }

    pub(crate) fn mark_all(&self) {
        self.0.lock().all = true;
    }

    /// Drains the queue.
    pub(crate) fn take(&self) -> PendingChecks {
        std::mem::take(&mut *self.0.lock())
    }
}
