//! The worker that finds and repairs under-replicated and over-replicated containers.
//!
//! It checks a container when a report changes its replicas, and all containers periodically.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use ozone_common::ids::{ContainerId, DatanodeId};
use ozone_common::worker::{Next, WorkError, Worker};
use ozone_proto::scm::ReplicaState;
use tokio_util::sync::CancellationToken;

use super::task::{InFlight, RETRY_DELAY};
use super::{FAILED, ReplicationTask, ReplicationView, TaskEnd, decide};
use crate::container::replicas::Replica;
use crate::container::{Container, LifeCycleState};
use crate::error::ScmError;
use crate::node::{Health, NodeCommand, NodeView};
use crate::ops::add_copies::{AddCopies, Copy};
use crate::ops::{Command, CondemnReplica};
use crate::reports::millis;
use crate::rows::uuid_bytes;
use crate::scm::{CONTAINER_PAGE, Scm};

pub(crate) const NAME: &str = "scm-replication";
/// How long followers get to close and complete their replicas after the first member has closed.
const CLOSE_GRACE_MS: u64 = 3_000;

/// Schedules replica copies and deletions.
pub(crate) struct Replicator {
    scm: Arc<Scm>,
    in_flight: HashMap<ContainerId, InFlight>,
    /// When a datanode last failed a task for a container. Other datanodes are preferred.
    failed: HashMap<(ContainerId, DatanodeId), Duration>,
    /// Containers whose task could not be dispatched yet.
    postponed: BTreeSet<ContainerId>,
    /// The datanodes that a check has passed over because they were silent.
    silent: BTreeSet<DatanodeId>,
    /// Monotonic time of the last check of `postponed`.
    last_retry: Duration,
    /// Monotonic time of the last check of all containers.
    last_sweep: Option<Duration>,
    /// Monotonic time of the last check of the datanodes that are out of service.
    last_drain_check: Duration,
    /// The term that the other fields belong to.
    term: Option<u64>,
}

#[async_trait]
impl Worker for Replicator {
    fn name(&self) -> String {
        NAME.to_owned()
    }

    async fn work(&mut self, gate: &CancellationToken) -> Result<Next, WorkError> {
        let term = self.scm.log.serving_term();
        if term.is_none() || self.scm.in_safe_mode() {
            return Ok(Next::WhenWoken);
        }
        if self.term != term {
            // The tasks of an earlier term may never have been sent.
            *self = Self {
                term,
                ..Self::new(self.scm.clone())
            };
        }
        let interval = self.scm.settings.replication_interval;
        let result = async {
            let is_stopped = self.scm.store.model().services().replication_stopped;
            if !is_stopped {
                self.run_checks(gate).await?;
            }
            self.check_drains().await
        };
        match result.await {
            Ok(false)
                if self.postponed.is_empty()
                    && self.in_flight.is_empty()
                    && self.silent.is_empty() =>
            {
                Ok(Next::After(interval))
            }
            Ok(_) => Ok(Next::After(interval.min(RETRY_DELAY))),
            Err(ScmError::NotLeader | ScmError::ShuttingDown) => Ok(Next::WhenWoken),
            Err(error) => Err(error.into()),
        }
    }
}

impl Replicator {
    pub(crate) fn new(scm: Arc<Scm>) -> Self {
        Self {
            scm,
            in_flight: HashMap::new(),
            failed: HashMap::new(),
            postponed: BTreeSet::new(),
            silent: BTreeSet::new(),
            last_retry: Duration::ZERO,
            last_sweep: None,
            last_drain_check: Duration::ZERO,
            term: None,
        }
    }

    async fn run_checks(&mut self, gate: &CancellationToken) -> Result<(), ScmError> {
        let now = self.scm.clock.monotonic();
        let interval = self.scm.settings.replication_interval;
        let mut checks = self.scm.replication_queue.take();
        // Ordinary writes wake this worker too, and must not cost a check of the whole backlog.
        let mut changed = checks.containers.iter();
        if changed.any(|id| self.in_flight.contains_key(id)) || now >= self.last_retry + RETRY_DELAY
        {
            self.last_retry = now;
            checks
                .containers
                .extend(std::mem::take(&mut self.postponed));
        }
        for end in checks.ended.values() {
            self.record_end(end, now);
        }
        checks.containers.extend(self.drop_lost_tasks(now));
        let silent = self.silent.len();
        self.silent.retain(|id| self.scm.is_silent(*id));
        checks.all |= self.silent.len() < silent;
        let sweep = self
            .last_sweep
            .is_none_or(|last| now.saturating_sub(last) >= interval);
        if checks.all || sweep {
            self.last_sweep = Some(now);
            self.check_all(gate).await
        } else {
            let containers: Vec<_> = {
                let model = self.scm.store.model();
                let found = checks
                    .containers
                    .iter()
                    .filter_map(|id| model.container(*id));
                found.collect()
            };
            self.check_in_pages(&containers).await
        }
    }

    /// Ends drains and maintenances that are due, and returns whether any is pending. This worker does it, because a
    /// replica that it is about to delete must not count.
    async fn check_drains(&mut self) -> Result<bool, ScmError> {
        let (now, pending) = (self.scm.clock.monotonic(), self.scm.pending_absences());
        if !pending.is_empty() && now >= self.last_drain_check + RETRY_DELAY {
            self.last_drain_check = now;
            let is_changing = |id| self.in_flight.contains_key(&id);
            self.scm.advance_absences(&pending, is_changing).await?;
        }
        Ok(!pending.is_empty())
    }

    /// Drops a failed task and deprioritizes its datanodes. The effect of a successful one must be reported soon: the
    /// new replica may already be lost again.
    fn record_end(&mut self, end: &TaskEnd, now: Duration) {
        let id = end.container;
        let running = self.in_flight.get_mut(&id);
        let Some(running) =
            running.filter(|it| it.task.key(id) == end.key && it.task.receiver() == end.node)
        else {
            return;
        };
        if end.success {
            running.deadline = now + RETRY_DELAY + self.scm.settings.heartbeat;
            return;
        }
        let task = running.task;
        self.in_flight.remove(&id);
        self.scm
            .nodes
            .allow_repeat(end.node, end.key, now + task.retry_delay());
        self.failed
            .extend(task.involved().map(|node| ((id, node), now)));
    }

    /// Drops the tasks that will never end, and returns their containers.
    fn drop_lost_tasks(&mut self, now: Duration) -> Vec<ContainerId> {
        let (scm, mut lost) = (&self.scm, Vec::new());
        self.in_flight.retain(|id, running| {
            let is_lost = now >= running.deadline || running.is_interrupted(scm, *id, now);
            if is_lost {
                scm.nodes
                    .allow_repeat(running.task.receiver(), running.task.key(*id), now);
                lost.push(*id);
            }
            !is_lost
        });
        lost
    }

    async fn check_all(&mut self, gate: &CancellationToken) -> Result<(), ScmError> {
        let mut page = self.scm.containers_after(None);
        while !page.is_empty() && !gate.is_cancelled() {
            self.check(&page).await?;
            self.scm.remove_deleted(&page).await?;
            tokio::task::yield_now().await;
            page = self.scm.containers_after(page.last());
        }
        Ok(())
    }

    /// Yields between pages: after a datanode's death, all its containers may be waiting for a free slot.
    async fn check_in_pages(&mut self, containers: &[Arc<Container>]) -> Result<(), ScmError> {
        for page in containers.chunks(CONTAINER_PAGE) {
            if let Err(error) = self.check(page).await {
                self.postponed
                    .extend(containers.iter().map(|container| container.id));
                return Err(error);
            }
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    /// Returns the datanodes as tasks see them: a silent one is stale, and only the best disk counts as free space.
    fn node_views(&mut self) -> Vec<NodeView> {
        let mut nodes = self.scm.node_views();
        for node in &mut nodes {
            node.remaining = self.scm.nodes.largest_free(node.id);
            if node.health == Health::Dead {
                self.silent.remove(&node.id);
            } else if self.scm.is_silent(node.id) {
                node.health = Health::Stale;
                self.silent.insert(node.id);
            }
        }
        nodes
    }

    /// Counts the tasks in flight that involve each datanode.
    fn task_counts(&self) -> HashMap<DatanodeId, usize> {
        let mut counts = HashMap::new();
        for node in self
            .in_flight
            .values()
            .flat_map(|running| running.task.involved())
        {
            *counts.entry(node).or_default() += 1;
        }
        counts
    }

    async fn check(&mut self, containers: &[Arc<Container>]) -> Result<(), ScmError> {
        let now = self.scm.clock.monotonic();
        let timeout = self.scm.settings.replication_timeout;
        let nodes = self.node_views();
        self.failed
            .retain(|_, at| now.saturating_sub(*at) < timeout);
        let (mut scheduled, mut moved) = (Vec::new(), Vec::new());
        let mut counts = self.task_counts();
        for container in containers {
            let replicas = self.scm.replicas.of(container);
            match self.in_flight.get(&container.id).map(|it| it.task) {
                Some(task) if !task.is_done(&replicas) => continue,
                // The same command may be needed again when another datanode is lost.
                Some(done) => {
                    self.scm
                        .nodes
                        .allow_repeat(done.receiver(), done.key(container.id), now)
                }
                None => {}
            }
            if let Some(done) = self.in_flight.remove(&container.id) {
                for node in done.task.involved() {
                    counts.entry(node).and_modify(|count| *count -= 1);
                }
            }
            let busy = |id: DatanodeId| counts.get(&id).copied().unwrap_or(0);
            let load = |id: DatanodeId| match self.failed.contains_key(&(container.id, id)) {
                true => FAILED,
                false => busy(id),
            };
            let planned = self.scm.moves.lock().get(&container.id).copied();
            let view = ReplicationView {
                container,
                replicas: &replicas,
                nodes: &nodes,
            };
            let is_at_limit = |id: DatanodeId| busy(id) >= self.scm.settings.replication_limit;
            if view.awaits_slot(is_at_limit) {
                self.postponed.insert(container.id);
                continue;
            }
            let task = planned.and_then(|planned| planned.next_task(&view));
            let Some(task) = task.or_else(|| decide(container, &replicas, &nodes, load)) else {
                if view.awaits_space() {
                    self.postponed.insert(container.id);
                }
                continue;
            };
            if matches!(task, ReplicationTask::Delete { .. }) && self.scm.is_deletion_suspended() {
                continue;
            }
            if is_at_limit(task.receiver())
                || self.is_backing_off(container.id, task, now)
                || self.is_early(container, &replicas, task)
            {
                self.postponed.insert(container.id);
                continue;
            }
            self.in_flight.insert(
                container.id,
                InFlight {
                    task,
                    started: now,
                    deadline: now + timeout,
                },
            );
            for node in task.involved() {
                *counts.entry(node).or_default() += 1;
            }
            scheduled.push((container.id, task));
            if let (Some(_), ReplicationTask::Delete { node }) = (planned, task) {
                moved.push((container.id, node));
            }
        }
        if let Err(error) = self.record_tasks(&scheduled, &moved).await {
            let ids: Vec<_> = scheduled.into_iter().map(|(id, _)| id).collect();
            self.in_flight.retain(|id, _| !ids.contains(id));
            self.scm.replication_queue.mark(&ids);
            return Err(error);
        }
        for (id, task) in scheduled {
            self.dispatch(id, task, now);
        }
        Ok(())
    }

    /// Whether the task has just failed on the same datanodes. It must not take a slot from other containers.
    fn is_backing_off(&self, id: ContainerId, task: ReplicationTask, now: Duration) -> bool {
        let mut failures = task.involved().map(|node| self.failed.get(&(id, node)));
        failures.all(|at| at.is_some_and(|at| now < *at + task.retry_delay()))
    }

    /// Whether the pipeline may still complete or create a replica, so that the task would be wasted.
    fn is_early(&self, container: &Container, replicas: &[Replica], task: ReplicationTask) -> bool {
        if let ReplicationTask::Copy { target, .. } = task
            && container.state == LifeCycleState::QuasiClosed
            && self
                .scm
                .reports
                .report(container.pipeline, target)
                .is_some()
            && self
                .scm
                .store
                .model()
                .pipeline(container.pipeline)
                .is_some_and(|it| !it.is_alive())
        {
            return true;
        }
        let is_settling = |it: &Replica| {
            it.is_unclosed()
                || it.incomplete_blocks > 0
                || (it.state == ReplicaState::ReplicaQuasiClosed
                    && it.sequence_id >= container.sequence_id)
        };
        let grace = CLOSE_GRACE_MS + 2 * millis(self.scm.settings.heartbeat);
        // The other holders of an adopted container are unknown until they report.
        let may_be_adopted = self.scm.store.model().predates_epoch(container.id);
        self.scm.clock.wall_ms().abs_diff(container.changed_ms) < grace
            && (may_be_adopted || replicas.iter().any(is_settling))
    }

    /// Persists the copy targets before dispatch: SCM would otherwise ignore their reports. Also persists the sources of
    /// the `moved` replicas, because the next leader might choose another surplus replica.
    async fn record_tasks(
        &self,
        scheduled: &[(ContainerId, ReplicationTask)],
        moved: &[(ContainerId, DatanodeId)],
    ) -> Result<(), ScmError> {
        let copies = scheduled.iter().filter_map(|(id, task)| match task {
            ReplicationTask::Copy { target, .. } => Some(Copy {
                container: id.get(),
                node: uuid_bytes(*target),
            }),
            ReplicationTask::Reconcile { .. } | ReplicationTask::Delete { .. } => None,
        });
        let copies: Vec<_> = copies.collect();
        if !copies.is_empty() {
            let add = Command::AddCopies(AddCopies { copies });
            self.scm.log.propose(add).await?;
        }
        for (id, node) in moved {
            let (container, node) = (id.get(), uuid_bytes(*node));
            self.scm
                .log
                .propose(Command::CondemnReplica(CondemnReplica { container, node }))
                .await?;
        }
        Ok(())
    }

    fn dispatch(&mut self, id: ContainerId, task: ReplicationTask, now: Duration) {
        let resend_interval = self.scm.settings.replication_timeout;
        let Some(container) = self.scm.store.model().container(id) else {
            return;
        };
        let body = task.command(&self.scm, &container);
        let command = NodeCommand {
            key: task.key(id),
            body,
            resend_interval,
        };
        if self.scm.nodes.queue_command(task.receiver(), command, now) {
            tracing::info!(container = %id, ?task, "scheduled replication task");
        } else {
            self.in_flight.remove(&id);
            self.postponed.insert(id);
        }
    }
}
