//! The work that components hand to the workers above them.

mod checks;

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ozone_common::clock::Clock;
use ozone_common::ids::ContainerId;
use ozone_common::worker::Workers;
use tokio::sync::watch;

use self::checks::CheckQueue;
pub(crate) use self::checks::TaskEnd;
use crate::lock::Mutex;

/// How long a report handler waits for the coordinator, so that its response can carry the resulting commands.
const PASS_WAIT_TIMEOUT: Duration = Duration::from_secs(1);

/// A worker that other components wake.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Job {
    Coordinator,
    Replication,
    BlockDeletion,
    Balancer,
}

impl Job {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Coordinator => "scm-coordinator",
            Self::Replication => "scm-replication",
            Self::BlockDeletion => "scm-block-deletion",
            Self::Balancer => "scm-balancer",
        }
    }
}

/// The pending work of the coordinator and the replication worker, with the tickets of requested and completed passes.
pub(crate) struct WorkQueue {
    clock: Arc<dyn Clock>,
    workers: Arc<Workers>,
    dirty: Mutex<BTreeSet<ContainerId>>,
    close_requested: Mutex<HashSet<ContainerId>>,
    requested: AtomicU64,
    done: watch::Sender<u64>,
    checks: CheckQueue,
}

impl WorkQueue {
    pub(crate) fn new(clock: &Arc<dyn Clock>, workers: &Arc<Workers>) -> Arc<Self> {
        Arc::new(Self {
            clock: clock.clone(),
            workers: workers.clone(),
            dirty: Mutex::default(),
            close_requested: Mutex::default(),
            requested: AtomicU64::default(),
            done: watch::Sender::new(0),
            checks: CheckQueue::default(),
        })
    }

    /// Marks containers as dirty for the next pass.
    pub(crate) fn mark(&self, containers: impl IntoIterator<Item = ContainerId>) {
        self.dirty.lock().extend(containers);
    }

    /// Records a request to close a container.
    pub(crate) fn request_close(&self, container: ContainerId) {
        self.close_requested.lock().insert(container);
        self.dirty.lock().insert(container);
    }

    pub(crate) fn is_close_requested(&self, container: ContainerId) -> bool {
        self.close_requested.lock().contains(&container)
    }

    /// Drops the close request of a container that is unknown or no longer open.
    pub(crate) fn clear_close_request(&self, container: ContainerId) {
        self.close_requested.lock().remove(&container);
    }

    /// Drains the set of dirty containers.
    pub(crate) fn take(&self) -> BTreeSet<ContainerId> {
        std::mem::take(&mut *self.dirty.lock())
    }

    /// Returns the ticket of the last requested pass.
    pub(crate) fn requested(&self) -> u64 {
        self.requested.load(Ordering::SeqCst)
    }

    /// Marks all passes up to `ticket` as complete.
    pub(crate) fn finish(&self, ticket: u64) {
        let previous = self.done.send_replace(ticket);
        debug_assert!(previous <= ticket, "pass {ticket} after pass {previous}");
    }

    /// Subscribes to the ticket of the last completed pass.
    pub(crate) fn watch(&self) -> watch::Receiver<u64> {
        self.done.subscribe()
    }

    /// Requests a coordinator pass and returns its ticket.
    pub(crate) fn request_pass(&self) -> u64 {
        let ticket = self.requested.fetch_add(1, Ordering::SeqCst) + 1;
        self.wake(Job::Coordinator);
        ticket
    }

    /// Requests a coordinator pass and waits for it, up to [`PASS_WAIT_TIMEOUT`].
    pub(crate) async fn wait_for_pass(&self) {
        let mut done = self.watch();
        let ticket = self.request_pass();
        tokio::select! {
            _ = done.wait_for(|done| *done >= ticket) => {}
            () = self.clock.sleep(PASS_WAIT_TIMEOUT) => {}
        }
    }

    /// Requests a replication check of the unsettled containers, for example after a datanode has registered or died.
    pub(crate) fn request_replication_sweep(&self) {
        self.checks.mark_all();
        self.wake(Job::Replication);
    }

    /// Wakes the workers that rest during safe mode and on followers.
    pub(crate) fn resume_workers(&self) {
        self.wake(Job::BlockDeletion);
        self.wake(Job::Balancer);
        self.request_replication_sweep();
    }

    /// Returns the queue of the replication worker.
    pub(crate) fn checks(&self) -> &CheckQueue {
        &self.checks
    }

    pub(crate) fn wake(&self, job: Job) {
        self.workers.wake(job.name());
    }
}
