//! The worker that finds and repairs under-replicated and over-replicated containers.
//!
//! It checks a container when a report changes its replicas, and the [unsettled](super::settled) ones periodically.
//! The most endangered containers get their tasks first.

mod commands;
mod removal;
mod schedule;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use ozone_common::clock::{Clock, JumpDetector};
use ozone_common::ids::{ContainerId, DatanodeId};
use ozone_common::worker::{Next, WorkError, Worker};
use ozone_macros::boxed_async;
use tokio_util::sync::CancellationToken;

use super::backlog::{Backlog, Ticket};
use super::drain::Drains;
use super::task::{InFlight, RETRY_DELAY};
use super::{Moves, ReplicationTask, ReplicationView, Triage};
use crate::cluster::ClusterMap;
use crate::config::settings::Settings;
use crate::container::id_map::IdSet;
use crate::container::replicas::Replicas;
use crate::container::{Container, id_from_wire};
use crate::epoch::Epochs;
use crate::error::ScmError;
use crate::log::Log;
use crate::node::{Health, NodeView, Nodes};
use crate::pipeline::reports::PipelineReports;
use crate::safemode::SafeMode;
use crate::state::CONTAINER_PAGE;
use crate::state::machine::Store;
use crate::work::{Job, TaskEnd, WorkQueue};

/// The pages of containers that a sweep or the scheduling gets before new reports are read.
const PAGES_PER_ROUND: usize = 50;

/// The state of the worker in one term.
#[derive(Default)]
struct Tasks {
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
    /// Containers whose move waits for quieter datanodes or for the end of a pause, and those of them that are retried, a page
    /// at a time. There can be millions, so they must not delay `postponed`.
    yielding: IdSet,
    resuming: IdSet,
    /// Whether a task has ended since that retry.
    has_freed: bool,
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

/// Schedules replica copies and deletions.
pub(crate) struct Replicator {
    settings: Arc<Settings>,
    clock: Arc<dyn Clock>,
    jumps: JumpDetector,
    store: Arc<Store>,
    log: Arc<Log>,
    nodes: Arc<Nodes>,
    replicas: Arc<Replicas>,
    reports: Arc<PipelineReports>,
    work_queue: Arc<WorkQueue>,
    cluster: Arc<ClusterMap>,
    epochs: Arc<Epochs>,
    safemode: Arc<SafeMode>,
    moves: Arc<Moves>,
    triage: Arc<Triage>,
    drains: Arc<Drains>,
    tasks: Tasks,
}

#[boxed_async]
impl Worker for Replicator {
    fn name(&self) -> String {
        Job::Replication.name().to_owned()
    }

    async fn work(&mut self, _: &CancellationToken) -> Result<Next, WorkError> {
        let term = self.log.serving_term();
        if term.is_none() || self.safemode.is_on() {
            return Ok(Next::WhenWoken);
        }
        if self.tasks.term != term {
            // The tasks of an earlier term may never have been sent.
            self.tasks = Tasks {
                term,
                ..Tasks::default()
            };
            self.begin_term();
        }
        let now = self.clock.monotonic();
        if now < self.tasks.next_round {
            return Ok(Next::After(self.tasks.next_round - now));
        }
        let is_stopped = self.store.model().services().replication_stopped;
        let interval = self.settings.replication_interval;
        let result = async {
            if !is_stopped {
                self.run_checks().await?;
            }
            self.check_drains().await
        };
        let result = result.await;
        let has_work = self.tasks.backlog.has_work()
            || !self.tasks.sweep.is_empty()
            || self.tasks.last_sweep.is_none();
        if result.is_ok() && has_work && !is_stopped {
            return Ok(Next::Now);
        }
        self.tasks.next_round = now + self.cluster.round_spacing() / 2;
        match result {
            Ok(false)
                if self.tasks.postponed.is_empty()
                    && self.tasks.retrying.is_empty()
                    && self.tasks.yielding.is_empty()
                    && self.tasks.resuming.is_empty()
                    && self.tasks.in_flight.is_empty()
                    && self.tasks.silent.is_empty() =>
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
    #[expect(clippy::too_many_arguments, reason = "names each dependency")]
    pub(crate) fn new(
        settings: &Arc<Settings>,
        clock: &Arc<dyn Clock>,
        store: &Arc<Store>,
        log: &Arc<Log>,
        nodes: &Arc<Nodes>,
        replicas: &Arc<Replicas>,
        reports: &Arc<PipelineReports>,
        work_queue: &Arc<WorkQueue>,
        cluster: &Arc<ClusterMap>,
        epochs: &Arc<Epochs>,
        safemode: &Arc<SafeMode>,
        moves: &Arc<Moves>,
        triage: &Arc<Triage>,
        drains: &Arc<Drains>,
    ) -> Self {
        Self {
            settings: settings.clone(),
            clock: clock.clone(),
            jumps: JumpDetector::new(&**clock),
            store: store.clone(),
            log: log.clone(),
            nodes: nodes.clone(),
            replicas: replicas.clone(),
            reports: reports.clone(),
            work_queue: work_queue.clone(),
            cluster: cluster.clone(),
            epochs: epochs.clone(),
            safemode: safemode.clone(),
            moves: moves.clone(),
            triage: triage.clone(),
            drains: drains.clone(),
            tasks: Tasks::default(),
        }
    }

    fn begin_term(&mut self) {
        // No replica may be deleted by the rules of an earlier term.
        self.cluster.map();
        // The first sweep covers all earlier changes.
        self.work_queue.checks().take();
        for node in self.nodes.views() {
            let running = repairs_of(&self.nodes, node.id);
            self.tasks
                .inherited
                .extend(running.into_iter().map(|id| (id, node.id)));
        }
    }

    async fn run_checks(&mut self) -> Result<(), ScmError> {
        let now = self.clock.monotonic();
        let checks = self.work_queue.checks().take();
        let mut changed = checks.containers;
        if now >= self.tasks.last_retry + RETRY_DELAY {
            self.tasks.last_retry = now;
            if self.tasks.retrying.is_empty() {
                self.tasks.retrying = std::mem::take(&mut self.tasks.postponed);
            }
            changed.extend(self.tasks.retrying.take(CONTAINER_PAGE));
        }
        for end in checks.ended.values() {
            self.record_end(end, now);
        }
        changed.extend(self.drop_lost_tasks(now));
        if std::mem::take(&mut self.tasks.has_freed) || self.tasks.last_retry == now {
            if self.tasks.resuming.is_empty() {
                self.tasks.resuming = std::mem::take(&mut self.tasks.yielding);
            }
            changed.extend(self.tasks.resuming.take(CONTAINER_PAGE));
        }
        let timeout = self.settings.replication_timeout;
        self.tasks
            .failed
            .retain(|_, (_, at)| now.saturating_sub(*at) < timeout);
        let silent = self.tasks.silent.len();
        self.tasks.silent.retain(|id| self.cluster.is_silent(*id));
        if checks.all || self.tasks.silent.len() < silent {
            self.tasks.last_sweep = None;
        }
        // The containers of a dead datanode do not wait for a sweep.
        let sweep_pages = PAGES_PER_ROUND
            .saturating_sub(changed.len() / CONTAINER_PAGE)
            .max(1);
        let nodes = self.task_nodes();
        while !changed.is_empty() {
            self.check_page(&changed.take(CONTAINER_PAGE), &nodes);
            tokio::task::yield_now().await;
        }
        self.continue_sweep(sweep_pages, &nodes, now).await?;
        for _ in 0..PAGES_PER_ROUND {
            if self.tasks.backlog.has_work() {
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
        let interval = self.settings.replication_interval;
        if self.tasks.sweep.is_empty()
            && self
                .tasks
                .last_sweep
                .is_none_or(|last| now >= last + interval)
        {
            self.tasks.last_sweep = Some(now);
            self.tasks.sweep = self.triage.unsettled();
            self.tasks.sweep.extend(self.moves.all().into_keys());
        }
        for _ in 0..pages.min(self.tasks.sweep.len().div_ceil(CONTAINER_PAGE)) {
            let page = self.tasks.sweep.take(CONTAINER_PAGE);
            let unsettled = self.check_page(&page, nodes);
            self.remove_deleted(&unsettled).await?;
            tokio::task::yield_now().await;
        }
        if self.tasks.sweep.is_empty() && !self.tasks.has_swept {
            self.tasks.has_swept = true;
            tracing::info!("checked the replicas of all containers");
        }
        Ok(())
    }

    /// Ends the completed tasks of a page of containers, and queues those that may need another. Returns the rows that
    /// it has looked at, which include the unsettled ones.
    fn check_page(&mut self, ids: &[ContainerId], nodes: &[NodeView]) -> Vec<Arc<Container>> {
        let (mut rows, now) = (self.triage.settle(ids), self.clock.monotonic());
        for id in ids {
            let is_moving = self.moves.get(*id).is_some();
            if (is_moving || self.tasks.in_flight.contains_key(id))
                && rows.iter().all(|it| it.id != *id)
            {
                rows.extend(self.store.model().container(*id));
            }
        }
        for container in &rows {
            let (id, replicas) = (container.id, &self.replicas.of(container));
            let view = ReplicationView {
                container,
                replicas,
                nodes,
                rules: self.cluster.rules(),
            };
            match self.tasks.in_flight.get(&id) {
                // A repair does not wait for a move, which may take long.
                Some(running)
                    if !(running.task.is_done(replicas)
                        || running.yields && view.is_under_replicated()) =>
                {
                    continue;
                }
                // The same command may be needed again when another datanode is lost.
                Some(_) => self.end_task(id, now),
                None => {}
            }
            if !container.accepts_commits() && !view.awaits_reports() {
                self.tasks.backlog.push(Ticket {
                    spare: view.spare(),
                    id,
                });
            }
        }
        rows
    }

    /// Frees the slots of a container's task, whose command may be repeated from `repeat_at`.
    fn end_task(&mut self, id: ContainerId, repeat_at: Duration) {
        let Some(InFlight { task, .. }) = self.tasks.in_flight.remove(&id) else {
            return;
        };
        self.nodes
            .allow_repeat(task.receiver(), task.key(id), repeat_at);
        self.release(task);
    }

    fn release(&mut self, task: ReplicationTask) {
        self.tasks.has_freed = true;
        for node in task.involved() {
            self.tasks.load.entry(node).and_modify(|count| *count -= 1);
            self.tasks.backlog.free(node);
        }
    }

    /// Ends drains and maintenances that are due, and returns whether any is pending. This worker does it, because a
    /// replica that it is about to delete must not count.
    async fn check_drains(&mut self) -> Result<bool, ScmError> {
        let (now, pending) = (self.clock.monotonic(), self.drains.pending_absences());
        if !pending.is_empty() && now >= self.tasks.last_drain_check + RETRY_DELAY {
            self.tasks.last_drain_check = now;
            let is_changing = |id| self.tasks.in_flight.contains_key(&id);
            self.drains.advance_absences(&pending, is_changing).await?;
        }
        Ok(!pending.is_empty())
    }

    /// Drops a failed task and deprioritizes its datanodes. The effect of a successful one must be reported soon: the
    /// new replica may already be lost again.
    fn record_end(&mut self, end: &TaskEnd, now: Duration) {
        let id = end.container;
        let running = self.tasks.in_flight.get_mut(&id);
        let Some(running) =
            running.filter(|it| it.task.key(id) == end.key && it.task.receiver() == end.node)
        else {
            return;
        };
        if end.success {
            running.deadline = now + RETRY_DELAY + self.settings.heartbeat;
            return;
        }
        let task = running.task;
        self.end_task(id, now + task.retry_delay());
        self.tasks
            .failed
            .extend(task.involved().map(|node| ((id, node), (task, now))));
    }

    /// Drops the tasks that will never end, and returns their containers.
    fn drop_lost_tasks(&mut self, now: Duration) -> Vec<ContainerId> {
        for (id, running) in &mut self.tasks.in_flight {
            // Under a bandwidth limit, a transfer can take any time.
            if now >= running.deadline
                && repairs_of(&self.nodes, running.task.receiver()).contains(id)
            {
                running.deadline = now + RETRY_DELAY + self.settings.heartbeat;
            }
        }
        let mut lost = Vec::new();
        for (id, running) in &self.tasks.in_flight {
            if now >= running.deadline || self.is_interrupted(running, *id, now) {
                lost.push(*id);
            }
        }
        for id in &lost {
            self.end_task(*id, now);
        }
        lost
    }

    /// Returns the datanodes as tasks see them: a silent one is stale, and only the best disk counts as free space.
    fn task_nodes(&mut self) -> Vec<NodeView> {
        let mut nodes = self.cluster.node_views();
        for node in &mut nodes {
            node.remaining = self.nodes.largest_free(node.id);
            if node.health == Health::Dead {
                self.tasks.silent.remove(&node.id);
            } else if self.cluster.is_silent(node.id) {
                node.health = Health::Stale;
                self.tasks.silent.insert(node.id);
            }
        }
        nodes
    }
}

/// Returns the containers that a datanode was repairing at its last heartbeat.
fn repairs_of(nodes: &Nodes, node: DatanodeId) -> Vec<ContainerId> {
    let reports = nodes.last_report(node).into_iter();
    reports
        .flat_map(|(report, _)| report.repairing)
        .filter_map(id_from_wire)
        .collect()
}
