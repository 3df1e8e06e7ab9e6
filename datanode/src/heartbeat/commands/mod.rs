//! SCM commands, one per file. They run concurrently with heartbeats, and the next heartbeat reports their status. All
//! commands are safe to retry.

mod close_container;
mod close_pipeline;
mod create_pipeline;
mod create_unit;
mod delete_blocks;
mod delete_container;
mod drain_disk;
mod reconcile_container;
mod reconstruct_unit;
mod replicate_container;
mod transactions;
mod trim_blocks;

use std::collections::BTreeMap;
use std::sync::Arc;

use ozone_common::clock::Clock;
use ozone_common::supervisor;
use ozone_proto::scm::command::Body;
use ozone_proto::scm::{Command, CommandStatus};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::error::OpResult;
use crate::pipeline::Pipelines;
use crate::replication::{Reconstructor, RepairBandwidth, Repairer, Replicator};
use crate::storage::Storage;
use crate::trigger::Trigger;

/// Concurrency limit for DeleteBlocks and TrimBlocks commands.
const MAX_CONCURRENT_DELETIONS: usize = 4;

/// The components that carry out the commands of all SCMs.
pub(crate) struct Executor {
    storage: Arc<Storage>,
    pipelines: Arc<Pipelines>,
    replicator: Arc<Replicator>,
    repairer: Repairer,
    reconstructor: Reconstructor,
    bandwidth: Arc<RepairBandwidth>,
    clock: Arc<dyn Clock>,
}

impl Executor {
    pub(crate) fn new(
        storage: Arc<Storage>,
        pipelines: Arc<Pipelines>,
        replicator: Arc<Replicator>,
        repairer: Repairer,
        reconstructor: Reconstructor,
        bandwidth: Arc<RepairBandwidth>,
        clock: Arc<dyn Clock>,
    ) -> Self {
        Self {
            storage,
            pipelines,
            replicator,
            repairer,
            reconstructor,
            bandwidth,
            clock,
        }
    }
}

/// Runs the commands of one SCM.
pub(super) struct Commands {
    shared: Arc<Shared>,
}

struct Shared {
    executor: Arc<Executor>,
    heartbeat: Trigger,
    /// By command id, with the container that it repairs.
    running: Mutex<BTreeMap<i64, Option<i64>>>,
    done: Mutex<Vec<CommandStatus>>,
    replications: Semaphore,
    deletions: Semaphore,
}

/// The result of a successful command.
#[derive(Debug, Default)]
struct Outcome {
    deleted_transactions: Vec<i64>,
    deferred_transactions: Vec<i64>,
}

impl Commands {
    pub(super) fn new(executor: Arc<Executor>, heartbeat: Trigger, replications: usize) -> Self {
        let shared = Arc::new(Shared {
            executor,
            heartbeat,
            running: Mutex::default(),
            done: Mutex::default(),
            replications: Semaphore::new(replications.max(1)),
            deletions: Semaphore::new(MAX_CONCURRENT_DELETIONS),
        });
        Self { shared }
    }

    /// Starts commands, skipping duplicates of running commands.
    pub(super) fn start(&self, commands: Vec<Command>) {
        for command in commands {
            let repaired = match &command.body {
                Some(Body::ReplicateContainer(it)) => Some(it.container_id),
                Some(Body::ReconcileContainer(it)) => Some(it.container_id),
                Some(Body::ReconstructUnit(it)) => Some(it.container_id),
                _ => None,
            };
            if self
                .shared
                .running
                .lock()
                .insert(command.id, repaired)
                .is_none()
            {
                supervisor::spawn("SCM command", self.shared.clone().run(command));
            }
        }
    }

    /// Returns the containers whose repairs SCM should go on waiting for.
    pub(super) fn repairing(&self) -> Vec<i64> {
        if self.shared.executor.bandwidth.is_idle() {
            return Vec::new();
        }
        self.shared
            .running
            .lock()
            .values()
            .flatten()
            .copied()
            .collect()
    }

    /// Returns the statuses of the commands that finished since the last call.
    pub(super) fn take_statuses(&self) -> Vec<CommandStatus> {
        std::mem::take(&mut *self.shared.done.lock())
    }

    /// Requeues the statuses of a failed heartbeat.
    pub(super) fn requeue_statuses(&self, statuses: Vec<CommandStatus>) {
        let mut done = self.shared.done.lock();
        let newer = std::mem::replace(&mut *done, statuses);
        done.extend(newer);
    }
}

impl Shared {
    async fn run(self: Arc<Self>, command: Command) {
        let id = command.id;
        let outcome = self.execute(command).await;
        if let Err(error) = &outcome {
            tracing::warn!(command = id, %error, "SCM command failed");
        }
        let success = outcome.is_ok();
        let message = outcome
            .as_ref()
            .err()
            .map_or_else(String::new, ToString::to_string);
        let Outcome {
            deleted_transactions,
            deferred_transactions,
        } = outcome.unwrap_or_default();
        let status = CommandStatus {
            id,
            success,
            message,
            deleted_transactions,
            deferred_transactions,
        };
        self.done.lock().push(status);
        let was_running = self.running.lock().remove(&id).is_some();
        debug_assert!(was_running, "command {id} ran twice concurrently");
        self.heartbeat.fire();
    }

    async fn execute(&self, command: Command) -> OpResult<Outcome> {
        let executor = &*self.executor;
        let (storage, pipelines) = (&executor.storage, &executor.pipelines);
        match command.body {
            Some(Body::CreatePipeline(command)) => create_pipeline::run(pipelines, command).await?,
            Some(Body::ClosePipeline(command)) => close_pipeline::run(pipelines, command).await?,
            Some(Body::CloseContainer(command)) => {
                close_container::run(storage, pipelines, command).await?
            }
            Some(Body::DeleteContainer(command)) => {
                delete_container::run(storage, pipelines, command).await?
            }
            Some(Body::DrainDisk(command)) => drain_disk::run(storage, command).await?,
            Some(Body::DeleteBlocks(command)) => {
                let _permit = self.deletions.acquire().await;
                return Ok(delete_blocks::run(executor, command).await);
            }
            Some(Body::TrimBlocks(command)) => {
                let _permit = self.deletions.acquire().await;
                return Ok(trim_blocks::run(executor, command).await);
            }
            Some(Body::ReplicateContainer(command)) => {
                let _permit = self.replications.acquire().await;
                replicate_container::run(&executor.replicator, command).await?;
            }
            Some(Body::ReconcileContainer(command)) => {
                let _permit = self.replications.acquire().await;
                reconcile_container::run(&executor.repairer, command).await?;
            }
            Some(Body::CreateUnit(command)) => create_unit::run(storage, command).await?,
            Some(Body::ReconstructUnit(command)) => {
                let _permit = self.replications.acquire().await;
                reconstruct_unit::run(&executor.reconstructor, command).await?;
            }
            None => {
                return Err(crate::error::OpError::malformed("unknown SCM command"));
            }
        }
        Ok(Outcome::default())
    }
}
