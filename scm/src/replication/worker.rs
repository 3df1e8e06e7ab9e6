//! The worker that finds and repairs under-replicated and over-replicated containers.
//!
//! It checks a container when a report changes its replicas, and the [unsettled](super::settled) ones periodically.
//! The most endangered containers get their tasks first.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use ozone_common::ids::{ContainerId, DatanodeId};
use ozone_common::worker::{Next, WorkError, Worker};
use ozone_proto::scm::ReplicaState;
use tokio_util::sync::CancellationToken;

use super::backlog::{Backlog, Ticket};
use super::task::{InFlight, RETRY_DELAY};
use super::{FAILED, Move, ReplicationTask, ReplicationView, TaskEnd, decide};
use crate::container::id_map::IdSet;
use crate::container::replicas::Replica;
use crate::container::{Container, LifeCycleState, id_from_wire};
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
/// The pages of containers that a sweep or the scheduling gets before new reports are read.
const PAGES_PER_ROUND: usize = 50;

/// Schedules replica copies and deletions.
pub(crate) struct Replicator {
    scm: Arc<Scm>,
    in_flight: HashMap<ContainerId, InFlight>,
    /// The last task for a container that a datanode has failed, and when. Other datanodes are preferred.
    failed: HashMap<(ContainerId, DatanodeId), (ReplicationTask, Duration)>,
    /// The number of tasks in flight that involve each datanode.
    load: HashMap<DatanodeId, usize>,
    /// The repairs that an earlier leader has ordered, with the datanodes that run them.
    inherited: HashMap<ContainerId, DatanodeId>,
    backlog: Backlog,
    /// The containers that the current sweep has yet to visit.
    sweep: IdSet,
    /// Whether the first sweep of the term has ended.
    has_swept: bool,
    /// Containers whose task must wait for time to pass or for space.
    postponed: IdSet,
    /// Postponed containers, of which each retry takes a page.
    retrying: IdSet,
    /// Monotonic time before which reports are only collected.
    next_round: Duration,
    /// The datanodes that a check has passed over because they were silent.
    silent: BTreeSet<DatanodeId>,
    /// Monotonic time of the last check of `postponed`.
    last_retry: Duration,
    /// Monotonic time at which the last sweep began. `None` if another is due.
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

    async fn work(&mut self, _: &CancellationToken) -> Result<Next, WorkError> {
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
            self.begin_term();
        }
        let now = self.scm.clock.monotonic();
        if now < self.next_round {
            return Ok(Next::After(self.next_round - now));
        }
        let is_stopped = self.scm.store.model().services().replication_stopped;
        let interval = self.scm.settings.replication_interval;
        let result = async {
            if !is_stopped {
                self.run_checks().await?;
            }
            self.check_drains().await
        };
        let result = result.await;
        let has_work =
            self.backlog.has_work() || !self.sweep.is_empty() || self.last_sweep.is_none();
        if result.is_ok() && has_work && !is_stopped {
            return Ok(Next::Now);
        }
        self.next_round = now + self.scm.round_spacing() / 2;
        match result {
            Ok(false)
                if self.postponed.is_empty()
                    && self.retrying.is_empty()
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
            load: HashMap::new(),
            inherited: HashMap::new(),
            backlog: Backlog::default(),
            sweep: IdSet::default(),
            has_swept: false,
            postponed: IdSet::default(),
            retrying: IdSet::default(),
            next_round: Duration::ZERO,
            silent: BTreeSet::new(),
            last_retry: Duration::ZERO,
            last_sweep: None,
            last_drain_check: Duration::ZERO,
            term: None,
        }
    }

    fn begin_term(&mut self) {
        // The first sweep covers all earlier changes.
        self.scm.replication_queue.take();
        for node in self.scm.nodes.views() {
            let running = repairs_of(&self.scm, node.id);
            self.inherited
                .extend(running.into_iter().map(|id| (id, node.id)));
        }
    }

    async fn run_checks(&mut self) -> Result<(), ScmError> {
        let now = self.scm.clock.monotonic();
        let checks = self.scm.replication_queue.take();
        let mut changed = checks.containers;
        if now >= self.last_retry + RETRY_DELAY {
            self.last_retry = now;
            if self.retrying.is_empty() {
                self.retrying = std::mem::take(&mut self.postponed);
            }
            changed.extend(self.retrying.take(CONTAINER_PAGE));
        }
        for end in checks.ended.values() {
            self.record_end(end, now);
        }
        changed.extend(self.drop_lost_tasks(now));
        let timeout = self.scm.settings.replication_timeout;
        self.failed
            .retain(|_, (_, at)| now.saturating_sub(*at) < timeout);
        let silent = self.silent.len();
        self.silent.retain(|id| self.scm.is_silent(*id));
        if checks.all || self.silent.len() < silent {
            self.last_sweep = None;
        }
        // The containers of a dead datanode do not wait for a sweep.
        let sweep_pages = PAGES_PER_ROUND
            .saturating_sub(changed.len() / CONTAINER_PAGE)
            .max(1);
        let nodes = self.node_views();
        while !changed.is_empty() {
            self.triage(&changed.take(CONTAINER_PAGE), &nodes);
            tokio::task::yield_now().await;
        }
        self.continue_sweep(sweep_pages, &nodes, now).await?;
        for _ in 0..PAGES_PER_ROUND {
            if self.backlog.has_work() {
                self.schedule_page().await?;
                tokio::task::yield_now().await;
            }
        }
        Ok(())
    }

    async fn continue_sweep(
        &mut self,
        pages: usize,
        nodes: &[NodeView],
        now: Duration,
    ) -> Result<(), ScmError> {
        let interval = self.scm.settings.replication_interval;
        if self.sweep.is_empty() && self.last_sweep.is_none_or(|last| now >= last + interval) {
            self.last_sweep = Some(now);
            self.sweep = self.scm.unsettled();
            self.sweep.extend(self.scm.moves.lock().keys().copied());
        }
        for _ in 0..pages.min(self.sweep.len().div_ceil(CONTAINER_PAGE)) {
            let page = self.sweep.take(CONTAINER_PAGE);
            let unsettled = self.triage(&page, nodes);
            self.scm.remove_deleted(&unsettled).await?;
            tokio::task::yield_now().await;
        }
        if self.sweep.is_empty() && !self.has_swept {
            self.has_swept = true;
            tracing::info!("checked the replicas of all containers");
        }
        Ok(())
    }

    /// Ends the completed tasks of a page of containers, and queues those that may need another. Returns the rows that
    /// it has looked at, which include the unsettled ones.
    fn triage(&mut self, ids: &[ContainerId], nodes: &[NodeView]) -> Vec<Arc<Container>> {
        let (mut rows, now) = (self.scm.settle(ids), self.scm.clock.monotonic());
        for id in ids {
            let is_moving = self.scm.moves.lock().contains_key(id);
            if (is_moving || self.in_flight.contains_key(id)) && rows.iter().all(|it| it.id != *id)
            {
                rows.extend(self.scm.store.model().container(*id));
            }
        }
        for container in &rows {
            let (id, replicas) = (container.id, &self.scm.replicas.of(container));
            match self.in_flight.get(&id) {
                Some(running) if !running.task.is_done(replicas) => continue,
                // The same command may be needed again when another datanode is lost.
                Some(_) => self.end_task(id, now),
                None => {}
            }
            let view = ReplicationView {
                container,
                replicas,
                nodes,
            };
            if !container.accepts_commits() && !view.awaits_reports() {
                self.backlog.push(Ticket {
                    spare: view.spare(),
                    id,
                });
            }
        }
        rows
    }

    /// Frees the slots of a container's task, whose command may be repeated from `repeat_at`.
    fn end_task(&mut self, id: ContainerId, repeat_at: Duration) {
        let Some(InFlight { task, .. }) = self.in_flight.remove(&id) else {
            return;
        };
        self.scm
            .nodes
            .allow_repeat(task.receiver(), task.key(id), repeat_at);
        self.release(task);
    }

    fn release(&mut self, task: ReplicationTask) {
        for node in task.involved() {
            self.load.entry(node).and_modify(|count| *count -= 1);
            self.backlog.free(node);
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
        self.end_task(id, now + task.retry_delay());
        self.failed
            .extend(task.involved().map(|node| ((id, node), (task, now))));
    }

    /// Drops the tasks that will never end, and returns their containers.
    fn drop_lost_tasks(&mut self, now: Duration) -> Vec<ContainerId> {
        let (scm, mut lost) = (&self.scm, Vec::new());
        for (id, running) in &mut self.in_flight {
            // Under a bandwidth limit, a transfer can take any time.
            if now >= running.deadline && repairs_of(scm, running.task.receiver()).contains(id) {
                running.deadline = now + RETRY_DELAY + scm.settings.heartbeat;
            }
            if now >= running.deadline || running.is_interrupted(scm, *id, now) {
                lost.push(*id);
            }
        }
        for id in &lost {
            self.end_task(*id, now);
        }
        lost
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

    /// Gives tasks to the next page of the backlog.
    async fn schedule_page(&mut self) -> Result<(), ScmError> {
        let (nodes, now) = (&self.node_views(), self.scm.clock.monotonic());
        let limit = self.scm.settings.replication_limit;
        let (mut scheduled, mut condemned) = (Vec::new(), Vec::new());
        for _ in 0..CONTAINER_PAGE {
            let is_at_limit = |id: DatanodeId| self.load.get(&id).copied().unwrap_or(0) >= limit;
            let Some(ticket) = self.backlog.pop(is_at_limit) else {
                break;
            };
            let (id, found) = (ticket.id, self.scm.store.model().container(ticket.id));
            let Some(container) = found.filter(|_| !self.in_flight.contains_key(&id)) else {
                continue;
            };
            let replicas = &self.scm.replicas.of(&container);
            let view = ReplicationView {
                container: &container,
                replicas,
                nodes,
            };
            let spare = view.spare();
            if spare > ticket.spare {
                self.backlog.push(Ticket { spare, id });
                continue;
            }
            let planned = self.scm.moves.lock().get(&id).copied();
            let Some(task) = self.next_task(&view, planned, ticket, now) else {
                continue;
            };
            let deadline = now + self.scm.settings.replication_timeout;
            self.in_flight.insert(
                id,
                InFlight {
                    task,
                    started: now,
                    deadline,
                },
            );
            for node in task.involved() {
                *self.load.entry(node).or_default() += 1;
            }
            scheduled.push((id, task));
            if let ReplicationTask::Delete { node } = task
                && (planned.is_some() || container.replication.scheme().is_some())
            {
                condemned.push((id, node));
            }
        }
        if let Err(error) = self.record_tasks(&scheduled, &condemned).await {
            for (id, _) in scheduled {
                self.end_task(id, now);
                self.scm.replication_queue.mark(&[id]);
            }
            return Err(error);
        }
        for (id, task) in scheduled {
            self.dispatch(id, task, now);
        }
        Ok(())
    }

    /// Returns the task that can start now. If one can only start later, arranges for another check.
    fn next_task(
        &mut self,
        view: &ReplicationView<'_>,
        planned: Option<Move>,
        ticket: Ticket,
        now: Duration,
    ) -> Option<ReplicationTask> {
        let (container, replicas, id) = (view.container, view.replicas, ticket.id);
        if self.continues_from_earlier_term(container) {
            self.postponed.insert(id, ());
            return None;
        }
        let busy = |node: DatanodeId| self.load.get(&node).copied().unwrap_or(0);
        let is_at_limit = |node: DatanodeId| busy(node) >= self.scm.settings.replication_limit;
        if view.awaits_slot(is_at_limit) {
            for replica in replicas.iter().filter(|it| is_at_limit(it.node)) {
                self.backlog.wait_for(replica.node, ticket);
            }
            return None;
        }
        // The target of an interrupted copy has kept a part of it.
        let resuming = container.copies.last().copied().filter(|node| {
            replicas.iter().all(|it| it.node != *node)
                && !view.is_condemned(*node)
                && !is_at_limit(*node)
        });
        let has_failed = |node| match self.failed.get(&(id, node)) {
            // Once that replica is lost, its datanode can take a copy.
            Some((ReplicationTask::Reconcile { .. }, _)) => {
                replicas.iter().any(|it| it.node == node)
            }
            other => other.is_some(),
        };
        let load = |node: DatanodeId| match has_failed(node) {
            true => FAILED,
            false if resuming == Some(node) => 0,
            false => busy(node) + 1,
        };
        let task = planned.and_then(|planned| planned.next_task(view));
        let Some(task) = task.or_else(|| decide(container, replicas, view.nodes, load)) else {
            self.postponed.extend(view.awaits_space().then_some(id));
            return None;
        };
        if matches!(task, ReplicationTask::Delete { .. }) && self.scm.is_deletion_suspended() {
            None
        } else if is_at_limit(task.receiver()) {
            self.backlog.wait_for(task.receiver(), ticket);
            None
        } else if self.is_backing_off(id, task, now) || self.is_early(container, replicas, task) {
            self.postponed.insert(id, ());
            None
        } else {
            Some(task)
        }
    }

    fn continues_from_earlier_term(&mut self, container: &Container) -> bool {
        let continues = self.inherited.get(&container.id).is_some_and(|node| {
            let mut involved = container.copies.last().into_iter().chain([node]);
            involved.all(|it| !self.scm.is_silent(*it))
                && repairs_of(&self.scm, *node).contains(&container.id)
        });
        if !continues {
            self.inherited.remove(&container.id);
        }
        continues
    }

    /// Whether the task has just failed on the same datanodes. It must not take a slot from other containers.
    fn is_backing_off(&self, id: ContainerId, task: ReplicationTask, now: Duration) -> bool {
        let mut failures = task.involved().map(|node| self.failed.get(&(id, node)));
        failures.all(|at| at.is_some_and(|(_, at)| now < *at + task.retry_delay()))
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
        let copies = scheduled.iter().filter_map(|(id, task)| {
            Some(Copy {
                container: id.get(),
                node: uuid_bytes(task.target()?),
            })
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
            self.release(task);
            self.postponed.insert(id, ());
        }
    }
}

/// Returns the containers that a datanode was repairing at its last heartbeat.
fn repairs_of(scm: &Scm, node: DatanodeId) -> Vec<ContainerId> {
    let reports = scm.nodes.last_report(node).into_iter();
    reports
        .flat_map(|(report, _)| report.repairing)
        .filter_map(id_from_wire)
        .collect()
}
