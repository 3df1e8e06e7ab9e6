//! The work queue of the replication worker.

use std::collections::BTreeMap;

use ozone_common::ids::{ContainerId, DatanodeId};

use crate::container::id_map::IdSet;
use crate::lock::Mutex;
use crate::node::CommandKey;

/// Collects the containers whose replicas need a check.
#[derive(Debug, Default)]
pub(crate) struct CheckQueue(Mutex<PendingChecks>);

/// The checks requested since the worker last ran.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct PendingChecks {
    /// Check all unsettled containers, because a datanode has registered or died.
    pub(crate) all: bool,
    pub(crate) containers: IdSet,
    /// The last command that each datanode has finished for a container in `containers`.
    pub(crate) ended: BTreeMap<(ContainerId, DatanodeId), TaskEnd>,
}

/// A datanode's result of a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TaskEnd {
    pub(crate) container: ContainerId,
    pub(crate) node: DatanodeId,
    pub(crate) key: CommandKey,
    pub(crate) success: bool,
}

impl CheckQueue {
    pub(crate) fn mark(&self, containers: &[ContainerId]) {
        self.0.lock().containers.extend(containers.iter().copied());
    }

    /// Records the result of a task, and requests a check.
    pub(crate) fn end(&self, end: TaskEnd) {
        let mut checks = self.0.lock();
        checks.containers.insert(end.container, ());
        checks.ended.insert((end.container, end.node), end);
    }

    pub(crate) fn mark_all(&self) {
        self.0.lock().all = true;
    }

    /// Drains the queue.
    pub(crate) fn take(&self) -> PendingChecks {
        std::mem::take(&mut *self.0.lock())
    }
}
